"""Read JSON exports: CDISC Dataset-JSON 1.0 and 1.1 (also as NDJSON), and REDCap's list of records."""

import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from decimal import Decimal, InvalidOperation
from itertools import islice
from typing import Any

from p2pledger.applications.trials.exports.entry import WHOLE_CHARACTERS_MAX, ExportEntry, fingerprint
from p2pledger.applications.trials.exports.participants import participant_column, require_participant
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import no_constant, unique_members

_EXPORT_STAMPS = frozenset(
    {"fileOID", "datasetJSONCreationDateTime", "dbLastModifiedDateTime"}
    | {"creationDateTime", "asOfDateTime", "sourceSystemVersion"}  # The names in version 1.0.
)
"""Members that differ between two exports of the same data, and are therefore not committed."""
_HEADER_PIECES = 4
"""How many pieces (of 1 MiB) are searched for the header line of an NDJSON file."""

TextSource = Callable[[], Iterator[str]]
"""A function that reads an export file from its start each time it is called."""


class _RoundedFloat(float):
    """A number with more digits than a float holds. The digits are committed too."""

    digits: str


def read_json_export(
    pieces: TextSource, lines: TextSource, source: str, participant: str | None
) -> Iterator[ExportEntry]:
    """Yield an entry for each record of a JSON export, whichever of the formats it has."""
    if _is_ndjson(pieces()):
        values = _parse_lines(lines(), source)
        header = next(values)
        if "datasetJSONVersion" in header and "records" not in header:
            raise InvalidInput(f"{source}: the header lacks 'records', so there is no telling if the file is complete")
        yield from _dataset(header, values, source, participant)
        return
    document = _parse(_whole_text(pieces(), source), source)
    if isinstance(document, list):
        yield from _records(document, source, participant)
    elif "columns" not in document and "clinicalData" in document:
        yield from _datasets_1_0(document, source, participant)
    else:
        yield from _dataset(document, _list(document, "rows", source), source, participant)


def _is_ndjson(pieces: Iterator[str]) -> bool:
    first_line = "".join(islice(pieces, _HEADER_PIECES)).lstrip().partition("\n")[0].partition("\r")[0]
    try:
        header = json.loads(first_line)
    except ValueError, RecursionError:
        return False
    return isinstance(header, dict) and "columns" in header and "rows" not in header


def _records(records: list[Any], source: str, participant: str | None) -> Iterator[ExportEntry]:
    """Read REDCap's JSON, which gives the same rows as its CSV export of the same records."""
    column = None
    for number, record in enumerate(records, start=1):
        where = f"{source}, row {number}"
        if not isinstance(record, dict):
            raise InvalidInput(f"{where}: expected an object with the fields of a record")
        names = list(record)
        if column is None:
            column = names[participant_column(names, participant, where)]
        if column not in record:
            raise InvalidInput(f"{where}: the participant field is missing")
        yield _entry(where, record, names.index(column), {})


def _dataset(
    header: Mapping[str, Any], rows: Iterable[Any], source: str, participant: str | None
) -> Iterator[ExportEntry]:
    """Read one dataset. Each row commits to the header, which gives the columns' labels, units and types."""
    columns = header.get("columns")
    if not isinstance(columns, list) or not all(isinstance(one, dict) and one.get("name") for one in columns):
        raise InvalidInput(f"{source} is not Dataset-JSON: it needs a list of columns with names")
    names = [str(column["name"]) for column in columns]
    if len(set(names)) != len(names):
        raise InvalidInput(f"{source}: two columns have the same name, which Dataset-JSON does not allow")
    index = participant_column(names, participant, source)
    context = {"dataset": header.get("name"), "metadata": fingerprint(_metadata(header))}
    count = 0
    for count, cells in enumerate(rows, start=1):
        where = f"{source}, row {count}"
        if not isinstance(cells, list) or len(cells) != len(names):
            raise InvalidInput(f"{where}: expected a list of {counted(len(names), 'value')}, one for each column")
        yield _entry(where, dict(zip(names, cells, strict=True)), index, context)
    declared = header.get("records", count)
    if type(declared) is not int:
        raise InvalidInput(f"{source}: 'records' is not a whole number")
    if declared != count:
        raise InvalidInput(
            f"{source} declares {counted(declared, 'record')} but contains {count}, "
            "so it is incomplete or was edited; export it again"
        )


