"""Log every key share release before the share leaves this validator, for reporting and later audit (I-9).

The log is an LMDB environment of its own. Entries are keyed by (access, batch, index), so a repeated request adds
nothing. A separate table lists the accesses not yet reported on the chain, so that a start need not read every entry.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from pathlib import Path

from p2pledger.health.key_release.policy import ReleaseEntry
from p2pledger.moved import names_of
from p2pledger.node.storage.environment import MAP_SIZE, Environment, decoded, seal, unseal
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected, UnusableStore
from p2pledger.primitives.ids import ChainId, NodeId

FORMAT = b"1"
ENTRIES = "entries"
COUNTS = "counts"
UNREPORTED = "unreported"
HEIGHTS = "heights"
"""The table of the heights at which accesses were decided. It has none for accesses before protocol version 3."""


class ReleaseLog:
    """One validator's durable log of the key shares that it has released to readers."""

    def __init__(self, path: Path, chain: ChainId, node: NodeId, map_size: int = MAP_SIZE) -> None:
        """Open or create the log. Raises ConfigError if the path holds another store, or StoreError."""
        labels = {"kind": b"releases", "format": FORMAT, "chain": chain, "node": node}
        self._env = Environment(path, labels, (ENTRIES, COUNTS, UNREPORTED), {}, map_size, later=(HEIGHTS,))
        self._tables = self._env.tables

    def add(self, entries: Sequence[ReleaseEntry], heights: Mapping[bytes, int] | None = None) -> dict[bytes, int]:
        """Log key releases durably.

        For each access that they belong to, return how many distinct records are now logged. `heights` has the
        heights at which the accesses were decided. Raises Rejected(E_DUP) if an earlier access had the same id, because
        releasing the same records again would then add no entry, and so would never be reported.
        """
        totals: dict[bytes, int] = {}
        self._check_not_reused(heights or {})
        with self._env.writing() as txn:
            for access_id, height in (heights or {}).items():
                txn.put(access_id, height.to_bytes(8, "big"), db=self._tables[HEIGHTS], overwrite=False)
            for access_id, together in groupby(entries, key=lambda entry: entry.access.access_id):
                known = _number(txn.get(access_id, db=self._tables[COUNTS]))
                added = 0
                for entry in together:
                    key = _key(entry)
                    added += txn.get(key, db=self._tables[ENTRIES]) is None
                    txn.put(key, seal(encode(entry)), db=self._tables[ENTRIES])
                totals[access_id] = known + added
                if added:
                    data = (known + added).to_bytes(8, "big")
                    txn.put(access_id, data, db=self._tables[COUNTS])
                    txn.put(access_id, data, db=self._tables[UNREPORTED])
        return totals

    def _check_not_reused(self, heights: Mapping[bytes, int]) -> None:
        with self._env.reading() as txn:
            for access_id, height in heights.items():
                is_known = txn.get(access_id, db=self._tables[COUNTS]) is not None
                if is_known and _number(txn.get(access_id, db=self._tables[HEIGHTS])) != height:
                    raise Rejected(
                        Code.E_DUP,
                        f"this validator has released shares for an earlier access with the id {access_id.hex()}; "
                        "request access again, with a new id",
                    )

    def height_of(self, access_id: bytes) -> int | None:
        """Return the height that `add` was given for a logged access, or 0. Return None for a wallet recovery."""
        with self._env.reading() as txn, txn.cursor(db=self._tables[ENTRIES]) as cursor:
            cursor.set_range(access_id)
            what = f"release entry {cursor.key().hex()}"
            is_access = decoded(ReleaseEntry, unseal(cursor.value(), what), what).label.purpose == "record"
            return _number(txn.get(access_id, db=self._tables[HEIGHTS])) if is_access else None

    def reported(self, counts: Mapping[bytes, int]) -> None:
        """Mark accesses as reported on the chain with these record counts.

        An access for which more keys have been released since then stays unreported.
        """
        with self._env.writing() as txn:
            for access_id, count in counts.items():
                if _number(txn.get(access_id, db=self._tables[UNREPORTED])) <= count:
                    txn.delete(access_id, db=self._tables[UNREPORTED])

    def unreported(self) -> dict[bytes, int]:
        """Return the number of released record keys for each access not known to be fully reported on the chain."""
        with self._env.reading() as txn:
            rows = txn.cursor(db=self._tables[UNREPORTED])
            return {bytes(key): _number(bytes(data)) for key, data in rows}

    def __iter__(self) -> Iterator[ReleaseEntry]:
        """Yield all entries in order of access, batch and index. Raises StoreError at a damaged one."""
        with self._env.reading() as txn:
            for key, data in txn.cursor(db=self._tables[ENTRIES]):
                what = f"release entry {bytes(key).hex()}"
                entry = decoded(ReleaseEntry, unseal(bytes(data), what), what)
                if _key(entry) != bytes(key):
                    raise UnusableStore(f"{what} is damaged: it belongs to another record")
                yield entry

    def close(self) -> None:
        """Close the store."""
        self._env.close()


def _key(entry: ReleaseEntry) -> bytes:
    """Return an entry's key. It omits the key epoch, which the reader chooses, so that no record counts twice."""
    return entry.access.access_id + entry.label.batch_id + entry.label.index.to_bytes(8, "big")


def _number(data: bytes | None) -> int:
    return 0 if data is None else int.from_bytes(data, "big")


__getattr__ = names_of(__name__)
