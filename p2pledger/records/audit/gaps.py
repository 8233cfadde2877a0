"""Say in a reader's language what is missing from an access log."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from p2pledger.client.access_marks import shown_in_outage_ms
from p2pledger.client.time_display import moment

if TYPE_CHECKING:
    from p2pledger.client.log_gaps import LogGap, PartialLog
    from p2pledger.health.access.log import LogLine
    from p2pledger.health.i18n import Language
    from p2pledger.records.wire.details_wire import DetailGap


def gap_sentence(gap: "LogGap", language: "Language") -> str:
    """Say how many entries are missing, and from when."""
    if gap.after_ms is None:
        return language.say("looked.gap.first", count=gap.count, before=moment(gap.before_ms))
    return language.say("looked.gap.between", count=gap.count, after=moment(gap.after_ms), before=moment(gap.before_ms))


def loss_sentences(log: "PartialLog", language: "Language") -> list[str]:
    """Return a sentence for each gap, and one if reports of released keys are lost."""
    reports = [language.say("looked.gap.reports")] if log.lost_reports else []
    return [*(gap_sentence(gap, language) for gap in log.gaps), *reports]


def lost_detail_sentences(gaps: "Iterable[DetailGap]", lines: "Iterable[LogLine]", language: "Language") -> list[str]:
    """Name the periods for which the custodian may have lost which records were shown, except before the first line."""
    first_ms = min((shown_in_outage_ms(one.access_id) or one.time_ms for one in lines), default=None)
    return [_lost_details(one, language) for one in gaps if first_ms is not None and first_ms <= one.until_ms]


def _lost_details(gap: "DetailGap", language: "Language") -> str:
    if not gap.since_ms:
        return language.say("consents.lostDetails.before", until=moment(gap.until_ms))
    return language.say("consents.lostDetails.between", since=moment(gap.since_ms), until=moment(gap.until_ms))
