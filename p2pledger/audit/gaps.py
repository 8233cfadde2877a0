"""Say in a reader's language what is missing from an access log."""

from typing import TYPE_CHECKING

from p2pledger.client.time_display import moment

if TYPE_CHECKING:
    from p2pledger.client.log_gaps import LogGap, PartialLog
    from p2pledger.i18n import Language


def gap_sentence(gap: "LogGap", language: "Language") -> str:
    """Say how many entries are missing, and from when."""
    if gap.after_ms is None:
        return language.say("looked.gap.first", count=gap.count, before=moment(gap.before_ms))
    return language.say("looked.gap.between", count=gap.count, after=moment(gap.after_ms), before=moment(gap.before_ms))


def loss_sentences(log: "PartialLog", language: "Language") -> list[str]:
    """Return a sentence for each gap, and one if reports of released keys are lost."""
    reports = [language.say("looked.gap.reports")] if log.lost_reports else []
    return [*(gap_sentence(gap, language) for gap in log.gaps), *reports]
