"""Charts from different servers can use the same id. A read by id never answers from a chart that was not meant."""

import json
from base64 import b64encode
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.federation.aliases import Aliases
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.search.paging import WHOLE
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.sources.merged import MergedReader
from p2pledger.gateway.sources.merged_source import ChartSource
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.wire.custodian_wire import FindSharedIds, SharedIdsReply
from p2pledger.service.http.errors import RequestError
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import BERG, PATIENT, PID
from tests.support.ledger.ledger import id16, key
from tests.unit.gateway.two_hospitals import entries
from tests.unit.gateway.vaults import SYSTEM, finding, vault_place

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
    doctor = {"performer": [{"reference": "Practitioner/1"}], "category": [{"coding": [{"code": "laboratory"}]}]}
    records += [finding(x, patient, encounter={"reference": f"Encounter/{x}"}, **about, **doctor) for x in "12"]
    records += [{"resourceType": "Practitioner", "id": "1", "name": [{"text": server}]}]
    listed = [{"fullUrl": f"https://{server}.example/{x['resourceType']}/{x['id']}", "resource": x} for x in records]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": listed}).encode()


@asynccontextmanager
async def two_charts(folder, servers=("north", "south"), merges=(), chart=chart_of, readers=("ann", "ben")):
    async with vault_place(folder, 3 if merges else 2, sample=False) as place:
        chain = place.hospital.ward.chain
        chain.register("ben", "patient", BERG, "Berg")
        PeopleTable(Tables(folder / "office.db", CUSTODIAN)).enter({(SYSTEM, "ben"): Person(id16("Berg"), BEN)})
        consent = chain.consent(consent_id=id16("of ben"), pid=BEN, compartments=None, labels=(), actor_commits=())
        assert "ben" not in readers or chain.submit(key("ben"), consent) == Code.OK
        for merge in merges:
            assert chain.submit(BERG, merge) == Code.OK
        for patient, server in zip((("ann", PID), ("ben", BEN)), servers, strict=True):
            chain.tick()
            await place.custodian.take_in(chart(patient[0], server), [patient])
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
        assert await links_of(place, "ann") == ["Binary/1?patient=ann", "Binary/2"]
        version = (await place.ask("GET", "Observation/1?patient=ann")).json()["meta"]["versionId"]
        assert (await place.ask("GET", "Binary/2")).text == "ann"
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
        assert await statuses(place, "Binary/1?patient=ben", scope="patient/*.rs") == [404]


async def test_a_record_that_a_chart_lacks_is_not_taken_from_another_but_a_shared_doctor_is_read(tmp_path):
    async with two_charts(tmp_path, ("north", "north")) as place:
        await statuses(place, "Observation?patient=ben")
        await statuses(place, "Observation?patient=ann&_id=1")
        assert await statuses(place, "Encounter/2", "Practitioner/1") == [409, 200]
        # Ann's visit is outside this scope, so the answer must not show that it exists.
        assert await statuses(place, "Encounter/2", scope="user/Encounter.rs?status=planned") == [404]
        for category, status in (("laboratory", 409), ("imaging", 404)):
            assert await statuses(place, "Observation/1", scope=f"user/Observation.rs?category={category}") == [status]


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

        for patient in ("ann", "ben"):
            go_to_another_gateway()
            assert (await links_of(place, patient))[0] == f"Binary/1?patient={patient}"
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
        for patient, link in (("ann", "Binary/at-v.1?patient=ann"), ("ben", "Binary/at-v.1?patient=ben")):
            (letter,) = (await merged.search(query, ["DocumentReference"], patient, [("_id", "at-v.1")], WHOLE)).items
            assert letter.resource["content"][0]["attachment"]["url"] == link
        for kind in ("DocumentReference", "Binary"):
            with pytest.raises(RequestError) as refused:
                await merged.read(query, kind, "at-v.1")
            assert refused.value.fault.issue == "multiple-matches"
            assert (await merged.read(replace(query, chart="ann"), kind, "at-v.1")).records[0].patient == "ann"
            forgetful = replace(merged, locator=Locator())
            assert (await forgetful.read(replace(query, chart="ben"), kind, "at-v.1")).records[0].patient == "ben"


