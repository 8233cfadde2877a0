"""Compare a report with the study's registered design, to detect outcome switching.

The design that counts is the last version before unblinding. Earlier amendments are legitimate, and are only listed.
Texts are compared by meaning (see `equivalence`).
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any, Literal

from p2pledger.applications.trials.design import DesignVersion, OutcomeDefinition, read_object, read_outcome
from p2pledger.applications.trials.equivalence import matching_id, means_the_same
from p2pledger.health.trials import Phase
from p2pledger.primitives.errors import InvalidInput

Switch = Literal["missing", "undeclared", "other role", "other time", "other measure", "other population", "too late"]
BLIND: frozenset[Phase] = frozenset({"registered", "enrolling", "locked"})
"""The phases of a study before unblinding."""
_PARTS: tuple[tuple[str, Switch], ...] = (
    ("role", "other role"),
    ("time", "other time"),
    ("measure", "other measure"),
    ("population", "other population"),
)


@dataclass(frozen=True, slots=True)
class ReportedOutcome:
    """An outcome as the report gives it, with its result and the number of the analysis that produced it."""

    outcome: OutcomeDefinition
    analysis: int
    result: Any


@dataclass(frozen=True, slots=True)
class ReportFinding:
    """A finding from comparing a study's report with its registered design."""

    kind: Switch | Literal["amended", "after lock", "not covered"]
    outcome: str
    """The outcome's id, or an empty string if the finding is about the whole study."""
    detail: str

    @property
    def is_switch(self) -> bool:
        """True if the report departs from the design. The other findings are for information only."""
        return self.kind not in ("amended", "after lock", "not covered")


def read_report(text: str) -> tuple[ReportedOutcome, ...]:
    """Return the outcomes in report.json. Raise InvalidInput, naming the member, if it is malformed."""
    rows = read_object(text, "a report").get("outcomes")
    if not isinstance(rows, list) or not rows:
        raise InvalidInput(
            "the report has no outcomes: it needs a list of objects with id, role, measure, time, population, "
            "analysis and result"
        )
    found = [_reported(number, row) for number, row in enumerate(rows, start=1)]
    if len({one.outcome.name for one in found}) != len(found):
        repeated = Counter(one.outcome.name for one in found).most_common(1)[0][0]
        raise InvalidInput(f"outcomes: several have the same id {repeated!r}; report each outcome once")
    return tuple(found)


def _reported(number: int, row: Any) -> ReportedOutcome:
    outcome = read_outcome(number, row)
    analysis = row.get("analysis")
    if type(analysis) not in (int, float) or analysis < 1 or analysis % 1:
        raise InvalidInput(f"outcome {number}: analysis must be the number that 'trial analyse' printed")
    if "result" not in row:
        raise InvalidInput(f"outcome {number}: result is missing")
    details = {name: value for name, value in outcome.details.items() if name not in ("analysis", "result")}
    return ReportedOutcome(replace(outcome, details=details), int(analysis), row["result"])


def unchecked_members(text: str) -> list[ReportFinding]:
    """Return a finding if report.json has members besides its outcomes, because nothing verifies those."""
    return _not_covered("", (name for name in read_object(text, "a report") if name != "outcomes"))


def switches(designs: Sequence[tuple[Phase, DesignVersion]], report: Sequence[ReportedOutcome]) -> list[ReportFinding]:
    """Compare a study's report with all versions of its design, to find outcome switching.

    Each version is given with the phase in which it was committed.
    """
    blind = [_by_name(paper) for phase, paper in designs if phase in BLIND]
    late = [_by_name(paper) for phase, paper in designs if phase not in BLIND]
    names, promised = {name for version in (*blind, *late) for name in version}, blind[-1]
    reported = {one.outcome.name: one.outcome for one in report}
    for name in list(reported):
        # A second spelling of the same id stays as it is, and is reported as undeclared.
        if (registered := matching_id(name, names)) not in reported:
            reported[registered] = reported.pop(name)
    found = [*_amended(blind), *_missing(promised, reported), *_changed_documents(designs)]
    for name, outcome in reported.items():
        before = promised.get(name)
        if before is not None:
            found += [_too_late(one, late, outcome) for one in _differences(name, before, outcome)]
            found += _not_covered(name, (member for member in outcome.details if member not in before.details))
        elif any(name in version for version in late):
            found.append(ReportFinding("too late", name, "it was added after unblinding"))
        elif any(name in version for version in blind):
            found.append(ReportFinding("undeclared", name, "it was removed from the design before unblinding"))
        else:
            found.append(ReportFinding("undeclared", name, "it is not in any version of the design"))
    return found


