"""`$summary` gives an International Patient Summary of what the reader may see, and never claims that there is none."""

import json
from pathlib import Path
from typing import Any

import pytest

from p2pledger.gateway.api.responses.ips import COMPOSITION_PROFILE
from p2pledger.gateway.r4 import SHARED_TYPES
from p2pledger.gateway.upstream.client import Upstream
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_merged_chart import cut_off
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.two_hospitals import lakeside, person
from tests.unit.gateway.vaults import ANN, vault_place

pytestmark = pytest.mark.slow
PROBLEMS, ALLERGIES, MEDICATION = "11450-4", "48765-2", "10160-0"
DIRECTIVES, RESULTS = "42348-3", "30954-2"


def condition(name: str, status: str = "active", **more: Any) -> dict[str, Any]:
    clinical = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/condition-clinical", "code": status}]}
    return {"resourceType": "Condition", "id": name, "clinicalStatus": clinical, "code": {"text": name}, **more}


def prescription(medication: str) -> dict[str, Any]:
    order = {"status": "active", "intent": "order", "medicationReference": {"reference": medication}}
    return {"resourceType": "MedicationRequest", "id": "1", **order}


def sections(document: dict[str, Any]) -> dict[str, dict[str, Any]]:
    assert document.get("type") == "document", document
    return {one["code"]["coding"][0]["code"]: one for one in document["entry"][0]["resource"]["section"]}


def listed(section: dict[str, Any]) -> list[str]:
    return [one["reference"] for one in section.get("entry", ())]


