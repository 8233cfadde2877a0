"""Charts from different servers can use the same id. A read by id never answers from a chart that was not meant."""

import json
from base64 import b64encode
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.gateway.federation.aliases import Aliases
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.search.paging import WHOLE
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.sources.merged import MergedReader
from p2pledger.gateway.sources.merged_source import ChartSource
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.http.errors import RequestError
from p2pledger.primitives.errors import Code
from tests.unit.client.readers import CUSTODIAN
from tests.unit.execution.ledger import id16, key
from tests.unit.gateway.two_hospitals import entries
from tests.unit.gateway.vaults import SYSTEM, finding, vault_place
from tests.unit.health.world import BERG, PID

pytestmark = pytest.mark.slow
BEN = id16("ben")


def chart_of(patient, server):
    """Return a bundle whose records say whose they are. Only Ann has Binary/2 and Encounter/2, but both use them."""
    about, own = {"subject": {"reference": f"Patient/{patient}"}}, "12" if patient == "ann" else "1"
    links = [{"attachment": {"url": f"Binary/{one}"}} for one in "12"]
    text = {"contentType": "text/plain", "data": b64encode(patient.encode()).decode()}
    records = [{"resourceType": "DocumentReference", "id": "1", "content": links, **about}]
    records += [{"resourceType": "Binary", "id": one, **text} for one in own]
    records += [{"resourceType": "Encounter", "id": one, "status": "finished", **about} for one in own]
    doctor = {"performer": [{"reference": "Practitioner/1"}]}
    records += [finding(x, patient, encounter={"reference": f"Encounter/{x}"}, **about, **doctor) for x in "12"]
    records += [{"resourceType": "Practitioner", "id": "1", "name": [{"text": server}]}]
    listed = [{"fullUrl": f"https://{server}.example/{x['resourceType']}/{x['id']}", "resource": x} for x in records]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": listed}).encode()


@asynccontextmanager
async def two_charts(folder, servers=("north", "south"), merges=()):
    async with vault_place(folder, 3 if merges else 2, sample=False) as place:
        chain = place.hospital.ward.chain
        chain.register("ben", "patient", BERG, "Berg")
        PeopleTable(Tables(folder / "office.db", CUSTODIAN)).enter({(SYSTEM, "ben"): Person(id16("Berg"), BEN)})
        consent = chain.consent(consent_id=id16("of ben"), pid=BEN, compartments=None, labels=(), actor_commits=())
        assert chain.submit(key("ben"), consent) == Code.OK
        for merge in merges:
            assert chain.submit(BERG, merge) == Code.OK
        for patient, server in zip((("ann", PID), ("ben", BEN)), servers, strict=True):
            chain.tick()
            await place.custodian.take_in(chart_of(patient[0], server), [patient])
        chain.tick()
        yield place


async def links_of(place, patient):
    (letter,) = entries(await place.ask("GET", f"DocumentReference?patient={patient}"), "match")
    return [one["attachment"]["url"] for one in letter["content"]]


async def statuses(place, *paths, **more):
    return [(await place.ask("GET", one, **more)).status_code for one in paths]


def use_hints(place, hints):
    object.__setattr__(place.writing.records, "locator", Locator(hints))


async def test_an_ambiguous_id_is_refused_until_the_request_names_the_chart(tmp_path):
    async with two_charts(tmp_path) as place:
        assert await links_of(place, "ann") == ["Binary/1", "Binary/2"]
        version = (await place.ask("GET", "Observation/1")).json()["meta"]["versionId"]
        assert (await place.ask("GET", "Binary/1")).text == "ann"
        first, second = await links_of(place, "ben")
        assert (first, (await place.ask("GET", first)).text) == ("Binary/1?patient=ben", "ben")
        assert await statuses(place, second, "Encounter/2?patient=ben", "Binary/1?patient=nobody") == [404] * 3
        (issue,) = (await place.ask("GET", "Binary/1")).json()["issue"]
        assert issue["code"] == "multiple-matches" and "?patient=ID" in issue["details"]["text"]
        paths = ("Binary/2", "Observation/1", "Observation/1/_history", "Observation/1/$meta", "Practitioner/1")
        for path in (*paths, "Encounter/1/$everything"):
            assert await statuses(place, path, f"{path}?patient=ann") == [409, 200], path
        assert (await place.ask("GET", f"Observation/1/_history/{version}")).json()["valueString"] == "ann"
        for patient in ("ann", "ben"):
            (entry,) = (await place.ask("GET", f"Observation/1/_history?patient={patient}")).json()["entry"]
            assert entry["resource"]["valueString"] == patient
        place.claims = {"patient": "ann"}
        assert (await place.ask("GET", "Binary/1", scope="patient/*.rs")).text == "ann"


