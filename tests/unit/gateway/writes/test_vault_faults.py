"""A feed drops a message that gets a 4xx, so a vault answers a fault of its own with 503."""

import pytest

from p2pledger.records.version_history import last_versions
from tests.support.health.world import PID
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_everyday_writes import AMEND

pytestmark = pytest.mark.slow
FEED = {"who": "feed", "scope": "system/*.cu"}
WRITES = [
    ("POST", "Observation", finding("new")),
    ("PUT", "Observation/k", finding("k", "71 kg")),
    ("PATCH", "Observation/k?patient=ann", AMEND),
]


@pytest.fixture
async def place(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await place.take(finding("k"))
        yield place


async def test_writes_wait_for_the_label_files_to_be_corrected(place, tmp_path):
    (tmp_path / "labels").mkdir()
    for name, text in (("lab.csv", "https://x.example/lab,VL2,HVI\n"), ("ask", "#!/bin/sh\nexit 1\n")):
        (path := tmp_path / "labels" / name).write_text(text)
        path.chmod(0o700)
        for write in WRITES:
            answer = await place.ask(*write, **FEED)
            assert (answer.status_code, "label tables" in answer.text) == (503, True), (name, write, answer.text)
        path.unlink()
    assert [(await place.ask(*write, **FEED)).status_code for write in WRITES] == [201, 200, 200]


async def test_writes_wait_for_a_lost_record_to_be_repaired(place):
    vault = place.hospital.ward.vault
    ((_, entry),) = last_versions(vault.chart(PID))
    vault.store.delete(entry.object)
    assert [(await place.ask(*write, **FEED)).status_code for write in WRITES[1:]] == [503, 503]
    name = (await place.ask(*WRITES[0], **FEED)).json()["id"]
    vault.store.delete(next(one.batch_id for one, x in last_versions(vault.chart(PID)) if x.fhir_id == name))
    answer = await place.ask(*WRITES[0], **FEED)
    assert (answer.status_code, "vault repair --restore" in answer.text) == (503, True)
