"""New records enter the vault together or not at all, and once, however often a client asks (F-38)."""

import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.r4 import VAULT
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError
from tests.support.health.world import PID
from tests.unit.gateway.vaults import VaultPlace, finding, vault_place

pytestmark = pytest.mark.slow


@pytest.fixture
async def place(tmp_path: Path) -> AsyncIterator[VaultPlace]:
    async with vault_place(tmp_path, rules=1) as made:
        yield made


def asked(place: VaultPlace, scope: str = "user/*.c") -> RecordQuery:
    caller = Bearer("https://login", "dr-weber", Scopes.parse(scope), None, False, None, 2.0**40)
    return RecordQuery(caller, None, place.hospital.ward.chain.now_ms)


def record(kind: str, patient: str = "ann", **more: Any) -> dict[str, Any]:
    return {"resourceType": kind, "subject": {"reference": f"Patient/{patient}"}, **more}


def transaction(*resources: dict[str, Any], method: str = "POST") -> bytes:
    entries = [
        {
            "fullUrl": f"urn:uuid:{number}",
            "resource": one,
            "request": {"method": method, "url": one["resourceType"]},
        }
        for number, one in enumerate(resources)
    ]
    return json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode()


def stored(place: VaultPlace) -> list[bytes]:
    vault = place.hospital.ward.vault
    return [vault.open_entry(one, entry) for one in vault.chart(PID) for entry in one.entries]


async def test_a_transaction_is_taken_in_once(place: VaultPlace) -> None:
    """Records get ids of their own and refer to each other by them; numbers stay as they were written."""
    visit = record("Encounter", id="theirs", status="finished")
    weight = record("Observation", encounter={"reference": "urn:uuid:0"}, valueQuantity={"value": 1.5})
    data = transaction(visit, weight).replace(b'"value": 1.5', b'"value": 1.50')
    before = len(stored(place))
    answer = await place.writing.transact(asked(place), data)
    assert await place.writing.transact(asked(place), data) == answer
    first, second = [response["location"] for response in answer]
    found = stored(place)
    assert len(found) == before + 2
    (made,) = [one for one in found if json.loads(one)["id"] == second.partition("/")[2]]
    assert json.loads(made)["encounter"] == {"reference": first}
    assert b"1.50" in made and not any(json.loads(one)["id"] == "theirs" for one in found)


@pytest.mark.parametrize(
    ("data", "scope", "status"),
    [
        (transaction(record("Observation"), record("Observation", "nobody")), "user/*.c", 403),
        (transaction(record("Observation"), record("Condition")), "user/Observation.c", 403),
        (transaction(record("Observation"), {"resourceType": "Observation"}), "user/*.c", 422),
        (transaction(record("Observation"), {"resourceType": "Patient", "id": "x"}), "user/*.c", 422),
        (transaction(record("Observation"), record("Consent")), "user/*.c", 422),
        (transaction(record("Observation"), record("Questionnaire")), "user/*.c", 422),
        (transaction(record("Observation"), method="PUT"), "user/*.c", 400),
        (b'{"resourceType":"Bundle","type":"batch","entry":[]}', "user/*.c", 400),
        (b"[" * 100_000, "user/*.c", 400),
        (b'{"type":"transaction","entry":[{"request":{"method":"POST"},"resource":{"\xff":1}}]}', "user/*.c", 400),
    ],
)
async def test_of_a_transaction_with_one_wrong_record_nothing_is_kept(
    place: VaultPlace, data: bytes, scope: str, status: int
) -> None:
    before = stored(place)
    with pytest.raises(RequestError) as ended:
        await place.writing.transact(asked(place, scope), data)
    assert (ended.value.fault.status, stored(place)) == (status, before)


@pytest.mark.parametrize("visit", ["Encounter?identifier=urn:visits|7", "Encounter/unknown"])
async def test_a_result_may_name_a_visit_that_the_vault_does_not_have(place: VaultPlace, visit: str) -> None:
    sent = record("Observation", encounter={"reference": visit})
    await place.writing.create(asked(place), "Observation", json.dumps(sent).encode())
    assert any(visit.encode() in one for one in stored(place))


@pytest.mark.parametrize("first", [b"PUT", b"POST"])
async def test_a_refused_transaction_of_updates_names_the_remedy(place: VaultPlace, first: bytes) -> None:
    data = transaction(record("Condition"), record("Observation"), method="PUT").replace(b"PUT", first, 1)
    with pytest.raises(RequestError) as ended:
        await place.writing.transact(asked(place), data)
    assert "batch" in ended.value.fault.text


def test_a_gateway_of_vaults_says_that_it_takes_transactions() -> None:
    """And of which types it takes new versions."""
    (rest,) = json.loads(VAULT.capability_statement("https://fhir", "", {}))["rest"]
    interactions = {
        one["type"]: {interaction["code"] for interaction in one["interaction"]} for one in rest["resource"]
    }
    assert rest["interaction"] == [{"code": "batch"}, {"code": "transaction"}]
    assert interactions["Observation"] == {
        "read",
        "vread",
        "history-instance",
        "search-type",
        "create",
        "update",
        "patch",
    }


@pytest.mark.slow
async def test_a_writer_can_read_find_and_update_a_new_record_at_once(tmp_path: Path) -> None:
    async with vault_place(tmp_path, sample=False) as place:
        first = (await place.ask("POST", "Observation", finding("first"))).json()
        assert (await place.ask("GET", f"Observation/{first['id']}")).json() == first
        second = (await place.ask("POST", "Observation", finding("second"))).json()
        assert (await place.ask("GET", "Observation?patient=ann")).json()["total"] == 2
        assert (await place.ask("PUT", f"Observation/{second['id']}", second | {"status": "amended"})).is_success


async def test_a_record_may_name_its_patient_by_the_gateways_address(place: VaultPlace) -> None:
    writer = replace(place.writing, base="https://fhir.example/r4")
    sent = record("Observation", subject={"reference": "https://fhir.example/r4/Patient/ann"})
    made = await writer.create(asked(place), "Observation", json.dumps(sent).encode())
    (found,) = [one for one in map(json.loads, stored(place)) if one["id"] == made.identifier]
    assert found["subject"] == {"reference": "Patient/ann"}
