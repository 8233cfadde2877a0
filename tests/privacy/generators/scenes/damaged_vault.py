"""A vault's files are lost or altered and then repaired, or a failover replica stands in for its service.

Seeds 0 and 3 have the replica, whose files are damaged too. Seed 1 damages our vault, and seed 2 the other hospital's.
"""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.partners import GLASS, first_page, merge_there, results, there, two_hospitals
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Everything, Export, NextPage, Open, Read, Search, Summary
from tests.privacy.oracle.records import OURS, Link, Record
from tests.privacy.oracle.steps import Fail

_KINDS = ("lost files", "altered files", "altered manifests", "unchecked restore", "lost batches")
_COUNT = (("_summary", "count"),)


def generate(random: Random, seed: int) -> Stage:
    if seed % 4 in (0, 3):
        return _replica(random, seed)
    is_theirs = seed % 4 == 2
    patients, settings = (
        ("eva", "fay", "gus", "kim", "ida", "twin", "lea"),
        settings_for(random, mode="vault", is_narrow=False),
    )
    if is_theirs:
        stage = two_hospitals(random, replace(settings, mode="vaults"), patients, ())
        for patient in patients:
            stage.add("Observation", patient)
    else:
        stage = Stage(random, settings, patients)
    fragile = _fill(stage, {one: there(one) if is_theirs else one for one in patients})
    stage.ask(DOCTOR, first_page("ida"))
    for kind in _KINDS:
        stage.do(Fail(kind), *[steps.Restart()] * (kind == "altered manifests"), A_SECOND)
        _ask_about_damage(stage, fragile[0], is_theirs=is_theirs)
    stage.do(Fail(None), A_SECOND)
    stage.ask(DOCTOR, *map(results, patients[:5]))
    return stage


def _fill(stage: Stage, charts: dict[str, str]) -> list[Record]:
    """Eva loses a result, Fay a correction, Gus a report that he hides, and Ida her duplicate's result.

    Lea loses a result too, in a chart that she has closed to the doctor.
    """
    eva, fay, gus, _, ida, twin, lea = charts.values()
    ordinary = {chart: stage.add("Observation", chart) for chart in charts.values()}
    report = stage.add("DiagnosticReport", gus, None, Link("result", stage.add("Observation", gus).name))
    fragile = [stage.add("Observation", chart, arrival=1, day="2020-02-02") for chart in (eva, twin, lea)]
    fragile += [stage.add("AllergyIntolerance", eva, arrival=1), replace(ordinary[fay], version=2), report]
    stage.add("Observation", fay)
    _make_fragile(stage, fragile)
    stage.do(steps.Relabel(ordinary[fay].name, "PSY"), steps.Join(Merge(next(stage.numbers), ida, twin)))
    stage.open_all(eva)
    stage.grant(lea, "block", OURS, ())
    stage.grant(gus, excludes=Selection("record", report.name))
    return fragile


def _make_fragile(stage: Stage, records: list[Record]) -> None:
    settings = replace(stage.start.settings, fragile=tuple((one.id, one.version) for one in records))
    stage.start = stage.script.state = replace(stage.start, settings=settings)


def _ask_about_damage(stage: Stage, damaged: Record, *, is_theirs: bool) -> None:
    stage.ask(DOCTOR, *map(results, ("eva", "fay", "gus", "kim", "ida")), Search("AllergyIntolerance", "eva"))
    stage.ask(DOCTOR, Search("Observation", "eva", (("category", damaged.category),)), Summary("eva"))
    stage.ask(DOCTOR, Search("Observation", "gus", shape=_COUNT), Export("patient", ("eva",), types=("Observation",)))
    stage.ask(DOCTOR, NextPage(first_page("ida")))
    stage.ask(DOCTOR, results("lea"))
    stage.ask(GLASS, results("eva"), Everything("eva"), Summary("eva"))
    if not is_theirs:
        stage.ask(replace(DOCTOR, purpose="TREAT"), Open("gus", "console"), Open("eva", "console"))


def _replica(random: Random, seed: int) -> Stage:
    """The replica has heard of the first choices and records, but not of those just before the outage."""
    patients = ("eva", "visit", "report", "class", "merged", "late-visit", "late-block", "late-label", "late-result")
    patients += ("lost-file", "lost-batch")
    stage = two_hospitals(
        random,
        settings_for(random, mode="vaults", leases="none", has_replica=True, is_narrow=False),
        patients,
        ("merged",),
    )
    for patient in patients:
        stage.add("Observation", patient, day="2024-06-01")
    for patient in (*patients, "merged-twin"):
        stage.admit(there(patient))
    report = stage.add(
        "DiagnosticReport", there("report"), None, Link("result", stage.add("Observation", there("report")).name)
    )
    for kind in ("Flag", "AllergyIntolerance"):
        stage.add(kind, there("class"))
    fragile = [stage.add(kind, there("lost-file")) for kind in ("Observation", "AllergyIntolerance")]
    _make_fragile(stage, [*fragile, stage.add("Observation", there("lost-batch"), arrival=1)])

    def hide_visit(chart: str) -> None:
        stage.grant(chart, excludes=Selection("visit", stage.all("Encounter", chart)[0].name))

    hide_visit(there("visit"))
    stage.grant(there("report"), excludes=Selection("record", report.name))
    if seed % 4:  # A replica warns differently if the chart has no record of the class, so two worlds would differ.
        stage.grant(there("class"), excludes=Selection("class", "AllergyIntolerance"))
    merge_there(stage, "merged")
    stage.do(steps.Wait(6))
    stage.ask(DOCTOR, first_page("eva"), results("late-block"))
    hide_visit(there("late-visit"))
    stage.grant(there("late-block"), "block", DOCTOR.subject, ())
    late = stage.new("Observation", there("late-result"))
    stage.do(steps.Store((late,)))
    stage.do(steps.Relabel(stage.all("Observation", there("late-label"))[0].name, "PSY"))
    stage.ask(DOCTOR, results("late-result"))
    stage.do(Fail("other member"), A_SECOND)
    stage.ask(DOCTOR, *map(results, patients), NextPage(first_page("eva")), Everything("class"), Read(late.name))
    stage.ask(
        DOCTOR, *(replace(results(one), shape=_COUNT) for one in ("report", "late-visit")), Summary("late-result")
    )
    stage.ask(GLASS, results("eva"), results("late-result"))
    for kind in ("altered files", "altered manifests") if seed % 4 else ("lost files", "lost batches"):
        stage.do(Fail("other member", (kind,)), A_SECOND)
        stage.ask(DOCTOR, results("lost-file"), results("lost-batch"), Summary("lost-file"))
        stage.ask(DOCTOR, Export("patient", ("lost-batch",), types=("Observation",)))
        stage.ask(GLASS, Everything("lost-file"))
    return stage
