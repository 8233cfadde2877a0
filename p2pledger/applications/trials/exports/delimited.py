"""Read CSV exports, including REDCap's with raw values or labels. Every cell is kept as text, exactly as written."""

import csv
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice

from p2pledger.applications.trials.exports.entry import ROW_CHARACTERS_MAX, ExportEntry, numbered
from p2pledger.applications.trials.exports.participants import find_column, participant_column, require_participant
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput

_SEPARATORS = ",;\t|"
_LAST_RESORT = "^"
"""REDCap offers this separator. It is tried last, so that files of earlier data cuts are still read as they were."""
_SEPARATOR_HINT = re.compile(r'"?sep=(.)"?\s*', re.IGNORECASE)
"""The first line that some programs write for Excel."""
_SAMPLE_LINES = 50
"""How many lines are searched for the header when detecting the separator."""


def read_csv(lines: Iterator[str], source: str, participant: str | None) -> Iterator[ExportEntry]:
    """Yield an entry for each row below the header. Rows that contain only white space are skipped."""
    sample = list(islice(lines, _SAMPLE_LINES))
    if hint := _SEPARATOR_HINT.fullmatch(sample[0]):
        separator, sample[0] = hint[1], "\n"
    else:
        separator = max(_SEPARATORS, key=lambda one: _fit(sample, one, participant))
        if not _fit(sample, separator, participant)[0] and _fit(sample, _LAST_RESORT, participant)[0]:
            separator = _LAST_RESORT
    rows = _parse(chain(sample, lines), separator, source)
    where, header = next(rows, (source, []))
    header = [cell.strip() for cell in header]
    try:
        index = participant_column(header, participant, where)
    except InvalidInput:
        _refuse_title(sample, source, participant)
        raise
    names = numbered(header, where)  # An export with labels has a column "Complete?" for every form.
    for where, cells in rows:
        if len(cells) != len(names):
            raise InvalidInput(
                f"{where}: {counted(len(cells), 'value')} for {counted(len(names), 'column')}; "
                "check that the file is complete and that values containing the separator are quoted"
            )
        # Spreadsheets pad rows with cells that have neither a header nor a value.
        values = {name: cell for name, title, cell in zip(names, header, cells, strict=True) if title or cell}
        yield ExportEntry(where, require_participant(cells, index, header[index], where), values)


def _refuse_title(sample: Sequence[str], source: str, participant: str | None) -> None:
    """Raise InvalidInput if the header is further down. The lines above it may hold information, so are not skipped."""
    for number, line in enumerate(sample, start=1):
        if any(_fit([line], one, participant)[0] for one in _SEPARATORS + _LAST_RESORT):
            raise InvalidInput(f"{source}, line {number}: this looks like the header; remove the lines above it")


def _fit(sample: Sequence[str], separator: str, participant: str | None) -> tuple[bool, int]:
    """Rate a separator: first by whether it reveals the participant column, then by the number of columns."""
    try:
        rows = csv.reader(sample, delimiter=separator)
        header = next((cells for cells in rows if any(map(str.strip, cells))), [])
    except csv.Error:
        return False, 0
    return find_column(header, participant) is not None, len(header)


def _parse(lines: Iterable[str], separator: str, source: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the location and the cells of each row that is not blank."""
    reader = csv.reader(lines, delimiter=separator, strict=True)
    while True:
        where = f"{source}, line {reader.line_num + 1}"
        usual_limit = csv.field_size_limit(ROW_CHARACTERS_MAX)  # The limit is global, so restore it before yielding.
        try:
            cells = next(reader, None)
        except csv.Error as error:
            raise InvalidInput(f"{where}: not valid CSV ({error}); check the quotes in this row") from error
        finally:
            csv.field_size_limit(usual_limit)
        if cells is None:
            return
        text = "".join(cells)
        if "\0" in text:
            raise InvalidInput(f"{where}: found NUL bytes, so the file is damaged or is not text; export it again")
        if text.strip():
            yield where, cells
