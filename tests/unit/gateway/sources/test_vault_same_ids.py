"""A read by id hides neither a second record with that id nor the outage of the custodian that may have the record."""

import json
import re
from dataclasses import replace

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.reads import chart_lists
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.disclosure.second_signature import CANNOT_COSIGN
from p2pledger.gateway.federation.aliases import Aliases
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.sources.merged import MergedReader
from p2pledger.gateway.sources.merged_source import ChartSource
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.gateway.sources.vault_links import VaultLinks
from p2pledger.service.http.errors import RequestError
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.sources.test_vault_ids import BEN, Links, about, add_member, chart_of, statuses, two_charts
from tests.unit.gateway.two_hospitals import entries
from tests.unit.gateway.vaults import SYSTEM, finding, vault_place

pytestmark = pytest.mark.slow
UUID = "0f8fad5b-d9cb-469f-a165-70867728950e"


async def add_from_east(place):
    """Give Ann a second set of records with the same ids. Only the visits are the same as before."""
    sent = json.loads(chart_of("ann", "east"))
    for record in (one["resource"] for one in sent["entry"]):
        if record["resourceType"] == "Observation":
            record |= {"valueString": "east", "category": [{"coding": [{"code": "imaging"}]}]}
        elif record["resourceType"] == "DocumentReference":
            record["category"] = [{"coding": [{"code": "imaging"}]}]
        elif (record["resourceType"], record["id"]) == ("Binary", "1"):
            record["data"] = "ZWFzdA=="
    await place.custodian.take_in(json.dumps(sent).encode(), [("ann", PID)])
    place.hospital.ward.chain.tick()


async def take_from(place, server, *records):
    listed = [{"fullUrl": f"https://{server}.example/{x['resourceType']}/{x['id']}", "resource": x} for x in records]
    sent = {"resourceType": "Bundle", "type": "collection", "entry": listed}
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
            assert answer.json()["valueString"] == f"new {one['valueString']}"
        updated = entries(await place.ask("GET", "Observation?patient=ann&_id=1"))
        assert sorted(one["valueString"] for one in updated) == ["new ann", "new east"]


async def test_a_patch_changes_the_record_whose_version_it_names(tmp_path):
    async with two_charts(tmp_path) as place:

        async def amend(path, **more):
            patch = [{"op": "replace", "path": "/status", "value": "amended"}]
            return await place.ask("PATCH", path, patch, **{"Content-Type": "application/json-patch+json"}, **more)

        await add_from_east(place)
        assert advice(await amend("Observation/1?patient=ann"), "If-Match")
        for one in entries(await place.ask("GET", "Observation?patient=ann&_id=1")):
            tag = {"If-Match": f'W/"{one["meta"]["versionId"]}"'}
            changed = (await amend("Observation/1", **tag)).json()
            assert (changed["status"], changed["valueString"]) == ("amended", one["valueString"])
        assert (await amend("Observation/1?patient=ann", **tag)).status_code == 412


async def test_an_update_is_never_answered_with_the_other_record_that_has_its_id(tmp_path):
    async with two_charts(tmp_path) as place:

        async def update_second(kind, **meta):
            _, record = entries(await place.ask("GET", f"{kind}?patient=ann&_id=1"))
            record["meta"] |= meta
            return await place.ask("PUT", f"{kind}/1", record, Prefer="return=representation")

        await add_from_east(place)
        tagged = await update_second("Encounter", tag=[{"code": "checked"}])
        meta = tagged.json()["meta"]
        assert (meta.get("tag"), f'W/"{meta["versionId"]}"') == ([{"code": "checked"}], tagged.headers["etag"])
        label = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}
        hidden = await update_second("Observation", security=[label])
        assert (hidden.status_code, hidden.text) == (200, "")


async def test_a_refusal_names_no_record_of_a_chart_that_is_only_guessed_and_no_hidden_file(tmp_path):
    async with two_charts(tmp_path) as place:
        await add_from_east(place)
        await statuses(place, "Observation?patient=ann")
        both = "user/Observation.rs?category=imaging user/Observation.rs?category=laboratory"
        answer = await place.ask("GET", "Observation/1", scope=both)  # Ben has an Observation/1 too.
        assert advice(answer, r"\?patient=ID|_history") == ["?patient=ID"]
        no_document = "user/Binary.rs user/DocumentReference.rs?category=none"
        assert await statuses(place, "Binary/1?patient=ann", scope=no_document) == [404]
        one_document = no_document.replace("none", "imaging")
        assert (await place.ask("GET", "Binary/1?patient=ann", scope=one_document)).text == "east"


