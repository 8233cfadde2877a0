"""A node tells a proxy for whom she acts now, and tells nobody else."""

from p2pledger.health import state_keys, watched_keys
from p2pledger.health.consent.proxies import ProxyRevoke
from p2pledger.health.wire.patient_api import Appointment, GetAppointments
from p2pledger.node.client_port import appointments as handler
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY
from tests.support.health.world import PID, account
from tests.support.ledger.ledger import id16
from tests.unit.health.consent.test_proxy_limits import FOURTEEN, MOTHER, family

__all__ = ["family"]


def listed(family, name, start=None):
    return handler.appointments(account(name), GetAppointments(1, start), family.now_ms, family.state)


def test_the_list_follows_the_limit_and_the_end_of_an_appointment(family):
    powers = ("consent", "read", "erase")
    expected = Appointment(ANN, id16("Berg"), "parent", powers, family.majority_ms, False)
    assert listed(family, "mother").appointments == (expected,)
    assert listed(family, "doctor").appointments == listed(family, "stranger").appointments == ()
    family.vote(FOURTEEN).now_ms = family.birthday_ms
    assert [one.is_limited for one in listed(family, "mother").appointments] == [True]
    assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == Code.OK
    assert not listed(family, "mother").appointments and listed(family, "father").appointments
    family.now_ms = family.majority_ms
    assert not listed(family, "father").appointments


def test_a_long_list_comes_in_pages(family, monkeypatch):
    monkeypatch.setattr(handler, "APPOINTMENTS_MAX", 1)
    assert family.appoint("mother", pid=PID) == Code.OK
    first = listed(family, "mother")
    second = listed(family, "mother", first.rest)
    assert [one.pid for one in (*first.appointments, *second.appointments)] == sorted([ANN, PID])
    assert second.rest is None


def test_only_the_patient_reads_which_proxy_signed_a_consent(family):
    key = state_keys.consent_signer(ANN, id16("consent"))
    readers = (ANN_KEY.public, account("mother"), account("doctor"))
    assert [watched_keys.may_read(one, key, family.state) for one in readers] == [True, False, False]
