"""The rows that hold erasures' orders, reports and plans, and the import of the folder in which earlier releases do."""

from collections.abc import Mapping
from pathlib import Path
from typing import Literal, TypeVar, get_args

from p2pledger.custodian.file_import import import_files, put_missing
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables, tables_beside
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput, StoreError

T = TypeVar("T")
Kind = Literal["order", "aside", "report", "returned", "versions", "certified", "obstacle"]
"""These are also the suffixes of the files."""


def table_of(kind: Kind | str) -> str:
    """Return the name of the table for one kind of row."""
    return f"erasures: {kind}"


class ErasureRows:
    """The rows of one custodian. All calls block, and raise StoreError."""

    def __init__(self, old_folder: Path, tables: Tables | None) -> None:
        """Without `tables`, the database is that of the home around the folder, if there is one. Raises ConfigError."""
        self._old_folder, self._tables = old_folder, tables or tables_beside(old_folder)

    @property
    def tables(self) -> Tables:
        """The database, with whatever an earlier release has left in the folder."""
        import_folder(self._old_folder, self._tables)
        return self._tables

    def read(self, kind: Kind, erase_id: bytes, shape: type[T]) -> T | None:
        """Return an erasure's row of one kind, if it has one."""
        data = self.tables.get(table_of(kind), erase_id)
        try:
            return None if data is None else decode(shape, data, ROW_BYTES_MAX)
        except InvalidInput as error:
            raise StoreError(f"the {kind} of erasure {erase_id.hex()} is damaged: {error}") from error

    def add(self, kind: Kind, name: bytes, value: bytes) -> None:
        """Durably store a row, unless it exists."""
        with self.tables.transaction() as rows:
            put_missing(rows, table_of(kind), {name: value})


def import_folder(folder: Path, tables: Tables) -> None:
    """Move the files of earlier releases into rows. Blocks, and raises StoreError."""
    import_files(folder, rf"([0-9a-f]{{32}}){{1,2}}\.({'|'.join(get_args(Kind))})", tables, _keep_files)


def _keep_files(rows: Rows, files: Mapping[str, bytes]) -> None:
    for name, data in files.items():
        digits, _, kind = name.partition(".")
        put_missing(rows, table_of(kind), {bytes.fromhex(digits): data})
