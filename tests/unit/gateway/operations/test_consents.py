"""Consents written through the gateway wait for the patient's signature, and count from then on (F-06)."""

import json
from pathlib import Path
from typing import Any

import httpx2
import pytest
from structlog.testing import capture_logs

from p2pledger.client.drafts import Draft
from p2pledger.custodian.consents import cards as stored_cards
from p2pledger.custodian.consents import pending
from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import load_all
from tests.privacy.harness.custodian import set_read_only
from tests.support.consents import KINDS, actors, also, consent, data, deny, labels, permit, purposes
from tests.unit.gateway.place import Place, ids, observation, place_in

pytestmark = pytest.mark.slow

SCOPE = "patient/*.cruds"


async def asked(
    place: Place, method: str, path: str, body: Any = None, who: str = "ann", scope: str = SCOPE
) -> httpx2.Response:
    """As a patient, or as one of the staff with a scope of theirs."""
    is_staff = who in ("dr-weber", "clerk", "audit")
    claims = {} if is_staff else {"fhirUser": f"Patient/{who}"}
    headers = place.token(who, scope.replace("patient/", "user/") if is_staff else scope, **claims)
    return await place.http.request(method, f"{place.url}/{path}", headers=headers, content=json.dumps(body))


async def sign(place: Place, name: str, consent_id: str) -> None:
    """What the patient's wallet does with the draft."""
    answer = await asked(place, "GET", f"Consent/{consent_id}/$draft", who=name)
    assert answer.status_code == 200, answer.text
    draft = Draft.load(answer.text).signed(place.people[name].signing)
    effects = place.chain.run(draft.transaction().data)
    assert [one.receipt.code for one in effects.receipts] == [0]
    place.chain.tick()


async def test_a_consent_counts_once_its_patient_has_signed(place: Place) -> None:
    """Until then it is proposed and opens nothing; withdrawn in the same way, it is inactive."""
    place.patient("ann", observation("pulse"))
    made = await asked(place, "POST", "Consent", KINDS["treatment"])
    assert (made.status_code, made.json()["status"]) == (201, "proposed")
    name = made.json()["id"]
    assert made.headers["location"] == f"{place.url}/Consent/{name}"
    assert (await place.get("Observation?patient=ann")).status_code == 403
    await sign(place, "ann", name)
    assert (await asked(place, "GET", f"Consent/{name}")).json()["status"] == "active"
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]

    assert (await asked(place, "DELETE", f"Consent/{name}")).status_code == 202
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    await sign(place, "ann", name)
    assert (await asked(place, "GET", f"Consent/{name}")).json()["status"] == "inactive"
    assert (await place.get("Observation?patient=ann")).status_code == 403


async def test_a_signed_consent_has_its_card_while_the_database_takes_no_writes(place: Place) -> None:
    ann, service = place.patient("ann"), place.running.directory.custodian
    made = [(await asked(place, "POST", "Consent", KINDS[kind])).json()["id"] for kind in ("treatment", "research")]
    await sign(place, "ann", made[0])
    for is_read_only in (True, False):
        set_read_only(place.home.layout.office_tables, is_read_only=is_read_only)
        for cards in (await service.cards(ann.did), (await service.chart(ann.did)).cards):
            assert {one.consent_id.hex() for one in cards} == {made[0]}


@pytest.mark.parametrize("limit", [1, 2])
async def test_cards_beyond_the_limit_are_left_out_with_a_warning(place: Place, monkeypatch, limit: int) -> None:
    """A database that takes no writes gives the same cards as one that does."""
    for module in (pending, stored_cards):
        monkeypatch.setattr(module, "CARDS_MAX", limit)
    ann, service = place.patient("ann"), place.running.directory.custodian
    made = [(await asked(place, "POST", "Consent", KINDS[kind])).json()["id"] for kind in ("treatment", "research")]
    for name in made:
        await sign(place, "ann", name)
    for is_read_only in (True, False):
        set_read_only(place.home.layout.office_tables, is_read_only=is_read_only)
        with capture_logs() as logs:
            assert [one.consent_id.hex() for one in await service.cards(ann.did)] == made[:limit]
        assert any(one["event"] == "consent_card_not_kept" for one in logs) == (limit < len(made))


async def test_a_changed_consent_ends_the_earlier_one(place: Place) -> None:
    """Both in one transaction; a change that says `inactive` only ends it."""
    place.patient("ann", observation("pulse"))
    first = (await asked(place, "POST", "Consent", KINDS["treatment"])).json()["id"]
    await sign(place, "ann", first)
    second = (await asked(place, "PUT", f"Consent/{first}", KINDS["research"])).json()["id"]
    await sign(place, "ann", second)
    found = (await asked(place, "GET", "Consent?patient=ann")).json()["entry"]
    states = {entry["resource"]["id"]: entry["resource"]["status"] for entry in found}
    assert states == {first: "inactive", second: "active"}
    assert (await asked(place, "PUT", f"Consent/{second}", consent(permit(), status="inactive"))).status_code == 202
    await sign(place, "ann", second)
    assert (await asked(place, "GET", f"Consent/{second}")).json()["status"] == "inactive"


