"""Which accesses a privacy officer is asked to review."""

import pytest
from msgspec.structs import replace

from p2pledger.client.log_gaps import PartialLog
from p2pledger.health.consent.contracts import Consent, PolicyException, actor_commit
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.primitives.errors import Code
from p2pledger.records.audit.exposures import ExposureSearch
from tests.support.client.papers import NOON, consent, line, released
from tests.support.health.world import FOREVER_MS, PID, opening
from tests.support.ledger.ledger import id16

HIM, HER = opening("person", id16("doctor")), opening("person", id16("nurse"))
VISIT, PSY = PolicyException(encounters=(id16("visit"),)), PolicyException(labels=(id16("psy"),))
NOT_HIM, NOT_HER = (PolicyException(actor_commits=(actor_commit(one),)) for one in (HIM, HER))
OWN, OTHER = {"consent_id": id16("no")}, {"consent_id": id16("other")}


def reviewed(exception, access, *, cards=(HIM, HER), enforced_from=None, granted=3, revoked=None):
    limits = {"actor_commits": (), "compartments": None, "purposes": ("TREAT",), "valid_to_ms": FOREVER_MS}
    terms = replace(consent().terms, consent_id=id16("no"), exceptions=(exception,), valid_from_ms=0, **limits)
    search = ExposureSearch(PatientConsents(PID, [Consent(terms, granted, revoked=revoked)]), cards, enforced_from)
    assert search.is_needed
    lines = (line(**{"height": 7, "labels": ()} | access),)
    return [one.consents for one in search.run(PartialLog(PID, 9, NOON, lines, (), released()))] == [(id16("no"),)]


@pytest.mark.parametrize(
    ("exception", "access", "circumstances", "is_listed"),
    [
        (VISIT, OTHER, {}, True),
        (VISIT, OWN, {}, False),
        (VISIT, OTHER | {"purpose": "HRESCH"}, {}, False),
        (VISIT, OTHER | {"decision": Code.E_SCOPE}, {}, False),
        (VISIT, {"basis": "btg", "purpose": "BTG", "consent_id": None}, {}, False),
        (VISIT, OTHER, {"granted": 8}, False),
        (VISIT, OTHER, {"revoked": 6}, False),
        (VISIT, OTHER, {"revoked": 7}, True),
        (VISIT, OTHER, {"enforced_from": 7}, False),
        (PSY, OTHER, {}, False),
        (PSY, OTHER | {"labels": (id16("psy"),)}, {}, True),
        (NOT_HIM, OWN, {}, True),
        (NOT_HIM, OWN, {"enforced_from": 7}, True),
        (NOT_HER, OWN, {}, False),
        (NOT_HER, OWN, {"cards": ()}, True),
    ],
)
def test_an_access_is_listed_unless_it_is_known_to_be_harmless(exception, access, circumstances, is_listed):
    assert reviewed(exception, access, **circumstances) == is_listed


def test_the_log_of_a_patient_who_denied_nothing_is_not_needed():
    assert not ExposureSearch(PatientConsents(PID, [consent()]), (), None).is_needed
