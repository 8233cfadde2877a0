"""Every kind of list, of so many patients that their lookups are sent together, and while only some can be decided."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import cycle, product
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Consent, Merge, Selection
from tests.privacy.oracle.queries import PATIENT_FILTERS, Export, Join, NextPage, Search
from tests.privacy.oracle.readers import Caller, RoleLimits, Scope, patient_herself
from tests.privacy.oracle.records import Link

_REFUSING, _OPEN = [f"bed-{one}" for one in "abcd"], ["ann", "bob", "eva", "fay", "gus", "ida", "jan", "kim"]
_COUNT, _NAMED = (("_summary", "count"),), Search("Patient", None, (("family", "Example"),))
_OF_A_PAIR = ((("ida", "bob"), None), (("kim", "bob"), None))
_ONE, _RECENT = (("_count", "1"),), (("date", "ge2021"),)
_LAST_OUTAGES = {0: ("quorum",), 1: ("incomplete", "lookups"), 3: ("quorum",)}
_RESULTS, _STAYS = Search("Observation", None), Search("Encounter", None)


def generate(random: Random, seed: int) -> Stage:
    if seed % 4 == 2:
        return _common_name(random)
    limits = (("nurse", RoleLimits(("Patient", "Observation", "Encounter"), 18)),)
    names = random.sample([*_REFUSING, *_OPEN, "twin"], len(_REFUSING) + len(_OPEN) + 1)
    settings = settings_for(random, limits=limits, is_chart_long=seed % 2 == 1, page=15)
    stage = Stage(random, replace(settings, leases="none") if seed % 8 == 1 else settings, names)
    _fill(stage, names)
    for chart, refuse in zip(_REFUSING, stage.refusals(), strict=False):
        refuse(chart)
    stage.open_all("bob")
    stage.grant("gus", excludes=Selection("record", stage.all("Encounter", "gus")[0].name))
    stage.grant("twin", "block", DOCTOR.subject, ())
    how = random.choice(["links", "duplicate's link", "survivor's link"])
    stage.do(*(steps.Join(Merge(next(stage.numbers), *pair, how)) for pair in (("jan", "twin"), ("ida", "kim"))))
    stage.do(A_SECOND)
    stage.ask(DOCTOR, Search("Encounter", "ida"))  # A list follows a link only once that is recorded.
    lists = _lists(stage)
    if seed % 2:
        _without_vault_service(stage, lists)
        stage.ask(DOCTOR, *_named_lists(random))
    _totals(stage)
    if seed % 8 != 1:  # That seed has no leases, so each patient of a list costs a block.
        stage.ask(DOCTOR, *random.sample(lists, len(lists)), *_aimed_searches(stage))
        _other_readers(stage)
        _limited_readers(stage, lists)
    _changes_between_pages(stage)
    _changes_while_waiting(stage, seed)
    for outage in _LAST_OUTAGES[seed % 4]:
        stage.do(steps.Fail(outage), A_SECOND)
        stage.ask(DOCTOR, _RESULTS, random.choice(lists[1:]))
    return stage


def _fill(stage: Stage, names: list[str]) -> None:
    for chart in names:
        stage.admit(chart)
    for chart in ("eva", "ida", "bob"):
        result = stage.all("Observation", chart)[0]
        stage.add("DiagnosticReport", chart, "ETH", Link("result", result.name))
    for result in stage.all("Observation", "ann"):
        stage.add("Provenance", "ann", None, Link("target", result.name))
    for members, label in ((("ann", "bob"), None), (("bob", "ann"), "PSY"), (("ann", "twin"), None), *_OF_A_PAIR):
        stage.add("Appointment", "ann", label, chart=None, day=None, members=members)
    for label in (None, "PSY"):
        stage.add("Device", "ann", label, chart=None, day=None)
    stage.add("List", "ann", chart=None, day=None, members=("ann", "twin", "fay"))
    stage.add("Observation", "ann", chart=None, day="2024-05-01", members=("ann", "bob"))
    for chart in ("eva", "bob"):  # Only a sensitive result refers to this visit, and it is the latest of its code.
        visit, earlier = stage.add("Encounter", chart, is_stay=False), stage.add("Observation", chart)
        same = {"code": earlier.code, "category": earlier.category, "day": "2024-06-01"}
        stage.add("Observation", chart, "PSY", Link("encounter", visit.name), **same)
    for chart in ("eva", "twin"):
        place = stage.add("Location", "ann", "PSY", chart=None, day=None)
        stage.add("Procedure", chart, None, Link("location", place.name))


def _lists(stage: Stage) -> list[Search]:
    return [
        _RESULTS,
        replace(_STAYS, shape=_COUNT),
        replace(_STAYS, shape=(("_count", "4"), ("_sort", "-date"))),
        replace(_STAYS, shape=(("_sort", "patient.family"), ("_include", "Encounter:patient"))),
        replace(_STAYS, filters=(("patient.family", "Example"),), shape=_COUNT * stage.random.randrange(2)),
        replace(_RESULTS, filters=(("patient", "ann,bed-a,jan,twin,fay"),)),
        replace(_STAYS, revinclude=("Observation", "encounter")),
        replace(_STAYS, join=Join("Observation", "encounter", "Observation", True, _RECENT)),
        replace(_RESULTS, join=Join("Observation", "encounter", "Encounter", False, _RECENT)),
        replace(_RESULTS, join=Join("DiagnosticReport", "result", "DiagnosticReport", True, _RECENT)),
        replace(_NAMED, shape=(("_count", "2"),), all_pages=False),
        *(Search("Appointment", one) for one in (None, "ann")),
        *(Search("Provenance", None, (("target", one.name),)) for one in stage.all("Observation", "ann")),
        *(Search(kind, None) for kind in ("Device", "List")),
        Search("Patient", None, on_list=stage.all("List", None)[0]),
    ]


def _without_vault_service(stage: Stage, lists: list[Search]) -> None:
    """Only the charts that were opened before can be decided. One list is continued after the outage."""
    stage.ask(DOCTOR, *(Search(kind, "ann") for kind in ("Patient", "Appointment", "Encounter", "Observation")))
    begun = replace(_RESULTS, filters=(("patient", "ann,fay"),), shape=_ONE, all_pages=False)
    stage.do(steps.Fail("custodian"), A_SECOND)
    stage.ask(DOCTOR, Search("Observation", "ann"), replace(_STAYS, filters=(("patient", "ann,ida"),)), begun, *lists)
    stage.do(steps.Fail(None))
    stage.ask(DOCTOR, NextPage(begun))


def _totals(stage: Stage) -> None:
    """A total counts patients and labels that are on no page. This reader has no lease that could stand for them."""
    pair = (("patient", "ann,bob"),)
    firsts = [replace(_RESULTS, filters=pair), Search("Appointment", "ann"), Search("Encounter", "ida")]
    stage.ask(Caller("dr-klein"), *(replace(one, shape=_ONE, all_pages=False) for one in firsts))
    stage.ask(NURSE, Search("Observation", "bob", shape=_COUNT))
    stage.ask(DOCTOR, *(replace(one, shape=_COUNT) for one in (*firsts, Search("Appointment", None))))


def _aimed_searches(stage: Stage) -> list[Search]:
    """Return searches that ask for a hidden record through a visible one, or that it could displace."""
    with_twin, places = (("actor", "Patient/twin"),), stage.all("Location", None)
    latest = stage.all("Observation", "eva")[-1]
    return [
        Search("Appointment", "ann", with_twin),
        Search("Appointment", None, with_twin),
        Search("Appointment", None, (("actor", "Patient/ann"),)),
        Search("Encounter", "eva", join=Join("Observation", "encounter", "Observation", True, _RECENT)),
        Search("Observation", "gus", join=Join("Observation", "encounter", "Encounter", False, (("date", "ge2000"),))),
        Search("Observation", "gus", include="*", iterates=True),
        Search("Observation", "eva", (("category", latest.category),), latest=1),
        Search("Procedure", None, include="location"),
        Search("Location", None),
        Search("Location", None, (("_id", ",".join(one.id for one in places)),)),
        Search("Patient", None, (("_id", "ida,eva"),), shape=(("_revinclude", "Encounter:patient"),)),
    ]


def _named_lists(random: Random) -> Iterator[Search]:
    """Name one half of a merged pair in each way, beside open and closed charts. Some lists take several pages."""
    shapes = cycle([(("_count", "1"),), (), (("_count", "1"), ("_sort", "-date")), _COUNT])
    for name, prefix in product(PATIENT_FILTERS, ("", "Patient/")):
        if prefix or name != "actor":
            patients = random.sample([random.choice(["ida", "kim"]), "eva", "jan", "bed-a"], 4)
            kind = "Appointment" if name == "actor" else random.choice(["Encounter", "Observation"])
            yield Search(kind, None, ((name, ",".join(prefix + one for one in patients)),), shape=next(shapes))


def _other_readers(stage: Stage) -> None:
    readers = [NURSE, patient_herself("ann"), replace(DOCTOR, patient="ann")]
    readers += [replace(DOCTOR, purpose=one) for one in ("BTG", "ETREAT")]
    for reader in (*readers, replace(DOCTOR, scopes=(Scope("user", "Observation", category="laboratory"),))):
        stage.ask(reader, _RESULTS, Search("Appointment", "ann"))


def _limited_readers(stage: Stage, lists: list[Search]) -> None:
    """A token may list only one type, and read the others or not. No include, chain or page may reach further."""
    related = [one for one in lists if one.join or one.revinclude] + [replace(_RESULTS, include="encounter")]
    first = replace(_STAYS, shape=(("_count", "2"),), all_pages=False)
    stage.ask(DOCTOR, first)
    for kind in ("Encounter", "Observation"):
        others = [Scope("user", actions="r")] * stage.random.randrange(2)
        reader = replace(DOCTOR, scopes=(Scope("user", kind, "rs"), *others))
        stage.ask(reader, *(one for one in related if one.type == kind), NextPage(first))
    stage.ask(NURSE, *stage.random.sample(related, 3))
    for reader in (replace(DOCTOR, patient="ida"), DOCTOR):
        stage.ask(reader, Export("listed", ("ida", "jan", "bed-a"), types=("Encounter",), method="POST"))


def _changes_between_pages(stage: Stage) -> None:
    first = replace(_STAYS, shape=(("_count", "1"),), all_pages=False)
    stage.ask(DOCTOR, first)
    stage.grant("fay", "block", DOCTOR.subject, ())
    stage.do(steps.Relabel(stage.all("Encounter", "eva")[0].name, "PSY"), A_SECOND)
    stage.ask(NURSE, NextPage(first))
    stage.ask(DOCTOR, NextPage(first))


def _changes_while_waiting(stage: Stage, seed: int) -> None:
    """A patient says no after her consents were loaded, so only the chain denies her own and her shared records."""
    asked = {"gus": _RESULTS, "bob": replace(_RESULTS, filters=(("patient", "ann,bob"),), shape=_COUNT * (seed % 2))}
    for chart, search in asked.items():
        block = steps.Grant(Consent(next(stage.numbers), chart, "block", DOCTOR.subject, ()))
        stage.script.steps.append(steps.Interrupted(steps.Ask(DOCTOR, search), block, waits_for="DiagnosticReport"))


def _common_name(random: Random) -> Stage:
    """List more patients than get a total."""
    names = [f"bed-{one:02}-x" for one in range(56)]
    stage = Stage(random, settings_for(random), names)
    for chart in (*random.sample(names[:50], 2), random.choice(names[53:])):
        stage.grant(chart, "block", DOCTOR.subject, ())
    stage.do(A_SECOND)
    stage.ask(DOCTOR, replace(_NAMED, shape=(("_count", "5"),), all_pages=False), replace(_NAMED, shape=_COUNT), _NAMED)
    return stage
