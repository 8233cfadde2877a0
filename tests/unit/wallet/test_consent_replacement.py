"""Which earlier consents a new one ends, before protocol version 4 (F-06)."""

import json
from typing import Any

import pytest

from p2pledger.health.consent.contracts import Consent, ConsentGrant
from p2pledger.health.fhir.sensitivity import SENSITIVE
from p2pledger.primitives.ids import Height
from p2pledger.records.consent_documents import ConsentingPatient, grant_of_document
from p2pledger.records.consent_names import Names
from p2pledger.wallet.consent_replacement import contradicted, overruled, versions_of, wider
from tests.support.consents import ANN, DOCTOR, actors, consent, data, deny, labels, permit, purposes
from tests.support.ledger.ledger import hash32, id16

HANDLES = [
    "record/Observation/a",
    "record/Observation/b",
    "author/Practitioner/x",
    *(f"label/{one}" for one in SENSITIVE),
]
NAMES = Names(
    {DOCTOR: id16("doctor"), "Group/ward": id16("ward")}, {name: id16(name) for name in (*HANDLES, "label/R")}
)
SECRET, FORMER = hash32("box"), hash32("former box")
A, B = (data("instance", f"Observation/{name}") for name in "ab")
NOW = 1_700_000_000_000


def granted(provision: dict[str, Any], secret: bytes = SECRET, **changes: Any) -> Consent:
    document = json.dumps(consent(provision, **changes)).encode()
    subject = ConsentingPatient(ANN, id16("ann"), id16("clinic"))
    return Consent(grant_of_document(document, subject, NAMES, "deny", secret=secret).operation, Height(1))


def terms(provision: dict[str, Any]) -> ConsentGrant:
    return granted(provision).terms


@pytest.mark.parametrize(
    ("new", "old", "ends"),
    [
        (deny(), permit(), True),
        (deny(), permit(**actors(DOCTOR)), True),
        (deny(**purposes("TREAT")), permit(**purposes("COC")), True),
        (deny(**purposes("TREAT")), permit(**purposes("HRESCH")), False),
        (permit(), deny(), False),
        (permit(**labels("N")), permit(), False),
        (permit(deny(**B)), permit(deny(**A)), False),
        (permit(deny(**B), deny(**A)), permit(deny(**A)), True),
        (deny(), permit(deny(**A)), True),
        (deny(**purposes("TREAT")), permit(deny(**A)), False),
        (permit(**purposes("HRESCH")), permit(), False),
        (permit(**A), permit(**B), False),
        (
            permit(deny(dataPeriod={"start": "2021", "end": "2021"})),
            permit(dataPeriod={"start": "2022", "end": "2023"}),
            False,
        ),
        (
            permit(deny(dataPeriod={"start": "2021", "end": "2022"})),
            permit(dataPeriod={"start": "2022", "end": "2023"}),
            True,
        ),
        (permit(deny(**A)), permit(**actors(DOCTOR)), True),
        (permit(deny(**A)), permit(**actors(DOCTOR), **B), False),
        (permit(deny(**A)), permit(deny(**A), **actors(DOCTOR)), False),
        (permit(deny(**labels("PSY"))), permit(**actors(DOCTOR), **labels("N")), False),
        (permit(deny(**labels("PSY"))), permit(**actors(DOCTOR), **labels("N", "PSY")), True),
        (permit(deny(**A, **actors(DOCTOR))), permit(**actors(DOCTOR)), True),
        (permit(**actors(DOCTOR)), permit(), False),
        (permit(**actors(DOCTOR)), deny(), False),
    ],
)
def test_a_new_consent_ends_what_it_contradicts(new: dict[str, Any], old: dict[str, Any], ends: bool) -> None:
    """A refusal to everybody ends every permission for it; no consent lifts what an earlier one denies."""
    before = granted(old)
    assert contradicted(terms(new), [before], NOW) == [before] * ends


def test_a_permission_for_one_reader_beside_a_denial_to_everybody_is_told() -> None:
    """Its card is judged alone, so that it opens what the other consent denies."""
    everything, but_a, b_only = permit(**actors(DOCTOR)), granted(permit(deny(**A))), permit(**actors(DOCTOR), **B)
    assert overruled(terms(everything), [but_a, granted(deny())], NOW)[0] == but_a
    assert len(overruled(terms(everything), [but_a, granted(deny())], NOW)) == 2
    assert overruled(terms(b_only), [but_a, granted(permit())], NOW) == []


def test_a_reader_whom_an_older_consent_names_as_excluded_is_told_when_let_in() -> None:
    """The patient let a ward in, and not this doctor; for anybody else's limits a consent says nothing."""
    but_the_doctor = granted(permit(deny(**actors(DOCTOR)), **actors("Group/ward")))
    assert overruled(terms(permit(**actors(DOCTOR))), [but_the_doctor], NOW) == [but_the_doctor]
    assert overruled(terms(permit(**actors(DOCTOR))), [granted(permit(deny(**A), **actors("Group/ward")))], NOW) == []


def test_what_a_new_consent_leaves_out_for_a_reader_and_an_older_one_permits_is_told() -> None:
    """It may be for the same reader: the chain does not say, and so it does not end."""
    everything, b_only, nothing = granted(permit(**actors(DOCTOR))), granted(permit(**B)), granted(deny())
    held = [everything, b_only, nothing]
    for but_a in (permit(deny(**A), **actors(DOCTOR)), permit(**labels("N"), **A, **actors(DOCTOR))):
        assert wider(terms(but_a), held, NOW) == [everything] and contradicted(terms(but_a), held, NOW) == []
    assert wider(terms(permit(**A, **actors(DOCTOR))), held, NOW) == [], "two permissions add up"
    assert wider(terms(permit(deny(**A))), held, NOW) == [], "that one ends"


def test_the_next_version_of_a_consent_finds_the_one_before() -> None:
    """By its id alone, after the wallet's keys were rotated as well; and to nobody else the ids show it."""
    first, second = granted(permit(), FORMER), granted(deny())
    other, foreign = granted(permit(), id="another"), granted(permit(), hash32("somebody else"))
    held = [first, second, other, foreign]
    assert versions_of("Consent/of-ann", [SECRET, FORMER], held, NOW) == [first, second]
    assert versions_of("Consent/of-ann", [SECRET], held, NOW) == [second]


def test_what_has_ended_is_left_alone() -> None:
    ended = granted(permit(period={"end": "2022-12-31"}))
    revoked = Consent(terms(permit()), Height(1), revoked=Height(2), revoke_reason="withdrawn")
    assert contradicted(terms(deny()), [ended, revoked], NOW) == []
    assert versions_of("Consent/of-ann", [SECRET], [ended, revoked], NOW) == []


def test_a_consent_for_another_time_ends_nothing() -> None:
    """An old form that is filed late, or one for a later year, leaves today's refusal in force."""
    past, later = {"start": "2020", "end": "2021"}, {"start": "2030"}
    refusal, permission = [granted(deny())], [granted(permit(period={"end": "2029"}))]
    for period in (past, later):
        assert contradicted(terms(permit(period=period)), refusal, NOW) == []
        assert contradicted(terms(deny(period=period)), permission, NOW) == []
    assert overruled(terms(permit(period=later)), refusal, NOW) == refusal
    assert contradicted(terms(deny(period={"start": "2028"})), permission, NOW) == permission
