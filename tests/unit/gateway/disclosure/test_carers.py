"""A proxy reads on the upstream server what her powers cover, once the chain has logged it."""

import dataclasses
import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.health.access.contracts import pop_bytes
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.primitives.codec import decode
from p2pledger.service.http.federation_wire import (
    CHART_PATH,
    CHART_REPLY,
    OCTETS,
    AskChart,
    AskRecords,
    ChartPage,
    SealedPage,
    sign_request,
)
from p2pledger.wallet.keyring import Wallet
from tests.support.health.world import FOREVER_MS
from tests.unit.gateway.api.test_portal_access import with_portal
from tests.unit.gateway.disclosure.test_limited_proxy import DEED
from tests.unit.gateway.place import _settings, observation
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("member", [0, 1], ids=["enrolled here", "enrolled at another member"])
async def test_a_proxy_reads_within_her_powers_and_only_while_she_has_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, member: int
) -> None:
    monkeypatch.setattr("tests.unit.gateway.place._settings", lambda *given: replace(_settings(*given), portal=True))
    async with with_portal(tmp_path, rules=4) as (place, gateway):
        child = place.patient("child", observation("pulse"), observation("virus", **HIV))
        carer, chain = Wallet(bytes(32)).at(place.homes[member].card.organisation), place.chain.chain
        hers = dataclasses.replace(place, homes=place.homes[member:])
        hers.submit(carer, carer.registration("patient", bytes(32)), cosigned=True)

        async def post(search: AskRecords) -> tuple[int, bytes]:
            signed = sign_request(AskChart(search), carer.signing, chain)
            return await gateway.post(CHART_PATH, {"Content-Type": OCTETS}, signed)

        offers = list[tuple[int, list[tuple[int, object]]]]()

        async def reads(pid: bytes = child.did, **filters: str) -> list[str] | int:
            asking = child.organisation, carer.account, pid, "PWATRNY", place.chain.now_ms
            search, key = AskRecords(*asking, ("Observation",), (*filters.items(),)), carer.box.public
            offers.clear()
            for _ in range(3):
                status, body = await post(search)
                if status != 200:
                    return status
                if isinstance(reply := decode(CHART_REPLY, body, 2**20), SealedPage):
                    break
                offer = reply.offer
                offers.append((len(offer.note), [(one.n_records, one.labels) for one in offer.requests]))
                search = replace(search, note=offer.note)
                for one in offer.requests:
                    proof = carer.signing.sign(pop_bytes(chain, key, one.access_id, one.scope_commit))
                    place.submit(carer, replace(one, reader_eph_x25519=key, pop=proof))
            page = decode(ChartPage, carer.box.open(reply.data), 2**20).page
            return sorted(json.loads(one)["id"] for one in page.items)

        assert await reads() == 403
        place.submit(child, ProxyGrant(child.did, carer.did, "attorney", ("read",), 0, FOREVER_MS, DEED))
        assert (await reads(place.people["bob"].did), await reads()) == (403, ["pulse", "virus"])
        assert offers[0][1] == [(1, ())], "the first offer counts nothing"
        hit, unlogged = await reads(code="8867-4"), offers[0]
        assert (hit, await reads(code="none")) == (["pulse", "virus"], [])
        assert offers[0] == unlogged, "until her log has the search, a hit must look like a miss"
        place.submit(child, ProxyLimit(child.did, carer.did, "withheld"))
        assert await reads() == ["pulse"]
        place.submit(child, ProxyRevoke(child.did, carer.did))
        assert await reads() == 403
