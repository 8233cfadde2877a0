"""A home's list of withheld records (`records/withheld.py`), in its database.

A machine's copy of the database may lack the last additions, so each is first written to a second place, which readers
consult during an outage: the bucket, if machines share one, and otherwise the file that earlier releases use.
"""

from collections.abc import Collection
from contextlib import suppress

from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Rejected, StoreError
from p2pledger.records.objects.objects import ObjectStore
from p2pledger.records.withheld import WithheldFile

TABLE = "withheld records"
_LIST, _DIGEST = b"list", b"digest"
_PLACE = b"withheld records"


class WithheldRows:
    """The list, with whatever is in the file. Its calls block, are thread-safe, and raise StoreError."""

    def __init__(self, tables: Tables, file: WithheldFile, bucket: ObjectStore | None = None) -> None:
        """`bucket` is a store for nothing but the additions to this list."""
        self._tables, self._file, self._bucket = tables, file, bucket
        self._known = b"", frozenset[str]()
        self._additions: dict[bytes, frozenset[str]] = {}

    def read(self) -> frozenset[str]:
        stored, in_file = self._stored(), self._file.read()
        if self._tables.is_on_copy:
            return stored.union(in_file, *self._in_bucket())
        if in_file <= stored:
            return stored
        with suppress(StoreError):  # The next read tries again.
            self.import_file()
        return stored | in_file

    def add(self, refs: Collection[str]) -> None:
        if refs and self._bucket is None:
            self._file.add(refs)
        self._store(refs)

    def import_file(self) -> None:
        """Store what only the file has. The file stays, because programs of earlier releases read nothing else."""
        if in_file := self._file.read():
            self._store(in_file - self._stored())

    def _store(self, refs: Collection[str]) -> None:
        if not refs:
            return
        if self._bucket is not None:
            sealed = self._tables.keys.seal(b"", _encoded(refs), _PLACE)
            self._bucket.put(sha256(sealed), sealed)
        with self._tables.transaction() as rows:
            listed = _encoded(_decoded(rows.get(TABLE, _LIST)).union(refs))
            rows.put(TABLE, {_LIST: listed, _DIGEST: sha256(listed)})

    def _stored(self) -> frozenset[str]:
        """Return the list in the database. While it is unchanged, that costs one short row."""
        known = self._known
        if (self._tables.get(TABLE, _DIGEST) or b"") != known[0]:
            listed = self._tables.get(TABLE, _LIST)
            known = self._known = b"" if listed is None else sha256(listed), _decoded(listed)
        return known[1]

    def _in_bucket(self) -> list[frozenset[str]]:
        if self._bucket is None:
            return []
        names = list(self._bucket.names())
        for name in (one for one in names if one not in self._additions):
            try:
                self._additions[name] = _decoded(
                    self._tables.keys.open(self._bucket.get(name), _PLACE, self._bucket)[1]
                )
            except Rejected as error:
                raise StoreError(f"{self._bucket}: {error.detail}") from error
        return [self._additions[name] for name in names]


def _encoded(refs: Collection[str]) -> bytes:
    return "\n".join(sorted(refs)).encode()


def _decoded(data: bytes | None) -> frozenset[str]:
    return frozenset((data or b"").decode().split())