async def test_a_record_that_a_chart_lacks_is_not_taken_from_another_but_a_shared_doctor_is_read(tmp_path):
    async with two_charts(tmp_path, ("north", "north")) as place:
        await statuses(place, "Observation?patient=ben")
        await statuses(place, "Observation?patient=ann&_id=1")
        assert await statuses(place, "Encounter/2", "Practitioner/1") == [409, 200]
        # Ann's visit is outside this scope, so the answer must not show that it exists.
        assert await statuses(place, "Encounter/2", scope="user/Encounter.rs?status=planned") == [404]


async def test_an_update_is_read_back_in_its_chart_and_stores_plain_links(tmp_path):
    async with two_charts(tmp_path) as place:
        await links_of(place, "ben")
        letter = (await place.ask("GET", "DocumentReference/1?patient=ann")).json()
        assert letter["content"][0]["attachment"]["url"] == "Binary/1?patient=ann"
        answer = await place.ask("PUT", "DocumentReference/1", letter | {"description": "signed"})
        assert (answer.json()["description"], answer.json()["subject"]) == ("signed", {"reference": "Patient/ann"})
        place.claims = {"patient": "ann"}
        assert await links_of(place, "ann") == ["Binary/1", "Binary/2"]


@pytest.mark.usefixtures("shared_hints")
async def test_another_gateway_refuses_too_without_an_access_and_none_guesses_without_hints(tmp_path, nursery):
    async with two_charts(tmp_path) as place:
        chain = place.hospital.ward.chain

        def go_to_another_gateway():
            hints = Hints.beside(place.store, 100)
            nursery.start_soon(hints.save_always)
            use_hints(place, hints)
            place.writing.records.sessions._sessions.clear()

        for patient, link in (("ann", "Binary/1"), ("ben", "Binary/1?patient=ben")):
            go_to_another_gateway()
            assert (await links_of(place, patient))[0] == link
        go_to_another_gateway()
        before = chain.executed
        assert (await statuses(place, "Binary/1", "Observation/1"), chain.executed) == ([409, 409], before)
        assert [(await place.ask("GET", f"Binary/1?patient={x}")).text for x in ("ann", "ben")] == ["ann", "ben"]
        use_hints(place, Hints())  # All hints have expired.
        assert await statuses(place, "Binary/1") == [409]
        go_to_another_gateway()
        use_hints(place, cut_off := Hints.beside(place.store, 100))
        cut_off._note_outage("a test")
        link = (await links_of(place, "ben"))[0]
        assert (await statuses(place, "Binary/1"), (await place.ask("GET", link)).text) == ([503], "ben")


async def test_merged_patients_share_a_record_that_only_one_has_and_otherwise_keep_their_own(tmp_path):
    async with two_charts(tmp_path, merges=[PatientMerge(PID, BEN)]) as place:
        for patient in ("ann", "ben"):
            found = await place.ask("GET", f"Observation?patient={patient}&_id=1&subject:missing=false")
            assert len(entries(found, "match")) == 2
        await statuses(place, "Observation?patient=ben")
        assert await statuses(place, "Encounter/2", "Encounter/2?patient=ben", "Encounter/1") == [200, 200, 409]
        letters = entries(await place.ask("GET", "DocumentReference?patient=ann"), "match")
        files = [(await place.ask("GET", one["content"][0]["attachment"]["url"])).text for one in letters]
        assert [f"Patient/{one}" for one in files] == [one["subject"]["reference"] for one in letters]
        for patient in ("ann", "ben"):
            search = f"Observation?patient=ann&_id=1&value-string={patient}&_include=Observation:encounter"
            (visit,) = entries(await place.ask("GET", search), "include")
            assert visit["subject"] == {"reference": f"Patient/{patient}"}


async def test_a_vault_that_is_merged_into_the_chart_does_not_guess_either(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as place:
        vault, queries, real_search = place.writing.records, [], VaultReader.search

        async def search(_, query, *more):
            queries.append(query)
            return await real_search(vault, query, *more)

        monkeypatch.setattr(VaultReader, "search", search)
        await statuses(place, "Patient?_id=ann")
        query, source = queries[0], ChartSource("Berg", id16("Berg"), vault, None, Aliases("v", None, Hints()))
        merged = MergedReader(ChartSource("Own", id16("Berg"), vault, None), [source])
        for patient, link in (("ann", "Binary/at-v.1"), ("ben", "Binary/at-v.1?patient=ben")):
            (letter,) = (await merged.search(query, ["DocumentReference"], patient, [("_id", "at-v.1")], WHOLE)).items
            assert letter.resource["content"][0]["attachment"]["url"] == link
        for kind in ("DocumentReference", "Binary"):
            with pytest.raises(RequestError) as refused:
                await merged.read(query, kind, "at-v.1")
            assert refused.value.fault.issue == "multiple-matches"
            assert (await merged.read(replace(query, chart="ann"), kind, "at-v.1")).records[0].patient == "ann"