def bundle(*records):
    return json.dumps(
        {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": x} for x in records]}
    ).encode()


def about(patient):
    return {"subject": {"reference": f"Patient/{patient}"}}


def forget_everything(place):
    use_hints(place, Hints())
    place.writing.records.sessions._sessions.clear()


@pytest.mark.parametrize("readers", [("ann", "ben"), ("ann",)])
async def test_a_stored_or_passed_on_id_of_another_patient_is_not_read_in_the_open_chart(tmp_path, readers):
    """The reader has never met Ben's records, and it makes no difference whether she could."""
    async with two_charts(tmp_path, readers=readers) as place:
        await statuses(place, "Observation?patient=ann")
        paths = ("Observation/1", "Binary/1", "Encounter/1/$everything", "Practitioner/1", "Encounter/2")
        assert await statuses(place, *paths) == [409, 409, 409, 409, 200]
        assert await statuses(place, "Observation/1?patient=ben&patient=ann", "Observation/9") == [404, 404]
        await place.custodian.take_in(bundle({"resourceType": "Encounter", "id": "2", **about("ben")}), [("ben", BEN)])
        assert await statuses(place, "Encounter/2") == [409]
        assert place.hospital.ward.chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        assert await statuses(place, "Observation/1") == [404]


async def test_directory_records_from_unknown_servers_are_the_same_only_if_their_content_is(tmp_path):
    def chart(patient, _):
        named = {"1": "aspirin", "2": f"only for {patient}"}
        drugs = [
            {"resourceType": "Medication", "id": x, "meta": {"versionId": patient}, "code": {"text": y}}
            for x, y in named.items()
        ]
        doctors = [{"resourceType": "Practitioner", "id": x, "name": [{"text": y}]} for x, y in named.items()]
        orders = [
            {"resourceType": "MedicationRequest", "id": patient + x, **about(patient)}
            | {"medicationReference": {"reference": f"Medication/{x}"}, "requester": {"reference": f"Practitioner/{x}"}}
            for x in named
        ]
        return bundle(*drugs, *doctors, *orders)

    async with two_charts(tmp_path, chart=chart) as place:
        paths = ("Medication/1", "Practitioner/1", "Medication/2", "Practitioner/2")
        for patient in ("ann", "ben"):
            await statuses(place, f"MedicationRequest?patient={patient}")
            assert await statuses(place, *paths) == [200, 200, 409, 409]
            drug = (await place.ask("GET", f"Medication/2?patient={patient}")).json()
            assert drug["code"]["text"] == f"only for {patient}"


async def test_a_write_reaches_only_the_chart_that_it_names(tmp_path):
    async with two_charts(tmp_path) as place:

        async def read(patient):
            return (await place.ask("GET", f"Observation/1?patient={patient}")).json()

        async def patch(url, path="/valueString", value="patched", **more):
            body, media = [{"op": "replace", "path": path, "value": value}], "application/json-patch+json"
            return await place.ask("PATCH", url, body, **{"Content-Type": media, **more})

        of_ben, of_ann = await read("ben"), await read("ann")
        tag = {"If-Match": f'W/"{of_ben["meta"]["versionId"]}"'}
        refused = [
            await patch("Observation/1"),
            await patch("Observation/1?patient=ann", **tag),
            await patch("Observation/1?patient=ann", "/subject/reference", "Patient/ben"),
            await place.ask("PUT", "Observation/1?patient=ann", of_ben | {"valueString": "put"}),
            await place.ask("PUT", "Observation/1", of_ben | about("ann")),
            await place.ask("DELETE", "Observation/1?patient=ann"),
        ]
        assert [one.status_code for one in refused] == [409, 412, 400, 400, 412, 405]
        forget_everything(place)
        assert await read("ann") == of_ann
        assert (await patch("Observation/1", **tag)).status_code == 409  # Only Ann's chart is open.
        assert (await read("ben"), await read("ann")) == (of_ben, of_ann)
        assert (await patch("Observation/1", **tag)).json()["subject"] == of_ben["subject"]
        assert (await patch("Observation/1?patient=ben", value="again")).json()["valueString"] == "again"
        answer = await place.ask("PUT", "Observation/1?patient=ben", await read("ben") | {"valueString": "put"})
        assert (answer.status_code, (await read("ben"))["valueString"], await read("ann")) == (200, "put", of_ann)


async def test_a_document_is_put_together_from_the_chart_that_is_named(tmp_path):
    def chart(patient, _):
        sections = [{"entry": [{"reference": "Observation/1"}]}]
        letter = {"resourceType": "Composition", "id": "1", "title": patient, "section": sections, **about(patient)}
        return bundle(letter, finding("1", patient, **about(patient)))

    async with two_charts(tmp_path, chart=chart) as place:
        for patient in ("ann", "ben"):
            answer = await place.ask("GET", f"Composition/1/$document?patient={patient}")
            letter, result, outcome = (one["resource"] for one in answer.json()["entry"])
            assert "no Patient record" in outcome["issue"][0]["details"]["text"]  # The letter lacks its subject.
            assert (letter["title"], result["valueString"]) == (patient, patient)
            assert await statuses(place, "Composition/1/$document") == [409]


async def test_a_patient_is_not_served_under_an_id_that_is_somebody_elses_here(tmp_path):
    async with two_charts(tmp_path) as place:
        # On the server that these records come from, Ben's id is "ann".
        records = bundle({"resourceType": "Patient", "id": "ann", "gender": "male"}, finding("7", "of ben"))
        await place.custodian.take_in(records, [("ann", BEN)])
        (result,) = entries(await place.ask("GET", "Observation?patient=ben&_id=7"), "match")
        assert result["subject"] == {"reference": "Patient/ben"}
        patient = (await place.ask("GET", "Patient/ben")).json()
        assert (patient["id"], patient["gender"]) == ("ben", "male")
        assert (await place.ask("PUT", "Observation/7", result | {"status": "amended"})).status_code == 200
        assert (await place.ask("GET", "Observation/7?patient=ben")).json()["status"] == "amended"


def add_member(place, timeout_s=600):
    """Add Berg's vault once more, as another member's. It knows nobody, so to it every id is in another chart."""
    own = place.custodian
    other = CustodianClient(links := Links(own.links), own.address, id16("Tal"))
    place.writing.records.vaults.append(VaultCustodian(other, "Tal", "urn:tal:patients", timeout_s, is_foreign=True))
    return links


class Links:
    def __init__(self, real):
        self.real, self.failure, self.hung = real, None, []

    async def ask(self, address, question, *more):
        if self.failure == "hangs":
            self.hung.append(question)
            await trio.sleep_forever()
        if isinstance(question, FindSharedIds) and self.failure == "indexes":
            return SharedIdsReply(None)
        if isinstance(question, FindSharedIds) and self.failure == "is old":
            raise Rejected(Code.E_FORMAT, "release 0.3.0")
        if self.failure == "is down":
            raise Unavailable("down")
        return await self.real.ask(address, question, *more)


@pytest.mark.parametrize("turn", ["Encounter?patient=ben", "Patient/ben", "Encounter/1?patient=ben"])
async def test_a_guess_never_leaves_the_patient_whom_the_reader_has_turned_to(tmp_path, turn):
    async with two_charts(tmp_path) as place:
        await statuses(place, "Encounter?patient=ann&_id=1", turn)
        assert await statuses(place, "Encounter/2", "Encounter/2") == [409, 409], "Ben's chart lacks this visit"
        assert await statuses(place, "Encounter?patient=ann&_id=1", "Encounter/2") == [200, 200]
        await statuses(place, turn)
        assert await statuses(place, "Encounter/2") == [200], "the reader has seen this id, and it is unique"
        add_member(place).failure = "indexes"
        assert await statuses(place, "Encounter/2") == [503], "Ben may have one at the member that cannot tell"


async def test_a_patch_is_refused_where_a_read_would_guess(tmp_path):
    async with two_charts(tmp_path) as place:

        async def patch():
            body = [{"op": "add", "path": "/language", "value": "en"}]
            return (await place.ask("PATCH", "Encounter/2", body)).status_code

        await statuses(place, "Encounter?patient=ann&_id=1")
        assert await patch() == 409, "the id may come from Ben's chart, which refers to a visit that it lacks"
        await statuses(place, "Encounter?patient=ann")
        assert await patch() == 200
        add_member(place).failure = "indexes"
        assert await patch() == 503


@pytest.mark.parametrize("failure", ["is down", "is old", "indexes"])
async def test_while_a_member_cannot_confirm_ids_a_reader_gets_what_she_has_found_in_one_chart(tmp_path, failure):
    async with two_charts(tmp_path) as place:
        add_member(place).failure = failure
        await statuses(place, "Encounter?patient=ann&_id=1")
        answer = await place.ask("GET", "Encounter/2")  # She has not met this id, so it comes from elsewhere.
        assert answer.status_code == 503 and "?patient=ID" in answer.text
        hidden_and_absent = await statuses(
            place, "Encounter/2", "Encounter/9", scope="user/Encounter.rs?status=planned"
        )
        assert hidden_and_absent == [503 if failure == "is down" else 404] * 2
        await statuses(place, "Encounter?patient=ann")
        assert (await place.ask("GET", "Encounter/2")).json()["subject"] == {"reference": "Patient/ann"}
        assert await links_of(place, "ann") == ["Binary/1?patient=ann", "Binary/2?patient=ann"]
        paths = ("Binary/2?patient=ann", "Binary/2", "Encounter/2/_history", "Encounter/1")
        assert await statuses(place, *paths) == [200, 200, 200, 409]  # Berg still knows of Ben's Encounter/1.


@pytest.mark.usefixtures("shared_hints")
async def test_a_collision_that_a_member_has_reported_outlasts_its_outage_and_a_restart(tmp_path, nursery):
    async with two_charts(tmp_path) as place:
        links = add_member(place)
        for links.failure in (None, "is down"):
            use_hints(place, hints := Hints.beside(place.store, 100))
            nursery.start_soon(hints.save_always)
            assert await statuses(place, "Encounter?patient=ann", "Encounter/2") == [200, 409]


async def test_a_collision_that_one_reader_has_met_in_an_old_vault_is_refused_to_all(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as place:

        async def cannot_tell(*_):
            return None

        monkeypatch.setattr(CustodianClient, "shared_ids", cannot_tell)
        place.hospital.staff("dr-weber,physician,,", "dr-lang,physician,,")
        assert await statuses(place, "Observation?patient=ann", "Observation/1", "Practitioner/1") == [200] * 3
        assert await statuses(place, "Observation?patient=ben", "Observation/1", "Practitioner/1") == [200, 409, 503]
        paths = ("Observation?patient=ann", "Observation/1", "Observation/2")
        assert await statuses(place, *paths, who="dr-lang") == [200, 409, 200]


async def test_a_read_waits_only_once_for_a_member_that_hangs(tmp_path):
    """Each wait takes most of the time that a request has."""
    async with two_charts(tmp_path) as place:
        await statuses(place, "Encounter?patient=ann")
        links = add_member(place, timeout_s=0.01)
        links.failure = "hangs"
        for path in ("Encounter/2", "Encounter/2?patient=ann"):
            place.writing.records.sessions._sessions.clear()  # As at another gateway.
            links.hung.clear()
            assert (await statuses(place, path), len(links.hung)) == ([200], 1)


async def test_directory_records_of_merged_patients_are_included_from_the_referring_chart(tmp_path, monkeypatch):
    async with two_charts(tmp_path, merges=[PatientMerge(PID, BEN)]) as place:
        vault, queries, real_search = place.writing.records, [], VaultReader.search

        async def search(_, query, *more):
            queries.append(query)
            return await real_search(vault, query, *more)

        async def none_of_our_own(_, query, *more):
            return gate.select_granted(query, [])

        monkeypatch.setattr(VaultReader, "search", search)
        monkeypatch.setattr(VaultReader, "referenced", none_of_our_own)
        await statuses(place, "Patient?_id=ann")
        query, source = queries[0], ChartSource("Berg", id16("Berg"), vault, None, Aliases("v", None, Hints()))
        merged = MergedReader(ChartSource("Own", id16("Berg"), vault, None), [source])
        results = (await merged.search(query, ["Observation"], "ann", [("_id", "at-v.1")], WHOLE)).records
        assert {one.patient for one in results} == {"ann", "ben"}
        doctors = (await merged.referenced(query, results, "Practitioner", ["at-v.1"])).records
        names = {(one.patient, one.item.resource["name"][0]["text"]) for one in doctors}
        assert names == {("ann", "north"), ("ben", "south")}
