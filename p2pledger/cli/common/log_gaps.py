"""Show the gaps in an access log, and end the command so that no script takes the log for a whole one."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from p2pledger.primitives.errors import Unavailable
from p2pledger.records.audit.gaps import gap_sentence

if TYPE_CHECKING:
    from p2pledger.client.log_gaps import LogGap, PartialLog

__all__ = ["LOST", "gap_sentence", "gap_time_ms", "require_whole"]
LOST = "LOST"


def gap_time_ms(gap: "LogGap") -> int:
    """Return a time that sorts a gap between its neighbours, after a line of the same time."""
    return gap.before_ms - 1 if gap.after_ms is None else gap.after_ms


def require_whole(logs: "Iterable[PartialLog]") -> None:
    """Raise Unavailable if any of these logs has a gap."""
    if warnings := [log.warning for log in logs if not log.is_whole]:
        raise Unavailable(f"{'. '.join(warnings)}. The members may still bring the rest back from a backup")