async def test_asked_twice_there_is_one_proposal(place: Place) -> None:
    """And one that nobody has signed just goes."""
    place.patient("ann")
    first, again = [await asked(place, "POST", "Consent", KINDS["treatment"]) for _ in range(2)]
    assert (first.status_code, first.content) == (again.status_code, again.content)
    await asked(place, "DELETE", f"Consent/{first.json()['id']}")
    assert ids(await asked(place, "GET", "Consent?patient=ann")) == []


async def test_a_consent_names_readers_by_their_ids_on_the_ledger(place: Place) -> None:
    """Each of them is let in by a card of its own."""
    place.patient("ann", observation("pulse"))
    own = place.home.card.organisation
    other = next(card.organisation for card in place.home.founding.genesis.cards if card.organisation != own)
    named = consent(permit(**actors(*(f"Organization/{one.hex()}" for one in (own, other)))))
    made = await asked(place, "POST", "Consent", named)
    assert made.status_code == 201, made.text
    await sign(place, "ann", made.json()["id"])
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]


async def test_on_version_three_an_excluded_hospital_is_blocked_until_the_consent_is_replaced(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=3) as place:
        ann = place.patient("ann", observation("pulse"))

        def blocks() -> int:
            return sum(is_block(one) and one.revoked is None for one in load_all(ann.did, place.chain.state))

        excluding = consent(permit(deny(**actors(f"Organization/{ann.organisation.hex()}"))))
        first = (await asked(place, "POST", "Consent", excluding)).json()["id"]
        await sign(place, "ann", first)
        assert blocks() == 1 and (await place.get("Observation?patient=ann")).status_code == 403
        await sign(place, "ann", (await asked(place, "PUT", f"Consent/{first}", KINDS["treatment"])).json()["id"])
        assert blocks() == 0 and ids(await place.get("Observation?patient=ann")) == ["pulse"]


@pytest.mark.parametrize(
    ("document", "element"),
    [
        (consent(permit(**actors("Practitioner/7"))), "Consent.provision.actor[0].reference"),
        (
            consent(permit(deny(**data("instance", "Observation/x")))),
            "Consent.provision.provision[0].data[0].reference",
        ),
        (consent(permit(also(**labels("PSY")))), "Consent.provision.provision[0]"),
        (consent(permit(**purposes("MARKETING"))), "Consent.provision.purpose"),
        (KINDS["for-a-child"], "Consent.performer[0]"),
        (consent(permit(), dateTime=None), "Consent.dateTime"),
        (consent(permit(), patient=None), "Consent.patient"),
    ],
)
async def test_what_cannot_be_enforced_is_refused_with_its_element(place: Place, document: Any, element: str) -> None:
    """Nothing of it is kept."""
    place.patient("ann")
    answer = await asked(place, "POST", "Consent", document)
    assert (answer.status_code, answer.json()["issue"][0]["expression"]) == (422, [element])
    assert ids(await asked(place, "GET", "Consent?patient=ann")) == []


async def test_only_patients_and_clerks_write_consents(place: Place) -> None:
    """For everybody else a patient looks like nobody, and so does a consent like none."""
    place.patient("ann")
    place.patient("ben")
    about = [consent(permit(), patient={"reference": f"Patient/{name}"}) for name in ("ann", "nobody")]
    refused = [await asked(place, "POST", "Consent", one, who) for who in ("dr-weber", "ben") for one in about]
    assert {(one.status_code, one.content) for one in refused} == {(403, refused[0].content)}
    assert (await asked(place, "POST", "Consent", about[0], scope="patient/*.rs")).status_code == 403
    made = await asked(place, "POST", "Consent", about[0], "clerk")
    assert made.status_code == 201
    paths = [f"Consent/{name}{more}" for name in (made.json()["id"], "0" * 32) for more in ("", "/$draft")]
    hidden = [await asked(place, "GET", path, who=who) for who in ("ben", "dr-weber") for path in paths]
    assert {(one.status_code, one.content) for one in hidden} == {(404, hidden[0].content)}


async def test_what_the_interface_lists_can_be_written_and_nothing_else(place: Place) -> None:
    """Each type that it lists looks at what was sent; of the others none does."""
    stated = (await place.get("metadata")).json()["rest"][0]["resource"]
    changing = {"create", "update", "delete"}
    interactions = {
        one["type"]: changing & {interaction["code"] for interaction in one["interaction"]} for one in stated
    }
    listed = {name: found for name, found in interactions.items() if found}
    assert {"Consent", "Observation", "Patient"} <= listed.keys()
    assert listed.keys().isdisjoint({"AuditEvent", "Group"})
    assert listed.pop("Binary") == {"create"}  # Any body is a valid file.
    for name, found in listed.items():
        sent = [await asked(place, *one, {}) for one in (("POST", name), ("PUT", f"{name}/x"))]
        assert [one.status_code for one in sent] == [400 if one in found else 405 for one in ("create", "update")], name
    for method, path in [("POST", "Group"), ("PUT", "AuditEvent/x"), ("DELETE", "Observation/x")]:
        assert (await asked(place, method, path, {})).status_code == 405
