"""Export the access log as CSV for spreadsheets, with one row per decision."""

import csv
import io
from collections.abc import Iterable, Sequence

from p2pledger.audit import words
from p2pledger.audit.disclosures import PART2_NOTICE, PART2_NOTICE_REFERENCE, DescribedLine
from p2pledger.client.times import instant

COLUMNS = (
    *("line", "when", "recipient", "organisation", "person", "key", "purpose", "decision", "basis", "description"),
    *("records", "reason", "labels", "exempt", "consent", "part2_notice", "height", "transaction", "access"),
    *("released", "released_records", "released_by", "first_reported"),
    "reader",
)
_FORMULA = ("=", "+", "-", "@", "\t", "\r")


def to_csv(rows: Sequence[DescribedLine]) -> bytes:
    """Return the access log as CSV."""
    return table(COLUMNS, map(_values, rows))


def table(columns: Sequence[str], rows: Iterable[Iterable[object]]) -> bytes:
    """Return rows as UTF-8 CSV (RFC 4180). A cell that looks like a spreadsheet formula gets a leading apostrophe."""
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(columns)
    writer.writerows([_cell(value) for value in row] for row in rows)
    return text.getvalue().encode()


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


def _cell(value: object) -> str:
    text = "" if value is None else str(value)
    return f"'{text}" if text.startswith(_FORMULA) else text
