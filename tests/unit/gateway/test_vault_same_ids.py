"""A read by id hides neither a second record with that id nor the outage of the custodian that may have the record."""

import json
import re
from dataclasses import replace

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.federation.aliases import Aliases
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.sources.merged import MergedReader
from p2pledger.gateway.sources.merged_source import ChartSource
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.http.errors import RequestError
from tests.unit.execution.ledger import id16
from tests.unit.gateway.test_vault_ids import Links, about, add_member, chart_of, statuses, two_charts
from tests.unit.gateway.two_hospitals import entries
from tests.unit.gateway.vaults import SYSTEM, finding
from tests.unit.health.world import PID

pytestmark = pytest.mark.slow


async def add_from_east(place):
    """Give Ann a second set of records with the same ids. Only the visits are the same as before."""
    sent = json.loads(chart_of("ann", "east"))
    for record in (one["resource"] for one in sent["entry"]):
        if record["resourceType"] == "Observation":
            record |= {"valueString": "east", "category": [{"coding": [{"code": "imaging"}]}]}
        elif (record["resourceType"], record["id"]) == ("Binary", "1"):
            record["data"] = "ZWFzdA=="
    await place.custodian.take_in(json.dumps(sent).encode(), [("ann", PID)])
    place.hospital.ward.chain.tick()


def advice(answer, pattern):
    assert answer.status_code == 409, answer.text
    return re.findall(pattern, answer.json()["issue"][0]["details"]["text"])


async def test_different_records_of_one_patient_are_refused_with_the_way_to_each(tmp_path):
    async with two_charts(tmp_path) as place:

        async def read(path, **more):
            return await place.ask("GET", f"{path}?patient=ann", **more)

        await add_from_east(place)
        versions = advice(await read("Observation/1"), r"/_history/\w+")
        found = [(await read(f"Observation/1{one}")).json() for one in versions]
        assert sorted(one["valueString"] for one in found) == ["ann", "east"]
        files = advice(await read("Binary/1"), r"file-\w+")
        place.writing.records.sessions._sessions.clear()
        assert sorted([(await read(f"Binary/{one}")).text for one in files]) == ["ann", "east"]
        paths = ("Observation/1/_history", "Practitioner/1", "Encounter/2", "Binary/2")
        assert [(await read(one)).status_code for one in paths] == [409, 409, 200, 200]
        only_visible = await read("Observation/1", scope="user/Observation.rs?category=imaging")
        assert only_visible.json()["valueString"] == "east"
        for one in found:
            answer = await place.ask("PUT", "Observation/1", one | {"valueString": f"new {one['valueString']}"})
            assert answer.status_code == 200
        updated = entries(await place.ask("GET", "Observation?patient=ann&_id=1"))
        assert sorted(one["valueString"] for one in updated) == ["new ann", "new east"]


async def test_a_record_that_the_same_server_sends_again_is_no_second_record(tmp_path):
    async with two_charts(tmp_path) as place:
        await place.custodian.take_in(chart_of("ann", "north").replace(b'"north"', b'"renamed"'), [("ann", PID)])
        assert (await place.ask("GET", "Practitioner/1?patient=ann")).json()["name"] == [{"text": "renamed"}]


async def test_a_vault_that_is_merged_into_the_chart_refuses_too(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as place:
        vault, queries, real_search = place.writing.records, [], VaultReader.search

        async def search(_, query, *more):
            queries.append(query)
            return await real_search(vault, query, *more)

        monkeypatch.setattr(VaultReader, "search", search)
        await add_from_east(place)
        found = entries(await place.ask("GET", "Observation?patient=ann&_id=1"))
        source = ChartSource("Berg", id16("Berg"), vault, None, Aliases("v", None, Hints()))
        merged = MergedReader(ChartSource("Own", id16("Berg"), vault, None), [source])
        query = replace(queries[0], chart="ann")
        with pytest.raises(RequestError) as refused:
            await merged.read(query, "Observation", "at-v.1")
        assert refused.value.fault.issue == "multiple-matches"
        for one in found:
            (item,) = (await merged.read(query, "Observation", "at-v.1", "_history", one["meta"]["versionId"])).items
            assert item.resource["valueString"] == one["valueString"]


async def test_copies_at_two_custodians_are_one_record(tmp_path):
    async with two_charts(tmp_path) as place:
        own = place.custodian
        again = CustodianClient(Links(own.links), own.address, own.organisation)
        place.writing.records.vaults.append(VaultCustodian(again, "Berg again", SYSTEM))
        assert await statuses(place, "Observation/1?patient=ann", "Binary/1?patient=ann") == [200, 200]


@pytest.mark.parametrize("failure", [None, "is down", "has a replica"])
async def test_a_record_is_absent_only_if_every_custodian_has_listed_the_chart(tmp_path, monkeypatch, failure):
    async with two_charts(tmp_path) as place:
        add_member(place).failure = failure
        monkeypatch.setattr(VaultCustodian, "may_be_from_replica", failure == "has a replica")
        assert await statuses(place, "Observation?patient=ann", "Observation/1?patient=ann") == [200, 200]
        paths = ("Observation/9", "Observation/9?patient=ann", "Observation/9/_history", "Binary/9")
        found, tag = await statuses(place, *paths), {"If-Match": 'W/"1"'}
        patch, media = [{"op": "remove", "path": "/status"}], {"Content-Type": "application/json-patch+json"}
        found.append((await place.ask("PUT", "Observation/9", finding("9", **about("ann")), **tag)).status_code)
        found.append((await place.ask("PATCH", "Observation/9", patch, **tag, **media)).status_code)
        assert found == [503 if failure else 404] * 6
