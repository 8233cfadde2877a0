"""Data of a study, row by row, from what research systems export.

    CSV, also REDCap's          a heading, then a row for each participant, or for each participant and visit
    Dataset-JSON (CDISC)        one object, or NDJSON with the columns in the first line
    ODM XML (CDISC)             a row for each group of items

Files are read piece by piece, so that memory does not grow with them; only Dataset-JSON as one object is held whole.
"""

import csv
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any
from xml.parsers import expat

from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import members_once, no_constant
from p2pledger.primitives.text import lines_of, pieces_of
from p2pledger.trials.design import canonical

WHOLE_CHARACTERS_MAX = 256 * 1024 * 1024
ROW_CHARACTERS_MAX = 1024 * 1024
PARTICIPANT_COLUMNS = ("record_id", "usubjid", "subjid", "subject", "participant", "participant_id", "id")
"""Where nobody says which it is, the first of these that is there."""


@dataclass(frozen=True, slots=True)
class Row:
    """What a study notes of a participant at a time."""

    participant: str
    values: Mapping[str, str | float | bool | None]

    @property
    def bytes(self) -> bytes:
        """As it is committed to."""
        return canonical([self.participant, self.values])


def read_rows_of(path: Path, participant: str | None = None) -> Iterator[Row]:
    """The rows of a file, in their order; `participant`: the column that says whose a row is.

    Raises InvalidInput naming the file, the place and what is wrong.
    """
    try:
        with path.open("rb") as file:
            yield from _rows(file, path.name, participant)
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error


def _rows(file: IO[bytes], source: str, participant: str | None) -> Iterator[Row]:
    lines = lines_of(file, source, WHOLE_CHARACTERS_MAX)
    first = next(lines, "")
    start = first.lstrip("\ufeff").lstrip()
    if start.startswith("<"):
        file.seek(0)
        yield from _odm(pieces_of(file, source), source)
    elif start.startswith("{"):
        file.seek(0)
        yield from _dataset(file, first, source, participant)
    else:
        yield from _csv(_joined(first, lines), source, participant)


def _joined(first: str, others: Iterator[str]) -> Iterator[str]:
    yield first
    yield from others


def _place(columns: Sequence[str], participant: str | None, source: str) -> int:
    names = [column.strip().lower() for column in columns]
    for wanted in (participant.lower(),) if participant else PARTICIPANT_COLUMNS:
        if wanted in names:
            return names.index(wanted)
    shown = ", ".join(columns[:20])
    raise InvalidInput(f"{source}: which column says whose a row is? Name it with --participant; there are {shown}")


# CSV


def _csv(lines: Iterator[str], source: str, participant: str | None) -> Iterator[Row]:
    first = next(lines, "")
    if first.lower().startswith("sep="):
        first = next(lines, "")
    separator = max(",;\t", key=first.count)
    reader = csv.reader(_joined(first, lines), delimiter=separator, strict=True)
    try:
        columns = [column.strip() for column in next(reader, [])]
        place = _place(columns, participant, source)
        if len(set(columns)) != len(columns):
            raise InvalidInput(f"{source}: two columns have the same name")
        for cells in reader:
            if not any(cells):
                continue
            if len(cells) != len(columns):
                raise InvalidInput(
                    f"{source}, line {reader.line_num}: "
                    f"{counted(len(cells), 'value')} for {counted(len(columns), 'column')}"
                )
            yield _row(cells[place], dict(zip(columns, cells, strict=True)), f"{source}, line {reader.line_num}")
    except csv.Error as error:
        raise InvalidInput(f"{source}, line {reader.line_num}: {error}") from error


def _row(participant: object, values: Mapping[str, Any], where: str) -> Row:
    name = str(participant).strip() if participant is not None else ""
    if not name:
        raise InvalidInput(f"{where}: nobody's row")
    if not all(value is None or isinstance(value, str | int | float) for value in values.values()):
        raise InvalidInput(f"{where}: a value is neither text nor a number")
    row = Row(name, values)
    if len(row.bytes) > ROW_CHARACTERS_MAX:
        raise InvalidInput(f"{where}: a row has at most {ROW_CHARACTERS_MAX} bytes")
    return row


# Dataset-JSON


