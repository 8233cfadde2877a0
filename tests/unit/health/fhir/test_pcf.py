"""FHIR Consents are read whole or refused with the element named (F-05, F-07)."""

import json
from copy import deepcopy
from typing import Any

import pytest

from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.pcf import BYTES_MAX, FOREVER_MS, NamedReference, Provision, read_consent
from p2pledger.primitives.errors import InvalidInput, Rejected
from tests.support.consents import KINDS, document


def example(kind: str) -> Any:
    return deepcopy(KINDS[kind])


def refusal(resource: Any) -> str:
    with pytest.raises((Rejected, InvalidInput)) as caught:
        read_consent(json.dumps(resource).encode())
    return str(caught.value)


def test_every_kind_is_read_but_the_one_with_a_purpose_of_its_own() -> None:
    """F-05."""
    refused = {}
    for kind in KINDS:
        try:
            read_consent(document(kind))
        except Rejected as error:
            refused[kind] = str(error)
    assert list(refused) == ["own-purpose"]
    assert refused["own-purpose"].startswith("E_UNENFORCEABLE: Consent.provision.purpose[0]: code 'MARKETING'")


def test_a_consent_says_who_and_when() -> None:
    """F-30: the infant's is its mother's; the one that has expired ends with the last day of its period."""
    own, infant, ended = (
        read_consent(json.dumps(example(name)).encode()) for name in ("treatment", "for-a-child", "ended")
    )
    assert (own.is_own, infant.is_own, infant.performer) == (True, False, "Patient/mother")
    assert own.valid_from_ms == instants("2022-06-13", "")[0]
    assert (own.valid_to_ms, ended.valid_to_ms) == (FOREVER_MS, instants("2023-01-01", "")[0])
    assert own.whole == Provision(purposes=("TREAT", "HPAYMT", "HOPERAT"))


def test_a_permission_beside_a_permitting_base_becomes_two_exceptions() -> None:
    """F-05: normal data for everybody, psychiatry for one practitioner."""
    read = read_consent(json.dumps(example("psychiatry-for-the-doctor")).encode())
    assert read.base == "deny"
    everybody, one = read.exceptions
    assert (everybody.labels, everybody.actors, one.labels) == ((), (), ("PSY",))
    assert [actor.reference for actor in one.actors] == ["Practitioner/doctor"]
    assert one.purposes == everybody.purposes == ("TREAT", "HPAYMT", "HOPERAT")


def test_broken_glass_is_left_to_whom_the_consent_names() -> None:
    """F-15: PCF's group; a rejection forbids it, since BTG stands below TREAT in HL7's tree."""
    group = NamedReference("group", "Group/ward", "Consent.provision.provision[0].actor[0].reference")
    for name in ("sensitive-by-broken-glass", "only-broken-glass"):
        read = read_consent(json.dumps(example(name)).encode())
        assert (read.btg, read.btg_actors) == ("named", (group,))
    assert read.default_policy == "break-glass-only"
    assert read_consent(json.dumps(example("nothing")).encode()).btg == "never"


def test_a_time_frame_is_whole_months() -> None:
    """F-05: a year is twelve months; what begins within a month cannot be told apart on the chain."""
    resource = example("not-of-2022")
    assert read_consent(json.dumps(resource).encode()).exceptions[0].months == (202201, 202212)
    for period, months in (
        ({"start": "2022-03", "end": "2022-04"}, (202203, 202204)),
        ({"start": "2022-01-01"}, (202201, 299912)),
        ({"end": "2022-12"}, (190001, 202212)),
        ({"start": "1850", "end": "1999"}, (190001, 199912)),
    ):
        resource["provision"]["provision"][0]["dataPeriod"] = period
        assert read_consent(json.dumps(resource).encode()).exceptions[0].months == months
    for period in ({"start": "2022-01-02", "end": "2022-12-31"}, {"start": "2022-01-02"}, {"end": "1850"}):
        resource["provision"]["provision"][0]["dataPeriod"] = period
        assert refusal(resource).startswith("E_UNENFORCEABLE: Consent.provision.provision[0].dataPeriod")


