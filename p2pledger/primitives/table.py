"""Tables that people hand in as CSV, as spreadsheets save them."""

import csv
from collections.abc import Iterator, Sequence
from io import StringIO
from itertools import chain, islice

from p2pledger.primitives.errors import InvalidInput

_SEPARATORS = ",;\t"
_HEAD_LINES = 50
"""So far down a heading tells the separator."""
_COMMENT_LINES = 1_000
"""So many more may stand above it."""


def read_rows(text: str, source: str, columns: Sequence[str]) -> list[tuple[int, list[str]]]:
    """(line, a value for each of `columns`) of every row.

    Below a heading with these names they stand in any order, and others between them; without one they come first.
    A column may have other names, too: `card|pid`.
    Empty rows and those that begin with # are no rows. Raises InvalidInput naming `source`, the line and the rule.
    """
    rows = [
        (line, cells)
        for line, cells in _cells(StringIO(text, newline=""), source, columns)
        if not cells[0].startswith("#")
    ]
    headings = ((number, named) for number, (_, cells) in enumerate(rows) if (named := _places(cells, columns)))
    heading, places = next(headings, (None, list(range(len(columns)))))
    if heading is not None:
        for line, cells in rows[:heading]:
            if sum(map(bool, cells)) >= len(columns):  # fewer are a title
                raise InvalidInput(f"{source}, line {line}: it stands above the heading in line {rows[heading][0]}")
        del rows[: heading + 1]
    found = []
    for line, cells in rows:
        values = [cells[place] if place < len(cells) else "" for place in places]
        if not all(values):
            names = ", ".join(column.partition("|")[0] for column in columns)
            raise InvalidInput(f"{source}, line {line}: the columns are {names}, and none may be empty")
        found.append((line, values))
    if not found:
        raise InvalidInput(f"{source} has no rows")
    return found


def read_headed(text: str, source: str, columns: Sequence[str], optional: str) -> Iterator[tuple[int, dict[str, str]]]:
    """(line, values by column) of every row below a heading, which must be there; values may be empty.

    Other columns are refused: one of them may be the `optional` one, misspelt. Raises InvalidInput as `read_rows` does.
    """
    rows = _cells(StringIO(text, newline=""), source, columns)
    names = next(([*map(_name, cells)] for _, cells in rows if sum(map(bool, cells)) >= len(columns)), [])
    if sorted(filter(None, names)) not in (sorted(columns), sorted([*columns, optional])):
        raise InvalidInput(f"{source}: its first line must be {','.join(columns)}, and may also have {optional}")
    for line, cells in rows:
        yield line, dict.fromkeys([*columns, optional], "") | dict(zip(names, cells, strict=False))


def stream_rows(lines: Iterator[str], source: str, columns: Sequence[str]) -> Iterator[tuple[int, dict[str, str]]]:
    """(line, values that are not empty by column) of a table of any length, whose heading has `columns` and others.

    Raises InvalidInput as `read_rows` does.
    """
    rows = _cells(lines, source, columns)
    heading = next((cells for _, cells in rows if sum(map(bool, cells)) >= len(columns)), [])
    if not _places(heading, columns):
        raise InvalidInput(f"{source}: its first line must name the columns {', '.join(columns)}")
    names = [_name(cell) or f"column {number}" for number, cell in enumerate(heading, start=1)]
    if len(set(names)) < len(names):
        raise InvalidInput(f"{source}: the header has the column {max(names, key=names.count)!r} twice; rename one")
    for line, cells in rows:
        if any(cells[len(names) :]):
            raise InvalidInput(f"{source}, line {line}: {len(cells)} values for {len(names)} columns")
        yield line, {name: cell for name, cell in zip(names, cells, strict=False) if cell}


def _name(cell: str) -> str:
    return cell.strip().strip('"').lower().replace("_", " ").replace("-", " ")


def _places(cells: Sequence[str], columns: Sequence[str]) -> list[int]:
    """Where the columns stand, if these cells are their heading; else nothing."""
    names = [*map(_name, cells)]
    found = [[names.index(name) for name in column.split("|") if name in names] for column in columns]
    return [places[0] for places in found] if all(found) else []


def _separator(lines: Sequence[str], columns: Sequence[str]) -> str:
    """That of the heading, whatever a title above it has; without one, that of the first row."""
    first = next((line for line in lines if any(mark in line for mark in _SEPARATORS)), "")
    of_heading = (mark for line in lines for mark in _SEPARATORS if _places(line.split(mark), columns))
    return next(of_heading, max(_SEPARATORS, key=first.count))


def _cells(text: Iterator[str], source: str, columns: Sequence[str]) -> Iterator[tuple[int, list[str]]]:
    """The rows that are not empty."""
    lines = [*islice(text, _COMMENT_LINES + _HEAD_LINES)]
    separator = _separator([*islice((line for line in lines if line[0] != "#"), _HEAD_LINES)], columns)
    if lines and lines[0].lower().startswith("sep="):  # what Excel writes for itself
        separator, lines[0] = lines[0][4:5].strip('\r\n"') or separator, "\n"
    reader = csv.reader(chain(lines, text), delimiter=separator, strict=True)
    try:
        for row in reader:
            if any(cells := [cell.strip() for cell in row]):
                yield reader.line_num, cells
    except csv.Error as error:
        raise InvalidInput(f"{source}, line {reader.line_num}: {error}, so this is no CSV table") from error
