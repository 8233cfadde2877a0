"""A patient reopens the merged record that her hidden visit has closed."""

import pytest

from p2pledger.demo.participants import A, now_ms
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import enrol_patients, offer_claim
from p2pledger.wallet.keyring import PersonKeys
from tests.processes.browser.conftest import Visit
from tests.processes.browser.world import World
from tests.support.ledger.ledger import id16

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]
ARRIVAL = id16("unidentified arrival")


def test_she_reopens_its_normal_records_and_her_visit_stays_hidden(world: World, visit: Visit) -> None:
    keys, wallet = world.stage.organisations[A], world.new_patient()
    hospital, ann = (
        PersonKeys(keys.organisation, keys.organisation, keys.account, keys.custodian.box),
        world.persona(wallet),
    )
    hidden = Restrict(id16("hidden"), ann.did, "patient", 0, 2**47, parts=(ChartPart(encounters=(id16("visit"),)),))
    offer, code = offer_claim(keys.custodian, ARRIVAL, now_ms() + DAY_MS)
    world.acts(ann, lambda ledger: ledger.submit(hidden))
    admitted = enrol_patients(keys.custodian, [ARRIVAL]), PatientMerge(ann.did, ARRIVAL), offer
    world.acts(hospital, lambda ledger: ledger.submit(*admitted))
    assert world.doctor_asks(ARRIVAL) == Code.E_OBJECTION

    patient = visit(world.address)
    patient.restores(wallet.phrase)
    patient.go("Who may look")
    patient.can_use("ask the desk for its code")
    patient.follows(f"{world.address}#claim={code}")
    patient.unlocks("Claim my record")
    patient.sees("Claimed this")
    patient.go("Who may look")
    patient.can_use("They will see whatever it says about the hidden visit")
    patient.press("Reopen that record")
    patient.unlocks("Reopen that record")
    patient.misses("That closes all of the merged record")
    assert world.doctor_asks(ARRIVAL) == Code.OK
    assert Code.OK not in (world.doctor_asks(ARRIVAL, labels=[bytes(16)]), world.doctor_asks(ann.did))
