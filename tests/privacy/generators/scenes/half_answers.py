"""The FHIR server answers for one type in part, or with something else than was asked for.

Only one type fails at a time, and it is one that no label depends on, or that can still be read by id. Otherwise the
warning about a failed lookup would cover up the loss of any other.
"""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, PROGRAM, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import (
    Around,
    Docref,
    Download,
    Everything,
    Export,
    History,
    Join,
    NextPage,
    Query,
    Read,
    Search,
    Summary,
)
from tests.privacy.oracle.readers import patient_herself
from tests.privacy.oracle.records import OURS, Link

_GLASS, _ALLERGY = replace(DOCTOR, purpose="BTG"), "AllergyIntolerance"
_PLAIN, _MERGED, _LABELLED, _HIDES_AUTHOR, _ALLOWS_AUTHOR, _TWIN = _CHARTS = ("jan", "eva", "fay", "ida", "gus", "twin")
_IN_PART = ("on the first page", "on the last page")
_REFUSALS = ("with 400", "with 403", "with 404")
_FAILURES = ("with 429", "with a sign-in page", "with an outcome", "with expired pages", "with looping pages")
_NAMES_FOR_TWO_URLS = 100
_LINKED = {"kim": "on the first page", "lee": "with an outcome"}
_ONE, _ANY_DAY = (("_count", "1"),), (("date", "ge2000"),)


def generate(random: Random, seed: int) -> Stage:
    """Seed 1 has every failure. The others have a third of those of lookups, in long charts or with shared lookups."""
    leases = "trusting" if seed % 3 == 2 else "asking"
    charts = [*_CHARTS, *_LINKED, *(f"{one}-too" for one in _LINKED)]
    stage = Stage(random, settings_for(random, page=2, leases=leases, is_chart_long=seed % 3 == 0), charts)
    _fill(stage)
    _protect(stage)
    stage.do(steps.Join(Merge(next(stage.numbers), _MERGED, _TWIN)), A_SECOND)
    if seed % 3 == 1:
        _allergies(stage)
        _related_records(stage)
        _downloads(stage)
        _numbers(stage)
        _new_links(stage)
    _lookups(stage)
    return stage


def _fill(stage: Stage) -> None:
    for chart in (_PLAIN, _TWIN) * 3 + (_MERGED,):
        stage.add(_ALLERGY, chart)
    place, drug = (stage.add(kind, _PLAIN, chart=None, day=None) for kind in ("Location", "Medication"))
    visit = Link("encounter", stage.add("Encounter", _PLAIN, is_stay=False).name)
    stage.add("Procedure", _PLAIN, None, Link("location", place.name), visit)
    stage.add("MedicationRequest", _PLAIN, None, Link("medicationReference", drug.name))
    stage.add("Observation", _PLAIN, None, visit, category="laboratory")
    stage.add("Composition", _PLAIN, None, visit)
    stage.add("DocumentReference", _PLAIN)
    stage.add("Location", _PLAIN, chart=None, day=None)


def _protect(stage: Stage) -> None:
    """Add results that other records protect, on the first and the last page of their types."""
    visit = stage.add("Encounter", _LABELLED, "HIV")
    for by in ("id", "number"):
        stage.add("Observation", _LABELLED, None, Link("encounter", visit.name, by))
    for label in ("ETH", None, "ETH"):
        stage.add("DiagnosticReport", _LABELLED, label, Link("result", stage.add("Observation", _LABELLED).name))
    stage.add("DiagnosticReport", _TWIN, "ETH", Link("result", stage.add("Observation", _MERGED).name))
    stage.add("Binary", _LABELLED)
    stage.add("DocumentReference", _LABELLED, None, Link("file", stage.add("Binary", _LABELLED, "PSY").name))
    people = [stage.add("Practitioner", _PLAIN, chart=None, day=None) for _ in range(2)]
    for person in people:
        role = stage.add("PractitionerRole", _PLAIN, None, Link("practitioner", person.name), chart=None, day=None)
        for chart in (_HIDES_AUTHOR, _ALLOWS_AUTHOR):
            stage.add(_ALLERGY, chart, "PSY", Link("author", role.name))
    for chart in _LINKED:
        stage.add("Flag", chart)
    for chart in _LINKED:
        stage.grant(f"{chart}-too", "block", OURS, ())
    stage.open_all(_HIDES_AUTHOR, excludes=Selection("author", people[1].name))
    stage.open_all(_ALLOWS_AUTHOR, only=Selection("author", people[0].name))