ABSENT = object()
CUSTODIAN = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ParticipationType", "code": "CST"}]}
LABEL_PSY = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}
ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
LABEL_N = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}
TREAT = {"system": ACT_REASON, "code": "TREAT"}
BTG = {"system": ACT_REASON, "code": "BTG"}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"status": "inactive"}, "E_UNENFORCEABLE: Consent.status"),
        ({"status": None}, "E_CONSENT_INCOMPLETE: Consent.status"),
        ({"verification": [{"verified": True}]}, "E_UNENFORCEABLE: Consent.verification"),
        ({"extension": [{}]}, "E_UNENFORCEABLE: Consent.extension"),
        ({"modifierExtension": [{}]}, "E_UNENFORCEABLE: Consent.modifierExtension"),
        ({"policy": [{"authority": "http://x"}]}, "E_CONSENT_INCOMPLETE: Consent.policy.uri"),
        ({"policy": [{"uri": "http://x"}] * 2}, "E_UNENFORCEABLE: Consent.policy"),
        ({"policy": [{"uri": "https://profiles.ihe.net/ITI/PCF/Policy-x"}]}, "E_UNENFORCEABLE: Consent.policy[0].uri"),
        ({"performer": [{"reference": "Patient/a"}] * 2}, "E_UNENFORCEABLE: Consent.performer"),
        ({"performer": {"reference": "Patient/a"}}, "Consent.performer is not a list of objects"),
        ({"scope": {"coding": [{"system": "x", "code": "y"}]}}, "E_UNENFORCEABLE: Consent.scope"),
        ({"scope": {"text": "privacy"}}, "Consent.scope has no coding"),
        ({"dateTime": "2022-02-30"}, "Consent.dateTime '2022-02-30' is not a valid calendar date"),
        ({"patient": {"display": "somebody"}}, "E_UNENFORCEABLE: Consent.patient"),
        ({"resourceType": "Contract"}, "expected a Consent"),
    ],
)
def test_a_consent_is_understood_as_a_whole(change: dict[str, Any], message: str) -> None:
    """F-07: complete, active, about privacy, under one policy, by one performer, and nothing beside."""
    assert refusal(example("treatment") | change).startswith(message)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"type": None}, "E_CONSENT_INCOMPLETE: Consent.provision.type"),
        ({"purpose": []}, "E_CONSENT_INCOMPLETE: Consent.provision.purpose"),
        ({"purpose": [BTG]}, "E_UNENFORCEABLE: Consent.provision.purpose"),
        ({"action": [{"text": "read"}]}, "E_UNENFORCEABLE: Consent.provision.action"),
        ({"code": [{"text": "letters"}]}, "E_UNENFORCEABLE: Consent.provision.code"),
        ({"actor": [{"role": CUSTODIAN}]}, "E_UNENFORCEABLE: Consent.provision.actor[0].role"),
        ({"securityLabel": [LABEL_PSY]}, "E_UNENFORCEABLE: Consent.provision.securityLabel"),
        ({"securityLabel": [LABEL_N | {"code": "V"}]}, "E_UNENFORCEABLE: Consent.provision.securityLabel[0]"),
        ({"securityLabel": [LABEL_PSY | {"code": "R"}]}, "E_UNENFORCEABLE: Consent.provision.securityLabel[0]"),
        ({"securityLabel": [LABEL_N | {"system": ["x"]}]}, "E_UNENFORCEABLE: Consent.provision.securityLabel[0]"),
        ({"securityLabel": "N"}, "Consent.provision.securityLabel is not a list"),
        ({"period": {"start": "2023", "end": "2022"}}, "Consent.provision.period ends before"),
        ({"period": {"start": "soon"}}, "Consent.provision.period.start 'soon' is not a FHIR date"),
        ({"class": [{"system": "urn:ietf:bcp:13", "code": "x"}]}, "E_UNENFORCEABLE: Consent.provision.class[0]"),
        (
            {"class": [{"system": "http://hl7.org/fhir/resource-types", "code": "MedicationRequest"}]},
            "E_UNENFORCEABLE: Consent.provision.class[0]",
        ),
        (
            {"data": [{"meaning": "dependents", "reference": {"reference": "Encounter/1"}}]},
            "E_UNENFORCEABLE: Consent.provision.data[0]",
        ),
        (
            {"provision": [{"type": "deny", "securityLabel": [LABEL_N]}]},
            "E_UNENFORCEABLE: Consent.provision.provision[0].securityLabel",
        ),
        ({"provision": [{"type": "deny"}]}, "E_UNENFORCEABLE: Consent.provision.provision[0]"),
        ({"provision": [{"purpose": [TREAT]}]}, "E_CONSENT_INCOMPLETE: Consent.provision.provision[0].type"),
        (
            {"provision": [{"type": "deny", "provision": [{"type": "permit"}]}]},
            "E_UNENFORCEABLE: Consent.provision.provision[0].provision",
        ),
        (
            {"provision": [{"type": "deny", "purpose": [TREAT, BTG]}]},
            "E_UNENFORCEABLE: Consent.provision.provision[0].purpose",
        ),
        (
            {"provision": [{"type": "permit", "securityLabel": [LABEL_PSY]}]},
            "E_UNENFORCEABLE: Consent.provision.provision[0]",
        ),
        (
            {"provision": [{"type": "permit", "purpose": [BTG], "securityLabel": [LABEL_PSY]}]},
            "E_UNENFORCEABLE: Consent.provision.provision[0]",
        ),
        (
            {
                "securityLabel": [LABEL_N],
                "provision": [
                    {"type": "permit", "securityLabel": [LABEL_PSY]},
                    {"type": "deny", "securityLabel": [LABEL_PSY]},
                ],
            },
            "E_UNENFORCEABLE: Consent.provision.provision",
        ),
        (
            {"securityLabel": [LABEL_N], "provision": [{"type": "permit", "purpose": [TREAT]}]},
            "E_UNENFORCEABLE: Consent.provision.provision[0]",
        ),
        ({"type": "deny", "purpose": [BTG]}, "E_UNENFORCEABLE: Consent.provision.purpose"),
        ({"type": "deny", "securityLabel": [LABEL_N]}, "E_UNENFORCEABLE: Consent.provision:"),
        (
            {"type": "deny", "provision": [{"type": "deny", "purpose": [TREAT]}]},
            "E_UNENFORCEABLE: Consent.provision.provision[0].type",
        ),
        (
            {"type": "deny", "purpose": ABSENT, "provision": [{"type": "permit"}]},
            "E_CONSENT_INCOMPLETE: Consent.provision.provision[0].purpose",
        ),
    ],
)
def test_a_provision_is_enforced_as_it_stands_or_refused(change: dict[str, Any], message: str) -> None:
    """F-05: never narrowed, never widened."""
    resource = example("treatment")
    provision = resource["provision"] | change
    resource["provision"] = {name: value for name, value in provision.items() if value is not ABSENT}
    assert refusal(resource).startswith(message)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"actor": [], "securityLabel": []}, "E_CONSENT_INCOMPLETE: Consent.provision.actor is empty"),
        ({"purpose": [TREAT, {}]}, "E_CONSENT_INCOMPLETE: Consent.provision.purpose[1] is empty"),
        ({"dataPeriod": None}, "E_CONSENT_INCOMPLETE: Consent.provision.dataPeriod is empty"),
        ({"purpose": [TREAT | {"extension": [{"url": "x"}]}]}, "E_UNENFORCEABLE: Consent.provision.purpose[0].ext"),
        ({"_type": {"id": "x"}}, "E_UNENFORCEABLE: Consent.provision._type"),
        (
            {"period": {"start": "2026-02-30"}},
            "Consent.provision.period.start '2026-02-30' is not a valid calendar date",
        ),
    ],
)
def test_what_could_be_read_as_no_limit_is_refused(change: dict[str, Any], message: str) -> None:
    """F-05: an empty list of readers is nobody to its author and everybody to a program."""
    resource = example("treatment")
    resource["provision"] |= change
    assert refusal(resource).startswith(message)


