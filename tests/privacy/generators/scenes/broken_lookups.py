"""Each way in which one record protects another meets a FHIR server that fails for the type of the protecting one.

Each kind of protection has a chart of its own, so that one failed lookup does not cover up the loss of another.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Everything, Read, Search, Summary
from tests.privacy.oracle.records import OURS, Link, Record
from tests.privacy.oracle.steps import Fail, Join

_GLASS = replace(DOCTOR, purpose="BTG")
_LABELLED, _HIDES_VISIT, _HIDES_RECORDS, _HIDES_AUTHOR, _PLAIN = _CHARTS = ("eva", "fay", "gus", "ida", "jan")
_DUPLICATES = {"kim": "twin", "lee": "max"}
_TO_SOURCES = (
    ("Observation", "encounter", "Encounter"),
    ("Procedure", "reasonReference", "Condition"),
    ("DiagnosticReport", "result", "Observation"),
    ("Observation", "basedOn", "ServiceRequest"),
    ("MedicationRequest", "medicationReference", "Medication"),
)
"""The type of a record, its reference, and the type from which it gets a label by that reference."""
_FROM_SOURCES = (
    ("DiagnosticReport", "result", "Observation"),
    ("Condition", "encounter", "Encounter"),
    ("Observation", "basedOn", "ServiceRequest"),
    ("ServiceRequest", "specimen", "Specimen"),
)
"""The type of a record, its reference, and the type to which it passes a label by that reference."""
_Tie = tuple[str, Record]
"""A type, and a record about which the gateway cannot decide without that type."""


def generate(random: Random, seed: int) -> Stage:
    """In odd seeds the charts are long. In every second pair they have been opened, and types fail in other manners."""
    is_long, is_opened = seed % 2 == 1, seed // 2 % 2 == 1
    settings = settings_for(random, is_chart_long=is_long)
    stage = Stage(random, settings, [*_CHARTS, *_DUPLICATES, *_DUPLICATES.values()])
    dependent = defaultdict[str, list[Record]](list)
    for make in (_labels, _files, _hidden_visit, _hidden_records, _hidden_author, _ordinary):
        for kind, record in make(stage):
            dependent[kind].append(record)
    for chart in (*_DUPLICATES, *_DUPLICATES.values()):
        stage.add("Observation", chart)
    for chart in (_LABELLED, _HIDES_RECORDS) if is_long else ():
        for kind in ("DiagnosticReport", "Condition") * 4:
            stage.add(kind, chart)
    _restrict(stage)
    reports = [one for one in dependent["DiagnosticReport"] if one.type == "Observation"]
    if is_opened or is_long:  # The gateway then remembers which lists are too long.
        _ask_for(stage, [one for some in dependent.values() for one in some] if is_opened else reports)
    for turn, (kind, records) in enumerate(dependent.items()):
        manner = ("with 404", "only in searches")[(turn + seed + seed // 4) % 2]
        stage.do(Fail(kind, (manner,) * is_opened), A_SECOND)
        _ask_for(stage, records)
        if not is_opened:
            _emergency(stage, kind, seed)
    for outage in ("searches by reference", "incomplete") if is_long else ():
        stage.do(Fail(outage), A_SECOND)
        _ask_for(stage, [*reports, *dependent["Condition"]])
    if is_opened:
        _slow_type(stage, *[("Encounter", dependent["Encounter"]), ("DiagnosticReport", reports)][is_long])
    _failing_patients(stage, seed)
    return stage


def _links(element: str, target: Record) -> list[Link]:
    return [Link(element, target.name, by) for by in ("id", "number")]


def _labels(stage: Stage) -> Iterator[_Tie]:
    for heir, element, kind in _TO_SOURCES:
        source = stage.add(kind, _LABELLED, "HIV", **{"chart": None, "day": None} if kind == "Medication" else {})
        yield from ((kind, stage.add(heir, _LABELLED, None, link)) for link in _links(element, source))
    for kind, element, heir_kind in _FROM_SOURCES:
        for by in ("id", "number"):
            heir = stage.add(heir_kind, _LABELLED, is_stay=False)
            stage.add(kind, _LABELLED, "ETH", Link(element, heir.name, by))
            yield kind, heir
            if (heir_kind, by) == ("Encounter", "id"):  # A letter gets the diagnosis's label by way of the visit.
                letter = stage.add("DocumentReference", _LABELLED, None, Link("encounter", heir.name))
                yield from ((one, letter) for one in (kind, heir_kind))


def _files(stage: Stage) -> Iterator[_Tie]:
    """A letter has a sensitive file, and another shares its file with a sensitive report."""
    sensitive, shared = (stage.add("Binary", _LABELLED, label) for label in ("PSY", None))
    yield "Binary", stage.add("DocumentReference", _LABELLED, None, Link("file", sensitive.name))
    for kind, label in (("DocumentReference", None), ("DiagnosticReport", "ETH")):
        stage.add(kind, _LABELLED, label, Link("file", shared.name))
    yield "DiagnosticReport", shared


def _hidden_visit(stage: Stage) -> Iterator[_Tie]:
    """Results belong to the visit by a ward, a number or an order. A report and an order belong to it by a result."""
    visit = stage.add("Encounter", _HIDES_VISIT)
    ward = stage.add("Encounter", _HIDES_VISIT, None, Link("partOf", visit.name))
    during = Link("encounter", visit.name)
    for link in (*_links("encounter", ward), replace(during, by="number")):
        yield "Encounter", stage.add("Observation", _HIDES_VISIT, None, link)
    for link in _links("basedOn", stage.add("ServiceRequest", _HIDES_VISIT, None, during)):
        yield "ServiceRequest", stage.add("Observation", _HIDES_VISIT, None, link)
    order = stage.add("ServiceRequest", _HIDES_VISIT)
    result = stage.add("Observation", _HIDES_VISIT, None, during, Link("basedOn", order.name))
    yield "Observation", order
    yield "Observation", stage.add("DiagnosticReport", _HIDES_VISIT, None, Link("result", result.name))


def _hidden_records(stage: Stage) -> Iterator[_Tie]:
    parts = [stage.add("Observation", _HIDES_RECORDS) for _ in range(2)]
    links = (Link("result", one.name, by) for one, by in zip(parts, ("id", "number"), strict=True))
    stage.add("DiagnosticReport", _HIDES_RECORDS, None, *links)
    yield from (("DiagnosticReport", one) for one in parts)
    order = stage.add("ServiceRequest", _HIDES_RECORDS)
    yield "ServiceRequest", stage.add("Observation", _HIDES_RECORDS, None, Link("basedOn", order.name))


def _hidden_author(stage: Stage) -> Iterator[_Tie]:
    person = Link("practitioner", stage.add("Practitioner", _HIDES_AUTHOR, chart=None, day=None).name)
    role = stage.add("PractitionerRole", _HIDES_AUTHOR, None, person, chart=None, day=None)
    yield "PractitionerRole", stage.add("Observation", _HIDES_AUTHOR, None, Link("author", role.name))


def _ordinary(stage: Stage) -> Iterator[_Tie]:
    """Nothing protects these, so whoever does not get them must be told."""
    visit = stage.add("Encounter", _PLAIN)
    order = Link("basedOn", stage.add("ServiceRequest", _PLAIN).name)
    result = stage.add("Observation", _PLAIN, None, Link("encounter", visit.name), order)
    medicine = Link("medicationReference", stage.add("Medication", _PLAIN, chart=None, day=None).name)
    stage.add("Condition", _PLAIN, None, Link("encounter", visit.name))
    stage.add("DiagnosticReport", _PLAIN, None, Link("result", result.name))
    stage.add("Provenance", _PLAIN, None, Link("target", result.name))
    yield from ((kind, result) for kind in ("Encounter", "DiagnosticReport"))
    yield "Medication", stage.add("MedicationRequest", _PLAIN, None, medicine)
    yield "Condition", visit


def _restrict(stage: Stage) -> None:
    for chart, kind, of_type in (
        (_HIDES_VISIT, "visit", "Encounter"),
        (_HIDES_RECORDS, "record", "DiagnosticReport"),
        (_HIDES_RECORDS, "record", "ServiceRequest"),
    ):  # She allows sensitive records, so that unknown labels alone hide nothing.
        stage.open_all(chart, excludes=Selection(kind, stage.all(of_type, chart)[0].name))
    author = next(one for one in stage.start.records if one.type == "Practitioner")
    stage.open_all(_HIDES_AUTHOR, excludes=Selection("author", author.name))
    stage.grant("max", reader=OURS, forbids_glass=True)
    stage.do(Join(Merge(next(stage.numbers), "kim", "twin")), A_SECOND)


def _ask_for(stage: Stage, records: list[Record]) -> None:
    """Search for each type in each chart, read one of its records, and list one type across the charts."""
    by_search = defaultdict[Search, list[Record]](list)
    for one in records:
        by_search[Search(one.type, one.chart)].append(one)
    for search, some in by_search.items():
        stage.ask(DOCTOR, *[search] * (search.type != "Binary"), Read(stage.random.choice(some).name))
    stage.ask(DOCTOR, Search(records[0].type, None))


def _emergency(stage: Stage, kind: str, seed: int) -> None:
    """Ask for the failing type beside others, in each way that goes on without it."""
    beside = {
        "Encounter": Search("Observation", _PLAIN, include="encounter"),
        "ServiceRequest": Search("Observation", _PLAIN, include="*"),
        "Medication": Search("MedicationRequest", _PLAIN, include="medicationReference"),
        "Condition": Search("Encounter", _PLAIN, revinclude=("Condition", "encounter")),
        "DiagnosticReport": Search("Observation", _PLAIN, revinclude=("DiagnosticReport", "result")),
        "Observation": Search("DiagnosticReport", _PLAIN, include="result"),
    }
    if kind in beside:
        stage.ask(_GLASS, beside[kind], (Everything, Summary)[seed % 2](_PLAIN))
    if kind in ("Observation", "Medication") and seed % 2:
        stage.ask(DOCTOR, Summary(_PLAIN))


def _slow_type(stage: Stage, kind: str, records: list[Record]) -> None:
    stage.do(Fail(kind, ("slowly",)), A_SECOND)
    stage.ask(DOCTOR, Search(records[0].type, _LABELLED))
    stage.ask(_GLASS, Everything(_PLAIN))


def _failing_patients(stage: Stage, seed: int) -> None:
    """The glass opens under a recorded merge. A new link that one read has shown keeps the chart closed afterwards."""
    stage.do(Fail("Patient", ("only in searches",)))
    stage.do(Join(Merge(next(stage.numbers), "lee", "max", ("survivor's link", "number", "links")[seed % 3])))
    for changes in ([], [Fail("Patient")]):
        stage.do(*changes, A_SECOND)
        stage.ask(_GLASS, Search("Observation", "lee"), Search("Observation", "kim"))
        stage.ask(DOCTOR, Search("Observation", "kim"))
