"""Export the access log as CSV for spreadsheets, with one row per decision."""

import re
from collections.abc import Iterable, Sequence
from itertools import chain

from p2pledger.client.times import instant
from p2pledger.records.audit import words
from p2pledger.records.audit.disclosures import PART2_NOTICE, PART2_NOTICE_REFERENCE, DescribedLine

COLUMNS = (
    *("line", "when", "recipient", "organisation", "person", "key", "purpose", "decision", "basis", "description"),
    *("records", "reason", "labels", "exempt", "consent", "part2_notice", "height", "transaction", "access"),
    *("released", "released_records", "released_by", "first_reported"),
    "reader",
)
ENCODING = "utf-8-sig"
_FORMULA = {
    separator: re.compile(rf"""(?:^|(?<=[{other}\t\r\n]))(?=[" ]*[=+@-])|^(?=[\t\r])""")
    for separator, other in ((",", ";"), (";", ","), ("\t", ",;"))
}
"""Where a formula could begin. A spreadsheet that expects the other separator also splits a value that is in quotes."""
_DECIMAL_COMMA = re.compile(
    r"\s*(bg|ca|cs|da|de|el|es(?!-(us|mx|419))|et|fi|fr|hr|hu|is|it|lt|lv|nb|nl|nn|no|pl|pt|ro|ru|sk|sl|sr|sv|tr|uk)\b"
)


def separator_for(accept_language: str) -> str:
    """Return the separator that Excel expects in a browser's first language: a semicolon where decimals have commas."""
    return ";" if _DECIMAL_COMMA.match(accept_language.lower()) else ","


def to_csv(rows: Sequence[DescribedLine], separator: str = ",", losses: Iterable[str] = ()) -> bytes:
    """Return the access log as CSV. It begins with a row for each sentence about something that is lost."""
    lost = ((dict.fromkeys(COLUMNS) | {"decision": "LOST", "description": one}).values() for one in losses)
    return table(COLUMNS, chain(lost, map(_values, rows)), separator)


def table(columns: Sequence[str], rows: Iterable[Iterable[object]], separator: str = ",") -> bytes:
    """Return rows as CSV (RFC 4180) in UTF-8, with the byte order mark by which Excel recognises that.

    Whatever a spreadsheet could take for a formula gets an apostrophe before it.
    """
    return "".join(csv_line(row, separator) for row in chain([columns], rows)).encode(ENCODING)


def csv_line(row: Iterable[object], separator: str) -> str:
    """Return one row as `table` writes it, for adding to a file."""
    return separator.join(_cell(value, separator) for value in row) + "\r\n"


def _values(row: DescribedLine) -> list[object]:
    line = row.line
    is_part2 = row.is_part2 and row.is_disclosure
    return [
        line.sequence,
        instant(line.time_ms),
        row.recipient,
        line.organisation.hex(),
        None if line.actor is None else line.actor.hex(),
        line.reader.hex(),
        line.purpose,
        words.answer(line),
        row.basis,
        row.description,
        "; ".join(row.records)
        or (line.n_records if row.release is None or not row.release.is_lease else row.release.shown),
        row.reason,
        " ".join(row.labels),
        (row.exemption or "no") if row.is_disclosure else None,
        row.consent_reference,
        f"{PART2_NOTICE} ({PART2_NOTICE_REFERENCE})" if is_part2 else None,
        line.height,
        line.transaction.hex(),
        line.access_id.hex(),
        *_released(row),
        row.reader,
    ]


def _released(row: DescribedLine) -> list[object]:
    """Return the release columns: verdict, number of records, number of validators and time of the first report."""
    found = row.release
    if found is None:
        return [None] * 4
    if found.first_ms is None:
        return [row.released, 0, f"0 of {found.of}", None]
    by = f"{found.validators} of {found.of}"
    return [found.verdict, found.records, by, instant(found.first_ms)]


def _cell(value: object, separator: str) -> str:
    text = _FORMULA[separator].sub("'", "" if value is None else str(value))
    return '"' + text.replace('"', '""') + '"' if re.search(r'[;,"\t\r\n]', text) else text
