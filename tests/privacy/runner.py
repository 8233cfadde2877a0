"""Run a case in two worlds, judge it, and tell the findings that known faults explain from those that are new."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache

from tests.privacy.harness.play import play
from tests.privacy.oracle.calls import Call
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.known_faults import FAULTS, Fault
from tests.privacy.oracle.properties import (
    calls,
    emergency_notes,
    exports,
    lists,
    logged,
    messages,
    no_difference,
    no_memory,
    nothing_forbidden,
    nothing_missing,
    outage_log,
    pages,
    sources,
    writes,
)
from tests.privacy.oracle.steps import Case
from tests.privacy.oracle.transcript import Exchange, Transcript

_CHECKS = (
    nothing_forbidden.check,
    nothing_forbidden.check_notifications,
    nothing_missing.check,
    logged.check,
    emergency_notes.check,
    outage_log.check,
    writes.check,
    messages.check,
    pages.check,
    exports.check,
    sources.check,
    lists.check,
)


@dataclass
class Result:
    case: Case
    judge: Judge
    new: list[Finding] = field(default_factory=list)
    known: Counter[str] = field(default_factory=Counter)
    """How many findings each known fault explains."""
    absent: frozenset[str] = frozenset()
    """The records that the second world lacks."""
    compared: int = 0
    """The number of answers that had to be the same in both worlds."""


def run_case(case: Case, faults: Sequence[Fault] = FAULTS) -> Result:
    transcript = play(case)
    known = _KnownFaults(transcript, faults)
    result = Result(case, Judge(transcript))
    explained = set[Exchange]()
    for exchange in transcript.exchanges:
        for finding in _findings(result.judge, exchange):
            if (
                known.account_for(finding, result)
                and finding.kind.startswith(("record", "total"))
                and finding.property != "logged"
            ):
                explained.add(exchange)
    # An answer that a known fault has made wrong is not held against the right answer to the same request.
    for finding in (one for exchange in transcript.exchanges for one in no_memory.check(known.judge(), exchange)):
        if explained.isdisjoint([finding.exchange, finding.other]):
            known.account_for(finding, result)
    if case.mode and case.seed % 4:  # A second world doubles the cost, and the other modes all have one.
        return result
    result.absent, same = no_difference.choose_absent([result.judge, *[known.judge()] * bool(faults)])
    if same and not result.new:
        result.compared = len(same)
        needed = replace(case, steps=case.steps[: max(one.step for one in same) + 1])
        for finding in no_difference.check(transcript, play(needed, result.absent, case.records), same):
            if finding.exchange not in explained:
                known.account_for(finding, result)
    return result


def shrink(result: Result) -> Result:
    """Return a case with fewer steps and records that has a new finding of the same kind."""
    kind = result.new[0].kind

    def attempt(case: Case) -> Result | None:
        try:
            smaller = run_case(case)
        except Exception:  # Without an earlier step, a later one may be impossible.
            return None
        smaller.new = [one for one in smaller.new if one.kind == kind]
        return smaller if smaller.new else None

    result = attempt(replace(result.case, steps=result.case.steps[: result.new[0].exchange.step + 1])) or result
    result = _without_some(result, lambda case: case.steps, lambda case, kept: replace(case, steps=kept), attempt)
    return _without_some(
        result,
        lambda case: case.start.records,
        lambda case, kept: replace(case, start=replace(case.start, records=kept)),
        attempt,
    )


def _without_some(result: Result, parts: Callable, rebuilt: Callable, attempt: Callable) -> Result:
    """Leave out ever shorter runs of a case's parts, wherever it still fails."""
    size = len(parts(result.case)) // 2
    while size:
        start = 0
        while start < len(some := parts(result.case)):
            smaller = attempt(rebuilt(result.case, some[:start] + some[start + size :]))
            result, start = (smaller, start) if smaller else (result, start + size)
        size //= 2
    return result


def _findings(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if isinstance(exchange.query, Call):
        return calls.check(judge, exchange)
    return (finding for check in _CHECKS for finding in check(judge, exchange))


@cache
def _oracle_with(faults: tuple[Fault, ...]) -> type[Oracle]:
    return type("FaultyOracle", (*(one.rules for one in faults), Oracle), {})


class _KnownFaults:
    """Judges one transcript as if the product's known faults were the rules."""

    def __init__(self, transcript: Transcript, faults: Sequence[Fault]) -> None:
        self._transcript, self._faults = transcript, faults
        self._with_rules = tuple(one for one in faults if one.rules)
        self._judges: dict[tuple[Fault, ...], Judge] = {}
        self._found: dict[tuple, set[Finding]] = {}

    def judge(self, faults: tuple[Fault, ...] | None = None) -> Judge:
        faults = self._with_rules if faults is None else faults
        if faults not in self._judges:
            self._judges[faults] = Judge(self._transcript, _oracle_with(faults))
        return self._judges[faults]

    def account_for(self, finding: Finding, result: Result) -> bool:
        """Add a finding to the result, as new or as known. Return whether it is known."""
        causes = self._causes(finding)
        result.known.update(one.name for one in causes)
        result.new += [finding] * (not causes)
        return bool(causes)

    def _causes(self, finding: Finding) -> Sequence[Fault]:
        if finding.other is None and not self._remains(finding, self._with_rules):
            alone = next((one for one in self._with_rules if not self._remains(finding, (one,))), None)
            return [alone] if alone else self._fewest(finding)
        return [one for one in self._faults if one.explains and one.explains(self.judge(), finding)][:1]

    def _fewest(self, finding: Finding) -> tuple[Fault, ...]:
        needed = self._with_rules
        for fault in self._with_rules:
            others = tuple(one for one in needed if one is not fault)
            needed = needed if self._remains(finding, others) else others
        return needed

    def _remains(self, finding: Finding, faults: tuple[Fault, ...]) -> bool:
        key = faults, finding.exchange
        if key not in self._found:
            self._found[key] = set(_findings(self.judge(faults), finding.exchange))
        return finding in self._found[key]
