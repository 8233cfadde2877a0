"""Which events a feed tells, and whose they are (F-08, F-15)."""

from typing import get_args

import pytest
from msgspec.structs import replace

from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import ConsentRevoked
from p2pledger.health.consent.proxy_limits import ProxyLimited
from p2pledger.health.consent.restrictions import DefaultRestored
from p2pledger.health.deployed.calls import ContractEmitted
from p2pledger.health.event_topics import Topic, person_of, topics_of
from p2pledger.health.identity.credentials import CredentialIssued
from p2pledger.health.identity.directory import KeyRotated
from p2pledger.health.key_release.release_receipts import SharesReleased
from p2pledger.health.records.erasure import ErasureCertified
from p2pledger.health.records.integrity import IntegrityAlerted
from tests.support.health.world import PID, account
from tests.support.ledger.ledger import hash32, id16

DECIDED = AccessDecided(id16("access"), PID, 0, "policy", None, "TREAT", 1, hash32("line"))
CASES = [
    (ContractEmitted("cases", bytes(32), "Asked", b""), {"contract"}, None),
    (DECIDED, {"access"}, PID),
    (replace(DECIDED, purpose="BTG"), {"access", "break-glass"}, PID),
    (ConsentRevoked(id16("consent"), PID, "withdrawn"), {"consent"}, PID),
    (DefaultRestored(id16("consent"), PID), {"consent-settings"}, PID),
    (ProxyLimited(PID, id16("father"), "withheld"), {"consent-settings"}, PID),
    (ErasureCertified(id16("erasure"), PID, id16("Berg"), True), {"erasure"}, PID),
    (SharesReleased(id16("access"), PID, hash32("validator"), 3), {"release"}, PID),
    (
        IntegrityAlerted(PID, id16("Berg"), id16("record"), account("doctor"), None, hash32("one"), hash32("other")),
        {"integrity"},
        PID,
    ),
    (KeyRotated(PID, account("old"), account("new")), {"recovery"}, PID),
    (CredentialIssued(id16("doctor"), id16("Tal"), "physician"), set(), id16("doctor")),
]


@pytest.mark.parametrize(("event", "topics", "person"), CASES, ids=lambda case: type(case).__name__)
def test_an_event_has_its_topics_and_its_person(event, topics, person) -> None:
    assert (topics_of(event), person_of(event)) == (topics, person)


def test_every_topic_is_told_of_by_some_event() -> None:
    assert set().union(*(topics for _, topics, _ in CASES)) == set(get_args(Topic))
