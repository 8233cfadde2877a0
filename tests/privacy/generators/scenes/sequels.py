"""Every kind of change comes between an export and its download, and between two pages of a search.

Each change has a patient of its own, so one download or one list meets them all. Odd seeds are in a vault.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Consent, Merge, Selection
from tests.privacy.oracle.queries import Download, Everything, Export, NextPage, Query, Search
from tests.privacy.oracle.readers import Caller, Employee, Scope, patient_herself
from tests.privacy.oracle.records import OURS, Link, Record
from tests.privacy.oracle.state import Policy, Settings

_TYPES = ("Encounter", "Observation")
_ONE = (("_count", "1"),)
_Change = Callable[[Stage, str], object]


def _visit(stage: Stage, chart: str) -> Record:
    return stage.all("Encounter", chart)[0]


def _result(stage: Stage, chart: str) -> Record:
    """Return the ordinary result of her stay. It is her last, and so never on a first page."""
    return stage.all("Observation", chart)[-1]


def _excluding(kind: str, value: Callable[[Stage, str], str]) -> _Change:
    return lambda stage, chart: stage.open_all(chart, excludes=Selection(kind, value(stage, chart)))


def _relabelling(record: Callable[[Stage, str], Record]) -> _Change:
    return lambda stage, chart: stage.do(steps.Relabel(record(stage, chart).name, "ETH"))


def _storing(kind: str, element: str, target: Callable[[Stage, str], Record]) -> _Change:
    def store(stage: Stage, chart: str) -> None:
        stage.do(steps.Store((stage.new(kind, chart, "ETH", Link(element, target(stage, chart).name)),)))

    return store


def _revoke(stage: Stage, chart: str) -> None:
    stage.do(*(steps.Revoke(one.number) for one in stage.script.state.consents if one.chart == chart))


def _join(stage: Stage, chart: str, how: str) -> None:
    stage.do(steps.Join(Merge(next(stage.numbers), chart, f"{chart}-twin", how)))


def _block_twin(stage: Stage, chart: str) -> None:
    stage.grant(f"{chart}-twin", "block", OURS, ())


_CHANGES: Mapping[str, _Change] = {
    "objects": lambda stage, chart: stage.grant(chart, "objection", purposes=("TREAT",)),
    "blocks": lambda stage, chart: stage.grant(chart, "block", stage.random.choice([DOCTOR.subject, "physician"]), ()),
    "revokes": _revoke,
    "narrative": _revoke,
    "person": _excluding("person", lambda *_: DOCTOR.subject),
    "label": _excluding("label", lambda *_: "PSY"),
    "visit": _excluding("visit", lambda *where: _visit(*where).name),
    "record": _excluding("record", lambda *where: _result(*where).name),
    "year": _excluding("year", lambda *where: _result(*where).day[:4]),
    "new-label": _relabelling(_result),
    "visit-label": _relabelling(_visit),
    "report": _storing("DiagnosticReport", "result", _result),
    "diagnosis": _storing("Condition", "encounter", _visit),
    "merged": _block_twin,
    "desk": lambda stage, chart: _join(stage, chart, "desk"),
}
_UPSTREAM_CHANGES: Mapping[str, _Change] = {
    "link": lambda stage, chart: _join(stage, chart, stage.random.choice(["survivor's link", "duplicate's link"])),
    "number": lambda stage, chart: _join(stage, chart, stage.random.choice(["old number", "second number"])),
}
"""The gateway learns of these only by looking, so the first request after them is the one that is tested."""
_WITH_TWINS = ("merged", "desk", "link", "number")
_OPEN_TO_PSY = ("revokes", "label")


def generate(random: Random, seed: int) -> Stage:
    """Seeds 0 and 1 go through the patients' changes, and seeds 2 and 3 through cohorts and the readers' changes."""
    settings = settings_for(random, mode=("overlay", "vault")[seed % 2], is_chart_long=seed % 8 == 4)
    return (_patients_change if seed % 4 < 2 else _readers_change)(random, replace(settings, page=70))


def _admit(stage: Stage, charts: Iterable[str]) -> None:
    for chart in charts:
        stage.add("Observation", chart)
        if chart in _OPEN_TO_PSY:
            stage.add("Observation", chart, "PSY")
        stage.add("Observation", chart, None, Link("encounter", stage.add("Encounter", chart, is_stay=True).name))


def _listed(*charts: str, types: tuple[str, ...] = _TYPES, downloads: bool = False) -> Export:
    return Export("listed", charts, types=types, method="POST", downloads=downloads)


def _sequel(first: Query) -> Query:
    return Download(first) if isinstance(first, Export) else NextPage(first)


def _patients_change(random: Random, settings: Settings) -> Stage:
    is_upstream = settings.mode == "overlay"
    changes = {**_CHANGES, **(_UPSTREAM_CHANGES if is_upstream else {})}
    paged = [*_UPSTREAM_CHANGES] * is_upstream
    twins = [f"{one}-twin" for one in _WITH_TWINS if one in changes]
    stage = Stage(random, settings, ["ann", *changes, *twins, *(f"paged-{x}{y}" for x in paged for y in ("", "-twin"))])
    for _ in range(12 * is_upstream):  # These fill the first page of a list.
        stage.add("Observation", "ann")
    _admit(stage, [*changes, "merged-twin", *(f"paged-{one}" for one in paged)])
    stage.add("Condition", "narrative", "PSY", Link("encounter", _visit(stage, "narrative").name))
    firsts: list[Query] = [_listed("ann", *changes)] if is_upstream else [_listed(*changes)]
    firsts += _beyond_charts(stage) if is_upstream else []
    for chart in random.sample([*_CHANGES], 4) if is_upstream else ("new-label", "report", "merged", "desk", "year"):
        whole = Everything(chart, ("Observation",), _ONE, all_pages=False)
        firsts.append(random.choice([whole, Search("Observation", chart, shape=_ONE, all_pages=False)]))
    for chart in _OPEN_TO_PSY:
        stage.grant(chart, reader=OURS, labels=("PSY",))
    for chart in (*(x for x in _WITH_TWINS[1:] if x in changes), *(f"paged-{one}" for one in paged)):
        _block_twin(stage, chart)
    stage.open_all("narrative")  # Her stay is exported with the narrative that tells of her diagnosis.
    _join(stage, "merged", "desk")
    stage.do(A_SECOND)
    if not is_upstream:  # This total counts her duplicate's records, and shows none of them.
        stage.ask(DOCTOR, Search("Observation", "merged", shape=(("_summary", "count"),)))
    stage.ask(DOCTOR, *firsts)
    for chart, change in changes.items():
        change(stage, chart)
    for one in paged:
        _UPSTREAM_CHANGES[one](stage, f"paged-{one}")
    for kind in ("Medication", "Practitioner") if is_upstream else ():
        stage.do(steps.Relabel(stage.all(kind, None)[0].name, "ETH"))
    stage.do(A_SECOND)
    stage.ask(DOCTOR, *map(_sequel, firsts))
    return stage


def _beyond_charts(stage: Stage) -> list[Query]:
    """Add records that are shared or depend on others. Return exports of those, and the first page of a list."""
    for other in ("objects", "year", "merged"):
        stage.add("Appointment", "ann", chart=None, day=None, members=("ann", other))
    stage.add("Observation", "ann", chart=None, members=("ann", "blocks"))
    for chart in ("ann", "objects"):
        place = stage.add("Location", "ann", "PSY", chart=None, day=None)
        stage.add("Procedure", chart, None, Link("location", place.name))
        stage.add("Practitioner", "ann", chart=None, day=None)
    drug = stage.add("Medication", "ann", chart=None, day=None)
    stage.add("MedicationRequest", "ann", None, Link("medicationReference", drug.name))
    stage.add("Provenance", "record", None, Link("target", _result(stage, "record").name))
    group = stage.add("Group", "ann", "PSY", chart=None, day=None, members=(*_OPEN_TO_PSY, "year"))
    kinds = ("Appointment", "Location", "Medication", "MedicationRequest", "Practitioner", "Procedure", "Provenance")
    return [
        _listed("ann", "objects", "record", types=kinds),
        Export("group", group=group.name, types=("Encounter",), downloads=False),
        Search("Observation", None, include="encounter", shape=(("_count", "12"),), all_pages=False),
    ]


def _readers_change(random: Random, settings: Settings) -> Stage:
    is_upstream = settings.mode == "overlay"
    pairs = ["eva", "ida", *["fay", "gus"] * is_upstream]
    stage = Stage(random, settings, ["ann", "bob", "kim", *pairs, *(f"{one}-twin" for one in pairs)])
    _admit(stage, ["ann", "bob", "kim", *pairs, "eva-twin", "ida-twin"])
    groups = _groups(stage) if is_upstream else []
    stage.grant("kim", "block", OURS, ())
    for chart in ("ann", "bob", "ida"):
        stage.open_all(chart)
    for chart in pairs[:2]:
        _join(stage, chart, "desk")
    if is_upstream:
        _cohorts(stage, groups)
    _own_exports(stage)
    _other_purposes(stage)
    _other_tokens(stage)
    if is_upstream:
        _while_waiting(stage)
    _staff_changes(stage)
    return stage


def _groups(stage: Stage) -> list[Record]:
    """Add a plain Group, and one that contains a sensitive Group."""
    stage.add("Appointment", "ann", chart=None, day=None, members=("ann", "bob"))
    stage.add("Appointment", "ann", chart=None, day=None, members=("ann", "kim"))
    plain = stage.add("Group", "ann", chart=None, day=None, members=("ann", "kim", "eva", "fay"))
    inner = stage.add("Group", "ann", "PSY", chart=None, day=None, members=("bob", "eva", "kim"))
    nested = Link("member[].entity", inner.name)
    return [plain, stage.add("Group", "ann", None, nested, chart=None, day=None, members=("ann",))]


def _cohorts(stage: Stage, groups: list[Record]) -> None:
    """Export at each level, with a closed member. An export is the first to meet the links of Fay and Gus."""
    for chart in ("fay", "gus"):
        _block_twin(stage, chart)
        _UPSTREAM_CHANGES["link"](stage, chart)
    stage.do(A_SECOND)
    everybody = [Export("system", types=("Appointment", "Group")), Export("patients", types=("Encounter",))]
    of_groups = [Export("group", group=one.name, types=("Encounter",)) for one in groups]
    stage.ask(DOCTOR, *of_groups, _listed("ann", "gus", "kim", downloads=True), *everybody)
    stage.ask(replace(DOCTOR, patient="ann"), of_groups[0])
    stage.ask(PROGRAM, *everybody)
    stage.grant("bob", "block", PROGRAM.subject, ())
    stage.do(A_SECOND)
    stage.ask(PROGRAM, *map(Download, everybody))


def _own_exports(stage: Stage) -> None:
    """No merge, shared record or list of names widens a token for one patient. The glass exports nothing."""
    kinds = ("Appointment", "Encounter")
    for reader in (patient_herself("ann"), replace(DOCTOR, patient="ann")):
        stage.ask(reader, _listed("ann", "bob", types=kinds, downloads=True))
    for reader in (patient_herself("eva"), replace(DOCTOR, patient="eva"), DOCTOR):
        stage.ask(reader, Export("patient", ("eva",), types=kinds))
    stage.ask(replace(DOCTOR, purpose="BTG"), Export("patient", ("kim",), types=kinds))
    stage.ask(replace(DOCTOR, scopes=(Scope("user", "Encounter"),)), Export("patient", ("ann",)))


def _other_purposes(stage: Stage) -> None:
    """A download keeps its export's purpose. For that purpose, Ida's chart is open and her duplicate's is not."""
    reader, export = replace(DOCTOR, purpose="HOPERAT"), _listed("ida", "bob", types=("Encounter",), downloads=True)
    stage.ask(reader, export)
    stage.grant("ida", "objection", purposes=("HOPERAT",))
    stage.do(A_SECOND)
    for purpose in ("HOPERAT", None, "BTG"):
        stage.ask(replace(DOCTOR, purpose=purpose), Download(export))


