"""F-36: who was given other bytes than the chain committed to can tell everybody whom it concerns."""

import pytest
from msgspec.structs import replace

from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.records import integrity
from p2pledger.health.records.commitments import record_handle
from p2pledger.health.records.integrity import IntegrityAlert, IntegrityAlerted, alerts_of, decode_alert
from p2pledger.primitives.errors import Code
from tests.support.attack import Without
from tests.support.health.charts import Chart
from tests.support.health.world import BERG, DOCTOR, PID, SEE, TAL, World, account, batch
from tests.support.ledger.ledger import hash32, id16, key
from tests.unit.health.direct_calls import code_of

ACCESS = id16("access")
ALERT = IntegrityAlert(id16("batch"), 1, None, hash32("committed"), hash32("given"))
BY_READER = replace(ALERT, access_id=ACCESS)


@pytest.fixture
def chart() -> Chart:
    made = Chart()
    assert made.world.grant() == Code.OK
    made.allow(0, 1, 2)
    return made


@pytest.mark.safeguard("164.312(c)(1)")
def test_reader_patient_and_members_can_tell(chart: Chart) -> None:
    """F-36: each once about a record; the event has the patient, the custodian, the record and both hashes."""
    senders = {
        "doctor": (DOCTOR, BY_READER),
        "patient": (key("patient"), ALERT),
        "Berg": (BERG, ALERT),
        "Tal": (TAL, ALERT),
    }
    for name, (sender, operation) in senders.items():
        (event,) = chart.world.events(sender, operation)
        assert event == IntegrityAlerted(
            pid=PID,
            custodian=id16("Berg"),
            record=record_handle(id16("batch"), 1),
            author=account(name),
            access_id=operation.access_id,
            expected=hash32("committed"),
            found=hash32("given"),
        )
        assert chart.world.submit(sender, operation) == Code.E_DUP
    told = [decode_alert(data) for data in alerts_of(PID, chart.world.state)]
    assert {alert.author for alert in told} == {account(name) for name in senders}
    assert {alert.terms.batch_id for alert in told} == {id16("batch")}
    assert alerts_of(id16("somebody else"), chart.world.state) == ()


def test_who_was_given_nothing_cannot_tell(chart: Chart) -> None:
    """F-36: no alarm by strangers, by readers without an access, or about records that are not there."""
    submit = chart.world.submit
    assert submit(DOCTOR, ALERT) == Code.E_ROLE, "a practitioner names its access"
    assert submit(BERG, BY_READER) == Code.E_ROLE, "the access is another's"
    assert submit(DOCTOR, replace(BY_READER, access_id=id16("unknown"))) == Code.E_NOT_FOUND
    assert submit(BERG, replace(ALERT, batch_id=id16("no batch"))) == Code.E_NOT_FOUND
    assert submit(BERG, replace(ALERT, index=8)) == Code.E_NOT_FOUND
    assert submit(BERG, replace(ALERT, found=ALERT.expected)) == Code.E_FORMAT
    assert chart.world.ask("denied", purpose="CLINTRCH") == Code.E_PURPOSE
    assert submit(DOCTOR, replace(ALERT, access_id=id16("denied"))) == Code.E_ROLE
    assert alerts_of(PID, chart.world.state) == ()


@pytest.mark.attack("T73")
def test_a_false_alarm_by_somebody_else(chart: Chart, without: Without) -> None:
    """F-36: without the rule any practitioner could say of any house that it spoils records."""
    with without(integrity.alert, "raise Refused(Code.E_ROLE)"):
        assert chart.world.submit(DOCTOR, ALERT) == Code.OK
    assert chart.world.submit(DOCTOR, replace(ALERT, index=2)) == Code.E_ROLE


def test_an_access_to_one_patient_is_no_ground_for_an_alert_about_another() -> None:
    world = World()
    world.register("neighbour", "patient", BERG, "Berg")
    assert world.submit(BERG, batch(pid=id16("neighbour"))) == world.grant() == world.ask() == Code.OK
    assert world.submit(DOCTOR, BY_READER) == Code.E_ROLE


def test_a_suspended_member_raises_no_alert() -> None:
    world = World()
    world.events(BERG, batch())
    world.events(BERG, OrganisationSuspend(id16("Tal")), cosigners=[SEE])
    assert [code_of(integrity.alert, ALERT, sender, world) for sender in (TAL, SEE)] == [Code.E_ROLE, Code.OK]
