"""Read a study's data, row by row, from the files that clinical data systems export.

The format is detected from the content: CSV, REDCap's JSON or XML, CDISC Dataset-JSON, or CDISC ODM. The readers are in
`exports`. Everything that a file says about a row ends up in `Row.bytes`, which is what a data cut commits to.
"""

import builtins
import re
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, Any

from p2pledger.applications.trials.design import canonical
from p2pledger.applications.trials.exports.delimited import read_csv
from p2pledger.applications.trials.exports.entry import ROW_CHARACTERS_MAX, WHOLE_CHARACTERS_MAX, ExportEntry
from p2pledger.applications.trials.exports.json_tables import read_json_export
from p2pledger.applications.trials.exports.odm import read_odm
from p2pledger.applications.trials.exports.participants import PARTICIPANT_COLUMNS
from p2pledger.applications.trials.exports.redcap_xml import read_redcap_xml
from p2pledger.applications.trials.exports.xml_stream import subtrees
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import OR_WINDOWS_1252, PIECE_BYTES, lines_of, pieces_of

__all__ = [
    "PARTICIPANT_COLUMNS",
    "ROW_CHARACTERS_MAX",
    "ROW_FORMAT",
    "WHOLE_CHARACTERS_MAX",
    "Row",
    "is_read_as_windows_1252",
    "read_rows_of",
]

ROW_FORMAT = 2
"""The version of the rules by which exports are turned into rows.

Version 1 is that of release 0.2.0, which `exports.legacy` still reads.
"""
_SINGLE_BYTE_XML = re.compile(
    rb"""<\?xml[^>]*encoding\s*=\s*["'](?:iso-8859-(?:[1-9]|1[013-6])|latin-?1|windows-125[0-8])["']""", re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class Row:
    """One row of a participant's data."""

    participant: str
    values: Mapping[str, str | float | bool | None]
    context: Mapping[str, Any] | None = None
    """What else the file says about the row, such as units, repeat keys and a hash of the metadata. None for CSV."""

    @property
    def bytes(self) -> builtins.bytes:
        """The encoding that a data cut commits to."""
        return canonical([self.participant, self.values, *([self.context] if self.context else [])])


def read_rows_of(path: Path, participant: str | None = None) -> Iterator[Row]:
    """Yield the rows of an export in order. `participant` names the column that identifies the participant.

    Raises InvalidInput with the file, the place and the reason, also if the file is incomplete or has no rows. Some of
    these problems only show at the end of the file, so do not rely on any row until the iterator is exhausted.
    """
    is_empty = True
    try:
        with path.open("rb") as file:
            for entry in _entries(file, path.name, participant):
                is_empty = False
                yield _checked(entry)
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror or 'it is not a regular file'}") from error
    except UnicodeEncodeError as error:
        raise InvalidInput(f"{path.name}: a \\u escape is an unpaired surrogate, which is not a character") from error
    except RecursionError as error:
        raise InvalidInput(f"{path.name}: its metadata is nested too deeply") from error
    if is_empty:
        raise InvalidInput(f"{path.name} has no rows; check that the export includes data")


def is_read_as_windows_1252(path: Path) -> bool:
    """Return whether an export that `read_rows_of` accepts has bytes whose encoding was assumed, not declared."""
    with path.open("rb") as file:
        if _SINGLE_BYTE_XML.match(file.read(200)):
            return False
        file.seek(0)
        try:
            deque(pieces_of(file, path.name), maxlen=0)
        except InvalidInput:
            return True
    return False


def _entries(file: IO[bytes], source: str, participant: str | None) -> Iterator[ExportEntry]:
    """Detect the format, and return the entries from its reader."""

    def pieces(errors: str = "strict") -> Iterator[str]:
        file.seek(0)
        return pieces_of(file, source, errors)

    def lines(errors: str = "strict") -> Iterator[str]:
        file.seek(0)
        return lines_of(file, source, ROW_CHARACTERS_MAX, errors)

    def undecoded() -> Iterator[bytes]:
        file.seek(0)
        return iter(partial(file.read, PIECE_BYTES), b"")

    is_single_byte = _SINGLE_BYTE_XML.match(file.read(200)) is not None  # The XML parser decodes these itself.
    first = "<" if is_single_byte else next(filter(None, map(str.lstrip, pieces(OR_WINDOWS_1252))), "")[:1]
    if not first:
        return iter(())
    if first in "{[":
        return read_json_export(pieces, lines, source, participant)
    if first != "<":
        # CSV cannot declare its encoding. Rows commit to characters, so they are the same as from an export in UTF-8.
        return read_csv(lines(OR_WINDOWS_1252), source, participant)
    xml = undecoded if is_single_byte else pieces
    ancestors, element = next(subtrees(xml(), source, ("ClinicalData",)))
    match (*ancestors, element)[0].name:
        case "ODM":
            return read_odm(xml, source, participant)
        case "records":
            return read_redcap_xml(xml(), source, participant)
    raise InvalidInput(f"{source} is XML, but neither CDISC ODM (<ODM>) nor a REDCap export (<records>)")


def _checked(entry: ExportEntry) -> Row:
    if not all(value is None or isinstance(value, str | int | float) for value in entry.values.values()):
        raise InvalidInput(f"{entry.where}: a value is neither text nor a number; export the data as a flat table")
    participant = "" if entry.participant is None else str(entry.participant).strip()
    if not participant:
        raise InvalidInput(f"{entry.where}: the participant id is empty; fill it in, or remove the row")
    row = Row(participant, entry.values, entry.context)
    if len(row.bytes) > ROW_CHARACTERS_MAX:
        raise InvalidInput(f"{entry.where}: the row is larger than the limit of {ROW_CHARACTERS_MAX} bytes")
    return row