def _firsts(stage: Stage, reader: Caller) -> list[Query]:
    """Begin an export with a file of errors, and a search of each kind. Return the requests for the rest."""
    patients = ["ann", *[None] * (stage.script.mode == "overlay")]
    firsts: list[Query] = [_listed("ann", "kim", types=("Observation",), downloads=True)]
    for patient in patients:
        filters = (("patient", "ann,kim"),) * (patient is None)
        firsts.append(Search("Observation", patient, filters, shape=_ONE, all_pages=False))
    stage.ask(reader, *firsts)
    return [*map(_sequel, firsts)]


def _other_tokens(stage: Stage) -> None:
    sequels = _firsts(stage, DOCTOR)
    scopes = [Scope("user", "Encounter"), Scope("user", actions="r"), Scope("user", "Observation", category="survey")]
    others = [replace(DOCTOR, scopes=(one,)) for one in scopes] + [replace(DOCTOR, token="expired")]
    others += [replace(DOCTOR, patient="bob"), Caller("dr-klein"), patient_herself("bob")]
    for reader in (*others, replace(DOCTOR, purpose="BTG"), replace(DOCTOR, purpose="HRESCH")):
        stage.ask(reader, *sequels)
    stage.do(steps.Restart(), A_SECOND)
    stage.ask(DOCTOR, *sequels)


def _while_waiting(stage: Stage) -> None:
    """A patient says no after her consents were loaded, while the labels of her records are being looked up."""
    ask = steps.Ask(DOCTOR, _listed("eva", "bob", types=("Observation",), downloads=True))
    block = steps.Grant(Consent(next(stage.numbers), "eva", "block", DOCTOR.subject, ()))
    stage.script.steps.append(steps.Interrupted(ask, block, waits_for="DiagnosticReport"))


def _staff_changes(stage: Stage) -> None:
    """Each change has a reader of its own."""
    colleague = Caller("dr-klein")
    changes = {
        DOCTOR: steps.Depart(DOCTOR.subject),
        colleague: steps.Employ(colleague.subject, Employee("clerk")),
        PROGRAM: steps.Suspend(PROGRAM.subject),
    }
    for reader, change in changes.items():
        sequels = _firsts(stage, reader)
        stage.do(change, steps.Wait(2.2))
        stage.ask(reader, *sequels)
    # A new policy spares the access that the nurse's search has opened, but not her download.
    stage.ask(NURSE, export := _listed("bob"), Search("Observation", "bob"))
    stage.do(steps.Adopt(Policy("no nurses")), A_SECOND)
    stage.ask(NURSE, Download(export))
