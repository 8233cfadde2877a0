"""Records that do not simply name one patient, at every way in, also while what they refer to cannot be fetched.

They name nobody, somebody who cannot be identified, several patients, or a record in another chart.
"""

import json
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Around, Everything, Export, History, Read, Search, Summary
from tests.privacy.oracle.readers import patient_herself
from tests.privacy.oracle.records import CHART_NUMBERS, NUMBERS, OURS, Link, Record

_OPEN, _OTHER, _CLOSED, _HIDES_VISIT, _MERGED, _TWIN = _CHARTS = ("jan", "kim", "eva", "fay", "gus", "twin")
_GLASS, _LIMITED = replace(DOCTOR, purpose="BTG"), replace(DOCTOR, patient=_OPEN)
_UNCLEAR = (
    {"type": "Patient", "display": "Eva Example"},
    {"type": "Patient", "identifier": {"system": CHART_NUMBERS, "value": _CLOSED}},
    {"reference": "https://elsewhere.example/fhir/Patient/kim"},
    {"display": "Eva Example"},
)
"""Ways to name a patient that leave open whose consents apply."""


def generate(random: Random, seed: int) -> Stage:
    leases = ("none", "asking", "trusting")[seed % 3]
    stage = Stage(random, settings_for(random, leases=leases), _CHARTS)
    visits = {chart: stage.add("Encounter", chart, is_stay=False) for chart in _CHARTS[:5]}
    sensitive = stage.add("Encounter", _OTHER, "HIV")
    by_id = [
        *_unidentified(stage),
        *_by_anchors(stage, visits, sensitive),
        *_shared(stage),
        *_directory(stage, visits[_CLOSED]),
        *_other_references(stage, visits[_OPEN]),
    ]
    _across_charts(stage, visits, sensitive)
    rosters = _hidden_rosters(stage, visits[_CLOSED])
    people = [stage.add("Practitioner", _OPEN, one, chart=None, day=None) for one in (None, "PSY")]
    moved = [stage.add("Flag", one) for one in (_OPEN, _CLOSED)]
    privacy = {"scope": {"coding": [{"code": "patient-privacy"}]}}
    stage.add("Consent", _OPEN, elements=json.dumps(privacy), is_private=True)
    stage.grant(_CLOSED, "block", OURS, ())
    stage.grant(_TWIN, "block", OURS, ())
    stage.grant(_HIDES_VISIT, excludes=Selection("visit", visits[_HIDES_VISIT].name))
    stage.do(steps.Join(Merge(next(stage.numbers), _MERGED, _TWIN, "duplicate's link")))
    refiled = (replace(one, chart=chart, version=2) for one, chart in zip(moved, (_CLOSED, _OPEN), strict=True))
    stage.do(*(steps.Relabel(one.name, None if one.label else "PSY") for one in people))
    stage.do(steps.Store((*refiled,)), A_SECOND)
    stage.ask(DOCTOR, *(Read(one.name) for one in by_id), *(History(x.name) for x in by_id if x.members or not x.chart))
    stage.ask(DOCTOR, *(x for one in (*moved, *people) for x in (Read(one.name), Read(one.name, 1), History(one.name))))
    _lists(stage, by_id)
    stage.ask(DOCTOR, *(Search("Patient", None, on_list=replace(one, members=())) for one in rosters))
    _references(stage, visits[_OPEN])
    _failures(stage, by_id)
    return stage


def _stray(stage: Stage, kind: str, elements: dict[str, object], *links: Link, **more: object) -> Record:
    """Add a record that is in no chart, unless it is given one."""
    return stage.add(kind, _OPEN, None, *links, **{"chart": None, "day": None} | more, elements=json.dumps(elements))


def _reference(record: Record) -> dict[str, str]:
    return {"reference": record.name}


def _unidentified(stage: Stage) -> list[Record]:
    """A list tells of an appointment, but not of a result or of a sensitive task."""
    ways = [("Appointment", {"participant": [{"actor": one}]}) for one in _UNCLEAR]
    ways += [("Observation", {"subject": one}) for one in (*_UNCLEAR[:2], None)]
    ways += [
        ("Observation", {"subject": {"reference": "#her"}, "contained": [{"resourceType": "Patient", "id": "her"}]})
    ]
    found = [_stray(stage, kind, elements, is_unidentified=True) for kind, elements in ways]
    labelled = stage.add(
        "Task", _OPEN, "PSY", chart=None, elements=json.dumps({"for": _UNCLEAR[0]}), is_unidentified=True
    )
    pair = [{"actor": one} for one in ({"reference": f"Patient/{_OPEN}"}, _UNCLEAR[0])]
    return [*found, labelled, _stray(stage, "Appointment", {"participant": pair}, members=(_OPEN, "somebody"))]


def _by_anchors(stage: Stage, visits: dict[str, Record], sensitive: Record) -> list[Record]:
    """Tasks and worklists name no patient, and belong to those whose visits they name."""
    found = []
    for visit in (*visits.values(), sensitive):
        focus = {"for": None, "target": None, "focus": _reference(visit)}
        found.append(_stray(stage, "Task", focus, Link("target", visit.name), chart=visit.chart))
    for task in found[0], found[2]:
        step = {"for": None, "target": None, "partOf": [_reference(task)]}
        found.append(_stray(stage, "Task", step, Link("target", task.name), chart=task.chart))
    for chart in (_OTHER, _CLOSED, _HIDES_VISIT):
        pair = visits[_OPEN], visits[chart]
        entries = {"target": None, "entry": [{"item": _reference(one)} for one in pair]}
        found.append(_stray(stage, "List", entries, *(Link("target", x.name) for x in pair), members=(_OPEN, chart)))
    return found