def _metadata(header: Mapping[str, Any]) -> dict[str, Any]:
    """Return the header without what differs between exports of the same rows."""
    metadata = _without(header, "rows", "records", *_EXPORT_STAMPS)
    if isinstance(system := metadata.get("sourceSystem"), dict):
        metadata["sourceSystem"] = _without(system, "version")
    return metadata


def _datasets_1_0(document: Mapping[str, Any], source: str, participant: str | None) -> Iterator[ExportEntry]:
    """Read version 1.0, which nests its datasets in clinicalData and has other names for columns and rows."""
    study = document["clinicalData"]
    datasets = study.get("itemGroupData") if isinstance(study, dict) else None
    if not isinstance(datasets, dict) or not all(isinstance(one, dict) for one in datasets.values()):
        raise InvalidInput(f"{source} is not Dataset-JSON 1.0: clinicalData.itemGroupData must hold the datasets")
    shared = fingerprint([_without(document, "clinicalData", *_EXPORT_STAMPS), _without(study, "itemGroupData")])
    for number, (oid, dataset) in enumerate(datasets.items(), start=1):
        header = {
            "name": dataset.get("name"),
            "columns": dataset.get("items"),
            "records": dataset.get("records"),
            "definition": [shared, oid, _without(dataset, "itemData", "records")],
        }
        where = f"{source}, dataset {number}"
        yield from _dataset(header, _list(dataset, "itemData", where), where, participant)


def _entry(where: str, values: Mapping[str, Any], index: int, context: Mapping[str, Any]) -> ExportEntry:
    if digits := {name: value.digits for name, value in values.items() if isinstance(value, _RoundedFloat)}:
        context = {**context, "digits": digits}
    participant = require_participant(list(values.values()), index, list(values)[index], where)
    return ExportEntry(where, participant, values, context or None)


def _without(members: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: value for name, value in members.items() if name not in names}


def _list(members: Mapping[str, Any], name: str, where: str) -> list[Any]:
    value = members.get(name, [])
    if not isinstance(value, list):
        raise InvalidInput(f"{where}: {name!r} is not a list")
    return value


def _whole_text(pieces: Iterator[str], source: str) -> str:
    parts, size = [], 0
    for piece in pieces:
        size += len(piece)
        if size > WHOLE_CHARACTERS_MAX:
            raise InvalidInput(f"{source} has more than {WHOLE_CHARACTERS_MAX} characters; export it as NDJSON or CSV")
        parts.append(piece)
    return "".join(parts)


def _parse_lines(lines: Iterator[str], source: str) -> Iterator[Any]:
    for number, line in enumerate(lines, start=1):
        if line.strip():
            yield _parse(line, f"{source}, line {number}")


def _parse(text: str, where: str) -> Any:
    try:
        return _DECODER.decode(text)
    except (ValueError, RecursionError) as error:
        raise InvalidInput(f"{where} is not valid JSON, or is incomplete: {error}") from error


def _number(text: str) -> float:
    """Parse a number with a fraction or an exponent, so that equal numbers (70 and 70.0) give equal rows."""
    number = float(text)
    if math.isinf(number):
        raise ValueError("a number is too large")
    try:
        is_exact = text == repr(number) or Decimal(text) == Decimal(repr(number))
    except InvalidOperation as error:
        raise ValueError("a number's exponent is out of range") from error
    if is_exact:
        return int(Decimal(text)) if number.is_integer() else number
    rounded = _RoundedFloat(number)
    rounded.digits = text
    return rounded


_DECODER = json.JSONDecoder(object_pairs_hook=unique_members, parse_constant=no_constant, parse_float=_number)
