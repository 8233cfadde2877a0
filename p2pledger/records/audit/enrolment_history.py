"""Describe a patient's enrolment history in the sentences that the portal uses."""

from collections.abc import Iterator
from dataclasses import dataclass

from p2pledger.client.patients import PatientHistory
from p2pledger.health.enrolment.status import HistoryEntry
from p2pledger.health.i18n import Language


@dataclass(frozen=True, slots=True)
class DescribedEntry:
    """The enrolment, or one entry of the history, in words."""

    time_ms: int
    kind: str
    """`enrolled`, or the entry's `HistoryKind`."""
    who: str
    what: str


def describe_history(history: PatientHistory, custodian: str, language: Language) -> Iterator[DescribedEntry]:
    """Describe the enrolment, if there was one, and then every entry. `custodian` is the hospital's name."""
    if history.status.enrolled_ms is not None:
        yield DescribedEntry(history.status.enrolled_ms, "enrolled", custodian, language.say("history.kinds.enrolled"))
    for entry in history.entries:
        who = language.say("history.patient") if entry.is_by_patient else custodian
        yield DescribedEntry(entry.time_ms, entry.kind, who, " ".join(_sentences(entry, language)))


def _sentences(entry: HistoryEntry, language: Language) -> Iterator[str]:
    yield language.say(f"history.kinds.{entry.kind}")
    if entry.other is not None:
        yield language.say("history.other", id=entry.other.hex())
    if entry.clerk is not None:
        yield language.say("history.clerk", name=entry.clerk.hex())
    if entry.document is not None:
        yield language.say("history.document", hash=entry.document.hex())
