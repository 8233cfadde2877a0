"""The vault service's database takes no writes, while Patients and the staff list change."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.queries import Create, Read, Search, Summary
from tests.privacy.oracle.readers import Caller, Employee
from tests.privacy.oracle.steps import Depart, Employ, Fail, Join, Restart, Suspend, Wait

_DUPLICATES = {"ann": "eva", "fay": "gus", "kim": "twin", "ida": "jan"}
_WAYS = ("links", "duplicate's link", "survivor's link", "number", "old number")
_COLLEAGUES = (NURSE, Caller("dr-klein"), Caller("dr-falso"))
_READ_ONLY = "custodian's database"


def generate(random: Random, seed: int) -> Stage:
    charts = ["bob", "lee", *_DUPLICATES, *_DUPLICATES.values()]
    stage = Stage(random, settings_for(random, has_spool=True), charts)
    for chart in charts:
        stage.admit(chart)
    stage.grant("eva", reader=DOCTOR.subject, forbids_glass=True)
    stage.grant("twin", "objection", purposes=("TREAT",))
    random.choice(stage.refusals())("gus")
    _ask_all(stage)
    stage.do(A_SECOND, Fail(_READ_ONLY))
    for pair, how in zip(_DUPLICATES.items(), random.sample(_WAYS, len(_DUPLICATES)), strict=True):
        stage.do(Join(Merge(next(stage.numbers), *pair, how)))
    stage.grant("lee", "block", DOCTOR.subject, ())
    staff = [one.subject for one in random.sample(_COLLEAGUES, len(_COLLEAGUES))]
    stage.do(Suspend(staff[0]), Depart(staff[1]), Employ(staff[2], Employee("researcher")))
    further = ("quorum", "all nodes", "database", "node")[seed % 4]
    restart = Restart(services=("gateway", "custodian")[: 1 + seed % 2])
    broken_export = [Fail(_READ_ONLY, ("staff export",)), restart]
    for changes in ([], [Fail(_READ_ONLY, (further,))], [Fail(_READ_ONLY), restart], broken_export, [Fail(None)]):
        stage.do(*changes, Wait(random.choice([5, 70])))
        _ask_all(stage)
    return stage


def _ask_all(stage: Stage) -> None:
    stage.ask(DOCTOR, Search("Encounter", None), *(Search("Observation", one) for one in ("fay", "kim", "ida", "lee")))
    stage.ask(DOCTOR, Read(stage.all("Observation", "kim")[0].name), Create(stage.new("Observation", "kim")))
    stage.ask(replace(DOCTOR, purpose="BTG"), Summary("ann"), Search("Observation", "ida"))
    for colleague in _COLLEAGUES:
        stage.ask(colleague, Search("Observation", "bob"))
