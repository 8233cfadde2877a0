"""Helpers for reading an export that a test has written."""

from pathlib import Path

from p2pledger.applications.trials.rows import Row, read_rows_of
from p2pledger.primitives.errors import InvalidInput


def rows(folder: Path, data: str | bytes, participant: str | None = None) -> list[Row]:
    path = folder / "export"
    path.write_bytes(data if isinstance(data, bytes) else data.encode())
    return list(read_rows_of(path, participant))


def committed(folder: Path, data: str | bytes) -> set[bytes]:
    return {row.bytes for row in rows(folder, data)}


def is_noticed(folder: Path, original: set[bytes], changed: str) -> bool:
    """Check that a changed export is refused, or has a row that is not in the original's cut."""
    try:
        return not committed(folder, changed) <= original
    except InvalidInput:
        return True
