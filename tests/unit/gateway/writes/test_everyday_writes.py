"""Patches, conditions, deletions and XML work through the gateway, and tell nothing of hidden records."""

import gzip
import json
from base64 import b64encode

import pytest
import trio

from p2pledger.gateway.formats.fhir_xml import to_json
from p2pledger.gateway.r4 import MAINTAINABLE
from p2pledger.records.audit.access_details import action_of
from p2pledger.wallet.consents import Scope
from tests.support.mhd import created, provide
from tests.unit.gateway.disclosure.test_access_details import details, events, references
from tests.unit.gateway.formats.test_patches import fhirpath_patch, operation
from tests.unit.gateway.place import observation, place_in
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.writes.test_overlay_write import ANN, FIRST, bundle, send

pytestmark = pytest.mark.slow

AMEND = [{"op": "replace", "path": "/status", "value": "amended"}]
HIDDEN = {"meta": FIRST["meta"] | HIV["meta"]}
XML = "application/fhir+xml"


def numbered(kind, number, **more):
    return {"resourceType": kind, "status": "final", "identifier": [{"value": number}], **more}


def to(name):
    return {"reference": name}


def stored(place, name):
    return place.behind.records[tuple(name.split("/"))].resource


def reads(*urls):
    return [{"request": {"method": "GET", "url": url}} for url in urls]


def responses(answer):
    assert answer.status_code == 200, answer.text
    return [(one["response"]["status"][:3], one["response"].get("location")) for one in answer.json()["entry"]]


async def test_a_patch_is_checked_and_stored_like_an_update(place):
    place.patient("ann", observation("pulse", **FIRST, encounter=to("Encounter/gone")), observation("virus", **HIDDEN))
    place.patient("ben")
    place.consent("ann")
    refused = [
        ([{"op": "replace", "path": "/subject/reference", "value": "Patient/ben"}], 422),
        ([{"op": "add", "path": "/hasMember", "value": [to("Observation/virus")]}], 422),
        ([{"op": "replace", "path": "/id", "value": "virus"}], 400),
    ]
    for patch, status in refused:
        assert (await send(place, "PATCH", "Observation/pulse", patch)).status_code == status
    hidden, missing = [await send(place, "PATCH", f"Observation/{name}", AMEND) for name in ("virus", "none")]
    assert (hidden.status_code, hidden.text) == (404, missing.text)
    assert (await send(place, "PATCH", "Observation/pulse", AMEND, **{"If-Match": 'W/"7"'})).status_code == 412
    answer = await send(place, "PATCH", "Observation?patient=ann&code=8867-4", AMEND)
    assert (answer.json()["status"], answer.headers["etag"]) == ("amended", 'W/"2"')
    assert [one["if-match"] for one in place.behind.headers if "if-match" in one] == ['W/"1"']
    binary = {"resourceType": "Binary", "contentType": "application/json-patch+json"}
    binary["data"] = b64encode(json.dumps(AMEND).encode()).decode()
    for patch in (binary, fhirpath_patch(operation("replace", "status", {"valueCode": "cancelled"}))):
        assert responses(await send(place, "POST", "", bundle(("PATCH", "Observation/pulse", patch))))[0][0] == "200"
    assert stored(place, "Observation/pulse")["status"] == "cancelled"


async def test_a_conditional_update_needs_one_match_and_no_hidden_one(place):
    virus = numbered("Observation", "7", id="virus", **HIDDEN)
    place.patient("ann")
    place.consent("ann")
    result, path, statuses = numbered("Observation", "7", **ANN), "Observation?identifier=7", []

    async def put():
        statuses.append((await send(place, "PUT", path, result)).status_code)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(put)
        nursery.start_soon(put)
    place.behind.put(virus | ANN)
    await put()
    assert (sorted(statuses), stored(place, "Observation/virus")) == ([200, 201, 409], virus | ANN)
    assert (await send(place, "PUT", path, result | {"id": "other"})).status_code == 400
    assert (await send(place, "PUT", "Observation?identifier=8", result | HIV)).status_code == 403
    for query in ("", "identifier=", "identifier=7&_count=1", "identifier=7&encounter.status=finished", "colour=red"):
        assert (await send(place, "PUT", f"Observation?{query}", result)).status_code == 400, query
    local = {"system": f"{place.running.upstream.base}/numbers", "value": "9"}  # It is no address of a record.
    place.behind.put(result | {"id": "local", "identifier": [local], **FIRST})
    assert (await send(place, "PATCH", f"Observation?identifier={local['system']}|9", AMEND)).status_code == 200
    place.behind.put(result | {"id": "twin"})
    assert (await send(place, "PUT", path, result)).status_code == 412
    assert sum(kind == "Observation" for kind, _ in place.behind.records) == 4


