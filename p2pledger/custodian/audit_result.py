"""Keep the result of the last `vault audit`, which every vault service reports in its metrics."""

import json
from collections.abc import Sequence
from pathlib import Path

from p2pledger.custodian.file_import import read_old, remove_files
from p2pledger.records.objects.replicas import Finding
from p2pledger.service.database.store import Store

TABLE = "last vault audit"


def note_audit(store: Store, findings: Sequence[Finding], now_ms: int) -> None:
    """Save an audit's result. Blocks, and raises StoreError."""
    result = {"time_ms": now_ms, "holders": len(findings), "failed": sum(not one.is_good for one in findings)}
    store.put(TABLE, {b"": json.dumps(result).encode()})


def last_audit(store: Store) -> tuple[float, int]:
    """Return the time of the last audit, in seconds, and the number of replica holders that failed it.

    Both are zero if there was none. Blocks, and raises StoreError.
    """
    return _parsed(store.get(TABLE, b""))


def import_file(path: Path, store: Store) -> None:
    """Move the file of earlier releases into the store, unless that has a later result. Raises StoreError."""
    if (data := read_old(path)) is not None:
        with store.transaction() as rows:
            if _parsed(data) > _parsed(rows.get(TABLE, b"")):
                rows.put(TABLE, {b"": data})
        remove_files(path.parent, [path])


def _parsed(data: bytes | None) -> tuple[float, int]:
    try:
        parts = json.loads(data or b"")
        return parts["time_ms"] / 1000, int(parts["failed"])
    except ValueError, KeyError, TypeError:
        return 0.0, 0
