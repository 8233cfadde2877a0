"""A group export from HAPI's JPA server is complete, with more patients than a file and more records than a search."""

from pathlib import Path

import pytest
import trio

from p2pledger.gateway.config import LimitsSection
from p2pledger.gateway.operations.export_files import FILE_PATIENTS
from p2pledger.service.http.client import client
from tests.peers.jpa_server import Server
from tests.unit.gateway.operations.test_bulk_data import group, ids_in
from tests.unit.gateway.operations.test_export import fetch
from tests.unit.gateway.place import observation, place_in

pytestmark = [pytest.mark.system, pytest.mark.extended("peers"), pytest.mark.timeout(900)]


async def test_a_large_group_export_has_every_record_once(hapi: Server, tmp_path: Path) -> None:
    sizes = {f"member-{number}": 2 for number in range(FILE_PATIENTS + 10)} | {
        "member-0": LimitsSection().records + 100
    }
    records = [
        observation(f"{patient}-{number}", subject={"reference": f"Patient/{patient}"})
        for patient, size in sizes.items()
        for number in range(size)
    ]
    patients = [{"resourceType": "Patient", "id": patient} for patient in sizes]
    resources = [*patients, *records, group("members", *(f"Patient/{patient}" for patient in sizes))]
    for start in range(0, len(resources), 500):
        entries = [
            {"resource": one, "request": {"method": "PUT", "url": f"{one['resourceType']}/{one['id']}"}}
            for one in resources[start : start + 500]
        ]
        answer = await hapi.send("POST", "", {"resourceType": "Bundle", "type": "transaction", "entry": entries})
        assert answer.status_code == 200, answer.text
    async with place_in(tmp_path, hapi.url) as place:
        for patient in sizes:
            place.enrol(patient)
            place.consent(patient)
        status_url = (await place.get("Group/members/$export?_type=Observation")).headers["content-location"]
        while (status := await fetch(place, status_url)).status_code == 202:
            await trio.sleep(1)  # The gateway runs in this process, so polling without a pause would starve the export.
        assert status.status_code == 200, status.text
        manifest = status.json()
        assert manifest["error"] == []
        async with client(600) as place.http:  # A download checks up to 2,000 records again at the server.
            assert await ids_in(place, manifest["output"]) == sorted(one["id"] for one in records)