def _hidden_rosters(stage: Stage, closed_visit: Record) -> list[Record]:
    """Add lists that must give no member away: one is sensitive, and the other was made during a hidden visit."""
    sensitive = stage.add("List", _OPEN, "PSY", chart=None, day=None, members=(_OPEN, _OTHER))
    elements = {"encounter": _reference(closed_visit), "entry": [{"item": {"reference": f"Patient/{_OPEN}"}}]}
    return [sensitive, _stray(stage, "List", elements, members=(_OPEN, _CLOSED))]


def _shared(stage: Stage) -> list[Record]:
    return [_stray(stage, "CareTeam", _team(one), members=(_OPEN, one)) for one in (_OTHER, _CLOSED, _MERGED)]


def _team(other: str) -> dict[str, object]:
    inner = {"resourceType": "Observation", "id": "inner", "subject": {"reference": f"Patient/{other}"}}
    return {"subject": {"reference": f"Patient/{_OPEN}"}, "contained": [inner]}


def _directory(stage: Stage, closed_visit: Record) -> list[Record]:
    """A visible record refers to a bed and to a medicine that tell of the patient who has said no."""
    her = {"reference": f"Patient/{_CLOSED}"}
    by_number = {"type": "Encounter", "identifier": {"system": NUMBERS, "value": "visit-7"}}
    found = []
    for named in (her, _reference(closed_visit), by_number, _UNCLEAR[0]):
        extension = {"extension": [{"url": "urn:example:occupant", "valueReference": named}]}
        found.append(_stray(stage, "Location", extension, is_private=True))
        if named in (her, _UNCLEAR[0]):
            stage.add("Procedure", _OPEN, None, Link("location", found[-1].name))
    device = {"patient": None, "extension": [{"url": "urn:example:user", "valueReference": her}]}
    found.append(_stray(stage, "Device", device, chart=_CLOSED))
    stage.add("Observation", _OPEN, None, Link("device", found[-1].name))
    return found


def _other_references(stage: Stage, ordinary: Record) -> list[Record]:
    """A sensitive visit is named without its type, or by its number beside the id of an ordinary one."""
    visit = stage.add("Encounter", _OPEN, "HIV")
    number = {"identifier": {"system": NUMBERS, "value": visit.number}}
    return [
        stage.add("Immunization", _OPEN, None, Link("encounter", visit.name, "number"), elements=json.dumps(elements))
        for elements in ({"encounter": number}, {"encounter": _reference(ordinary) | number})
    ]


def _across_charts(stage: Stage, visits: dict[str, Record], sensitive: Record) -> None:
    """Results name a visit in another chart, as a newborn's do, or those of a duplicate that nobody has merged."""
    for chart in (_OTHER, _CLOSED):
        stage.add("Observation", _OPEN, None, Link("encounter", visits[chart].name))
        stage.add("Observation", chart, None, Link("encounter", visits[_OPEN].name))
    stage.add("Observation", _OPEN, None, Link("encounter", sensitive.name))


def _lists(stage: Stage, by_id: list[Record]) -> None:
    kinds = dict.fromkeys(one.type for one in by_id)
    stage.ask(DOCTOR, *(Search(kind, None) for kind in kinds), Search("Task", None, shape=(("_summary", "count"),)))
    appointment, places = by_id[0], ",".join(one.id for one in stage.all("Location", None))
    for aim in (("_id", appointment.id), ("identifier", appointment.number)):
        stage.ask(DOCTOR, Search(appointment.type, None, (aim,)))
    stage.ask(DOCTOR, Search("Location", None, (("_id", places),)), Search("Immunization", _OPEN))
    stage.ask(PROGRAM, Export("system", types=("Location", "Procedure", "Observation")))
    shared = [Read(one.name) for one in by_id if one.members[1:] == (_OTHER,)]
    for reader in (NURSE, _GLASS, _LIMITED, patient_herself(_OPEN)):
        stage.ask(reader, *shared, Search("Appointment", _OPEN), Search("Device", None))


def _references(stage: Stage, visit: Record) -> None:
    """No include leads a reader into a chart that is closed to them, or that their token or emergency is not for."""
    for reader in (DOCTOR, _GLASS, _LIMITED, patient_herself(_OPEN)):
        stage.ask(reader, Everything(_OPEN, ("Procedure", "Location", "Consent")))
        stage.ask(reader, Search("Observation", _OPEN, include="*"), Search("Procedure", _OPEN, include="location"))
        stage.ask(reader, Search("Encounter", _OPEN, revinclude=("Observation", "encounter")))
    stage.ask(DOCTOR, Around(visit.name, "$everything"), Summary(_OPEN))
    for reader in (_GLASS, _LIMITED):
        stage.ask(reader, Search("Patient", _OPEN, shape=(("_revinclude", "*"),)))


def _failures(stage: Stage, by_id: list[Record]) -> None:
    of_closed = [
        Read(one.name) for one in by_id if one.type in ("Task", "List") and _CLOSED in (one.chart, *one.members)
    ]
    for manner in ((), ("on the first page",), ("with 400",), ("with 403",)):
        stage.do(steps.Fail("Encounter", manner), A_SECOND)
        stage.ask(DOCTOR, *(Search(kind, None) for kind in ("Task", "List", "Location")), *of_closed)
        stage.ask(DOCTOR, Search("Immunization", _OPEN))
    stage.do(steps.Fail("Patient", ("with 403",)), A_SECOND)
    stage.ask(DOCTOR, Search("Observation", None))