def _allergies(stage: Stage) -> None:
    """Ask for one type in every way. Where the server refuses it, only the requests for several types can go on."""
    search, listed = Search(_ALLERGY, _PLAIN), Search(_ALLERGY, None, (("patient", f"{_PLAIN},{_MERGED}"),))
    whole, export = (
        Everything(_PLAIN, (_ALLERGY, "Procedure")),
        Export("patient", (_PLAIN,), types=(_ALLERGY, "Patient")),
    )
    firsts = [replace(one, shape=_ONE, all_pages=False) for one in (search, listed)]
    named = ",".join([_PLAIN, *(f"nobody-{one}" for one in range(_NAMES_FOR_TWO_URLS)), _TWIN])
    long = Search(_ALLERGY, None, (("patient", named),), shape=(("_sort", "-date"),))
    stage.ask(DOCTOR, *firsts, long)
    for flaw in (*_IN_PART, *_REFUSALS, *_FAILURES):
        stage.do(steps.Fail(_ALLERGY, (flaw,)))
        stage.ask(DOCTOR, whole, export, *[search, listed] * (flaw not in _REFUSALS))
        stage.ask(_GLASS, whole, *[Summary(_PLAIN)] * (flaw in ("on the last page", "with 403", "with 429")))
        if flaw in _IN_PART:
            stage.ask(DOCTOR, *map(NextPage, firsts), History(stage.all(_ALLERGY, _PLAIN)[0].name))
            stage.ask(DOCTOR, *(replace(one, shape=shape) for one in (search, listed) for shape in _shapes()))
            stage.ask(patient_herself(_PLAIN), search)
            stage.script.steps.append(steps.Ask(DOCTOR, search, "batch"))
    stage.do(steps.Fail(_ALLERGY, ("in the twin's chart",)))
    for reader in (DOCTOR, _GLASS):
        stage.ask(reader, Search(_ALLERGY, _MERGED), Everything(_MERGED), Summary(_MERGED))
    stage.ask(DOCTOR, listed, long, replace(export, patients=(_MERGED,)))
    stage.do(steps.Fail("wrong patient"))
    stage.ask(DOCTOR, search, export)
    stage.ask(patient_herself(_PLAIN), search)
    stage.ask(_GLASS, whole)


def _shapes() -> Iterator[tuple[tuple[str, str], ...]]:
    yield from (_ONE, (*_ONE, ("_total", "none")), (("_summary", "count"),))


def _related_records(stage: Stage) -> None:
    """Ask for a failing type by way of another: in includes, chains, documents and summaries."""
    (visit,), (letter,) = (stage.all(kind, _PLAIN) for kind in ("Encounter", "Composition"))
    place = (("identifier", stage.all("Location", None)[0].number),)
    by_place = Join("Procedure", "location", "Location", False, place)
    by_visit = Join("Observation", "encounter", "Encounter", False, _ANY_DAY)
    in_both = (_PLAIN, None)
    asked: dict[str, list[Query]] = {
        "Location": [
            *(Search("Procedure", one, include="location") for one in in_both),
            *(Search("Procedure", one, join=by_place) for one in in_both),
            Search("Location", None),
            Everything(_PLAIN, ("Procedure", "Location")),
        ],
        "Procedure": [
            Search("Location", None, revinclude=("Procedure", "location")),
            Search("Location", None, join=Join("Procedure", "location", "Procedure", True, _ANY_DAY)),
            *(Search("Procedure", one, join=by_place) for one in in_both),
            Around(visit.name, "$everything"),
            Summary(_PLAIN),
        ],
        "Encounter": [
            Search("Observation", _PLAIN, include="encounter"),
            Search("Observation", None, (("patient", f"{_PLAIN},{_MERGED}"),), include="encounter"),
            *(Search("Observation", one, join=by_visit) for one in in_both),
            Around(letter.name, "$document"),
        ],
        "Medication": [Search("MedicationRequest", _PLAIN, include="medicationReference"), Summary(_PLAIN)],
        "Observation": [Search("Observation", _PLAIN, (("category", "laboratory"),), latest=1), Summary(_PLAIN)],
        "DocumentReference": [Docref(_PLAIN)],
    }
    for kind, queries in asked.items():
        stage.do(steps.Fail(kind, ("on the first page",)))
        stage.ask(DOCTOR, *queries)
    stage.do(steps.Fail("Procedure", ("with 404",)))
    stage.ask(DOCTOR, Summary(_PLAIN))
    for flaw in ("with 403", "with 429"):
        stage.do(steps.Fail("Procedure", (flaw,)))
        stage.ask(DOCTOR, Summary(_PLAIN), asked["Procedure"][0], Around(visit.name, "$everything"))
        stage.do(steps.Fail("Location", (flaw,)))
        stage.ask(DOCTOR, *asked["Location"][:3])


