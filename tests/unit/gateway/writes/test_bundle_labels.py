"""A sensitive label on a transaction or batch protects its records."""

import json
from pathlib import Path

import pytest

from p2pledger.gateway.writes.bundle_labels import with_bundle_labels
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import EVERYTHING
from tests.support.cda import cda
from tests.support.mhd import locations, provide
from tests.unit.gateway.labels.test_belonging import record, shown
from tests.unit.gateway.place import Place
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import bundle, send

NORMAL = {"meta": {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}]}}
RESULTS = "Observation?patient=ann"


def result(text, kind):
    return bundle(("POST", "Observation", record("Observation/new", code={"text": text})), kind=kind)


def texts(answer):
    found = (one["resource"] for one in answer.json()["entry"])
    return [one["code"]["text"] for one in found if one["resourceType"] == "Observation"]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["transaction", "batch"])
async def test_in_overlay_mode_the_records_are_stored_with_the_label(place: Place, kind: str) -> None:
    place.patient("ann")
    place.consent("ann")
    for sent in (result("plain", kind) | NORMAL, result("labelled", kind) | HIV):
        assert (await send(place, "POST", "", sent)).status_code == 200
    assert texts(await place.get(RESULTS)) == ["plain"]
    assert shown(await place.get("Patient?_id=ann")) == {"ann"}


@pytest.mark.slow
async def test_a_labelled_submission_hides_its_document_and_can_be_repeated(place: Place) -> None:
    place.patient("ann")
    place.consent("ann")
    first, again = [locations(await send(place, "POST", "", provide(cda()) | HIV, **program(place))) for _ in range(2)]
    assert first == again
    assert [(await place.get(one)).status_code for one in first] == [404, 404, 404]
    place.consent("ann", scope=EVERYTHING)
    assert (await place.get(first[2], Accept="text/xml")).content == cda()


@pytest.mark.slow
async def test_in_a_vault_the_records_are_stored_with_the_label(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        vault.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await vault.take(record("Condition/first"))
        for kind in ("transaction", "batch"):
            for sent in (result("plain", kind) | NORMAL, result("labelled", kind) | HIV):
                answer = await vault.ask("POST", "", sent, "feed", "system/*.cu")
                assert answer.json()["entry"][0]["response"]["status"].startswith("20")
        vault.hospital.ward.chain.tick()
        assert set(texts(await vault.ask("GET", RESULTS))) == {"plain"}


def test_only_the_patients_records_change_and_numbers_keep_their_digits():
    kinds = ("Patient", "Practitioner", "Observation")
    sent = bundle(*(("POST", one, {"resourceType": one, "value": "DIGITS"} | NORMAL) for one in kinds)) | HIV
    data = with_bundle_labels(json.dumps(sent).replace('"DIGITS"', "4.10").encode(), ())
    labels = [[one["code"] for one in entry["resource"]["meta"]["security"]] for entry in json.loads(data)["entry"]]
    assert (labels, data.count(b"4.10")) == ([["N"], ["N"], ["N", "HIV"]], 3)


def test_a_patch_is_refused_only_in_a_sensitive_bundle():
    sent = bundle(("PATCH", "Observation/1", {"resourceType": "Parameters"}))
    plain = json.dumps(sent | NORMAL).encode()
    assert with_bundle_labels(plain, ()) is plain
    with pytest.raises(RequestError) as refusal:
        with_bundle_labels(json.dumps(sent | HIV).encode(), ())
    assert refusal.value.fault.status == 422