async def test_a_conditional_reference_leads_to_one_visible_record(place):
    place.patient("ann", numbered("Encounter", "open", id="open"), numbered("Encounter", "secret", id="s", **HIDDEN))
    place.behind.put(numbered("Patient", "M1", id="ann"))
    place.behind.put(numbered("Practitioner", "D1", id="doc"))
    place.consent("ann")

    async def create(visit):
        about = {"subject": to("Patient?identifier=M1"), "performer": [to("Practitioner?identifier=D1")]}
        body = observation("x", encounter=to(f"Encounter?identifier={visit}"), **about)
        return await send(place, "POST", "Observation", body)

    made, hidden, missing = [await create(visit) for visit in ("open", "secret", "none")]
    targets = [made.json()[name] for name in ("subject", "encounter", "performer")]
    assert targets == [to("Patient/ann"), to("Encounter/open"), [to("Practitioner/doc")]]
    assert (hidden.status_code, hidden.text) == (422, missing.text)


@pytest.mark.smoke
async def test_a_repeated_transaction_with_conditions_stores_nothing_twice(tmp_path):
    async with place_in(tmp_path, rules=3, parameters={"default_policy": "basic-normal"}) as place:
        visit = numbered("Encounter", "V1", subject=to("Patient?identifier=M1"))
        result = numbered("Observation", "R1", subject=to("urn:uuid:0"), encounter=to("urn:uuid:1"))
        sent = bundle(
            ("PUT", "Patient?identifier=M1", numbered("Patient", "M1")),
            ("POST", "Encounter", visit),
            ("PUT", "Observation?identifier=R1&encounter=urn:uuid:1", result),
            ("POST", "Provenance", {"resourceType": "Provenance", "target": [to("urn:uuid:2")]}),
        )
        sent["entry"][1]["request"]["ifNoneExist"] = "identifier=V1"
        first, second = [responses(await send(place, "POST", "", sent)) for _ in "12"]
        assert [status for status, _ in first + second] == ["201"] * 4 + ["200"] * 3 + ["201"]
        patient, encounter, made, _ = names = [name for _, name in first]
        assert [name for _, name in second[:3]] == names[:3]
        assert [stored(place, made)[name] for name in ("subject", "encounter")] == [to(patient), to(encounter)]
        assert (await place.get(second[3][1])).json()["target"] == [to(made)]
        sent["entry"].append(sent["entry"][2])
        assert (await send(place, "POST", "", sent)).status_code == 400


async def test_a_transaction_can_read_and_a_failed_read_fails_it_unless_it_has_written(place):
    place.patient("ann", observation("pulse", **FIRST), observation("virus", **HIDDEN))
    place.consent("ann")
    sent = bundle()
    answer = await send(
        place, "POST", "", sent | {"entry": reads("Patient/ann", "Observation?patient=ann&_format=xml")}
    )
    patient, found = (one["resource"] for one in answer.json()["entry"])
    assert (answer.json()["type"], patient["id"], found["total"]) == ("transaction-response", "ann", 1)
    assert (
        await send(place, "POST", "", sent | {"entry": reads("Patient/ann", "Observation/virus")})
    ).status_code == 404
    update = bundle(("PUT", "Observation/pulse", observation("pulse", status="amended", **ANN)))["entry"]
    mixed = await send(place, "POST", "", sent | {"entry": reads("Observation/pulse", "Observation/virus") + update})
    assert [status for status, _ in responses(mixed)] == ["200", "404", "200"]
    assert mixed.json()["entry"][0]["resource"]["status"] == "amended"