def _dataset(file: IO[bytes], first: str, source: str, participant: str | None) -> Iterator[Row]:
    try:
        head = _parsed(first)
        is_whole = "rows" in head
    except ValueError:
        is_whole = True
    if is_whole:
        text, size = [], 0
        for piece in pieces_of(file, source):
            size += len(piece)
            if size > WHOLE_CHARACTERS_MAX:
                raise InvalidInput(f"{source} is larger than {WHOLE_CHARACTERS_MAX} characters: export it as NDJSON")
            text.append(piece)
        try:
            head = _parsed("".join(text))
        except ValueError as error:
            raise InvalidInput(f"{source} is no Dataset-JSON: {error}") from error
        rows = iter(head.get("rows") or ())
    else:
        lines = lines_of(file, source, WHOLE_CHARACTERS_MAX)
        next(lines)
        rows = _parsed_lines(lines, source)
    yield from _dataset_rows(head, rows, source, participant)


def _dataset_rows(head: Mapping[str, Any], rows: Iterator[Any], source: str, participant: str | None) -> Iterator[Row]:
    columns = head.get("columns")
    if not isinstance(columns, list) or not all(isinstance(one, dict) and one.get("name") for one in columns):
        raise InvalidInput(f"{source}: Dataset-JSON has columns with names")
    names = [str(column["name"]) for column in columns]
    place = _place(names, participant, source)
    for number, cells in enumerate(rows, start=1):
        if not isinstance(cells, list) or len(cells) != len(names):
            raise InvalidInput(f"{source}, row {number}: it has not one value for each of {len(names)} columns")
        yield _row(cells[place], dict(zip(names, cells, strict=True)), f"{source}, row {number}")


def _parsed_lines(lines: Iterator[str], source: str) -> Iterator[Any]:
    for number, line in enumerate(lines, start=2):
        if line.strip():
            try:
                yield json.loads(line, object_pairs_hook=members_once, parse_constant=no_constant)
            except (ValueError, RecursionError) as error:
                raise InvalidInput(f"{source}, line {number}: {error}") from error


def _parsed(text: str) -> dict[str, Any]:
    value = json.loads(text.lstrip("\ufeff"), object_pairs_hook=members_once, parse_constant=no_constant)
    if not isinstance(value, dict):
        raise ValueError("it is no object")
    return value


# ODM


class _OdmReader:
    """Rows from the elements of an ODM file, as a parser meets them."""

    def __init__(self, source: str) -> None:
        self._source = source
        self._around: list[tuple[str, Mapping[str, str]]] = []
        self._values: dict[str, str | None] = {}
        self.rows: list[Row] = []

    def start(self, tag: str, attributes: Mapping[str, str]) -> None:
        name = tag.rpartition(":")[2]
        if name.startswith("ItemData"):  # also ItemDataString and others of typed exports
            self._values[attributes.get("ItemOID", "")] = attributes.get("Value")
        self._around.append((name, attributes))

    def end(self, tag: str) -> None:
        name, _ = self._around.pop()
        if name != "ItemGroupData":
            return
        places = dict(self._around)
        values: dict[str, str | None] = {
            "StudyEventOID": places.get("StudyEventData", {}).get("StudyEventOID"),
            "StudyEventRepeatKey": places.get("StudyEventData", {}).get("StudyEventRepeatKey"),
            "FormOID": places.get("FormData", {}).get("FormOID"),
            **self._values,
        }
        self._values = {}
        subject = places.get("SubjectData", {}).get("SubjectKey")
        self.rows.append(_row(subject, values, f"{self._source}, a group of items"))


def _odm(pieces: Iterator[str], source: str) -> Iterator[Row]:
    reader, parser = _OdmReader(source), expat.ParserCreate()
    parser.StartElementHandler, parser.EndElementHandler = reader.start, reader.end
    parser.EntityDeclHandler = _no_entities(source)
    try:
        for piece in pieces:
            parser.Parse(piece)
            rows, reader.rows = reader.rows, []
            yield from rows
        parser.Parse("", True)
    except expat.ExpatError as error:
        raise InvalidInput(f"{source}, line {error.lineno}: no ODM: {expat.ErrorString(error.code)}") from error
    yield from reader.rows


def _no_entities(source: str) -> Callable[..., None]:
    def refuse(*_: object) -> None:
        raise InvalidInput(f"{source} declares XML entities: ODM needs none")

    return refuse
