"""Records in vaults are changed through the gateway: each change is a version of its own (F-28)."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio

from tests.unit.gateway.place import ids
from tests.unit.gateway.vaults import VaultPlace, finding, vault_place

pytestmark = pytest.mark.slow

ASKED = "Observation?patient=ann&_id=x"


@pytest.fixture
async def place(tmp_path: Path) -> AsyncIterator[VaultPlace]:
    async with vault_place(tmp_path) as made:
        await made.take(finding("x"))
        yield made


async def test_of_two_writers_one_gets_412(place: VaultPlace) -> None:
    """Both have read the same version; who names none is not let write either."""
    read = await place.ask("GET", ASKED)
    (seen,) = [entry["resource"] for entry in read.json()["entry"]]
    tag = f'W/"{seen["meta"]["versionId"]}"'
    found = list[int]()

    async def write(value: str) -> None:
        found.append((await place.ask("PUT", "Observation/x", finding("x", value), **{"If-Match": tag})).status_code)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write, "71 kg")
        nursery.start_soon(write, "72 kg")
    assert sorted(found) == [200, 412]
    assert (await place.ask("PUT", "Observation/x", finding("x", "73 kg"))).status_code == 412
    now = await place.ask("GET", "Observation/x")
    assert now.json()["valueString"] in ("71 kg", "72 kg") and now.headers["etag"] != tag


async def test_the_version_in_the_resource_will_do(place: VaultPlace) -> None:
    """Some clients send back what they have read, without a header. The answer names the new version."""
    await place.ask("GET", ASKED)
    seen = await place.ask("GET", "Observation/x")
    made = await place.ask("PUT", "Observation/x", seen.json() | {"valueString": "71 kg"})
    now = await place.ask("GET", "Observation/x")
    assert (made.status_code, made.headers["etag"], now.json()["valueString"]) == (200, now.headers["etag"], "71 kg")
    assert ids(await place.ask("GET", ASKED)) == ["x"]


async def test_earlier_versions_are_for_those_who_keep_records(place: VaultPlace) -> None:
    """For everybody else there is the last one, and the others look like none."""
    await place.ask("GET", ASKED)
    first = (await place.ask("GET", "Observation/x")).json()
    await place.ask("PUT", "Observation/x", first | {"valueString": "71 kg"})
    earlier = f"Observation/x/_history/{first['meta']['versionId']}"
    keeping = {"who": "archive", "Purpose-Of-Use": "RECORDMGT"}
    for more, values, status in ({}, ["71 kg"], 404), (keeping, ["71 kg", "70 kg"], 200):
        assert ids(await place.ask("GET", ASKED, **more)) == ["x"]
        history = (await place.ask("GET", "Observation/x/_history", **more)).json()
        assert [entry["resource"]["valueString"] for entry in history["entry"]] == values
        last = history["entry"][0]["resource"]["meta"]["versionId"]
        assert (await place.ask("GET", f"Observation/x/_history/{last}", **more)).json()["valueString"] == "71 kg"
        assert (await place.ask("GET", earlier, **more)).status_code == status
    none, hidden = [await place.ask("GET", path) for path in ("Observation/x/_history/none", earlier)]
    assert (none.status_code, none.content) == (hidden.status_code, hidden.content)


async def test_a_chain_of_rules_1_has_no_updates_and_says_why(tmp_path: Path) -> None:
    """In the refusal; and the interface does not promise them."""
    async with vault_place(tmp_path, rules=1) as place:
        refused = await place.ask("PUT", "Observation/x", finding("x"))
        assert refused.status_code == 405 and "protocol version 2" in refused.json()["issue"][0]["details"]["text"]
        stated = (await place.ask("GET", "metadata")).json()["rest"][0]["resource"]
        assert {one["type"] for one in stated if {"code": "update"} in one["interaction"]} == {"Consent"}


async def test_a_gateway_of_vaults_serves_what_it_lists_and_nothing_else(place: VaultPlace) -> None:
    """Each interaction of each type looks for the record, or at what was sent; the others are refused."""
    samples = {
        "read": ("GET", "{}/none", 404),
        "vread": ("GET", "{}/none/_history/1", 404),
        "history-instance": ("GET", "{}/none/_history", 404),
        "create": ("POST", "{}", 400),
        "update": ("PUT", "{}/none", 400),
        "patch": ("PATCH", "{}/none", 400),
        "delete": ("DELETE", "{}/none", 404),
    }
    stated = {one["type"]: one for one in (await place.ask("GET", "metadata")).json()["rest"][0]["resource"]}
    assert {"AuditEvent", "Consent", "Observation", "Organization", "Patient"} <= stated.keys()

    async def ask(name: str) -> None:
        listed = {one["code"] for one in stated[name]["interaction"]}
        for interaction, (method, path, status) in samples.items():
            answer = await place.ask(method, path.format(name), {} if method in ("POST", "PUT") else None)
            assert answer.status_code == (status if interaction in listed else 405), (name, interaction, answer.text)

    async with trio.open_nursery() as nursery:
        for name in ("AuditEvent", "Consent", "Observation", "Organization", "Patient"):
            nursery.start_soon(ask, name)
