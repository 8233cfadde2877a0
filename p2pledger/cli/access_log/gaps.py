"""Show the gaps in an access log, and end the command so that no script takes the log for a whole one."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import Unavailable

if TYPE_CHECKING:
    from p2pledger.client.log_gaps import LogGap, PartialLog
    from p2pledger.i18n import Language

LOST = "LOST"


def gap_time_ms(gap: "LogGap") -> int:
    """Return a time that sorts a gap between its neighbours, after a line of the same time."""
    return gap.before_ms - 1 if gap.after_ms is None else gap.after_ms


def gap_sentence(gap: "LogGap", language: "Language") -> str:
    """Say how many entries are missing, and from when."""
    if gap.after_ms is None:
        return language.say("looked.gap.first", count=gap.count, before=moment(gap.before_ms))
    return language.say("looked.gap.between", count=gap.count, after=moment(gap.after_ms), before=moment(gap.before_ms))


def require_whole(logs: "Iterable[PartialLog]") -> None:
    """Raise Unavailable if any of these logs has a gap."""
    if warnings := [log.warning for log in logs if not log.is_whole]:
        raise Unavailable(f"{'. '.join(warnings)}. The members may still bring the rest back from a backup")
