"""No document is filed under somebody whom it contradicts, and no submission is stored twice."""

import json
from base64 import b64encode

import pytest

from tests.support.mhd import locations, provide
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.writes.test_everyday_writes import stored, to
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import ANN, FIRST, send

pytestmark = pytest.mark.slow

NUMBER = {"system": "urn:oid:2.999.7", "value": "1001"}
INSURANCE = {"system": "urn:oid:2.999.8", "value": "K5"}
RECORD_NUMBER = NUMBER | {
    "type": {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]}
}
HER = {"resourceType": "Patient", "id": "ann", "identifier": [RECORD_NUMBER, INSURANCE], "birthDate": "1980-03-14"}


def letter(number="1001", born="19800314", root="2.999.7"):
    return f"""<ClinicalDocument xmlns="urn:hl7-org:v3" xmlns:unused="urn:hl7 CDA.xsd"><recordTarget><patientRole>
      <id root="{root}" extension="{number}"/><patient><birthTime value="{born}"/></patient>
      </patientRole></recordTarget></ClinicalDocument>""".encode()


def fhir_document(patient):
    entries = [{"resource": {"resourceType": "Composition", **ANN}}, {"resource": patient}]
    return json.dumps({"resourceType": "Bundle", "type": "document", "entry": entries}).encode()


def attached(data):
    attachment = {"contentType": "text/xml", "data": b64encode(data).decode()}
    return {"resourceType": "DocumentReference", "status": "current", "content": [{"attachment": attachment}], **ANN}


async def check_letters(ask):
    insured_anew = HER | {"identifier": [NUMBER, INSURANCE | {"value": "K6"}]}
    twin = HER | {"identifier": [NUMBER | {"value": "1002"}, INSURANCE]}
    others = (HER | {"birthDate": "1955"}, twin, insured_anew | {"birthDate": "1980"})
    for data in (letter("1002"), letter(born="19550102"), *map(fhir_document, others)):
        for answer in (await ask("POST", "DocumentReference", attached(data)), await ask("POST", "", provide(data))):
            assert (answer.status_code, "XDSPatientIdDoesNotMatch" in answer.text) == (422, True)
    for data in (letter("77", root="2.999.9"), fhir_document(HER), fhir_document(insured_anew), letter()):
        made = await ask("POST", "DocumentReference", attached(data))
        assert made.status_code == 201
    return made.json()


async def test_a_letter_about_somebody_else_is_refused_however_it_is_sent(place):
    misfiled = attached(letter("1002")) | FIRST | {"id": "misfiled"}
    place.patient("ann", misfiled)
    place.behind.put(HER)
    place.consent("ann")
    own = await check_letters(lambda *request: send(place, *request))
    assert (
        await send(place, "PUT", f"DocumentReference/{own['id']}", own | attached(letter("1002")))
    ).status_code == 422
    file = provide(letter("1002"))["entry"][2]["resource"]
    uploaded = await send(place, "POST", "Binary", file, **{"Content-Type": "application/fhir+json"})
    pointing = own | {"content": [{"attachment": {"url": uploaded.headers["location"]}}]}
    assert "XDSPatientIdDoesNotMatch" in (await send(place, "POST", "DocumentReference", pointing)).text
    assert (
        await send(place, "PUT", "DocumentReference/misfiled", misfiled | {"status": "entered-in-error"})
    ).is_success


async def test_a_vault_refuses_a_letter_about_somebody_else_and_a_second_copy(tmp_path, monkeypatch):
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(HER)
        own = await check_letters(place.ask)
        place.hospital.ward.chain.tick()
        changed = await place.ask("PUT", f"DocumentReference/{own['id']}", own | attached(letter("1002")))
        assert "XDSPatientIdDoesNotMatch" in changed.text
        sent = provide(letter())
        assert locations(await place.ask("POST", "", sent)) == locations(await place.ask("POST", "", sent))
        assert "XDSDuplicateUniqueId" in (await place.ask("POST", "", provide(letter(), date="2022-03-06"))).text
        monkeypatch.setattr("p2pledger.gateway.writes.vault_files._ROOM", 0)  # Every file is stored in parts.
        assert "XDSPatientIdDoesNotMatch" in (await place.ask("POST", "", provide(letter("1002"), name="2"))).text


async def test_a_repeated_submission_gets_the_first_answer_and_a_changed_one_is_refused(place):
    place.patient("ann")
    place.behind.put(HER)
    place.consent("ann")

    async def twice(sent, **token):
        first, before = locations(await send(place, "POST", "", sent, **token)), dict(place.behind.records)
        assert (locations(await send(place, "POST", "", sent, **token)), place.behind.records) == (first, before)
        return first[1]

    first = await twice(provide(b"first"))
    await twice(provide(b"second", name="2", relatesTo=[{"code": "replaces", "target": to(first)}]))
    await twice(secret := provide(b"secret", name="3", **HIV), **program(place))
    for sent in (secret, provide(b"first", **HIV), provide(b"first", description="other")):
        assert "XDSDuplicateUniqueIdInRegistry" in (await send(place, "POST", "", sent)).text
    assert "XDSNonIdenticalHash" in (await send(place, "POST", "", provide(b"other"))).text
    by_number = provide(b"fourth", name="4")
    for entry in by_number["entry"][:2]:
        entry["resource"]["subject"] = {"identifier": NUMBER}
    assert stored(place, await twice(by_number))["subject"] == {"identifier": NUMBER, "reference": "Patient/ann"}
    alone = await send(place, "POST", "DocumentReference", attached(b"x") | {"subject": {"identifier": NUMBER}})
    assert (alone.status_code, "only by an identifier" in alone.text) == (422, True)
