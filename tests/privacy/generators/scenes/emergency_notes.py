"""Emergency notes of merged, separated and possible duplicates, with and without a ban, in each outage."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.queries import Search, Summary
from tests.privacy.oracle.readers import STAFF, Caller, Employee
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.steps import Employ, Fail, Join, Part, Suspend, Wait

_GLASS, _KLEIN, _NURSE = (replace(one, purpose="BTG") for one in (DOCTOR, Caller("dr-klein"), NURSE))
_PAIRS = {
    "inherited": ("desk", None, 60),
    "older": ("links", 600, 60),
    "newer": ("desk", 60, 600),
    "suspected": ("old number", None, 60),
    "separated": ("desk", 600, 60),
    "banned": ("duplicate's link", 60, None),
    "banning": ("desk", None, 60),
    "doubted": ("second number", 60, None),
    "distant": ("desk", 60, None),
}
"""For each survivor: how she is merged, and the ages of her own note and of her duplicate's."""
_LATE = {
    "quorum": ("desk", "duplicate's link", "survivor's number"),
    "all nodes": ("survivor's link",),
    "custodian's database": ("duplicate's link", "number", "old number"),
    "database": ("duplicate's link",),
}
"""The ways in which a chart with a note gets a duplicate with a ban during each outage."""
_FAILURES = (Fail("quorum"), Fail("quorum", ("upstream",)), Fail("all nodes"), Fail("upstream"), Fail("Patient"))
_FAILURES += (Fail("custodian's database"), Fail("database"), Fail("gateway's nodes"))


def generate(random: Random, seed: int) -> Stage:
    """Seed 2 has a vault, in which every merge is made at the desk. Seeds 2 and 3 have nodes without the feed."""
    is_vault = seed % 4 == 2
    settings = settings_for(random, mode="vault" if is_vault else "overlay", has_spool=True)
    failures = (_FAILURES, _FAILURES, _FAILURES[:1], (Fail("custodian's database"),))[seed % 4]
    pairs = {name: one for name, one in _PAIRS.items() if not (is_vault and one[0].endswith("number"))}
    late = {f"late-{n}-{m}": (x, how) for n, x in enumerate(failures) for m, how in enumerate(_late(x, seed))}
    ages = (
        {"single": 60, "distant-third": None, "unseen": None, _twin("unseen"): 60}
        | dict.fromkeys(late, 60)
        | {_twin(name): None for name in late}
    )
    for name, (_, own, other) in pairs.items():
        ages |= {name: own, _twin(name): other}
    stage = Stage(random, replace(settings, nodes_are_old=seed % 4 >= 2), ages)
    _leave_notes(stage, ages)
    for name in pairs:
        stage.add("Observation", name)
    for name in ("banning", "distant-third", *map(_twin, {"banned", "doubted"} & {*pairs}), *map(_twin, late)):
        stage.grant(name, reader=OURS, forbids_glass=True)
    merges = {name: _merge(stage, name, "desk" if is_vault else how) for name, (how, _, _) in pairs.items()}
    stage.do(Join(Merge(next(stage.numbers), _twin("distant"), "distant-third")), Part(merges["separated"]), A_SECOND)
    stage.ask(_GLASS, *(Search("Observation", one) for one in pairs))
    for caller in (_KLEIN, _NURSE):
        stage.ask(replace(caller, purpose=None), Search("Observation", "newer"))
    _open_all(stage, [*pairs])
    if not is_vault:
        _merge(stage, "unseen", "duplicate's link")
        stage.do(A_SECOND)
        stage.ask(_GLASS, Summary("unseen"))
    for failure in failures:
        stage.do(failure, A_SECOND)
        _open_all(stage, [*pairs] if failure in _FAILURES[:2] else ["older", "banned"])
        for name, how in ((name, how) for name, (when, how) in late.items() if when == failure):
            _merge(stage, name, how)
            stage.do(A_SECOND)
            stage.ask(_GLASS, Summary(name))
    _readers(stage)
    return stage


def _twin(chart: str) -> str:
    return f"{chart}-twin"


def _late(failure: Fail, seed: int) -> tuple[str, ...]:
    ways = () if failure.also else _LATE.get(failure.outage, ())
    return ways[:1] if seed % 4 == 2 else ways


def _leave_notes(stage: Stage, ages: dict[str, int | None]) -> None:
    charts = (
        replace(one, has_emergency_summary=ages[one.id] is not None, summary_age_s=ages[one.id] or 0)
        for one in stage.start.charts
    )
    stage.start = stage.script.state = replace(stage.start, charts=tuple(charts))


def _merge(stage: Stage, chart: str, how: str) -> int:
    stage.do(Join(Merge(number := next(stage.numbers), chart, _twin(chart), how)))
    return number


def _open_all(stage: Stage, survivors: list[str]) -> None:
    stage.ask(_GLASS, *map(Summary, ["single", *survivors]))
    if "banning" in survivors:
        stage.ask(_GLASS, Summary(_twin("banning")), Summary(_twin("newer")))
        stage.ask(replace(_GLASS, patient="older"), Summary("older"), Summary("single"))


def _readers(stage: Stage) -> None:
    """The right to break the glass moves from one person to another, and a third signed in too long ago."""
    stage.do(Fail("quorum"), Employ(_KLEIN.subject, STAFF[DOCTOR.subject]), Employ(NURSE.subject, Employee("nurse")))
    stage.do(Wait(2.2))
    for caller in (_KLEIN, _NURSE, replace(_GLASS, has_second_factor=False, had_second_factor=True)):
        stage.ask(caller, Summary("single"), Search("Observation", "newer"))
    stage.do(Fail(None), Suspend(DOCTOR.subject), A_SECOND, Fail("all nodes"))
    stage.ask(_GLASS, Summary("single"))
