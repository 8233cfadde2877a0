"""Read exports the way release 0.2.0 did, in order to find their rows in the data cuts that it made.

This reading loses information (see `ODM_GAPS` and `DATASET_GAPS`), so it is never used for a new cut. Do not improve
it: the rows must stay the same, byte for byte.
"""

import csv
import json
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import IO, Any
from xml.parsers import expat

from p2pledger.applications.trials.design import canonical
from p2pledger.applications.trials.exports.entry import WHOLE_CHARACTERS_MAX
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import unique_members
from p2pledger.primitives.text import lines_of, pieces_of

ODM_GAPS = (
    "typed ODM 1.3 values, ODM 2.0 values, units, item group OIDs, the repeat keys of forms and item groups, "
    "transaction types, audit records, annotations and the study's metadata"
)
DATASET_GAPS = "the name of a Dataset-JSON dataset, its record count, and its columns' labels and types"
_PARTICIPANT_COLUMNS = ("record_id", "usubjid", "subjid", "subject", "participant", "participant_id", "id")
_ODM_KEYS = frozenset({"StudyEventOID", "StudyEventRepeatKey", "FormOID"})

_Rows = Iterator[tuple[object, Mapping[str, Any]]]


def read_legacy_rows(path: Path, participant: str | None) -> tuple[Iterator[bytes], str | None]:
    """Return the rows of a file as release 0.2.0 committed them, and what they do not cover (None for CSV).

    Iterating over the rows raises InvalidInput if that release could not have read the file.
    """
    with path.open("rb") as file:
        first = next(pieces_of(file, path.name), "").lstrip("\ufeff").lstrip()[:1]
    return _encoded(path, first, participant), {"<": ODM_GAPS, "{": DATASET_GAPS}.get(first)


def is_legacy_odm_row(row: bytes) -> bool:
    """Return whether a committed row was read from CDISC ODM by release 0.2.0, and so lacks its context."""
    if b'"StudyEventRepeatKey":' not in row:
        return False
    try:
        _, values = json.loads(row)
    except ValueError, TypeError, RecursionError:
        return False
    return isinstance(values, dict) and values.keys() >= _ODM_KEYS


def _encoded(path: Path, first: str, participant: str | None) -> Iterator[bytes]:
    try:
        with path.open("rb") as file:
            for owner, values in {"<": _odm, "{": _dataset}.get(first, _csv)(file, path.name, participant):
                yield canonical([str(owner).strip(), values])
    except (OSError, ValueError, LookupError, TypeError, RecursionError, csv.Error, expat.ExpatError) as error:
        raise InvalidInput(f"release 0.2.0 could not have read {path.name}") from error


def _table(columns: Sequence[str], rows: Iterator[Any], participant: str | None) -> _Rows:
    names = [column.strip().lower() for column in columns]
    wanted = (participant.lower(),) if participant else _PARTICIPANT_COLUMNS
    indexes = [names.index(name) for name in wanted if name in names]
    for cells in rows:
        yield cells[indexes[0]], dict(zip(columns, cells, strict=True))


def _csv(file: IO[bytes], source: str, participant: str | None) -> _Rows:
    lines = lines_of(file, source, WHOLE_CHARACTERS_MAX)
    first = next(lines, "")
    if first.lower().startswith("sep="):
        first = next(lines, "")
    reader = csv.reader(chain([first], lines), delimiter=max(",;\t", key=first.count), strict=True)
    columns = [column.strip() for column in next(reader, [])]
    if len(set(columns)) != len(columns):
        raise ValueError("two columns have the same name")
    return _table(columns, filter(any, reader), participant)


def _dataset(file: IO[bytes], source: str, participant: str | None) -> _Rows:
    decoder, lines = json.JSONDecoder(object_pairs_hook=unique_members), lines_of(file, source, WHOLE_CHARACTERS_MAX)
    first = next(lines).lstrip("\ufeff")
    try:
        header = decoder.decode(first)
    except ValueError:
        header = decoder.decode(first + "".join(lines))
    rows = chain(header.get("rows") or (), (decoder.decode(line) for line in lines if line.strip()))
    return _table([str(column["name"]) for column in header["columns"]], rows, participant)


def _odm(file: IO[bytes], source: str, _participant: str | None) -> _Rows:
    ancestors: list[tuple[str, Mapping[str, str]]] = []
    items: dict[str, str | None] = {}
    rows: list[tuple[object, Mapping[str, Any]]] = []

    def start(tag: str, attributes: Mapping[str, str]) -> None:
        name = tag.rpartition(":")[2]
        if name.startswith("ItemData"):
            items[attributes.get("ItemOID", "")] = attributes.get("Value")
        ancestors.append((name, attributes))

    def end(_tag: str) -> None:
        if ancestors.pop()[0] == "ItemGroupData":
            around = dict(ancestors)
            event = around.get("StudyEventData", {})
            keys = {name: event.get(name) for name in ("StudyEventOID", "StudyEventRepeatKey")}
            form = around.get("FormData", {}).get("FormOID")
            rows.append((around["SubjectData"]["SubjectKey"], {**keys, "FormOID": form, **items}))
            items.clear()

    def refuse_entities(*_: object) -> None:
        raise ValueError("the file declares entities")

    parser = expat.ParserCreate()
    parser.StartElementHandler, parser.EndElementHandler, parser.EntityDeclHandler = start, end, refuse_entities
    for piece in pieces_of(file, source):
        parser.Parse(piece)
        yield from rows
        rows.clear()
    parser.Parse("", True)
    yield from rows
