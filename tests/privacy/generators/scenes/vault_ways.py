"""Every kind of refusal meets every way into a vault, while the reader's earlier access is still valid."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Everything, Export, History, NextPage, Open, Read, Search, Summary
from tests.privacy.oracle.readers import CARER, Caller, RoleLimits
from tests.privacy.oracle.records import OURS, Link

_REFUSING = [f"bed-{one}" for one in "abcdefgh"]
_COUNT, _GLASS = (("_summary", "count"),), replace(DOCTOR, purpose="BTG")


def generate(random: Random, seed: int) -> Stage:
    limits = (("nurse", RoleLimits(("Patient", "Observation"), 18, ("TREAT",))),)
    settings = settings_for(random, mode="vault", limits=limits, is_newest_protocol=seed % 2 == 0)
    settings = replace(settings, nodes_are_old=seed % 4 == 2)
    stage = Stage(random, settings, ["ann", "bob", "eva", "twin", *_REFUSING])
    for chart in ("bob", "eva", "twin", *_REFUSING):
        stage.admit(chart)
    for kind in ("Flag", "Invoice", "AllergyIntolerance"):
        stage.add(kind, "ann")
    part = stage.add("Observation", "ann", day="2024-05-30")
    stage.add("DiagnosticReport", "ann", None, Link("result", part.name))
    stage.add("Observation", "ann", day="2019-05-30")
    for scene in (_refusals, _safeguards, _changes, _merge, _emergency):
        scene(stage)
    return stage


def _results(chart: str) -> tuple[Search, Search]:
    """A count comes first, because no validator checks it, and a refused search would renew the list."""
    return Search("Observation", chart, shape=_COUNT), Search("Observation", chart)


def _every_way(stage: Stage, reader: Caller, chart: str) -> None:
    stage.ask(reader, *_results(chart))
    stage.ask(replace(reader, purpose="TREAT"), Open(chart, "console"), Open(chart, "record get"))


def _refusals(stage: Stage) -> None:
    for chart, refuse in zip(_REFUSING, stage.refusals(), strict=True):
        stage.open_all(chart)
        first = Search("Observation", chart, shape=(("_count", "1"),), all_pages=False)
        stage.ask(DOCTOR, first)
        refuse(chart)
        _every_way(stage, DOCTOR, chart)
        stage.ask(DOCTOR, NextPage(first), Read(stage.random.choice(stage.all("Observation", chart)).name))
        stage.ask(_GLASS, _results(chart)[0])


def _safeguards(stage: Stage) -> None:
    """Only the hospital can apply a role's limits, related classes, and what belongs to a hidden record."""
    _every_way(stage, NURSE, "ann")
    stage.open_all("ann")
    stage.ask(replace(NURSE, purpose="HOPERAT"), *_results("ann"))
    report = stage.all("DiagnosticReport", "ann")[0]
    for excluded in (Selection("record", report.name), Selection("class", "AllergyIntolerance")):
        stage.open_all("ann", excludes=excluded)
        stage.ask(DOCTOR, Search("Flag", "ann", shape=_COUNT), Everything("ann"))
        _every_way(stage, DOCTOR, "ann")
    stage.ask(DOCTOR, Export("patient", ("ann",)))


def _changes(stage: Stage) -> None:
    """The list grows and shrinks during one access."""
    ordinary, new = stage.all("Observation", "bob")[0], stage.new("Observation", "bob")
    report = stage.new("DiagnosticReport", "bob", "ETH", Link("result", new.name))
    for change in (A_SECOND, steps.Store((new,)), steps.Relabel(ordinary.name, "PSY"), steps.Store((report,))):
        stage.do(change)
        stage.ask(DOCTOR, *_results("bob"))
    stage.grant("bob", reader=OURS)
    stage.ask(replace(DOCTOR, purpose="RECORDMGT"), *_results("bob"), History(ordinary.name), History(new.name))
    stage.open_all("bob", expires=True)
    stage.ask(DOCTOR, *_results("bob"), Search("Observation", "bob", (("identifier", ordinary.number),)))
    stage.do(steps.Wait(200))
    stage.ask(DOCTOR, Search("Observation", "bob", (("identifier", ordinary.number),), shape=_COUNT), *_results("bob"))
    for extent in ("full", "limited") if stage.start.settings.is_newest_protocol else ():
        stage.do(steps.Appoint("bob", extent))
        stage.ask(Caller(CARER), Open("bob", "carer"), Open("eva", "carer"))


def _merge(stage: Stage) -> None:
    stage.grant("twin", "block", NURSE.subject, ())
    for change in (A_SECOND, steps.Join(Merge(next(stage.numbers), "eva", "twin"))):
        stage.do(change)
        for reader in (DOCTOR, NURSE):
            stage.ask(reader, *_results("eva"))
    stage.grant("eva", excludes=Selection("visit", stage.all("Encounter", "eva")[0].name))
    stage.ask(DOCTOR, *_results("eva"))


def _emergency(stage: Stage) -> None:
    stage.grant("ann", reader=DOCTOR.subject, forbids_glass=True)
    for outage in ("node", stage.random.choice(["quorum", "all nodes"])):
        stage.do(A_SECOND, steps.Fail(outage), A_SECOND)
        stage.ask(DOCTOR, *_results("eva"))
        stage.ask(_GLASS, Summary("ann"), Summary("bob"))
