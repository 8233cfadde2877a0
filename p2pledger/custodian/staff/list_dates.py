"""Read the first and last days of work in a staff list, as personnel systems and spreadsheets write them."""

import re
from contextlib import suppress
from datetime import UTC, date, datetime
from functools import lru_cache

from p2pledger.custodian.staff.list_rows import BadRow
from p2pledger.custodian.staff.list_rules import BLANK, keyword
from p2pledger.primitives.durations import DAY_MS

_OPEN = BLANK | {"open", "unlimited", "indefinite", "permanent"}
_DAY_FORMATS = (
    *("%d.%m.%Y", "%Y/%m/%d", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y"),
    *("%d-%b-%Y", "%d %b %Y", "%d %B %Y", "%b %d, %Y", "%B %d, %Y"),
)
_TIME_FORMATS = ("%H:%M", "%H:%M:%S", "%I:%M %p", "%I:%M:%S %p")
"""PowerShell and spreadsheets write a time after a date in the local format."""
_DATE_AND_TIME = re.compile(r"(.{8,20}?)[ t](\d\d?:[\d:]{2,5})(?:[.,]\d+)?( [ap]m)?")
_FILE_TIME_NEVER = (0, 2**63 - 1)
_FILE_TIME_EPOCH_MS = 11_644_473_600_000
"""Active Directory counts units of 100 ns since 1601."""


def first_instant(text: str, column: str) -> int | None:
    """Return when an employment begins, or None for an empty cell. Raises BadRow."""
    return _instant(text, column, 0, 0)


def end_of_last_day(text: str, column: str) -> int | None:
    """Return the first instant after an employment. Raises BadRow.

    Databases export a day with the time 00:00, so midnight without a time zone means the whole day.
    """
    return _instant(text, column, DAY_MS, DAY_MS)


def expiry(text: str, column: str) -> int | None:
    """Return when an account expires. Directories write the very instant, which is often midnight. Raises BadRow."""
    if re.fullmatch("0|[0-9]{17,19}", text):
        return None if int(text) in _FILE_TIME_NEVER else int(text) // 10_000 - _FILE_TIME_EPOCH_MS
    return _instant(text, column, DAY_MS, 0)


@lru_cache(maxsize=4096)  # Many rows have the same date, and trying all formats is slow.
def _instant(text: str, column: str, date_ms: int, midnight_ms: int) -> int | None:
    """Return a time in milliseconds, in UTC unless it has an offset.

    A date means `date_ms` after the start of that day, and a date with the time 00:00 means `midnight_ms` after it.
    """
    if keyword(text) in _OPEN:
        return None
    day, time_ms = text, date_ms
    parts = _DATE_AND_TIME.fullmatch(keyword(text))
    if parts and (times := _parsed(parts[2] + (parts[3] or ""), _TIME_FORMATS)):
        day, time_ms = parts[1], (times.pop() - datetime(1900, 1, 1, tzinfo=UTC)).seconds * 1000 or midnight_ms
    try:
        days = {date.fromisoformat(day)}
    except ValueError:
        days = {one.date() for one in _parsed(day, _DAY_FORMATS)}
    if len(days) > 1:
        raise BadRow(f"day and month could be either way round in the column {column!r}; write it like 2027-01-31")
    if days:
        return (days.pop() - date(1970, 1, 1)).days * DAY_MS + time_ms
    try:
        named = datetime.fromisoformat(text)
        return int((named if named.tzinfo else named.replace(tzinfo=UTC)).timestamp()) * 1000
    except (ValueError, OverflowError) as error:
        raise BadRow(f"the column {column!r} is not a date like 2027-01-31") from error


def _parsed(text: str, formats: tuple[str, ...]) -> set[datetime]:
    """Return every reading of a text in these formats."""
    found = set[datetime]()
    for form in formats:
        with suppress(ValueError):
            found.add(datetime.strptime(text, form).replace(tzinfo=UTC))
    return found
