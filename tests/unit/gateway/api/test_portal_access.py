"""The portal reads through the gateway with a signature, and gets no more than a token would."""

import dataclasses
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from p2pledger.demo.gateway import served
from p2pledger.gateway.config import RoleLimitsSection
from p2pledger.gateway.serve import public_app
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Unavailable
from p2pledger.service.http.portal_wire import READER_TARGET, PortalAnswer, PortalRead, PortalStaff, SignedPortalRead
from p2pledger.service.role_limits import store_role_limits
from tests.unit.gateway.place import Place, observation, place_in

pytestmark = pytest.mark.slow
DOCTOR = PortalStaff("dr-weber", "TREAT", None, None)


@asynccontextmanager
async def with_portal(folder: Path, rules: int = 2, **settings: Any) -> AsyncIterator[tuple[Place, PortalGateway]]:
    async with place_in(folder, rules=rules) as place, trio.open_nursery() as nursery:
        setup = dataclasses.replace(place.setup, config=replace(place.setup.config, portal=True, **settings))
        store_role_limits(place.tables, setup.config.role_limits)
        await place.running.rules.refresh()
        running = dataclasses.replace(place.running, registry=CollectorRegistry())
        for name in ("ann", "bob"):
            place.patient(name, observation(f"of-{name}"))
        yield place, PortalGateway(await served(nursery, public_app(setup, running)) + setup.config.path)
        nursery.cancel_scope.cancel()


def signed(place: Place, key: SigningKey, target: str = "Observation", **changes: Any) -> SignedPortalRead:
    read = replace(PortalRead(place.organisation.organisation, target, place.chain.now_ms + 60_000, None), **changes)
    return SignedPortalRead(read, key.public, key.sign(read.to_sign(place.chain.chain)))


def shown(data: bytes) -> tuple[int, list[str]]:
    answer = decode(PortalAnswer, data, 2**20)
    return answer.status, [one["resource"]["id"] for one in json.loads(answer.body).get("entry", [])]


async def test_patients_get_only_their_own_records_encrypted_to_them(tmp_path: Path) -> None:
    async with with_portal(tmp_path) as (place, gateway):
        ann = place.people["ann"]
        expected = {"Observation": (200, ["of-ann"]), "Observation?patient=bob": (403, []), "Patient/bob": (404, [])}
        for target, answer in expected.items():
            assert shown(ann.box.open(await gateway.send(signed(place, ann.signing, target)))) == answer


async def test_staff_need_a_consent_and_the_staff_list_and_are_logged(tmp_path: Path) -> None:
    async with with_portal(tmp_path) as (place, gateway):

        async def reads(patient: str, staff: PortalStaff = DOCTOR) -> tuple[int, list[str]]:
            request = signed(place, place.organisation.account, f"Observation?patient={patient}", staff=staff)
            return shown(await gateway.send(request))

        place.consent("ann")
        assert await reads("ann") == (200, ["of-ann"])
        assert len(place.log("ann")) == 1
        assert await reads("bob") == await reads("ann", replace(DOCTOR, subject="cook")) == (403, [])


@pytest.mark.parametrize(("limits", "status"), [({}, 200), ({"months": 12}, 204), ({"types": ("Patient",)}, 204)])
async def test_the_portal_learns_if_limits_can_hide_records(tmp_path: Path, limits: Any, status: int) -> None:
    async with with_portal(tmp_path, roles={"physician": RoleLimitsSection(**limits)}) as (place, gateway):
        request = signed(place, place.organisation.account, READER_TARGET, staff=DOCTOR)
        assert decode(PortalAnswer, await gateway.send(request), 100).status == status


async def test_any_other_request_is_refused_with_its_reason(tmp_path: Path) -> None:
    async with with_portal(tmp_path) as (place, gateway):
        ann = place.people["ann"].signing
        refused = {
            "signature is not valid": replace(signed(place, ann), account=place.people["bob"].account),
            "own organisation can vouch": signed(place, ann, staff=DOCTOR),
            "not the current key of a patient": signed(place, place.organisation.account),
            "another organisation's gateway": signed(place, ann, organisation=bytes(16)),
            "has expired": signed(place, ann, expires_ms=place.chain.now_ms - 1),
            "lasts too long": signed(place, ann, expires_ms=place.chain.now_ms + 3_600_000),
            "status 400": signed(place, ann, "Patient/$export"),
        }
        for reason, request in refused.items():
            with pytest.raises(Unavailable, match=reason):
                await gateway.send(request)
        with pytest.raises(Unavailable, match="set portal = true"):
            await PortalGateway(place.url).send(signed(place, ann))
