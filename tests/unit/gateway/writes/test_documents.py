"""Documents in overlay mode: IHE MHD's four transactions, files by themselves, and another hospital's files."""

import json
from base64 import b64decode, b64encode
from dataclasses import replace

import pytest
import trio

from p2pledger.gateway.api import uploads
from p2pledger.gateway.api.responses import files as file_replies
from p2pledger.gateway.files.content import CHUNK_BYTES
from p2pledger.wallet.consents import EVERYTHING
from tests.support.cda import HIV_TEST, cda
from tests.support.mhd import DESIGNATION, FILE_URL, SOURCE_ID, locations, order_number, provide
from tests.unit.gateway.place import ids
from tests.unit.gateway.search.test_search import binary, document
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.two_hospitals import entries, lakeside, person

pytestmark = pytest.mark.slow
SCAN = b"%PDF-" + bytes(range(256)) * (2 * CHUNK_BYTES // 256)
JSON, XML = "application/fhir+json", "application/fhir+xml"


@pytest.fixture
def small_limits(monkeypatch):
    """Make SCAN count as too large for memory, so that it is streamed."""
    monkeypatch.setattr(uploads, "RESOURCE_BYTES_MAX", 300_000)
    monkeypatch.setattr(file_replies, "IN_MEMORY_MAX", 300_000)


async def post(place, path, body, who="dr-weber", scope="user/*.cruds", **headers):
    content = body if isinstance(body, bytes) else json.dumps(body)
    headers = place.token(who, scope) | {"Content-Type": JSON} | {x.replace("_", "-"): y for x, y in headers.items()}
    return await place.http.post(f"{place.url}/{path}", headers=headers, content=content)


def stored(name, data, media_type="text/xml"):
    return binary(name, contentType=media_type, data=b64encode(data).decode())


async def test_a_submission_is_found_and_retrieved_as_far_as_its_content_allows(place):
    place.patient("ann")
    place.consent("ann")
    listed, letter, file = locations(await post(place, "", provide(cda())))
    _, _, hidden_file = locations(await post(place, "", provide(cda(HIV_TEST), name="2")))
    lists = f"List?patient=ann&code=submissionset&sourceId={SOURCE_ID}&designationType="
    assert ids(await place.get(lists + DESIGNATION)) == [listed.removeprefix("List/")]
    assert ids(await place.get(lists + SOURCE_ID)) == []
    (found,) = entries(await place.get("DocumentReference?patient=ann&status=current&creation=2022-03"))
    assert (f"DocumentReference/{found['id']}", found["content"][0]["attachment"]["url"]) == (letter, file)
    assert ids(await place.get("DocumentReference?patient=ann&creation=2023")) == []
    answer = await place.get(file, Accept="text/xml")
    assert (answer.content, answer.headers["content-type"], answer.headers["content-examined"]) == (
        cda(),
        "text/xml",
        "yes",
    )
    assert (await place.get(hidden_file)).status_code == 404

    replacement = provide(cda(), name="3", relatesTo=[{"code": "replaces", "target": {"reference": letter}}])
    assert len(locations(await post(place, "", replacement))) == 3
    assert (await place.get(letter)).json()["status"] == "superseded"


@pytest.mark.extended("privacy")
async def test_a_submission_may_contain_its_author_and_name_an_encounter_on_its_own_server(place):
    place.patient("ann", {"resourceType": "Encounter", "id": "7", **HIV})
    place.consent("ann")
    author = {"resourceType": "Practitioner", "id": "a", "name": [{"family": "Careful"}]}
    elsewhere = "https://source.example/fhir/Encounter/7"
    more = {
        "contained": [author],
        "author": [{"reference": "#a"}],
        "context": {"encounter": [{"reference": elsewhere}]},
    }
    answer = await post(place, "", provide(cda(), **more))
    assert "only as text" in json.dumps(answer.json()["entry"][1]["response"]["outcome"])
    (found,) = entries(await place.get("DocumentReference?patient=ann&author.family=care"))
    assert found["context"]["encounter"][0]["display"] == elsewhere
    assert ids(await place.get("DocumentReference?patient=ann&author.family=other")) == []
    hidden = {"encounter": [{"reference": f"{place.url}/Encounter/7"}]}
    assert (await post(place, "", provide(cda(), context=hidden))).status_code == 422


@pytest.mark.extended("privacy")
async def test_a_source_that_cannot_read_may_copy_order_numbers_whose_labels_the_document_inherits(place):
    place.patient("ann", {"resourceType": "ServiceRequest", "id": "order", "identifier": [order_number("1")], **HIV})
    place.staff("dr-weber,physician,", "lab,clerk,")
    place.consent("ann")
    for number, status in (("1", 404), ("2", 200)):
        bundle = provide(cda(), name=number, context={"related": [{"identifier": order_number(number)}]})
        assert (await post(place, "", bundle)).status_code == 422
        _, letter, file = locations(await post(place, "", bundle, "lab", "system/*.c"))
        assert [(await place.get(one)).status_code for one in (letter, file)] == [status] * 2


@pytest.mark.extended("privacy")
async def test_a_cda_document_on_the_server_hides_its_record_and_is_examined_again_when_it_changes(place):
    lying = document("lying", "lying") | {
        "content": [{"attachment": {"contentType": "image/png", "url": "Binary/lying"}}]
    }
    place.patient("ann", document("letter", "letter"), lying)
    place.consent("ann")
    place.behind.put(stored("lying", cda(HIV_TEST), "image/png"))
    for version, (data, expected) in enumerate([(cda(), ["letter"]), (cda(HIV_TEST), [])]):
        place.behind.put(stored("letter", data) | {"meta": {"versionId": str(version)}})
        assert ids(await place.get("DocumentReference?patient=ann")) == expected
    assert [(await place.get(f"Binary/{name}")).status_code for name in ("letter", "lying")] == [404, 404]


@pytest.mark.extended("privacy")
async def test_a_submission_with_a_fault_stores_nothing(place):
    place.patient("ann")
    place.patient("ben", document("bens", "bens", subject={"reference": "Patient/ben"}, meta={"versionId": "1"}))
    place.consent("ben")
    before = len(place.behind.records)

    def changed(entry, **members):
        bundle = provide(cda())
        bundle["entry"][entry]["resource"] |= members
        return bundle

    def attaching(**members):
        return changed(1, content=[{"attachment": {"url": FILE_URL} | members}])

    cases = {
        "size is not": attaching(size=1),
        "hash is not": attaching(hash="AAAA"),
        "XDSMissingDocument:": attaching(url="urn:uuid:other"),
        "XDSMissingDocumentMetadata": attaching(url="https://archive.example/1"),
        "XDSPatientIdDoesNotMatch": changed(0, subject={"reference": "Patient/ben"}),
        "of another patient": changed(
            1, relatesTo=[{"code": "replaces", "target": {"reference": "DocumentReference/bens"}}]
        ),
        "securityContext": changed(2, securityContext={"reference": "Patient/ben"}),
        "data in base64": changed(2, data="not base64!"),
        "mismatched tag": provide(cda("<value>")),
    }
    for reason, bundle in cases.items():
        answer = await post(place, "", bundle)
        assert answer.status_code in (400, 422) and reason in answer.text, reason
    scope = "user/List.c user/DocumentReference.c"
    assert (await post(place, "", provide(cda()), scope=scope)).status_code == 403
    assert len(place.behind.records) == before


@pytest.mark.extended("privacy")
async def test_a_fhir_document_is_stored_as_a_file_with_its_own_labels(place):
    place.patient("ann")
    place.consent("ann")
    bundle = provide(b"", JSON)
    composition = {"resourceType": "Composition", "confidentiality": "R"}
    sent = {"resourceType": "Bundle", "type": "document", "entry": [{"resource": composition}]}
    bundle["entry"][1]["resource"]["content"] = [{"attachment": {"contentType": JSON, "url": "Bundle/7"}}]
    bundle["entry"][2] = {"fullUrl": "https://source.example/Bundle/7", "resource": sent}
    bundle["entry"][2]["request"] = {"method": "POST", "url": "Bundle"}
    _, letter, file = locations(await post(place, "", bundle))
    assert (await place.get(letter)).status_code == 404
    place.consent("ann", scope=EVERYTHING)
    assert (await place.get(file)).json() == sent


@pytest.mark.extended("privacy")
async def test_only_its_uploader_can_attach_a_file_that_was_sent_by_itself(place):
    place.patient("ann")
    place.staff("dr-weber,physician,", "dr-other,physician,")
    place.consent("ann")
    answer = await post(place, "Binary", SCAN, Content_Type="application/pdf")
    assert (answer.status_code, answer.headers["content-examined"], "data" in answer.json()) == (201, "no", False)
    name = answer.json()["id"]
    assert (await place.get(f"Binary/{name}")).status_code == 404
    for who, status in (("dr-other", 422), ("dr-weber", 201)):
        assert (await post(place, "DocumentReference", document("x", name), who)).status_code == status
    read = (await place.get(f"Binary/{name}", "dr-other", Accept=JSON)).json()
    assert (b64decode(read["data"]), read["meta"]) == (SCAN, {"versionId": "1"})
    assert (
        await post(place, "Binary", b"x", Content_Type="a/b", X_Security_Context="Patient/nobody")
    ).status_code == 403


@pytest.mark.extended("privacy")
async def test_a_large_file_is_streamed_in_every_format_but_not_put_into_a_batch(place, small_limits):
    place.patient("ann")
    place.consent("ann")
    answer = await post(place, "", provide(SCAN, "application/pdf"))
    file = locations(answer)[2]
    assert "cannot be examined" in json.dumps(answer.json()["entry"][2]["response"]["outcome"])
    assert (await place.get(file)).content == SCAN
    assert b64decode((await place.get(file, Accept=JSON)).json()["data"]) == SCAN
    assert b'<data value="%s"' % b64encode(SCAN) in (await place.get(file, Accept=XML)).content
    batch = {"resourceType": "Bundle", "type": "batch", "entry": [{"request": {"method": "GET", "url": file}}]}
    assert (await post(place, "", batch)).json()["entry"][0]["response"]["status"] == "413"
    inline = provide(cda(), content=[{"attachment": {"data": b64encode(SCAN).decode()}}])
    assert "as a Binary" in (await post(place, "", inline)).text


@pytest.mark.extended("privacy")
async def test_a_file_over_the_limit_is_refused_before_it_arrives_and_without_revealing_a_hidden_one(place):
    place.patient("ann", document("open", "open"), document("secret", "secret", **HIV))
    place.consent("ann")
    for path in ("/r4", "/r4/Binary"):
        async with await trio.open_tcp_stream("127.0.0.1", int(place.url.split(":")[2][:-3])) as stream:
            token = place.token(scope="user/*.cruds")["Authorization"]
            head = f"POST {path} HTTP/1.1\r\nHost: x\r\nAuthorization: {token}\r\nContent-Length: {2**30}\r\n\r\n"
            await stream.send_all(head.encode())
            with trio.fail_after(20):  # Less than the time for which the rest of a body is awaited.
                assert (await stream.receive_some()).startswith(b"HTTP/1.1 413")
    upstream = place.running.upstream
    object.__setattr__(upstream, "file_space", replace(upstream.file_space, bytes_max=CHUNK_BYTES))
    for name in ("open", "secret"):
        place.behind.put(stored(name, SCAN, "application/pdf"))
    assert [(await place.get(f"Binary/{name}")).status_code for name in ("open", "secret")] == [413, 404]


async def test_another_hospital_gets_a_file_only_if_it_may_see_every_record_that_points_to_it(place, small_limits):
    letters = [document(name, name) for name in ("scan", "coded", "shared")]
    place.patient("ann", *letters, document("secret", "shared", **HIV))
    place.behind.put(person("ann", "1"))
    for file in (stored("scan", SCAN, "application/pdf"), stored("coded", cda(HIV_TEST)), binary("shared")):
        place.behind.put(file)
    card = place.consent("ann", to=place.homes[1])
    async with lakeside(place) as lake:
        lake.patient("anna")
        lake.behind.put(person("anna", "1"))
        await place.running.directory.enrolment.enrol("ann")
        assert (await lake.get("Binary/at-city.scan")).status_code == 404
        found = entries(await lake.get("DocumentReference?patient=anna"))
        urls = sorted(one["content"][0]["attachment"]["url"] for one in found)
        assert urls == ["Binary/at-city.scan", "Binary/at-city.shared"]
        assert (await lake.get(urls[0])).content == (await lake.get("at/city/Binary/scan")).content == SCAN
        assert (await lake.get(urls[0], Accept=JSON)).json()["id"] == "at-city.scan"
        assert (await lake.get(urls[1])).status_code == 404
        assert (await lake.get(urls[0], **lake.token(scope="user/Binary.r"))).status_code == 404
        place.revoke("ann", card)
        assert (await lake.get(urls[0])).status_code == 404