@pytest.mark.parametrize("checks_references", [True, False])
async def test_a_record_is_deleted_only_if_nothing_is_exposed_by_that(tmp_path, checks_references):
    settings = {"types": ["Observation", "Encounter", "Media"], "server_checks_references": checks_references}
    async with place_in(tmp_path, delete=settings) as place:
        diagnosis = {"resourceType": "Condition", "id": "c", "encounter": to("Encounter/visit"), **HIDDEN}
        photo = {"resourceType": "Media", "id": "photo", "content": {"url": "Binary/b"}, **FIRST}
        pulses = [observation(name, **FIRST) for name in ("a", "b", "c", "listed")]
        listing = {"resourceType": "List", "id": "l", "entry": [{"item": to("Observation/listed")}]}
        visit, virus = numbered("Encounter", "1", id="visit", **FIRST), observation("virus", **HIDDEN)
        place.patient("ann", *pulses, virus, diagnosis, visit, photo, listing)
        place.consent("ann")

        async def statuses(*paths):
            return [(await send(place, "DELETE", path, {})).status_code for path in paths]

        partly = await statuses("Observation/a", "Observation/virus", "Observation/none", "Condition/c")
        assert partly == [403 if checks_references else 200, 404, 404, 405]
        place.consent("ann", scope=Scope(labels=None))
        assert await statuses("Observation/virus", "Encounter/visit", "Media/photo", "Observation/listed") == [409] * 4
        assert await statuses("Observation?patient=ann&_id=b", "Observation/b") == [200, 404]
        assert responses(await send(place, "POST", "", bundle(("DELETE", "Observation/c", {}))))[0][0] == "200"
        left = {name for kind, name in place.behind.records if kind == "Observation"}
        assert left == {"virus", "listed", *"a" * checks_references}
        deletions = [
            one for one in await events(place, as_patient=True) if one["action"] == "D" and one["outcome"] == "0"
        ]
        assert {name for one in deletions for name in references(one)} >= {"Observation/b", "Observation/c"}
        assert "update" not in map(action_of, await details(place))


async def test_an_unknown_order_number_is_accepted_from_whoever_learns_nothing_by_it(place):
    place.patient("ann")
    place.consent("ann")
    place.staff("dr-weber,physician,", "lab,clerk,")
    result = observation("x", basedOn=[{"identifier": {"system": "urn:orders", "value": "1"}}], **ANN)
    assert (await send(place, "POST", "Observation", result)).status_code == 422
    for scope, status in (("system/Observation.c", 201), ("system/*.cr", 422)):
        assert (await send(place, "POST", "Observation", result, **place.token("lab", scope))).status_code == status
    place.consent("ann", scope=Scope(labels=None))
    assert (await send(place, "POST", "Observation", result)).status_code == 201


@pytest.fixture
async def maintained(tmp_path):
    async with place_in(tmp_path, directory_writes=MAINTAINABLE) as place:
        yield place


async def test_by_default_only_a_slot_can_be_booked_and_refusals_name_their_setting(place):
    place.patient("ann", observation("pulse", **FIRST))
    place.consent("ann")
    slot = {"resourceType": "Slot", "id": "nine", "status": "free", "start": "2027-02-03T09:00:00Z", **FIRST}
    place.behind.put(slot)
    closed = [
        *(("POST", kind, numbered(kind, "1")) for kind in ("Practitioner", "Device", "Slot")),
        ("POST", "", bundle(("POST", "Medication", numbered("Medication", "1")))),
        ("PUT", "Slot/nine", slot | {"start": "2027-02-03T10:00:00Z"}),
        ("PUT", "Slot/nine", slot | HIDDEN),
        ("PUT", "Slot?_id=none", slot),
    ]
    for request in closed:
        answer = await send(place, *request)
        assert (answer.status_code, "overlay.directory_writes" in answer.text) == (405, True), request
    assert (await send(place, "PUT", "Slot/nine", slot | {"status": "busy"})).status_code == 200
    for request in (("DELETE", "Observation/pulse", {}), ("POST", "", bundle(("DELETE", "Observation/pulse", {})))):
        assert (
            '"Observation" to overlay.delete.types'
            in (await send(place, *request)).json()["issue"][0]["details"]["text"]
        )
    assert "overlay.delete" not in (await send(place, "DELETE", "Patient/ann", {})).text


async def test_an_update_loses_no_label_by_accident(place):
    place.patient("ann", numbered("Observation", "7", id="virus", **HIDDEN))
    place.consent("ann", scope=Scope(labels=None))
    from_a_feed = numbered("Observation", "7", id="virus", **ANN)
    for path in ("Observation/virus", "Observation?identifier=7"):
        assert (await send(place, "PUT", path, from_a_feed)).status_code == 200
        assert stored(place, "Observation/virus")["meta"]["security"] == HIV["meta"]["security"]
    for match in ('W/"2"', "*"):  # The conditional update was a repeat, and made no version.
        assert (await send(place, "PUT", "Observation/virus", from_a_feed | FIRST, **{"If-Match": match})).is_success
        assert stored(place, "Observation/virus")["meta"]["security"] == HIV["meta"]["security"]
    part = (await place.get("Observation/virus?_elements=subject")).json()
    assert (await send(place, "PUT", "Observation/virus", part)).status_code == 422
    removal = [{"op": "remove", "path": "/meta/security"}]
    assert "security" not in (await send(place, "PATCH", "Observation/virus", removal)).json()["meta"]