def test_a_denial_of_broken_glass_forbids_it() -> None:
    """F-15."""
    resource = example("treatment")
    resource["provision"]["provision"] = [{"type": "deny", "purpose": [BTG]}]
    assert read_consent(json.dumps(resource).encode()).btg == "never"


def test_what_is_no_consent_is_refused() -> None:
    """Whatever it is instead."""
    for data in (b"", b"[]", b"{}", b"[" * 100_000, b"\xff", b" " * (BYTES_MAX + 1)):
        with pytest.raises(InvalidInput):
            read_consent(data)


@pytest.mark.parametrize(
    ("text", "first", "after"),
    [
        ("1970", 0, 365 * 86_400_000),
        ("1970-02", 31 * 86_400_000, 59 * 86_400_000),
        ("1972-02", (730 + 31) * 86_400_000, (730 + 60) * 86_400_000),
        ("1999-12", 944_006_400_000, 946_684_800_000),
        ("2000-02-29", 951_782_400_000, 951_868_800_000),
        ("2016-06-23T17:02:33+10:00", 1_466_665_353_000, 1_466_665_354_000),
        ("2016-06-23T17:02:33.5-01:30", 1_466_706_753_500, 1_466_706_753_501),
        ("1969-12-31", -86_400_000, 0),
    ],
)
def test_dates_are_spans(text: str, first: int, after: int) -> None:
    """A year, a month, a day, a second."""
    assert instants(text, "x") == (first, after)


@pytest.mark.parametrize(
    "text",
    ["", "22", "2022-13", "2022-00", "2023-02-29", "1900-02-29", "2022-01-01T24:00:00Z", "2022-01-01T10:00", "0000", 7],
)
def test_what_is_no_date_is_refused(text: object) -> None:
    with pytest.raises(InvalidInput, match="x"):
        instants(text, "x")
