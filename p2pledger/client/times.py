"""Format block times for other systems, and do calendar arithmetic on them. All times are UTC."""

from datetime import UTC, datetime, timedelta

from p2pledger.primitives.errors import InvalidInput


def instant(milliseconds: int) -> str:
    """Format a timestamp as FHIR and XML do: `2026-11-21T08:00:00.000Z`. Raises InvalidInput beyond the year 9999."""
    found = _utc(milliseconds)
    return f"{found:%Y-%m-%dT%H:%M:%S}.{milliseconds % 1000:03d}Z"


def day(milliseconds: int) -> str:
    """Format a timestamp as a date: `2026-11-21`. Raises InvalidInput beyond the year 9999."""
    return f"{_utc(milliseconds):%Y-%m-%d}"


def years_before(milliseconds: int, years: int) -> int:
    """Return the same date and time `years` earlier. 29 February becomes 1 March if that year has no leap day."""
    now = _utc(milliseconds)
    try:
        then = now.replace(year=now.year - years)
    except ValueError:
        then = (now + timedelta(days=1)).replace(year=now.year - years)
    return milliseconds - round((now - then).total_seconds()) * 1000


def _utc(milliseconds: int) -> datetime:
    try:
        return datetime.fromtimestamp(milliseconds // 1000, UTC)
    except (ValueError, OverflowError, OSError) as error:
        raise InvalidInput(f"{milliseconds} ms after 1970 is outside the supported range of dates") from error