async def test_a_resent_document_keeps_its_label(place):
    letter = {"resourceType": "DocumentReference", "id": "letter", "status": "current", **ANN}
    label = [{"coding": HIV["meta"]["security"]}]
    place.patient("ann", letter | FIRST | {"securityLabel": label})
    place.consent("ann", scope=Scope(labels=None))
    for _ in range(2):  # The second time, the feed sends the reply that it got.
        answer = await send(place, "PUT", "DocumentReference/letter", letter)
        assert answer.status_code == 200
        assert stored(place, "DocumentReference/letter")["securityLabel"] == label
        letter = answer.json()


async def test_a_patch_tells_nothing_to_a_token_that_cannot_read(place):
    place.patient("ann", observation("pulse", status="final", **FIRST))
    place.consent("ann")
    for scope in ("user/Observation.u", "user/Observation.u user/Observation.rs?category=laboratory"):
        guesses = ([{"op": "test", "path": "/status", "value": one}] for one in ("final", "amended"))
        right, wrong = [
            await send(place, "PATCH", "Observation/pulse", one, **place.token(scope=scope)) for one in guesses
        ]
        assert (right.status_code, right.text) == (404, wrong.text)


async def test_a_reference_does_not_open_a_labelled_record_of_the_directory(place):
    def prescription(drug, **more):
        return {"resourceType": "MedicationRequest", "medicationReference": to(f"Medication/{drug}"), **more}

    place.patient("ann")
    place.patient("ben", prescription("for-ben", id="rx"))
    place.consent("ann", scope=Scope(labels=None))
    restricted = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
    for name in ("for-ben", "new"):
        place.behind.put({"resourceType": "Medication", "id": name, "meta": {"security": [restricted]}})
    own = place.token("ann", "patient/*.cruds", fhirUser="Patient/ann")
    for drug, token, status in (("for-ben", {}, 422), ("for-ben", own, 422), ("new", own, 422), ("new", {}, 201)):
        answer = await send(place, "POST", "MedicationRequest", prescription(drug, **ANN), **token)
        assert answer.status_code == status, drug
    assert (await place.get("Medication/for-ben")).status_code == 404


async def test_a_reference_to_a_new_entry_never_reaches_a_stored_record_with_its_id(tmp_path):
    async with place_in(tmp_path, versioned_locations=True) as place:
        place.patient("ann", numbered("Encounter", "old", id="1"))
        place.consent("ann")
        for base in ("", "https://app.example/fhir/"):
            visit, result = numbered("Encounter", "new", **ANN), observation("x", encounter=to("Encounter/1"), **ANN)
            sent = bundle(("POST", "Encounter", visit), ("POST", "Observation", result))
            for entry, name in zip(sent["entry"], ("Encounter/1", "Observation/x"), strict=True):
                entry["fullUrl"] = base + name
            names = [name.split("/_history/") for _, name in responses(await send(place, "POST", "", sent))]
            assert [version for _, version in names] == ["1", "1"]
            assert stored(place, names[1][0])["encounter"] == to(names[0][0]) != to("Encounter/1")
        assert (await send(place, "POST", "Encounter", visit)).headers["location"].endswith("/_history/1")


async def test_a_new_entry_is_also_named_by_its_own_id(place):
    place.patient("ann", numbered("Encounter", "old", id="1"))
    place.consent("ann")
    result = created(observation("x", encounter=to("Encounter/1"), **ANN), "urn:uuid:1")
    for number, (more, files) in enumerate(
        [
            ({}, []),
            ({}, provide(b"scan")["entry"]),
            ({"fullUrl": "https://app.example/fhir/Encounter/1"}, []),
            ({"request": {"method": "PUT", "url": "Encounter?identifier=3"}}, []),
        ]
    ):
        visit = created(numbered("Encounter", str(number), id="1", **ANN), "") | more
        (_, new), (_, name), *_ = responses(
            await send(place, "POST", "", bundle() | {"entry": [visit, result, *files]})
        )
        assert stored(place, name)["encounter"] == to(new) != to("Encounter/1")
    copy = created(numbered("Encounter", "copy", id="1", partOf=to("Encounter/1"), **ANN), "")
    ((_, name),) = responses(await send(place, "POST", "", bundle() | {"entry": [copy]}))
    assert stored(place, name)["partOf"] == to("Encounter/1")


