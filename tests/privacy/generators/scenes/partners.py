"""Each patient has a chart at both hospitals, one of which is closed, merged, mistaken, changing or out of reach.

The other hospital is found by the national number (seed 0) or by our table, and has a FHIR server (0, 1) or a vault.
"""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Download, Everything, Export, NextPage, Read, Search, Summary
from tests.privacy.oracle.records import OURS, THEIRS, Chart, Link, Record
from tests.privacy.oracle.state import Settings
from tests.privacy.oracle.steps import Fail

GLASS, _AUDIT = replace(DOCTOR, purpose="BTG"), replace(DOCTOR, purpose="HOPERAT")
_MERGED = ("merged", "widened", "parts", "twin-blocks")
_PATIENTS = ("eva", "shut-here", "shut-there", "doubt", "blocks-here", "blocks-there", "relabelled", *_MERGED)
_WITH_FILES = ("eva", "blocks-there", "parts-twin", "twin-blocks-twin")
_DRUGS = Search("MedicationRequest", "eva", include="medicationReference")
_THERE, _HERE = ("only there",), ("only here",)
_OF_THEIR_SERVER = (
    *(Fail(one, _THERE) for one in ("upstream", "Observation", "DiagnosticReport", "incomplete", "later pages")),
    Fail("Medication", _THERE),
    Fail("Observation", ("with 404", *_THERE)),
)
_OF_OUR_SERVER = (Fail("upstream", _HERE), Fail("Observation", ("slowly", *_HERE)))
_OUTAGES = (
    (Fail("Patient", _THERE), Fail("upstream", _HERE)),
    (*_OF_THEIR_SERVER, *_OF_OUR_SERVER, Fail("their custodian")),
    (Fail("other member"),),
    (Fail("upstream", _HERE), Fail("other member")),
)


def there(patient: str) -> str:
    return f"{patient}-at-{THEIRS}"


def two_hospitals(random: Random, settings: Settings, patients: tuple[str, ...], merged: tuple[str, ...]) -> Stage:
    """Return a stage on which these patients have two charts, and the merged ones a duplicate at the other hospital."""
    stage = Stage(random, settings, patients)
    for person in (*patients, *(f"{one}-twin" for one in merged)):
        add_chart(stage, Chart(there(person), THEIRS, person))
    return stage


def add_chart(stage: Stage, chart: Chart) -> None:
    start, patient = stage.start, Record("Patient", chart.id, chart.id, chart.site)
    stage.start = stage.script.state = replace(start, charts=(*start.charts, chart), records=(*start.records, patient))


def merge_there(stage: Stage, patient: str) -> int:
    stage.do(steps.Join(Merge(number := next(stage.numbers), there(patient), there(f"{patient}-twin"))))
    return number


def results(patient: str | None) -> Search:
    return Search("Observation", patient)


def first_page(patient: str) -> Search:
    return Search("Observation", patient, shape=(("_count", "1"),), all_pages=False)


def generate(random: Random, seed: int) -> Stage:
    variant = seed % 4
    mode = ("merged", "merged", "vaults", "mixed")[variant]
    leases = "none" if mode == "vaults" else "trusting" if seed < 4 else random.choice(["none", "asking"])
    settings = settings_for(
        random, mode=mode, leases=leases, finds_by_identifier=variant == 0, page=2, do_parts_hang=variant == 3
    )
    stage = two_hospitals(random, replace(settings, is_narrow=mode == "merged"), _PATIENTS, _MERGED)
    _fill(stage)
    separable = _decide(stage)
    _while_all_is_well(stage)
    if variant:
        _between_pages(stage, separable)
    for outage in _OUTAGES[variant]:
        _during(stage, outage)
    return stage


def _fill(stage: Stage) -> None:
    """Our result is her newest, so that the other hospital's are on later pages."""
    add_chart(stage, Chart("ida", OURS, "ida"))
    add_chart(stage, Chart(there("namesake"), THEIRS, "namesake", mistaken_for="ida"))
    for chart in stage.start.charts:
        stage.add("Observation", chart.id, **{"day": "2024-06-01"} if chart.site == OURS else {})
    for patient in ("eva", "blocks-here"):
        stage.add("Observation", patient)
    for chart in map(there, ("eva", "merged-twin")):
        stage.add("Observation", chart)
        stage.add("Observation", chart, "PSY")
        stage.add("DiagnosticReport", chart, "ETH", Link("result", stage.add("Observation", chart).name))
    stage.add("Condition", there("eva"))
    if stage.script.mode == "merged":
        _add_dependents(stage)
    for chart in map(there, ("doubt", "widened-twin")):
        stage.admit(chart)
    stage.add("Observation", there("doubt"), None, Link("encounter", "Encounter/rec999x", "number"))


