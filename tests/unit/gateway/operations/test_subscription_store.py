"""Subscribers hear that there is news about a patient: at least once, and only whom the settings allow."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.demo.gateway import served
from p2pledger.gateway.operations.subscription_sender import PAUSE_FIRST_MS
from p2pledger.gateway.operations.subscription_store import (
    PER_SUBSCRIBER_MAX,
    Subscription,
    SubscriptionStore,
    allowed_by,
)
from p2pledger.home.store_settings import Location
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.place import Place, ids, observation

pytestmark = pytest.mark.slow


class Subscriber:
    """A program that is told, where the settings allow it."""

    def __init__(self) -> None:
        self.heard: list[bytes] = []
        self.status = 200

    async def hear(self, request: Request) -> Response:
        self.heard.append(await request.body())
        return Response(status_code=self.status)

    @asynccontextmanager
    async def listens(self, place: Place) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            await served(nursery, Starlette(routes=[Route("/news", self.hear, methods=["POST"])]), place.told_at)
            yield
            nursery.cancel_scope.cancel()


async def subscribe(place: Place, who: str = "audit", about: str = "AuditEvent", **channel: Any) -> httpx2.Response:
    channel = {"type": "rest-hook", "endpoint": f"http://127.0.0.1:{place.told_at}/news", **channel}
    resource = {"resourceType": "Subscription", "status": "requested", "reason": "a test", "channel": channel}
    body = json.dumps({**resource, "criteria": f"{about}?patient=ann"})
    return await place.http.post(f"{place.url}/Subscription", headers=place.token(who, "user/*.cruds"), content=body)


async def test_a_subscriber_is_told_of_each_access_and_again_until_it_answers(place: Place) -> None:
    """With an empty request; a gateway that starts again goes on from there."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    made, subscriber, subscription_sender = await subscribe(place), Subscriber(), place.running.subscription_sender
    assert (made.status_code, made.json()["status"]) == (201, "active")
    address = f"Subscription/{made.json()['id']}"
    async with subscriber.listens(place):
        await subscription_sender.notify_once()
        assert subscriber.heard == []
        await place.get("Observation?patient=ann")
        place.chain.tick()
        subscriber.status = 500
        await subscription_sender.notify_once()
        assert (await place.get(address, "audit")).json()["status"] == "error"
        await subscription_sender.notify_once()  # in the pause
        assert subscriber.heard == [b""]
        place.chain.now_ms += PAUSE_FIRST_MS
        subscriber.status = 200
        await subscription_sender.notify_once()
        await subscription_sender.notify_once()
        assert subscriber.heard == [b"", b""]
    (kept,) = await SubscriptionStore(place.setup.open_store()).all()
    assert (kept.told, kept.failures) == ("1", 0)


async def test_a_subscriber_hears_of_consents(place: Place) -> None:
    place.patient("ann")
    assert (await subscribe(place, about="Consent")).status_code == 201
    subscriber = Subscriber()
    async with subscriber.listens(place):
        place.consent("ann")
        await place.running.subscription_sender.notify_once()
    assert subscriber.heard == [b""]


async def test_who_may_not_know_is_not_told(place: Place) -> None:
    """Neither who never might, nor who is no auditor any more."""
    place.patient("ann")
    assert (await subscribe(place, "dr-weber")).status_code == 403
    made = (await subscribe(place, about="Consent")).json()["id"]
    place.staff("dr-weber,physician,")
    place.chain.now_ms += 61_000
    place.consent("ann")
    subscriber = Subscriber()
    async with subscriber.listens(place):
        await place.running.subscription_sender.notify_once()
    assert (subscriber.heard, (await place.get(f"Subscription/{made}", "audit")).json()["status"]) == ([], "off")


async def test_a_subscription_is_its_subscribers_alone(place: Place) -> None:
    place.patient("ann")
    made = (await subscribe(place)).json()["id"]
    address, headers = f"{place.url}/Subscription/{made}", place.token("audit", "user/*.cruds")
    assert ids(await place.get("Subscription", "audit")) == [made]
    assert ids(await place.get("Subscription")) == []
    assert (await place.get(f"Subscription/{made}")).status_code == 404
    assert (await place.http.delete(address, headers=headers)).status_code == 204
    assert ids(await place.get("Subscription", "audit")) == []


@pytest.mark.usefixtures("each_database")
async def test_subscriptions_are_limited_and_a_deleted_one_stays_deleted(tmp_path: Path) -> None:
    store = SubscriptionStore(Store(Location(tmp_path / "gateway.db"), StoreKeys.derive(bytes(32), "gateway")))
    *allowed, last = (
        Subscription(str(number), "", "audit", False, "ann", "Consent", "", "")
        for number in range(PER_SUBSCRIBER_MAX + 1)
    )
    for one in allowed:
        await store.add(one)
    with pytest.raises(RequestError, match="429"):
        await store.add(last)
    await store.delete(allowed[0].id)
    await store.change(allowed[0])
    await store.add(last)
    assert {*await store.all()} == {*allowed[1:], last}


async def test_what_is_not_possible_is_refused_with_its_element(place: Place) -> None:
    """Hosts that the settings do not name among it."""
    for element, channel in {
        "channel.endpoint": {"endpoint": "https://elsewhere.example/news"},
        "channel": {"payload": "application/fhir+json"},
        "channel.type": {"type": "email"},
    }.items():
        answer = await subscribe(place, **channel)
        assert (answer.status_code, answer.json()["issue"][0]["expression"]) == (422, [f"Subscription.{element}"])


@pytest.mark.parametrize(
    ("url", "is_allowed"),
    [
        ("https://hooks.example/a?b", True),
        ("https://HOOKS.example:443/a", True),
        ("https://hooks.example:8443/a", False),
        ("http://hooks.example/a", False),
        ("https://hooks.example.evil.example/a", False),
        ("https://hooks.example@evil.example/a", False),
        ("https://hooks.example\\@evil.example/a", False),
        ("/a", False),
        ("", False),
    ],
)
def test_an_address_is_judged_as_it_will_be_connected_to(url: str, is_allowed: bool) -> None:
    assert allowed_by(["https://hooks.example"])(url) is is_allowed
