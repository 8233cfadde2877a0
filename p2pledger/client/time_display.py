"""Format timestamps for people."""

from datetime import UTC, datetime


def moment(milliseconds: int) -> str:
    """Format a timestamp in UTC. A time beyond the year 9999 stands for "no end" and gives `never`."""
    try:
        return datetime.fromtimestamp(milliseconds / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except ValueError, OverflowError, OSError:
        return "never" if milliseconds > 0 else f"{milliseconds} ms"
