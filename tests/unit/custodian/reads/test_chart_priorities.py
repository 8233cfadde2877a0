"""A vault lists alerts and the latest value of each test whatever their age, and says what references mean."""

import json

import pytest

from p2pledger.primitives.errors import Rejected
from p2pledger.records.wire.custodian_wire import SummaryPageReply
from p2pledger.records.wire.service import Caller
from p2pledger.records.wire.summary_wire import (
    ALERT,
    LATEST,
    ListPriorities,
    ListSummaryPage,
    PrioritiesReply,
    RecordWindow,
)
from tests.support.client.readers import PHYSICIAN
from tests.support.custodian.stage import GATEWAY, STRANGER
from tests.support.health.world import PID
from tests.unit.gateway.vaults import ANN, vault_place

pytestmark = pytest.mark.slow
ABOUT = {"subject": {"reference": "Patient/ann"}}
RESTRICTED = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
INSULIN = "urn:uuid:0b7f6a52-31c4-4c58-9d7e-5a1f0c2e8b11"


def result(name, test, time, **more):
    fields = {"status": "final", "code": {"text": test}, "effectiveDateTime": time, "valueInteger": 1, **ABOUT, **more}
    return {"resourceType": "Observation", "id": name, **fields}


async def page(service, *classes, may_defer=False):
    windows = tuple(RecordWindow((name,), (), 0, 50) for name in classes)
    question = ListSummaryPage(PHYSICIAN.organisation, PID, "TREAT", windows, may_defer)
    return await service.links.ask(service.address, question, SummaryPageReply, PHYSICIAN.signing)


async def test_an_old_result_or_alert_is_listed_and_a_hidden_one_displaces_nothing(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(
            {"resourceType": "Patient", "id": "ann"},
            {"resourceType": "Flag", "id": "airway", "code": {"text": "Airway"}, "period": {"start": "1999"}, **ABOUT},
            {"resourceType": "ServiceRequest", "id": "blood", "doNotPerform": True, **ABOUT},
            {"resourceType": "ServiceRequest", "id": "scan", **ABOUT},
            result("inr", "INR", "2020-01-01"),
            result("wrong", "INR", "2021-01-01", status="entered-in-error"),
            result("hidden", "INR", "2022-01-01", meta={"security": [RESTRICTED]}),
            result("earlier", "pH", "2024-01-01T09:00:00+02:00"),
            result("later", "pH", "2024-01-01T08:00:00Z"),
        )
        service, reply = place.custodian, await page(place.custodian, ALERT, LATEST)
        names = {one.ref: one.name for one in reply.origins}
        assert [[names[ref] for ref in one.records] for one in reply.windows] == [["airway", "blood"], ["later", "inr"]]
        assert {one.coverage for one in reply.windows} == {"limited"}
        own = await service.links.ask(service.address, ListPriorities(PID), PrioritiesReply, GATEWAY)
        assert (len(own.alerts), [names.get(ref, "hidden") for ref in own.latest]) == (2, ["hidden", "later"])
        with pytest.raises(Rejected):
            await place.hospital.dispatcher.answer(Caller(STRANGER.public, None), ListPriorities(PID))


async def test_a_page_says_what_the_references_of_a_bundle_mean_until_the_record_is_erased(tmp_path):
    order = {"resourceType": "MedicationRequest", "id": "1", "medicationReference": {"reference": INSULIN}, **ABOUT}
    entries = [
        {"fullUrl": "https://fhir.example/r4/Patient/ann", "resource": {"resourceType": "Patient", "id": "ann"}},
        {"fullUrl": "https://fhir.example/r4/MedicationRequest/1", "resource": order},
        {"fullUrl": INSULIN, "resource": {"resourceType": "Medication", "code": {"text": "Insulin glargine"}}},
    ]
    async with vault_place(tmp_path, sample=False) as place:
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": entries}
        await place.custodian.take_in(json.dumps(bundle).encode(), [ANN])
        prescribed, drug = sorted((await page(place.custodian, "medication")).origins, key=lambda one: not one.links)
        assert (prescribed.server, prescribed.links) == ("fhir.example/r4", ((INSULIN, f"Medication/{drug.name}"),))
        (manifest,) = place.hospital.ward.vault.chart(PID)
        assert manifest.without([drug.ref.index]).links == manifest.links
        assert manifest.without([prescribed.ref.index]).links == {}


async def test_the_allergies_do_not_wait_while_a_long_chart_is_decrypted(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pledger.custodian.reads.chart_priorities._AT_ONCE_MAX", 2)
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(
            {"resourceType": "Patient", "id": "ann"},
            {"resourceType": "AllergyIntolerance", "id": "latex", "patient": ABOUT["subject"]},
            {"resourceType": "Flag", "id": "airway", "code": {"text": "Airway"}, **ABOUT},
            {"resourceType": "ServiceRequest", "id": "blood", "doNotPerform": True, **ABOUT},
            result("inr", "INR", "2020-01-01"),
        )

        async def listed(*classes):
            reply = await page(place.custodian, *classes, may_defer=True)
            return [(len(one.records), one.has_more) for one in reply.windows]

        assert await listed("allergy", ALERT, LATEST) == [(1, False), (1, True), (0, True)]
        assert await listed(ALERT, LATEST) == [(2, False), (1, False)]
        assert await listed("allergy", ALERT, LATEST) == [(1, False), (2, False), (1, False)]