@pytest.mark.parametrize(("rules", "servers", "short"), [(2, ("north", "east"), 409), (1, ("north", "north"), 200)])
async def test_copies_of_a_doctor_may_differ_but_those_of_a_drug_or_a_result_may_not(tmp_path, rules, servers, short):
    """Protocol version 1 stores a changed record beside the earlier one."""
    async with vault_place(tmp_path, rules, sample=False) as place:
        names = (f"Practitioner/{UUID}", "Practitioner/1", f"Medication/{UUID}", f"Observation/{UUID}")
        for server, language in zip(servers, ("de", "en"), strict=True):
            records = [dict(zip(("resourceType", "id"), one.split("/"), strict=True)) for one in names[:3]]
            records.append(finding(UUID, performer=[{"reference": one} for one in names[:2]]))
            records[3]["focus"] = [{"reference": names[2]}]
            await take_from(place, server, *(one | {"language": language} for one in records))
        for kind, _, identifier in (one.partition("/") for one in names):
            assert len(entries(await place.ask("GET", f"{kind}?patient=ann&_id={identifier}"), "match")) == 2
        assert await statuses(place, *(f"{one}?patient=ann" for one in names)) == [200, short, 409, 409]


async def test_two_custodians_doctors_are_not_one_because_their_servers_have_the_same_address(tmp_path):
    """Ben's chart stands for Ann's at a second custodian."""

    def from_localhost(patient, server):
        return chart_of(patient, server).replace(f"https://{server}.example".encode(), b"http://localhost:8080/fhir")

    async with two_charts(tmp_path, chart=from_localhost) as place:
        own, system = place.custodian, "urn:tal:patients"
        PeopleTable(Tables(tmp_path / "office.db", CUSTODIAN)).enter({(system, "ann"): Person(own.organisation, BEN)})
        other = CustodianClient(Links(own.links), own.address, own.organisation)
        place.writing.records.vaults.append(VaultCustodian(other, "Tal", system))
        assert len(advice(await place.ask("GET", "Practitioner/1?patient=ann"), r"/_history/\w+")) == 2


async def test_the_same_prescription_is_one_record_even_if_only_one_vault_resolves_its_drug(tmp_path, monkeypatch):
    async with vault_place(tmp_path, sample=False) as place:
        order = {
            "resourceType": "MedicationRequest",
            "id": "1",
            "medicationReference": {"reference": f"urn:uuid:{UUID}"},
        }
        for server in ("north", "east"):
            await take_from(place, server, order | about("ann"))
        links = iter([{f"urn:uuid:{UUID}": "Medication/1"}])  # A vault of release 0.3.0 knows no links.

        async def known_once(*_):
            return next(links, {})

        monkeypatch.setattr(VaultLinks, "_links", known_once)
        assert await statuses(place, "MedicationRequest/1?patient=ann") == [200]


async def test_a_second_record_does_not_replace_the_first_after_a_consent_was_used_up(tmp_path, monkeypatch):
    monkeypatch.setattr(chart_lists, "_is_used_up", lambda _: True)
    async with two_charts(tmp_path) as place:
        assert await statuses(place, "Observation/1?patient=ann") == [200]
        await add_from_east(place)
        assert await statuses(place, "Observation/1?patient=ann") == [409]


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
        for server in ("north", "east"):
            doctor = {"resourceType": "Practitioner", "id": UUID, "name": [{"text": server}]}
            await take_from(place, server, finding("7", performer=[{"reference": f"Practitioner/{UUID}"}]), doctor)
        assert len((await merged.read(query, "Practitioner", f"at-v.{UUID}")).records) == 1

        async def too_old(*_):
            raise RequestError(CANNOT_COSIGN)

        monkeypatch.setattr(VaultReader, "search", too_old)
        with pytest.raises(RequestError) as refused:
            await merged.read(query, "Observation", "at-v.2")
        assert refused.value.fault.issue == CANNOT_COSIGN.issue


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