async def test_the_directory_can_be_changed_unless_that_would_lift_a_label(maintained):
    place = maintained
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    ritonavir = {
        "coding": [{"system": "http://www.nlm.nih.gov/research/umls/rxnorm", "code": "152970", "display": "ritonavir"}]
    }
    role = {"resourceType": "PractitionerRole", "id": "role", "practitioner": to("Practitioner/a"), **FIRST}
    for one in (numbered("Medication", "1", id="drug", code=ritonavir, **FIRST), role):
        place.behind.put(one)
    place.behind.put({"resourceType": "Location", "id": "ward", **HIDDEN})
    for kind in ("Practitioner", "Device"):
        made = [await send(place, "PUT", f"{kind}?identifier=1", numbered(kind, "1")) for _ in "12"]
        assert [one.status_code for one in made] == [201, 200], kind
    changes = [
        ("Medication/drug", "code"),
        ("Medication/drug", "identifier"),
        ("PractitionerRole/role", "practitioner"),
    ]
    for path, element in changes:
        assert (await send(place, "PATCH", path, [{"op": "remove", "path": f"/{element}"}])).status_code == 409
    assert (await send(place, "PATCH", "Medication/drug", AMEND)).status_code == 200
    assert (await send(place, "PUT", "Location/ward", {"resourceType": "Location", "id": "ward"})).status_code == 404
    about = numbered("Location", "2", extension=[{"url": "urn:bed", "valueReference": to("Observation/pulse")}])
    assert (await send(place, "POST", "Location", about)).status_code == 422
    own = place.token("ann", "patient/*.cruds", fhirUser="Patient/ann")
    assert (await send(place, "POST", "Location", numbered("Location", "2"), **own)).status_code == 403


async def test_xml_and_the_older_media_types_go_in_and_out(place):
    place.patient("ann", observation("odd", colour="red"))
    place.consent("ann")
    body = (
        '<Observation xmlns="http://hl7.org/fhir"><status value="amended"/><subject><reference value="Patient/ann"/>'
        '</subject><valueQuantity><value value="1.50"/></valueQuantity></Observation>'
    )
    headers = place.token(scope="user/*.cruds") | {"Content-Type": XML, "X-Request-Id": "r-1"}

    async def create(content, **more):
        return await place.http.post(f"{place.url}/Observation", content=content, headers=headers | more)

    for made in (await create(body), await create(gzip.compress(body.encode()), **{"Content-Encoding": "gzip"})):
        assert (made.status_code, made.headers["content-type"], made.headers["x-request-id"]) == (201, XML, "r-1")
        assert '<value value="1.50"/>' in made.text and made.headers["content-location"].endswith("/_history/1")
    refused = await create('<!DOCTYPE a [<!ENTITY b "c">]>' + body)
    assert (refused.status_code, json.loads(to_json(refused.content))["resourceType"]) == (400, "OperationOutcome")
    assert (await create(gzip.compress(bytes(2**24 + 1)), **{"Content-Encoding": "gzip"})).status_code == 413
    page = json.loads(to_json((await place.get("Observation?patient=ann&status=amended&_count=1&_format=xml")).content))
    following = await place.get(page["link"][1]["url"].removeprefix(f"{place.url}/"))
    assert following.headers["content-type"] == XML
    for media_type in ("application/json+fhir", "application/xml+fhir"):
        assert (await place.get("Patient/ann", accept=media_type)).headers["content-type"] == media_type
    for path, status in (("metadata", 200), ("Observation/odd", 406), ("Observation/none", 404)):
        answer = await place.get(path, accept=XML)
        assert (answer.status_code, answer.headers["content-type"]) == (status, XML)


async def test_a_vault_takes_patches_and_reads_but_no_conditions(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(observation("pulse", **ANN))
        place.hospital.ward.chain.tick()
        found = await place.ask("POST", "", bundle() | {"entry": reads("Observation?patient=ann")})
        assert found.json()["entry"][0]["resource"]["total"] == 1
        assert (await place.ask("PATCH", "Observation/pulse", AMEND)).json()["status"] == "amended"
        assert (await place.ask("PUT", "Observation?code=1", observation("pulse", **ANN))).status_code == 400
        assert (await place.ask("DELETE", "Observation/pulse")).status_code == 405
