"""Read the serial numbers for `medicine commission` from a plain list or a CSV table.

Commissioning cannot be undone, and GS1 allows quotes, commas and semicolons inside a serial number. So a line that
could be read in two ways is refused, with advice on how to make it unambiguous.
"""

import csv
import re
from collections.abc import Iterator, Sequence

from p2pledger.applications.medicines.epcis.gs1 import SERIAL, Gs1Code, expiry_ms
from p2pledger.primitives.errors import InvalidInput

_SEPARATORS = ",;\t"
_TITLE_LINES_MAX = 50
_PLACEHOLDER_MAX = 4
_COLUMNS = {
    "serial": r"serial(n|no|nos|nr|num|number|numbers|s)?|sn|snr|serien(nummern?|nr)|numerodeserie",
    "gtin": r"gtin|productcode",
    "lot": r"(lot|batch|charge)(no|nr|number)?",
    "expiry": r"exp|expires|(expiry|expiration)(date)?",
    "sscc": r"sscc|case|pack",
    "row": r"|no|nr|row|line|index",
}
"""Patterns for the column names that we understand, in lower case and without punctuation or a suffix like (21)."""
_ROUNDED = re.compile(r"[0-9](?:[.,][0-9]+)?[Ee]\+[0-9]+")
_FORMATTED = re.compile(r"[0-9]+\.0|[0-9]{1,3}(?:,[0-9]{3})+")
_PLACEHOLDER = re.compile(r"\W+|n/a|nan|-?inf|null|none", re.IGNORECASE)
_TOTAL = re.compile(r"(?:grand)?total:?|sum(?:me)?:?|gesamt:?", re.IGNORECASE)
_TEXT_FORMULA = re.compile(r'="(.*)"')
"""How programs export a number so that Excel keeps its leading zeros."""
_QUOTED = re.compile(r'"((?:[^"]|"")*)"')
_ADD_HEADING = "put a header row 'serial' above the serial numbers"
_Line = tuple[int, str]


def read_serials(text: str, source: str, expected: Gs1Code | None = None) -> list[str]:
    """Return the serial numbers of a file that has one on each line, or in the column headed `serial`.

    Columns for the GTIN, lot, expiry date and SSCC must agree with `expected`. Raises InvalidInput with the line.
    """
    numbered = enumerate(re.split(r"\r\n|\r|\n", text), start=1)
    lines = [(number, line) for number, line in numbered if not _is_filler(line)]
    heading = _heading(lines[:_TITLE_LINES_MAX])
    serials = _plain_list(lines, source) if heading is None else _table(lines, *heading, source, expected or Gs1Code())
    found: dict[str, int] = {}
    for number, serial in serials:
        if problem := _problem(serial):
            raise InvalidInput(f"{source}, line {number}: {problem}")
        if serial in found:
            raise InvalidInput(f"{source}, line {number}: the same serial number as in line {found[serial]}")
        found[serial] = number
    if not found:
        raise InvalidInput(f"{source} has no serial numbers")
    return list(found)


def _is_filler(line: str) -> bool:
    """Return whether a line is an empty row, or Excel's note of the separator."""
    return re.fullmatch(r'(?:[\s,;]|"")*|"?sep=."?\s*', line) is not None


def _problem(serial: str) -> str | None:
    if _ROUNDED.fullmatch(serial):
        return (
            f"a spreadsheet has rounded this serial number to {serial}; format the column as text and export it again"
        )
    if _TOTAL.fullmatch(serial) or _column(serial) == "serial":
        return f"{serial!r} is a total or a repeated header row, not a serial number; remove the line"
    if _PLACEHOLDER.fullmatch(serial) and len(serial) <= _PLACEHOLDER_MAX:
        return f"{serial!r} stands for a missing value, not a serial number; correct or remove the line"
    if not SERIAL.fullmatch(serial):
        return (
            f"{serial[:40]!r} is not a serial number, which has 1 to 20 letters, digits or punctuation marks and no "
            f"spaces. If the file has a title or several columns, {_ADD_HEADING}"
        )
    return None


def _column(heading: str) -> str | None:
    name = re.sub(r"\([0-9]{2}\)|[\W_]", "", heading.lower().replace("é", "e"))
    return next((column for column, pattern in _COLUMNS.items() if re.fullmatch(pattern, name)), None)


def _heading(lines: Sequence[_Line]) -> tuple[int, str] | None:
    """Return the position of the header row among these lines, and its separator."""
    for at, (_, line) in enumerate(lines):
        for separator in sorted(_SEPARATORS, key=line.count, reverse=True):
            if any(_column(cell) == "serial" for cell in line.split(separator)):
                return at, separator
    return None


