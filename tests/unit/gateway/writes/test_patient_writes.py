"""What a patient's own app writes is marked as hers, and replaces none of the hospital's records."""

import json

import pytest

from p2pledger.health.fhir.authorship import PATIENT_REPORTED
from tests.unit.gateway.place import observation
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.writes.test_everyday_writes import AMEND, stored
from tests.unit.gateway.writes.test_overlay_write import ANN, send

pytestmark = pytest.mark.slow

BY_PATIENT, BY_STAFF = ({"system": "urn:p2pledger:writer", "code": one} for one in ("patient", "staff"))
HERS = [PATIENT_REPORTED, BY_PATIENT]


def transaction(method, url, resource):
    entry = {"request": {"method": method, "url": url}, "resource": resource}
    return {"resourceType": "Bundle", "type": "transaction", "entry": [entry]}


async def test_she_changes_only_what_she_wrote_and_staff_have_not_changed(place):
    place.patient("ann", observation("told", meta={"versionId": "1", "tag": [PATIENT_REPORTED]}))
    place.consent("ann")
    own = place.token("ann", "patient/*.cruds", fhirUser="Patient/ann")

    async def creates(tags, **token):
        made = await send(place, "POST", "Observation", observation("x", **ANN, meta={"tag": tags}), **token)
        return made.headers["location"].removeprefix(f"{place.url}/")

    async def changes(path):
        body = observation(path.split("/")[1], **ANN, meta={"tag": HERS})
        requests = [("PUT", path, body), ("PATCH", path, AMEND), ("POST", "", transaction("PUT", path, body))]
        return [(await send(place, *one, **own)).status_code for one in requests]

    hers, copied = await creates([BY_STAFF], **own), await creates(HERS)
    assert stored(place, hers)["meta"]["tag"] == HERS
    assert await changes(hers) == [200] * 3
    assert (await send(place, "PATCH", hers, [{"op": "remove", "path": "/meta/tag"}], **own)).status_code == 200
    assert stored(place, hers)["meta"]["tag"] == HERS
    assert (await send(place, "PATCH", hers, AMEND)).status_code == 200
    assert stored(place, hers)["meta"]["tag"] == [PATIENT_REPORTED, BY_STAFF]
    place.behind.put(observation("both", **ANN, meta={"versionId": "1", "tag": [*HERS, BY_STAFF]}))
    for path in ("Observation/told", "Observation/both", copied, hers):
        assert await changes(path) == [403] * 3

    made = await send(place, "POST", "", transaction("POST", "Observation", observation("x", **ANN)), **own)
    name = made.json()["entry"][0]["response"]["location"].split("/_history")[0]
    assert stored(place, name)["meta"]["tag"] == HERS
    assert (await send(place, "POST", "Observation", observation("x", **ANN, meta=[]), **own)).status_code == 400


async def test_in_a_vault_her_copy_of_a_hospitals_record_is_a_record_of_its_own(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        body, token = observation("x", **ANN), place.issuer.token("ann", "patient/*.cruds", fhirUser="Patient/ann")
        own = {"Authorization": f"Bearer {token}"}

        async def sends(method, path, body):
            return await place.http.request(method, f"{place.url}/{path}", headers=own, content=json.dumps(body))

        theirs = (await place.ask("POST", "Observation", body)).json()["id"]
        hers = (await sends("POST", "Observation", body)).json()["id"]
        place.hospital.ward.chain.tick()
        found = [one["resource"] for one in (await place.ask("GET", "Observation?patient=ann")).json()["entry"]]
        records = {one["id"]: one for one in found if one["resourceType"] == "Observation"}
        assert {name: one["meta"].get("tag") for name, one in records.items()} == {theirs: None, hers: HERS}
        assert (await sends("PUT", f"Observation/{theirs}", records[theirs])).status_code == 403
