"""The requests of the conformance suite get the same answers in front of each mock as in front of the test server.

tests/peers compares the gateway with HAPI itself. Here the consent covers only normal records, so that labels are
looked up too. A request may be refused only if the mock refuses it as well.
"""

from contextlib import asynccontextmanager

import pytest

from tests.peers import chart
from tests.peers import test_conformance as suite
from tests.peers.jpa_server import Server
from tests.peers.vendors.hosting import vendor_place
from tests.peers.vendors.mocks import MOCKS

pytestmark = pytest.mark.slow

_CATEGORIES = {"Observation": ["k0", "k1"], "CarePlan": ["k0", "k1"]}


class WithoutWarnings(Server):
    async def get(self, path):
        found = await super().get(path)
        return [one for one in found if one["resourceType"] != "OperationOutcome"] if isinstance(found, list) else found


@asynccontextmanager
async def gateway_and_mock(folder, vendor):
    settings = {"profile": vendor, "index_lag_s": 0} | (
        {"required_categories": _CATEGORIES} if vendor == "epic" else {}
    )
    folder.mkdir()
    async with vendor_place(folder, vendor, settings) as (place, mock):
        for resource in (chart.patient(), *chart.records(), *chart.upstream_only()):
            place.behind.put(resource)
        place.enrol(chart.PATIENT)
        place.consent(chart.PATIENT)
        token = place.issuer.token("dr-weber", "user/*.cruds", for_s=3_600)
        yield WithoutWarnings(place.http, place.url, token), Server(place.http, mock.base, "unused")


async def compare(folder, vendors, paths, writes):
    async with gateway_and_mock(folder / "generic", "generic") as (plain, _):
        expected = {path: await plain.get(path) for path in paths}
        effects = [await write(plain, write.__name__) for write in writes]
    assert sum(isinstance(one, list) and len(one) > 0 for one in expected.values()) > len(paths) / 2
    for vendor in vendors:
        async with gateway_and_mock(folder / vendor, vendor) as (gateway, mock):
            found = {path: await gateway.get(path) for path in paths}
            different = [path for path in paths if found[path] != expected[path]]
            assert [path for path in different if not found[path] == 400 == await mock.get(path)] == [], vendor
            assert [await write(gateway, write.__name__) for write in writes] == effects, vendor


async def test_a_sample(tmp_path):
    await compare(tmp_path, ["oracle-health"], suite.COMBINED[3:10], [])


@pytest.mark.extended("privacy")
@pytest.mark.timeout(1_800)
async def test_all_requests_and_writes(tmp_path):
    writes = [suite.create_and_update, suite.preferences, suite.transaction, suite.conditional_create]
    await compare(tmp_path, MOCKS, [*suite.requests(), *suite.OVERLAY_ONLY], writes)
