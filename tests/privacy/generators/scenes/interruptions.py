"""Writes that meet an outage and are sent again after it: nothing may be lost, doubled or exposed."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes import calls
from tests.privacy.generators.scenes.calls import (
    PSY,
    number,
    or_refused,
    plant,
    post,
    post_unless_stored,
    put,
    put_by_number,
    record,
    repeated,
    result,
    search,
    to,
)
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.consents import Selection
from tests.privacy.oracle.records import CHART_NUMBERS
from tests.privacy.oracle.steps import Fail, Restart, Stop

_AMENDED = {"status": "amended"}


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    stage = Stage(random, settings_for(random, mode=mode, has_source=True), ["ann", "bob", "eva", "fay"])
    stage.open_all("ann", reader=DOCTOR.subject)
    (_without_lookups if mode == "overlay" else _without_quorum)(stage)
    return stage


def _without_quorum(stage: Stage) -> None:
    """The vault stores a batch that it cannot commit. Whatever finds that batch later must finish the work."""
    old, heir = result("old", "eva"), result("heir", "fay")
    plant(stage, "eva", old)
    plant(stage, "fay", heir)
    plain, numbered = result("plain", "ann"), result("numbered", "bob")
    report = post(record("DiagnosticReport", "report", "fay", meta=PSY, result=[to(heir)]))
    sent = [post(plain), post_unless_stored(numbered), put(old | _AMENDED)]
    stage.ask(PROGRAM, post(result("earlier", "ann")))
    stage.do(Fail("quorum"))
    stage.ask(PROGRAM, *(replace(one, outcome="in doubt") for one in (*sent, report)))
    stage.do(Stop(("custodian",)), Fail(None), Restart(services=("custodian",)), A_SECOND)  # Or it would finish them.
    stage.ask(PROGRAM, *(repeated(one, shows=()) for one in sent), report)
    stage.ask(NURSE, search("Observation", "ann", [plain], []), search("Observation", "bob", [numbered], []))
    stage.ask(NURSE, replace(search("Observation", "eva", [], []), shows=("amended",)))
    stage.ask(NURSE, search("Observation", "fay", [], [heir]))


def _without_lookups(stage: Stage) -> None:
    """A check that cannot be made stops no result, and lets no update out of a restriction."""
    visit = record("Encounter", "excluded", "ann")
    ward = record("Encounter", "ward", "ann", partOf=to(visit))
    old = result("of-ward", "ann", encounter=to(ward))
    plant(stage, "ann", visit, ward, old)
    stage.grant("ann", reader=NURSE.subject, excludes=Selection("visit", "Encounter/excluded"))
    stage.do(A_SECOND, Fail("Encounter"))
    stage.ask(DOCTOR, or_refused(put(calls.without(old, "encounter"), "urn:p2pledger:corrected", read=1)))
    stage.ask(PROGRAM, post(result("in-ward", "bob", encounter={"identifier": number("ward")})))
    stage.do(Fail("Patient"))
    subject = {"reference": "Patient/bob", "identifier": {"system": CHART_NUMBERS, "value": "bob"}}
    stage.ask(PROGRAM, post(result("with-id", "bob", subject=subject)))
    stage.do(Fail("custodian"))
    by_search = result("by-search", "bob", subject={"reference": f"Patient?identifier={CHART_NUMBERS}|bob"})
    stage.ask(PROGRAM, replace(post(by_search), stores=(calls.version(by_search, "Patient/bob", chart="bob"),)))
    stage.ask(
        PROGRAM, post(record("Encounter", "arrival", "bob")), or_refused(put_by_number(result("meanwhile", "bob")))
    )
    stage.do(Fail(None))
    stage.ask(NURSE, search("Observation", "ann", [], [old]))