def _downloads(stage: Stage) -> None:
    """A place and a result become sensitive after their export, and the server then fails to tell."""
    export = Export("listed", (_PLAIN, _MERGED), types=("Location", "Observation"), method="POST", downloads=False)
    stage.do(steps.Fail("Group"))
    stage.ask(DOCTOR, export)
    report = stage.new("DiagnosticReport", _PLAIN, "ETH", Link("result", stage.all("Observation", _PLAIN)[0].name))
    stage.do(steps.Relabel(stage.all("Location", None)[1].name, "ETH"), steps.Store((report,)))
    for kind in ("Location", "DiagnosticReport"):
        for flaw in ("on the first page", "with 403"):
            stage.do(steps.Fail(kind, (flaw,)))
            stage.ask(DOCTOR, Download(export))
            stage.ask(PROGRAM, *[Export("system", types=(kind, "Patient"))] * (kind == "Location"))


def _numbers(stage: Stage) -> None:
    """A record number still leads to its own patient's chart, and in an emergency even without any Patient."""
    search = Search(_ALLERGY, _PLAIN, names_patient_by="identifier")
    for manner in (("ignoring identifiers",), ("on the first page",), ("with 429",), ()):
        stage.do(steps.Fail("Patient", manner))
        stage.ask(DOCTOR, search)
        stage.ask(_GLASS, *[search] * ("ignoring identifiers" not in manner))


def _new_links(stage: Stage) -> None:
    """Only a search finds the link on a duplicate who has said no, and the server answers that search in part."""
    for chart, flaw in _LINKED.items():
        stage.do(steps.Fail("Patient", (flaw,)))
        stage.do(steps.Join(Merge(next(stage.numbers), chart, f"{chart}-too", "duplicate's link")), A_SECOND)
        stage.ask(DOCTOR, Search("Flag", chart), Read(stage.all("Flag", chart)[0].name), Search("Flag", None))
        stage.ask(DOCTOR, Export("patient", (chart,), types=("Flag",), deletes=True))


def _lookups(stage: Stage) -> None:
    results = [Search("Observation", _LABELLED)]
    asked: dict[str, list[Query]] = {
        "Encounter": results,
        "DiagnosticReport": results,
        "Binary": [Search("DocumentReference", _LABELLED)],
        "PractitionerRole": [Search(_ALLERGY, one) for one in (_HIDES_AUTHOR, _ALLOWS_AUTHOR)],
    }
    flaws = (*_IN_PART, *_REFUSALS, *_FAILURES, "with the wrong record")
    for kind, queries in asked.items():
        for flaw in flaws if stage.start.settings.leases == "asking" else stage.random.sample(flaws, 4):
            stage.do(steps.Fail(kind, (flaw,)), *[A_SECOND] * (stage.start.settings.leases == "trusting"))
            stage.ask(DOCTOR, *queries, *queries * (stage.start.settings.leases == "trusting"))
    stage.do(steps.Fail("DiagnosticReport", ("in the twin's chart",)), A_SECOND)
    stage.ask(DOCTOR, Search("Observation", _MERGED), Read(stage.all("Observation", _MERGED)[0].name))
    stage.do(steps.Fail("PractitionerRole"))
    stage.ask(DOCTOR, *asked["PractitionerRole"], Search(_ALLERGY, None))