def _by_name(paper: DesignVersion) -> Mapping[str, OutcomeDefinition]:
    return {one.name: one for one in paper.outcomes}


def _not_covered(outcome: str, members: Iterable[str]) -> list[ReportFinding]:
    names = ", ".join(map(repr, members))
    return [ReportFinding("not covered", outcome, f"not checked against the design: {names}")] if names else []


def _amended(blind: Sequence[Mapping[str, OutcomeDefinition]]) -> list[ReportFinding]:
    """List how the outcomes changed between registration and unblinding."""
    first, last = blind[0], blind[-1]
    found = [ReportFinding("amended", name, "added before unblinding") for name in last if name not in first]
    found += [ReportFinding("amended", name, "removed before unblinding") for name in first if name not in last]
    for name in (name for name in first if name in last):
        before, after = first[name], last[name]
        changes = [one.detail for one in _differences(name, before, after)]
        changes += [f"{member}: added" for member in after.details if member not in before.details]
        changes += [f"{member}: removed" for member in before.details if member not in after.details]
        found += [ReportFinding("amended", name, f"changed before unblinding; {change}") for change in changes]
    return found


def _changed_documents(designs: Sequence[tuple[Phase, DesignVersion]]) -> Iterator[ReportFinding]:
    """List the changes outside the outcomes. Changing how an outcome is analysed is also a way to switch it."""
    for (_, before), (phase, after) in pairwise(designs):
        changed = [f"the {name}" for name in ("protocol", "plan") if getattr(before, name) != getattr(after, name)]
        if before.details is not None and after.details is not None:
            members = {**before.details, **after.details}
            changed += [
                repr(one) for one in members if not means_the_same(before.details.get(one), after.details.get(one))
            ]
        when = "before unblinding" if phase in BLIND else "after unblinding"
        for name in changed:
            yield ReportFinding("amended" if phase in BLIND else "too late", "", f"{name} was changed {when}")
        if not means_the_same(before.title, after.title):
            yield ReportFinding("amended", "", f"the title was changed {when}")


def _missing(
    promised: Mapping[str, OutcomeDefinition], reported: Mapping[str, OutcomeDefinition]
) -> list[ReportFinding]:
    return [
        ReportFinding("missing", name, f"the {one.role} outcome {one.measure!r} is not reported")
        for name, one in promised.items()
        if name not in reported
    ]


def _differences(name: str, before: OutcomeDefinition, after: OutcomeDefinition) -> list[ReportFinding]:
    """Compare the members that both outcomes have. Details such as a unit count as part of the measure."""
    old, new = before.as_json(), after.as_json()
    parts: list[tuple[str, Switch]] = [*_PARTS]
    parts += [(member, "other measure") for member in before.details if member in after.details]
    return [
        ReportFinding(kind, name, f"{part}: {new[part]!r} instead of {old[part]!r}")
        for part, kind in parts
        if not means_the_same(old[part], new[part])
    ]


def _too_late(
    found: ReportFinding, late: Sequence[Mapping[str, OutcomeDefinition]], outcome: OutcomeDefinition
) -> ReportFinding:
    """Relabel a difference as "too late" if an amendment after unblinding declared it."""
    name = found.outcome
    if any(name in version and not _differences(name, version[name], outcome) for version in late):
        return ReportFinding("too late", name, f"changed after unblinding; {found.detail}")
    return found
