"""Staff of another hospital reads by its own gateway: by the patient's consent, and after the patient's log has it."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from p2pledger.gateway.upstream.client import Upstream, UpstreamResult
from p2pledger.gateway.wiring import RunningGateway
from p2pledger.health.access.leases import is_opening
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.service.http.federation_wire import PATH, AskRecords, sign_request
from p2pledger.wallet.keyring import PersonKeys
from tests.unit.gateway.next_door import NextDoor, next_door
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV, shown

pytestmark = pytest.mark.slow


@pytest.fixture
async def door(place: Place) -> AsyncIterator[NextDoor]:
    """The patient has ordinary and sensitive records at the first hospital, and is known next door."""
    place.patient("ann", observation("pulse"), observation("weight"), observation("virus", **HIV))
    async with next_door(place) as made:
        made.knows("ann")
        yield made


async def test_staff_of_another_member_see_what_a_consent_to_that_member_shows(place: Place, door: NextDoor) -> None:
    """Its requests are lines in the patient's log, with the name of that hospital; equal refusals are one line."""
    for kind in ("Observation", "Observation", "Condition"):
        assert (await door.get(f"{kind}?patient=ann")).status_code == 403
    place.consent("ann", to=place.homes[1])
    answer = await door.get("Observation?patient=ann")
    assert (ids(answer), answer.json()["total"]) == (["pulse", "weight"], 2)
    assert answer.json()["entry"][0]["fullUrl"] == f"{door.url}/at/city/Observation/pulse"
    lines = [(line.organisation, line.decision, line.n_records) for line in place.log("ann")]
    theirs = door.wallet.organisation
    assert lines == [(theirs, Code.E_NO_CONSENT, 1), (theirs, 0, 1)] and is_opening(place.log("ann")[1])
    assert (await place.get("Observation?patient=ann")).status_code == 403


@pytest.mark.usefixtures("without_leases")
async def test_without_leases_a_page_is_an_access_of_its_own(place: Place, door: NextDoor) -> None:
    place.consent("ann", to=place.homes[1])
    first = await door.get("Observation?patient=ann&_count=1")
    (following,) = [link["url"] for link in first.json()["link"] if link["relation"] == "next"]
    second = await door.get(following.removeprefix(f"{door.url}/at/city/"))
    assert (ids(first), ids(second), first.json()["total"]) == (["pulse"], ["weight"], 2)
    assert [line.n_records for line in place.log("ann")] == [1, 1]


async def test_a_record_is_found_while_its_chart_is_read(place: Place, door: NextDoor) -> None:
    """So nobody else's log has a line about it."""
    place.consent("ann", to=place.homes[1])
    assert (await door.get("Observation/pulse")).status_code == 404
    assert place.log("ann") == []
    await door.get("Patient/ann/$everything")
    assert (await door.get("Observation/pulse")).json()["id"] == "pulse"
    assert (await door.get("Patient/ann")).json()["id"] == "ann"


@pytest.mark.parametrize(
    "path", ["Observation?patient=ann", "Observation?patient=ann&_id=virus", "Patient/ann/$everything"]
)
@pytest.mark.usefixtures("without_leases")
async def test_another_member_is_told_nothing_of_a_hidden_record(place: Place, door: NextDoor, path: str) -> None:
    """Two hospitals that differ in one record give the same answer, and ask the chain for the same."""
    place.consent("ann", to=place.homes[1])
    await door.get("Goal?patient=ann")  # The first search also logs the visit.
    with_it = await door.get(path)
    del place.behind.records["Observation", "virus"]
    without = await door.get(path)
    assert (with_it.status_code, shown(with_it)) == (without.status_code, shown(without))
    _, first, second = [(line.decision, line.n_records, line.compartments, line.labels) for line in place.log("ann")]
    assert first == second


async def test_breaking_the_glass_works_at_other_members_too(place: Place, door: NextDoor) -> None:
    """With the signature of the hospital that the person works for."""
    claims = {"amr": ["otp"], "auth_time": place.chain.now_ms // 1000}
    headers = {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}
    answer = await door.get("Observation?patient=ann", **place.token("dr-klein", **claims), **headers)
    assert set(ids(answer)) == {"pulse", "weight", "virus"}
    assert [(line.purpose, line.decision, line.n_records) for line in place.log("ann")] == [
        ("BTG", 0, 1),
        ("BTG", 0, 3),
    ]
    slips = await place.running.directory.custodian.slips(place.people["ann"].did)
    assert ["unconscious" in one for one in slips] == [True, True]


async def test_only_readers_of_welcome_members_are_answered(place: Place, door: NextDoor) -> None:
    """By their own signature, to this hospital, and now; nobody else learns what a chart has."""
    place.consent("ann", to=place.homes[1])
    theirs, ours = await signed_in(door.running, place, "dr-klein"), await signed_in(place.running, place, "dr-weber")
    city, pid = Bytes16(place.home.card.organisation), Bytes16(place.people["ann"].did)

    async def ask(reader: PersonKeys, signer: PersonKeys, custodian: Bytes16 = city, ago_ms: int = 0) -> int:
        asked_ms, types = Millis(place.chain.now_ms - ago_ms), ("Observation",)
        question = AskRecords(custodian, reader.account, pid, "TREAT", asked_ms, types, ())
        data = sign_request(question, signer.signing, place.chain.chain)
        return (await place.http.post(place.url + PATH, content=data)).status_code

    assert await ask(theirs, theirs) == 200
    assert await ask(theirs, ours) == 400
    assert await ask(ours, ours) == 403
    assert await ask(theirs, theirs, Bytes16(bytes(16))) == 403
    assert await ask(theirs, theirs, ago_ms=600_000) == 403


async def signed_in(running: RunningGateway, place: Place, who: str) -> PersonKeys:
    """One of a hospital's staff, whom the chain knows from now on."""
    caller = await running.fhir.provider.caller(place.token(who)["Authorization"])
    return (await running.directory.member(caller)).keys


async def test_filters_and_warnings_cross_to_another_organisation(
    place: Place, door: NextDoor, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A search that the other side cannot honour is refused, and a later page does not shift."""
    place.consent("ann", to=place.homes[1])
    assert ids(await door.get("Observation?patient=ann&_id:not=pulse")) == ["weight"]
    assert (await door.get("Observation?patient=ann&date=yesterday")).status_code == 400
    first = await door.get("Observation?patient=ann&_count=1")
    del place.behind.records["Observation", "pulse"]
    assert ids(await door.get(first.json()["link"][1]["url"].removeprefix(f"{door.url}/at/city/"))) == ["weight"]
    records_of = Upstream.records_of

    async def partly(*arguments: Any) -> UpstreamResult:
        return UpstreamResult((await records_of(*arguments)).items, ("One source did not answer.",))

    monkeypatch.setattr(Upstream, "records_of", partly)
    assert ids(await door.get("Observation?patient=ann")) == ["weight", "incomplete"]
