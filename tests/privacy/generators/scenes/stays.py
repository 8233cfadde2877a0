"""A patient has a sensitive diagnosis during a visit, under the narrow rule: in overlay mode, and in a vault."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle import queries, steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Create, Search, Update
from tests.privacy.oracle.readers import Scope, patient_herself
from tests.privacy.oracle.records import Link, Record

_OF_A_VISIT = ("Observation", "Flag", "ServiceRequest", "MedicationRequest", "DocumentReference", "Claim", "CarePlan")


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    stage = Stage(
        random, settings_for(random, mode=mode, is_chart_long=seed % 4 == 2, has_source=True), ["ann", "bob", "twin"]
    )
    reason = stage.add("Condition", "ann", "PSY", labelled_by="code")
    named = _visit(stage, None, Link("reasonReference", reason.name))
    diagnosed, later, outpatient = _visit(stage, None), _visit(stage, None), _visit(stage, None, is_stay=False)
    _visit(stage, "ETH")
    for visit in (diagnosed, outpatient):
        stage.add("Condition", "ann", "PSY", Link("encounter", visit.name), labelled_by="code")
    stage.admit("bob")
    heirs = [stage.add("Observation", chart) for chart in ("bob", "twin")]
    stage.add("DiagnosticReport", "bob", "PSY", Link("result", stage.add("Observation", "twin").name))
    for chart in ("ann", "bob"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.ask(DOCTOR, queries.Everything("ann"))
    _read(stage, named)
    stage.do(steps.Store((stage.new("Condition", "ann", "PSY", Link("encounter", later.name)),)), A_SECOND)
    _read(stage, later)
    stage.grant("ann", excludes=Selection(random.choice(["visit", "record"]), diagnosed.name))
    stage.do(A_SECOND)
    _read(stage, diagnosed)
    if mode == "vault":
        _correct(stage)
    _pass_on(stage, heirs)
    return stage


def _pass_on(stage: Stage, heirs: list[Record]) -> None:
    """Hide results that the nurse has just seen: by a merge, and by writing a sensitive report of each."""
    search = Search("Observation", "bob")
    stage.do(steps.Join(Merge(next(stage.numbers), "bob", "twin"), relabels=stage.script.mode == "vault"), A_SECOND)
    stage.ask(NURSE, search)
    for heir, in_transaction in zip(heirs, stage.random.sample([False, True], 2), strict=True):
        report = stage.new("DiagnosticReport", "bob", "PSY", Link("result", heir.name))
        stage.ask(PROGRAM, Create(report, in_transaction=in_transaction))
        stage.ask(NURSE, search)


def _visit(stage: Stage, label: str | None, *links: Link, is_stay: bool = True) -> Record:
    visit = stage.add("Encounter", "ann", label, *links, is_stay=is_stay)
    for kind in stage.random.sample(_OF_A_VISIT, 3):
        stage.add(kind, "ann", None, Link("encounter", visit.name))
    return visit


def _read(stage: Stage, stay: Record) -> None:
    asked = [queries.Read(stay.name), queries.History(stay.name), Search("Observation", "ann", include="encounter")]
    asked += [queries.Export("patient", ("ann",), types=("Encounter",)), queries.Around(stay.name, "$everything")]
    asked.append(Search("Encounter", None if stage.script.mode == "overlay" else "ann"))
    stage.ask(NURSE, queries.Everything("ann"), *stage.random.sample(asked, 4))


def _correct(stage: Stage) -> None:
    """Write to the vault, where messages cannot be undone as in `feed.py`. The nurse must see no more afterwards."""
    (ordinary, sensitive, _), search = stage.all("Observation", "bob"), Search("Observation", "bob")
    stage.ask(DOCTOR, search, *(Update(ordinary, flaw=one) for one in ("other patient", None, "old version")))
    stage.ask(
        NURSE,
        search,
        Update(sensitive),
        Update(sensitive, how="json patch"),
        Update(ordinary, new_links=(Link("focus", sensitive.name),)),
    )
    for by in ("id", "number"):
        new = stage.new("Observation", "bob", None, Link("focus", sensitive.name, by))
        stage.ask(NURSE, Create(new, in_transaction=stage.random.random() < 0.5))
    stage.ask(replace(DOCTOR, patient="ann"), Create(stage.new("Observation", "bob")))
    stage.ask(patient_herself("bob"), Update(ordinary), Create(stage.new("Observation", "ann")))
    limited = replace(DOCTOR, scopes=(Scope("user", actions="rs"), Scope("user", "Observation", "cu", "survey")))
    stage.ask(limited, search, Update(ordinary), Create(stage.new("Observation", "bob")))
    stage.ask(DOCTOR, Create(replace(stage.new("Observation", "bob"), chart=None, members=("ann", "bob"))))
    stage.ask(DOCTOR, queries.Transaction(tuple(Create(stage.new("Observation", one)) for one in ("ann", "bob"))))
    for writer, how in ((DOCTOR, "put by etag"), (PROGRAM, stage.random.choice(["put", "put without version"]))):
        stage.ask(writer, Update(sensitive, how=how, flaw="no label"))
        stage.ask(NURSE, search)
