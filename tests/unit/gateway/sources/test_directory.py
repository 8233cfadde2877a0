"""A labelled directory record is served only with a visible record that refers to it, and is logged with it."""

import pytest

from p2pledger.gateway.sources.directory import UNKNOWN_LABELS
from p2pledger.wallet.consents import EVERYTHING
from tests.unit.gateway.disclosure.test_access_details import details
from tests.unit.gateway.place import ids
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.two_hospitals import entries, lakeside, person

pytestmark = pytest.mark.slow
MADE = {"resourceType": "Medication", "id": "made", "code": {"text": "mixed for one patient"}, **HIV}
ZIDOVUDINE = {"coding": [{"system": "http://www.whocc.no/atc", "code": "J05AF01"}]}
PRESCRIPTION = {
    "resourceType": "MedicationRequest",
    "id": "rx",
    "status": "active",
    "medicationReference": {"reference": "Medication/made"},
}
WITH_DRUGS = "MedicationRequest?patient=ann&_include=MedicationRequest:medication"


async def logged(place, name):
    return {one.partition("/_history")[0] for detail in await details(place, name) for one in detail.records}


async def test_a_search_lists_the_formulary_but_no_record_with_a_security_label(place):
    place.patient("ann", PRESCRIPTION)
    place.consent("ann", scope=EVERYTHING)
    about_ann = {"contained": [{**PRESCRIPTION, "subject": {"reference": "Patient/ann"}}]}
    for one in (MADE, {"resourceType": "Medication", "id": "stock", "code": ZIDOVUDINE}):
        place.behind.put(one)
    place.behind.put({"resourceType": "Medication", "id": "hers", **about_ann})
    found = await place.get("Medication")
    assert (ids(found), found.json()["total"]) == (["stock"], 1)


async def test_it_is_decided_and_logged_with_its_prescription(place):
    place.patient("ann", PRESCRIPTION)
    place.patient("ben")
    place.behind.put(MADE)
    place.consent("ann")
    assert [(await place.get(one)).status_code for one in ("Medication/made", "Medication/made/_history/1")] == [
        404
    ] * 2
    card = place.consent("ann", scope=EVERYTHING)
    assert (await place.get("Medication/made")).status_code == 200
    assert await logged(place, "ann") == {"Medication/made"}
    assert ids(await place.get(WITH_DRUGS)) == ["rx", "made"]
    assert ids(await place.get("Medication?_id=made")) == ["made"]
    as_ben = place.token("ben", "patient/*.rs", fhirUser="Patient/ben")
    assert (await place.get("Medication/made", **as_ben)).status_code == 404
    place.revoke("ann", card)
    assert (await place.get("Medication/made")).status_code == 404
    assert ids(await place.get("Medication?_id=made")) == []


async def test_a_labelled_practitioner_can_be_read_only_while_a_visible_record_names_her(place):
    visit = {"resourceType": "Encounter", "id": "visit", "status": "finished"}
    place.patient("ann", {**visit, "participant": [{"individual": {"reference": "Practitioner/secret"}}]})
    place.behind.put({"resourceType": "Practitioner", "id": "secret", **HIV})
    place.consent("ann")
    assert "secret" in ids(await place.get("Patient/ann/$everything"))
    assert (await place.get("Practitioner/secret")).status_code == 200
    place.behind.put({**visit, "subject": {"reference": "Patient/ann"}})
    assert (await place.get("Practitioner/secret")).status_code == 404


async def test_another_members_medication_ends_with_the_consent(place):
    async with lakeside(place) as lake:
        place.patient("17", PRESCRIPTION)
        lake.patient("ann")
        for hospital, name in ((place, "17"), (lake, "ann")):
            hospital.behind.put(person(name, "1234"))
        place.behind.put(MADE)
        lake.consent("ann")
        card = place.consent("17", scope=EVERYTHING, to=lake.home)
        assert "at-city.made" in [one["id"] for one in entries(await lake.get(WITH_DRUGS), "include")]
        assert await logged(place, "17") == {"MedicationRequest/rx", "Medication/made"}
        assert (await lake.get("Medication/at-city.made")).status_code == 200
        place.revoke("17", card)
        assert (await lake.get("Medication/at-city.made")).status_code == 404


async def test_a_code_is_no_label_and_an_unknown_label_is_not_applied_in_silence(place):
    psychiatry = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}]}
    place.behind.put({"resourceType": "Organization", "id": "clinic", "type": [psychiatry]})
    place.behind.put({"resourceType": "Organization", "id": "secret", **HIV})
    place.behind.put(
        {"resourceType": "Location", "id": "ward", "meta": {"security": [{"system": "urn:x", "code": "a"}]}}
    )
    clinics, wards = await place.get("Organization"), await place.get("Location")
    assert (ids(clinics), UNKNOWN_LABELS in clinics.text) == (["clinic"], False)
    assert (wards.json()["total"], UNKNOWN_LABELS in wards.text) == (0, True)


async def test_a_person_who_contains_a_patients_record_is_not_served(place):
    visit = {"resourceType": "Encounter", "id": "visit", "status": "finished"}
    place.patient("ann", {**visit, "participant": [{"individual": {"reference": "Practitioner/doctor"}}]})
    inside = {**PRESCRIPTION, "subject": {"reference": "Patient/ann"}, **HIV}
    place.behind.put({"resourceType": "Practitioner", "id": "doctor", "contained": [inside]})
    place.consent("ann")
    assert sorted(ids(await place.get("Patient/ann/$everything"))) == ["ann", "visit"]


async def test_an_outdated_location_does_not_hide_a_record(place):
    place.behind.put(MADE)
    for name in ("ann", "ben"):
        place.patient(name, {**PRESCRIPTION, "id": f"for-{name}"})
        place.consent(name, scope=EVERYTHING)
        await place.get(f"MedicationRequest?patient={name}")
    del place.behind.records["MedicationRequest", "for-ben"]
    assert (await place.get("Medication/made")).status_code == 200
