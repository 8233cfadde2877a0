"""Documents in vault mode: IHE MHD's transactions, files in parts, and files that were stored by themselves."""

import json

import pytest

from p2pledger.gateway.files.content import CHUNK_BYTES
from p2pledger.gateway.writes import vault_files
from p2pledger.health.fhir.sensitivity import coding_of
from tests.support.cda import HIV_TEST, PATIENT, cda
from tests.support.health.world import PID
from tests.support.mhd import SOURCE_ID, locations, order_number, provide
from tests.unit.gateway.place import ids
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.two_hospitals import entries
from tests.unit.gateway.vaults import ANN, finding, vault_place

pytestmark = pytest.mark.slow
PADDING = f"<paragraph>{'well ' * (CHUNK_BYTES // 4)}</paragraph>"


def stored_files(place):
    """Return the class, month and labels of each stored Binary, by its id."""
    found = (entry for one in place.hospital.ward.vault.chart(PID) for entry in one.entries)
    return {x.resource_id: (x.resource_class, x.month, x.labels) for x in found if x.resource_type == "Binary"}


async def send(place, bundle):
    answer = await place.ask("POST", "", bundle)
    place.hospital.ward.chain.tick()
    return answer


@pytest.mark.parametrize("is_large", [pytest.param(False, marks=pytest.mark.extended("privacy")), True])
async def test_a_submission_is_stored_once_and_its_file_is_filed_and_labelled_with_it(tmp_path, monkeypatch, is_large):
    narrative = PADDING if is_large else ""
    monkeypatch.setattr(vault_files, "_ROOM", CHUNK_BYTES)
    monkeypatch.setattr(vault_files, "_CHUNKS_IN_PART", 1)
    async with vault_place(tmp_path, sample=False) as place:
        data = cda(narrative=narrative)
        listed, letter, file = first = locations(await send(place, provide(data)))
        assert locations(await send(place, provide(data))) == first
        hidden = locations(await send(place, provide(cda(HIV_TEST, narrative=narrative), name="2")))[2]
        assert ids(await place.ask("GET", f"List?patient=ann&sourceId={SOURCE_ID}")) == [listed.removeprefix("List/")]
        (found,) = entries(await place.ask("GET", "DocumentReference?patient=ann&creation=2022"))
        assert (f"DocumentReference/{found['id']}", found["content"][0]["attachment"]["url"]) == (letter, file)
        assert (await place.ask("GET", file)).content == data
        for path in (hidden, f"{file}.0"):
            assert (await place.ask("GET", path)).status_code == 404
        assert (await place.ask("GET", file, scope="user/Binary.r")).status_code == 404
        for name, labels in ((file, ("N",)), (hidden, ("HIV", "r"))):
            filed = [one for x, one in stored_files(place).items() if x.startswith(name.removeprefix("Binary/"))]
            assert filed == [("document", 202203, labels)] * (3 if is_large else 1)


