"""The faults that the product is known to have. Each is an expected failure until it is fixed.

A fault is recognised in one of two ways. Most say by which rule the product decides instead, as a class that overrides
the oracle. Such a fault explains a finding only if the finding disappears under the rules of all known faults together,
so it cannot swallow a leak that those rules do not predict. The others have a test of the finding itself.

Each has a minimal case in `tests/privacy/fault_cases.py`, which fails once the fault is gone.
Then delete the fault here, and keep its case.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import pairwise

from tests.privacy.oracle.access import NO
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.records import Record


@dataclass(frozen=True)
class Fault:
    name: str
    fixed_by: str
    rules: type[Oracle] | None = None
    explains: Callable[[Judge, Finding], bool] | None = None


FAULTS: list[Fault] = []


def fault(name: str, fixed_by: str) -> Callable:
    """Register a class of rules, or a function that recognises findings."""

    def register(how: Callable) -> Callable:
        FAULTS.append(Fault(name, fixed_by, *((how, None) if isinstance(how, type) else (None, how))))
        return how

    return register


@fault(
    "a refusal that cannot be journalled tells a closed chart from an unknown patient",
    "the same answer for both while neither the chain nor the journal takes an access",
)
def _unjournalled_refusal(judge: Judge, finding: Finding) -> bool:
    exchange, chart = finding.exchange, getattr(finding.exchange.query, "patient", None)
    is_unrecorded = exchange.status == 503 and "cannot record this request" in exchange.text
    is_down = {"quorum", "database"} <= exchange.state.outages and not exchange.state.settings.has_spool
    if finding.property != "no difference" or not (chart and is_unrecorded and is_down):
        return False
    return all(one.is_closed(exchange.ask.caller, chart) for one in judge.views(exchange))


@fault(
    "an ingest files a hidden record anew, without its protection, while the record's batch is lost",
    "a way to know which records a lost batch has, without refusing her new results (guarantee 5)",
)
def _ingest_over_lost_batch(judge: Judge, finding: Finding) -> bool:
    is_still_lost = finding.exchange.state.outages & {"lost batches", "unchecked restore"}
    return bool(is_still_lost) and _is_uncovered(judge, finding)


def _replaced_while_lost(judge: Judge) -> set[str]:
    """Return the records that got a new version while the batch with their first one was lost."""
    return {
        one.name
        for (_, before), (_, after) in pairwise(judge.transcript.states)
        if after.outages & {"lost batches", "unchecked restore"}
        for one in after.records[len(before.records) :]
        if (one.id, one.version - 1) in after.settings.fragile
    }


def _is_uncovered(judge: Judge, finding: Finding) -> bool:
    """Return whether a finding is about a record that would be visible if those that were replaced had no links."""
    exchange, state = finding.exchange, finding.exchange.state

    def is_visible(shown: Record) -> bool:
        names = _replaced_while_lost(judge) & {one.name for one in state.records if one.version > 1}
        records = tuple(replace(one, links=()) if one.name in names else one for one in state.records)
        oracle = Oracle(replace(state, records=records))
        return bool(names) and oracle.may_see(exchange.ask.caller, oracle.state.current[shown.name]) is not NO

    if finding.kind == "total too high":  # Each record that it counts is shown too, and has a finding of its own.
        forbidden = (one for one in exchange.shown if judge.verdict(exchange, one) is NO)
        totals = (one.get("total", 0) for reply in exchange.replies for one in reply.documents)
        return any(map(is_visible, forbidden)) and max(totals) <= len(exchange.shown)
    if finding.kind == "record named":  # Its new visit, which the oracle does not expect it to have.
        shown = [one for one in exchange.shown if is_visible(one) and judge.verdict(exchange, one) is NO]
        return bool(shown) and finding.record.type == "Encounter" and judge.verdict(exchange, finding.record) is not NO
    return finding.kind == "record shown" and is_visible(finding.record)