async def test_a_summary_has_the_current_records_of_both_hospitals(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each names its source, a medication comes with its prescription, and a source that fails is named."""
    async with lakeside(place) as lake:
        place.patient("17", prescription("Medication/9"), condition("virus", **HIV))
        place.behind.put({"resourceType": "Medication", "id": "9", "code": {"text": "Warfarin <5 mg> & more"}})
        lake.patient("ann", condition("asthma"), condition("cold", "resolved"))
        place.behind.put(person("17", "756.1"))
        lake.behind.put(person("ann", "756.1"))
        assert (await lake.get("Patient/ann/$summary")).status_code == 403
        place.consent("17", to=lake.home)
        lake.consent("ann")
        answer = await lake.get(f"Patient/ann/$summary?profile={COMPOSITION_PROFILE}")
        found = sections(answer.json())
        assert (listed(found[PROBLEMS]), listed(found[MEDICATION])) == (
            ["Condition/asthma"],
            ["MedicationRequest/at-city.1"],
        )
        assert (
            "Warfarin &lt;5 mg&gt; &amp; more</td><td>active</td><td></td><td>City" in found[MEDICATION]["text"]["div"]
        )
        assert f"{lake.url}/Medication/at-city.9" in [one["fullUrl"] for one in answer.json()["entry"]]
        assert "virus" not in answer.text
        assert (await lake.get("Patient/ann/$summary?profile=urn:other")).status_code == 400
        cut_off(monkeypatch)
        for section in sections((await lake.get("Patient/ann/$summary")).json()).values():
            assert "Records of City may be missing" in section["text"]["div"]
            assert listed(section) or section["emptyReason"]["coding"][0]["code"] == "unavailable"


async def test_a_summary_from_a_vault_resolves_the_references_of_the_ingested_bundle(tmp_path: Path) -> None:
    drug, about = "0a3c9f0e-58d1-4c6b-9d57-2f1a0c7be111", {"subject": {"reference": "Patient/ann"}}
    async with vault_place(tmp_path) as place:
        await place.take(
            person("ann", "756.1"),
            condition("asthma", **about),
            {"resourceType": "Medication", "id": drug, "code": {"text": "Warfarin"}},
            prescription(f"urn:uuid:{drug}") | about,
        )
        document = (await place.ask("GET", "Patient/ann/$summary")).json()
        found = sections(document)
        allergies = ids(await place.ask("GET", "AllergyIntolerance?patient=ann"))
        assert "Condition/asthma" in listed(found[PROBLEMS]) and allergies
        assert set(listed(found[ALLERGIES])) == {f"AllergyIntolerance/{one}" for one in allergies}
        assert "Warfarin" in found[MEDICATION]["text"]["div"] and '"reference": "urn:' not in json.dumps(document)
        narrow = sections((await place.ask("GET", "Patient/ann/$summary", scope="user/Patient.rs")).json())
        assert listed(narrow[PROBLEMS]) == [] and "token does not allow" in narrow[PROBLEMS]["text"]["div"]


def consent(name: str, scope: str, **more: Any) -> dict[str, Any]:
    coded = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/consentscope", "code": scope}]}
    about = {"patient": {"reference": "Patient/17"}}
    return {"resourceType": "Consent", "id": name, "status": "active", "scope": coded, **about, **more}


async def test_an_advance_directive_reaches_another_hospital_and_a_privacy_consent_does_not(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with lakeside(place) as lake:
        place.patient("17", condition("asthma"))
        lake.patient("ann")
        restricted = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}]}
        for one in consent("dnr", "adr"), consent("secret", "patient-privacy"), consent("kept", "adr", meta=restricted):
            place.behind.put(one)
        place.behind.put(person("17", "756.1"))
        lake.behind.put(person("ann", "756.1"))
        place.consent("17", to=lake.home)
        lake.consent("ann")
        assert listed(sections((await lake.get("Patient/ann/$summary")).json())[DIRECTIVES]) == ["Consent/at-city.dnr"]
        everything = await lake.get("Patient/ann/$everything?_type=Consent")
        assert (ids(everything)[0], everything.json()["total"]) == ("at-city.dnr", 1)

        monkeypatch.setattr("p2pledger.gateway.operations.member_requests.SHARED_TYPES", SHARED_TYPES - {"Consent"})
        found = sections((await lake.get("Patient/ann/$summary")).json())
        assert listed(found[PROBLEMS]) == ["Condition/at-city.asthma"]
        assert "Advance directives are not included" in found[DIRECTIVES]["text"]["div"]


async def test_frequent_tests_do_not_push_an_older_one_out(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2pledger.gateway.operations.summary_results.PAGE_MAX", 4)
    gases = [
        observation(f"gas{at}", "2744-1", effectiveDateTime=f"2024-02-{at + 1:02}", valueInteger=7) for at in range(28)
    ]
    place.patient("ann", observation("inr", "6301-6", effectiveDateTime="2024-01-01", valueInteger=8), *gases)
    place.consent("ann")
    results = sections((await place.get("Patient/ann/$summary")).json())[RESULTS]
    assert listed(results) == ["Observation/gas27", "Observation/inr"]
    assert "may be missing" not in results["text"]["div"]
    monkeypatch.setattr("p2pledger.gateway.operations.summary_results._EXCLUDED_MAX", 0)
    assert "may be missing" in sections((await place.get("Patient/ann/$summary")).json())[RESULTS]["text"]["div"]


async def test_a_vault_serves_a_transaction_whose_entries_have_other_ids_or_none(tmp_path: Path) -> None:
    about = {"patient": {"reference": "Patient/ann"}}
    drugs = {"urn:uuid:1": {"id": "m17", "code": {"text": "Insulin"}}, "urn:uuid:2": {"code": {"text": "Warfarin"}}}
    records = [
        person("ann", "756.1"),
        *({"resourceType": "AllergyIntolerance", "code": {"text": one}, **about} for one in ("Latex", "Iodine")),
        *(prescription(one) | {"id": one[-1], "subject": about["patient"]} for one in drugs),
    ]
    entries = [{"fullUrl": url, "resource": {"resourceType": "Medication", **one}} for url, one in drugs.items()]
    bundle = {"resourceType": "Bundle", "type": "collection", "entry": [*({"resource": x} for x in records), *entries]}
    async with vault_place(tmp_path, sample=False) as place:
        await place.custodian.take_in(json.dumps(bundle).encode(), [ANN])
        found = sections((await place.ask("GET", "Patient/ann/$summary")).json())
        assert all(one in found[MEDICATION]["text"]["div"] for one in ("Insulin", "Warfarin"))
        assert all(one in found[ALLERGIES]["text"]["div"] for one in ("Latex", "Iodine"))
        assert (await place.ask("GET", listed(found[ALLERGIES])[0])).status_code == 200
        included = (await place.ask("GET", "MedicationRequest?patient=ann&_include=MedicationRequest:medication")).text
        assert "Insulin" in included and "Warfarin" in included
        assert (await place.ask("GET", "Patient/ann/$everything?_typeFilter=Flag?status=active")).status_code == 400


async def test_everything_filters_single_types_on_every_page(place: Place) -> None:
    orders = ({"resourceType": "ServiceRequest", "id": one, "status": one} for one in ("active", "completed"))
    place.patient("ann", condition("asthma"), *orders)
    place.consent("ann")
    search = "Patient/ann/$everything?_type=Condition,ServiceRequest&_typeFilter="
    first = (await place.get(f"{search}ServiceRequest?status=active&_count=1")).json()
    links = {one["relation"]: one["url"] for one in first["link"]}
    second = await place.get(f"Patient/ann/$everything?{links['next'].partition('?')[2]}")
    assert (first["total"], ids(second)[0], "_typeFilter" in links["self"]) == (2, "active", True)
    for refused in "Flag", "Nothing?status=a", "ServiceRequest?subject.name=A", "Task?status=a&_typeFilter=Task?code=b":
        assert (await place.get(search + refused)).status_code == 400, refused


async def test_everything_refuses_a_filter_that_would_not_be_applied(place: Place, monkeypatch) -> None:
    place.patient("ann")
    place.consent("ann")
    listed = [{"type": one} for one in ("Patient", "Condition", "Medication")]
    listed.append({"type": "Task", "searchParam": [{"name": one, "type": "token"} for one in ("patient", "status")]})

    async def capabilities(_):
        return {"rest": [{"mode": "server", "resource": listed}]}

    monkeypatch.setattr(Upstream, "capabilities", capabilities)
    filters = {
        "Task?status=a,b": 200,
        "Task?status=a,Condition?code=b": 400,
        "Task?code=a": 400,
        "Medication?code=a": 400,
    }
    for one, status in filters.items():
        assert (await place.get(f"Patient/ann/$everything?_typeFilter={one}")).status_code == status, one