@pytest.mark.extended("privacy")
async def test_a_replaced_document_is_superseded_and_a_file_needs_its_document(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        _, letter, _ = locations(await send(place, provide(cda())))
        relation = [{"code": "replaces", "target": {"reference": letter}}]
        _, new, _ = locations(await send(place, provide(cda(), name="2", relatesTo=relation)))
        current = await place.ask("GET", "DocumentReference?patient=ann&status=current")
        assert ids(current) == [new.removeprefix("DocumentReference/")]
        alone = provide(cda())["entry"][2]
        bundle = {"resourceType": "Bundle", "type": "transaction", "entry": [alone]}
        answers = [await send(place, bundle), await place.ask("POST", "Binary", alone["resource"])]
        assert [one.status_code for one in answers] == [422, 405]
        assert all("with the DocumentReference" in one.text for one in answers)


@pytest.mark.extended("privacy")
async def test_a_source_that_cannot_read_may_copy_order_numbers_whose_labels_the_document_inherits(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "scanner,clerk,,")
        await place.take(finding("test", identifier=[order_number("1")], **HIV))
        for number, labels in (("1", ("HIV", "r")), ("2", ("N",))):
            bundle = provide(cda(), name=number, context={"related": [{"identifier": order_number(number)}]})
            assert (await send(place, bundle)).status_code == 422
            file = locations(await place.ask("POST", "", bundle, "scanner", "system/*.c"))[2]
            assert stored_files(place)[file.removeprefix("Binary/")][2] == labels


@pytest.mark.extended("privacy")
async def test_an_ingested_cda_file_is_served_as_a_document_that_cannot_be_updated(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        for data in (cda(), cda(HIV_TEST)):
            await place.custodian.take_in(data, [(PATIENT, PID)])
        place.hospital.ward.chain.tick()
        (found,) = entries(await place.ask("GET", "DocumentReference?patient=ann&type=18761-7&date=2022"))
        assert (found["description"], found["subject"]) == ("Transfer summary", {"reference": "Patient/ann"})
        assert (await place.ask("GET", found["content"][0]["attachment"]["url"])).content == cda()
        assert (await place.ask("PUT", f"DocumentReference/{found['id']}", found)).status_code == 405


@pytest.mark.extended("privacy")
async def test_a_link_to_another_server_does_not_open_a_file_whose_own_record_the_token_cannot_read(tmp_path):
    berg, about = "https://berg.example/fhir", {"subject": {"reference": "Patient/ann"}}
    links = [{"attachment": {"url": one}} for one in ("https://tal.example/fhir/Binary/1", f"{berg}/Binary/2")]
    records = [
        {"resourceType": "DocumentReference", "id": "letter", "content": links, **about},
        {"resourceType": "DiagnosticReport", "id": "report", "presentedForm": [{"url": "Binary/1"}], **about},
        *({"resourceType": "Binary", "id": one, "contentType": "text/plain", "data": "d2VsbA=="} for one in "12"),
    ]
    listed = [{"fullUrl": f"{berg}/{one['resourceType']}/{one['id']}", "resource": one} for one in records]
    async with vault_place(tmp_path, sample=False) as place:
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": listed}
        await place.custodian.take_in(json.dumps(bundle).encode(), [ANN])
        place.hospital.ward.chain.tick()
        for scope, expected in (("user/*.rs", [200, 200]), ("user/DocumentReference.rs user/Binary.r", [404, 200])):
            assert ids(await place.ask("GET", "DocumentReference?patient=ann", scope=scope)) == ["letter"]
            assert [(await place.ask("GET", f"Binary/{one}", scope=scope)).status_code for one in "12"] == expected


@pytest.mark.extended("privacy")
async def test_a_resent_document_keeps_its_label(tmp_path):
    label = [coding_of("N")]
    letter = {"resourceType": "DocumentReference", "id": "letter", "subject": {"reference": "Patient/ann"}}
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(letter | {"meta": {"security": label}})
        place.hospital.ward.chain.tick()
        assert ids(await place.ask("GET", "DocumentReference?patient=ann")) == ["letter"]
        answer = await place.ask("GET", "DocumentReference/letter")
        for status in ("current", "superseded"):  # The second time, the feed sends the reply that it got.
            match = {"If-Match": answer.headers["etag"]}
            answer = await place.ask("PUT", "DocumentReference/letter", letter | {"status": status}, **match)
            letter = answer.json()
            place.hospital.ward.chain.tick()
            stored = (await place.ask("GET", "DocumentReference/letter")).json()
            assert (stored["status"], stored["meta"]["security"]) == (status, label)


async def test_a_source_is_told_what_is_stored_if_the_document_that_it_replaces_is_not_there(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        relation = [{"code": "replaces", "target": {"reference": "DocumentReference/none"}}]
        answer = await place.ask("POST", "", provide(cda(), relatesTo=relation), "feed", "system/*.cu")
        assert answer.status_code == 422
        assert [one["severity"] for one in answer.json()["issue"][1:]] == [*["information"] * 3, "error"]
        assert f"stored as Binary/{min(stored_files(place))}" in answer.text
