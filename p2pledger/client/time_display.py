"""Points in time as people read them."""

from datetime import UTC, datetime


def moment(milliseconds: int) -> str:
    """In UTC; `never` for what ends with the calendar, because it has no end."""
    try:
        return datetime.fromtimestamp(milliseconds / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except (ValueError, OverflowError, OSError):
        return "never" if milliseconds > 0 else f"{milliseconds} ms"