def _table(lines: Sequence[_Line], at: int, separator: str, source: str, expected: Gs1Code) -> Iterator[_Line]:
    for number, line in lines[:at]:
        if SERIAL.fullmatch(text := line.strip(f' "{_SEPARATORS}')) and re.search("[0-9]", text):
            raise InvalidInput(f"{source}, line {number}: this looks like a serial number, but is above the header row")
    headings = _cells(lines[at], separator, source)
    columns = [*map(_column, headings)]
    for heading, column in zip(headings, columns, strict=True):
        if column is None or (column != "row" and columns.count(column) > 1):
            raise InvalidInput(
                f"{source}, line {lines[at][0]}: the column {heading[:40]!r} is unknown or repeated, and might say "
                "that a package must not be commissioned. Keep only the columns serial, gtin, lot, expiry and sscc"
            )
    for number, line in lines[at + 1 :]:
        cells = _cells((number, line), separator, source)
        row = dict(zip(columns, cells, strict=False))
        if any(cells[len(columns) :]):
            raise InvalidInput(
                f"{source}, line {number}: more values than columns; quote a serial number that contains {separator!r}"
            )
        for column, value in row.items():
            if column == "expiry" and expiry_ms(value) is None:
                raise InvalidInput(f"{source}, line {number}: write the expiry date as YYYY-MM-DD or YYMMDD")
            if not _agrees(column, _without_formula(value), expected):
                option = {"expiry": "expires", "sscc": "pack"}.get(column or "", column)
                raise InvalidInput(
                    f"{source}, line {number}: the {column} {value[:40]!r} differs from --{option}; "
                    "use one file for each product, lot and case"
                )
        yield number, _as_typed(row.get("serial", ""), f"{source}, line {number}")


def _cells(line: _Line, separator: str, source: str) -> list[str]:
    try:
        (cells,) = csv.reader([line[1].strip(" ")], delimiter=separator, strict=True, skipinitialspace=True)
    except csv.Error as error:
        raise InvalidInput(f"{source}, line {line[0]}: this is not valid CSV: {error}") from error
    return [cell.strip() for cell in cells]


def _without_formula(cell: str) -> str:
    return found[1] if (found := _TEXT_FORMULA.fullmatch(cell)) else cell


def _agrees(column: str | None, value: str, expected: Gs1Code) -> bool:
    match column:
        case "gtin":
            return value.zfill(14) == expected.gtin
        case "lot":
            return value == expected.lot
        case "sscc":
            return value.zfill(18) == expected.sscc
        case "expiry":
            return expected.expires_ms is not None and expiry_ms(value) == expected.expires_ms
        case "row":
            return value == "" or value.isdigit()
        case _:
            return True


def _plain_list(lines: Sequence[_Line], source: str) -> list[_Line]:
    """Read a file without a header row, in which each line is one serial number, perhaps in CSV quotes."""
    texts = [(number, line.strip()) for number, line in lines]
    for separator in ",;":
        # The last line is left out, because a wrapped list may end with a single serial number.
        if texts and all(separator in _QUOTED.sub("", text) for _, text in texts[:-1] or texts):
            raise InvalidInput(
                f"{source}, line {texts[0][0]}: {separator!r} may separate columns or be part of the serial number. "
                f"Write one serial number on each line, in double quotes if it contains {separator!r}, or name the "
                "columns in a header row such as 'serial,lot'"
            )
    serials = [(number, _unquoted(text, f"{source}, line {number}")) for number, text in texts]
    has_digit = [bool(re.search("[0-9]", serial)) for _, serial in serials]
    if len(serials) > 1 and not has_digit[0] and all(has_digit[1:]):
        raise InvalidInput(
            f"{source}, line {serials[0][0]}: {serials[0][1][:40]!r} looks like a header row. Remove it; or, if it is "
            f"a serial number, {_ADD_HEADING}"
        )
    return serials


def _unquoted(text: str, where: str) -> str:
    if quoted := _QUOTED.fullmatch(text):
        return _as_typed(quoted[1].replace('""', '"').strip(), where)
    if text[0] == '"' or text[-1] in ",;":
        raise InvalidInput(
            f"{where}: a spreadsheet or an editor may have added the punctuation in {text[:40]!r}. Remove it; or, if "
            "it is part of the serial number, put the serial number in double quotes as in CSV"
        )
    return _as_typed(text, where)


def _as_typed(cell: str, where: str) -> str:
    """Return the serial number in a cell, unless a spreadsheet seems to have formatted it."""
    if cell.startswith("'") or _FORMATTED.fullmatch(cell):
        raise InvalidInput(
            f"{where}: a spreadsheet may have added the punctuation in {cell[:40]!r}. Format the column as text; or, "
            f'if it is part of the serial number, write ="{cell[:40]}"'
        )
    return _without_formula(cell)