def _add_dependents(stage: Stage) -> None:
    """Only a FHIR server has files, a directory, and records that patients share."""
    for chart in map(there, _WITH_FILES):
        stage.add("DocumentReference", chart, None, Link("file", stage.add("Binary", chart).name))
    drug = stage.add("Medication", there("eva"), chart=None, day=None)
    stage.add("MedicationRequest", there("eva"), None, Link("medicationReference", drug.name))
    stage.add("Appointment", there("eva"), chart=None, day=None, members=(there("eva"), there("shut-there")))


def _files(stage: Stage) -> list[Read]:
    return [Read(one.name) for chart in map(there, _WITH_FILES) for one in stage.all("Binary", chart)]


def _decide(stage: Stage) -> int:
    """Return the number of the merge that will be undone."""
    for chart in ("shut-here", there("shut-there")):
        stage.grant(chart, "objection", purposes=("TREAT",))
    for chart in map(there, ("doubt", "widened-twin")):
        stage.grant(chart, excludes=Selection("visit", stage.all("Encounter", chart)[0].name))
    for chart in ("merged", there("merged")):  # For an audit, only her duplicate is closed.
        stage.open_all(chart, purposes=("HOPERAT",))
    numbers = {one: merge_there(stage, one) for one in _MERGED}
    stage.do(A_SECOND)
    return numbers["parts"]


def _while_all_is_well(stage: Stage) -> None:
    stage.ask(DOCTOR, *map(results, ("eva", "shut-here", "shut-there", "doubt", "merged", "widened", "ida")))
    stage.ask(DOCTOR, Search("Observation", "merged", shape=(("_count", "2"), ("_sort", "date"))))
    stage.ask(DOCTOR, Everything("merged"), Search("Observation", "merged", shape=(("_summary", "count"),)))
    stage.ask(DOCTOR, *(Read(one.name) for one in stage.all("Observation", there("merged-twin"))[1:3]))
    stage.ask(GLASS, *map(results, ("shut-here", "shut-there", "merged", "ida")))
    stage.ask(_AUDIT, results("merged"))
    stage.ask(replace(DOCTOR, patient="merged"), results("merged"), results("eva"))
    if stage.script.mode != "vaults":
        stage.ask(DOCTOR, replace(results(None), shape=(("_count", "50"),)))
    if stage.script.mode == "merged":
        letters = (Search("DocumentReference", one.removesuffix("-twin")) for one in _WITH_FILES)
        stage.ask(DOCTOR, *letters, *_files(stage), _DRUGS, Search("Appointment", "eva"))


def _between_pages(stage: Stage, separable: int) -> None:
    changed = ("blocks-here", "blocks-there", "relabelled", "parts", "twin-blocks")
    export = Export("listed", changed, types=("Observation",), method="POST", downloads=False)
    stage.ask(DOCTOR, *map(results, changed), *map(first_page, changed), first_page("merged"))
    stage.ask(replace(DOCTOR, patient="merged"), NextPage(first_page("merged")))
    stage.ask(DOCTOR, *[export] * (stage.script.mode == "vaults"))
    for chart in ("blocks-here", there("blocks-there"), there("twin-blocks-twin")):
        stage.grant(chart, "block", DOCTOR.subject, ())
    stage.do(steps.Relabel(stage.all("Observation", there("relabelled"))[0].name, "PSY"), steps.Part(separable))
    stage.do(A_SECOND)
    stage.ask(DOCTOR, *(NextPage(first_page(one)) for one in changed), Download(export))
    stage.ask(DOCTOR, *(Read(stage.all("Observation", there(one))[0].name) for one in changed[1:]))
    stage.ask(DOCTOR, *_files(stage), *map(results, changed))


def _during(stage: Stage, outage: Fail) -> None:
    """An outage comes between two pages, and between a search and a read."""
    pages, is_slow = [first_page("eva"), first_page("merged")], "slowly" in outage.also
    if not stage.script.state.outages:
        stage.ask(DOCTOR, results("eva"), *pages)
    stage.do(outage, A_SECOND)
    if outage.outage == "Medication":
        stage.ask(DOCTOR, _DRUGS, Read(stage.all("Medication", None)[0].name))
        return
    stage.ask(GLASS, results("eva"), Everything("merged"))
    if is_slow:
        return
    stage.ask(DOCTOR, results("eva"), results("merged"), *map(NextPage, pages))
    stage.ask(DOCTOR, Read(stage.all("Observation", there("eva"))[0].name))
    if outage.outage in ("upstream", "other member"):
        stage.ask(DOCTOR, *_files(stage)[:1], Summary("eva"), *map(results, ("shut-here", "shut-there", "ida")))
        stage.ask(DOCTOR, *[Export("patient", ("eva",), types=("Observation",))] * (stage.script.mode == "vaults"))
        stage.ask(GLASS, Summary("eva"), results("shut-here"))
