"""Whether a report says what the study had said that it would (F-52).

What counts is the design before anybody knew who got what: the last version before the unblinding. Changes until then
were open and are only listed.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Literal

from p2pledger.health.trials import Phase
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.trials.design import DESIGN_CHARACTERS_MAX, DesignPaper, Measured, read_outcome

Switch = Literal["missing", "undeclared", "other role", "other time", "other measure", "other population", "too late"]
BLIND: frozenset[Phase] = frozenset({"registered", "enrolling", "locked"})
_PARTS: tuple[tuple[str, Switch], ...] = (
    ("role", "other role"),
    ("time", "other time"),
    ("measure", "other measure"),
    ("population", "other population"),
)


@dataclass(frozen=True, slots=True)
class ReportedOutcome:
    """An outcome as it is to be published."""

    outcome: Measured
    analysis: int
    result: Any


@dataclass(frozen=True, slots=True)
class ReportFinding:
    """One thing that a reader should know."""

    kind: Switch | Literal["amended", "after lock"]
    outcome: str
    detail: str

    @property
    def is_switch(self) -> bool:
        """Whether the report says something else than the study did; amendments in time are no switches."""
        return self.kind not in ("amended", "after lock")


def read_report(text: str) -> tuple[ReportedOutcome, ...]:
    """The outcomes of report.json; raises InvalidInput that names the element."""
    if len(text) > DESIGN_CHARACTERS_MAX:
        raise InvalidInput(f"the report has {len(text)} characters, the limit is {DESIGN_CHARACTERS_MAX}")
    parts = read_json(text, "a report")
    rows = parts.get("outcomes") if isinstance(parts, dict) else None
    if not isinstance(rows, list) or not rows:
        raise InvalidInput(
            "the report has no outcomes: a list with id, role, measure, time, population, analysis, result"
        )
    found = [_reported(number, row) for number, row in enumerate(rows, start=1)]
    if len({one.outcome.name for one in found}) != len(found):
        raise InvalidInput("outcomes: two have the same id")
    return tuple(found)


def _reported(number: int, row: Any) -> ReportedOutcome:
    measured = read_outcome(number, row)
    analysis = row.get("analysis")
    if not isinstance(analysis, int) or isinstance(analysis, bool) or analysis < 1 or "result" not in row:
        raise InvalidInput(f"outcome {number}: analysis is the number of a run, and result what it found")
    return ReportedOutcome(measured, analysis, row["result"])


def switches(designs: Sequence[tuple[Phase, DesignPaper]], report: Sequence[ReportedOutcome]) -> list[ReportFinding]:
    """What differs between the versions of a design, each with its phase, and a report."""
    blind = [_by_name(paper) for phase, paper in designs if phase in BLIND]
    late = [_by_name(paper) for phase, paper in designs if phase not in BLIND]
    promised, reported = blind[-1], {one.outcome.name: one.outcome for one in report}
    found = [*_amended(blind), *_missing(promised, reported), *_documents(designs)]
    for name, outcome in reported.items():
        before = promised.get(name)
        if before is not None:
            found += [_too_late(one, late, outcome) for one in _differences(name, before, outcome)]
        elif any(name in version for version in late):
            found.append(ReportFinding("too late", name, "it was added when it was known who got what"))
        elif any(name in version for version in blind):
            found.append(ReportFinding("undeclared", name, "it was taken out of the design before"))
        else:
            found.append(ReportFinding("undeclared", name, "no version of the design has it"))
    return found


def _by_name(paper: DesignPaper) -> Mapping[str, Measured]:
    return {one.name: one for one in paper.outcomes}


def _amended(blind: Sequence[Mapping[str, Measured]]) -> list[ReportFinding]:
    first, last = blind[0], blind[-1]
    found = [ReportFinding("amended", name, "added in time") for name in last if name not in first]
    found += [ReportFinding("amended", name, "taken out in time") for name in first if name not in last]
    for name in first:
        changes = _differences(name, first[name], last[name]) if name in last else []
        found += [ReportFinding("amended", name, f"in time, {one.detail}") for one in changes]
    return found


def _documents(designs: Sequence[tuple[Phase, DesignPaper]]) -> list[ReportFinding]:
    """Another analysis of the same outcome is a way to switch it, too."""
    return [
        ReportFinding("amended", "", f"the {name} was changed in time")
        if phase in BLIND
        else ReportFinding("too late", "", f"the {name} was changed when it was known who got what")
        for (_, before), (phase, after) in pairwise(designs)
        for name in ("protocol", "plan")
        if getattr(before, name) != getattr(after, name)
    ]


def _missing(promised: Mapping[str, Measured], reported: Mapping[str, Measured]) -> list[ReportFinding]:
    return [
        ReportFinding("missing", name, f"the {one.role} outcome {one.measure!r} is not reported")
        for name, one in promised.items()
        if name not in reported
    ]


def _differences(name: str, before: Measured, after: Measured) -> list[ReportFinding]:
    return [
        ReportFinding(kind, name, f"{part}: {getattr(after, part)!r} instead of {getattr(before, part)!r}")
        for part, kind in _PARTS
        if getattr(before, part) != getattr(after, part)
    ]


def _too_late(found: ReportFinding, late: Sequence[Mapping[str, Measured]], outcome: Measured) -> ReportFinding:
    """A difference that was declared, but only when it was known who got what."""
    if any(version.get(outcome.name) == outcome for version in late):
        return ReportFinding("too late", found.outcome, f"changed when it was known who got what; {found.detail}")
    return found
