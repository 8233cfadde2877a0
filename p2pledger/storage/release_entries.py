"""Log every key share release before the share leaves this validator, for reporting and later audit (I-9).

The log is an LMDB environment of its own. Entries are keyed by (access, batch, index), so a repeated request adds
nothing. A separate table lists the accesses not yet reported on the chain, so that a start need not read every entry.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from pathlib import Path

from p2pledger.health.key_release.policy import ReleaseEntry
from p2pledger.moved import names_of
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import UnusableStore
from p2pledger.primitives.ids import ChainId, NodeId
from p2pledger.storage.environment import MAP_SIZE, Environment, decoded, seal, unseal

FORMAT = b"1"
ENTRIES = "entries"
COUNTS = "counts"
UNREPORTED = "unreported"


class ReleaseLog:
    """One validator's durable log of the key shares that it has released to readers."""

    def __init__(self, path: Path, chain: ChainId, node: NodeId, map_size: int = MAP_SIZE) -> None:
        """Open or create the log. Raises ConfigError if the path holds another store, or StoreError."""
        labels = {"kind": b"releases", "format": FORMAT, "chain": chain, "node": node}
        self._env = Environment(path, labels, (ENTRIES, COUNTS, UNREPORTED), {}, map_size)
        self._tables = self._env.tables

    def add(self, entries: Sequence[ReleaseEntry]) -> dict[bytes, int]:
        """Log key releases durably.

        For each access that they belong to, return how many distinct records are now logged.
        """
        totals: dict[bytes, int] = {}
        with self._env.writing() as txn:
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
