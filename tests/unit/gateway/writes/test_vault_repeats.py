"""A vault confirms a repeated create only while the chart has its records as they were sent."""

import json

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import seal_manifest
from p2pledger.records.version_history import last_versions
from p2pledger.records.wire.custodian_wire import CHANGED_SINCE, ERASED_SINCE
from p2pledger.wallet.keyring import Patient
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX
from tests.support.health.world import PID
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_everyday_writes import numbered, responses, to
from tests.unit.gateway.writes.test_overlay_write import ANN, bundle

pytestmark = pytest.mark.slow
FEED = {"who": "feed", "scope": "system/*.cu"}
RESULT = numbered("Observation", "7", status="final", **ANN)


@pytest.fixture
async def place(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        yield place


def statuses(place):
    """Return the status of each Observation in the chart, by its id."""
    vault = place.hospital.ward.vault
    latest = [json.loads(vault.open_entry(*one)) for one in last_versions(vault.chart(PID))]
    return {one["id"]: one["status"] for one in latest if one["resourceType"] == "Observation"}


def erase_results(place):
    vault = place.hospital.ward.vault
    for manifest in [*vault.chart(PID)]:
        gone = [one.index for one in manifest.entries if one.resource_type == "Observation"]
        vault.erase_entries(
            manifest, gone, seal_manifest(manifest.without(gone), CUSTODIAN, Patient(PID, PATIENT_BOX.public))
        )


async def post(place):
    answer = await place.ask("POST", "Observation", RESULT, **FEED)
    assert answer.status_code == 201, answer.text
    return answer.json()["id"]


async def set_status(place, name, status):
    patch = [{"op": "replace", "path": "/status", "value": status}]
    assert (await place.ask("PATCH", f"Observation/{name}?patient=ann", patch, **FEED)).status_code == 200


async def test_a_result_that_is_filed_again_after_its_retraction_is_a_new_record(place):
    expected = {}
    for _ in range(2):
        await set_status(place, name := await post(place), "entered-in-error")
        expected[name] = "entered-in-error"
    last, retried = await post(place), await post(place)
    assert (retried, statuses(place), len(expected)) == (last, expected | {last: "final"}, 2)


async def test_a_result_that_was_corrected_or_erased_is_refused_with_the_reason(place):
    await set_status(place, name := await post(place), "amended")
    answer = await place.ask("POST", "Observation", RESULT, **FEED)
    assert (answer.status_code, "changed since" in answer.text, statuses(place)) == (409, True, {name: "amended"})
    erase_results(place)
    for request in (("POST", "Observation"), ("PUT", "Observation?identifier=7")):
        answer = await place.ask(*request, RESULT, **FEED)
        assert (answer.status_code, "erased" in answer.text, statuses(place)) == (409, True, {})


async def test_a_replayed_transaction_that_skips_its_visit_undoes_no_correction_and_no_erasure(place):
    sent = bundle(
        ("POST", "Encounter", numbered("Encounter", "V", **ANN)),
        ("POST", "Observation", RESULT | {"encounter": to("urn:uuid:0")}),
    )
    sent["entry"][0]["request"]["ifNoneExist"] = "identifier=V"
    name = responses(await place.ask("POST", "", sent, **FEED))[1][1].partition("/")[2]
    await set_status(place, name, "amended")
    assert ((await place.ask("POST", "", sent, **FEED)).status_code, statuses(place)) == (409, {name: "amended"})
    erase_results(place)
    assert ((await place.ask("POST", "", sent, **FEED)).status_code, statuses(place)) == (409, {})


async def test_a_transaction_is_not_copied_because_one_of_its_records_was_retracted(place):
    sent = bundle(("POST", "Observation", RESULT), ("POST", "Observation", finding("other")))
    first, second = (name.partition("/")[2] for _, name in responses(await place.ask("POST", "", sent, **FEED)))
    await set_status(place, first, "entered-in-error")
    assert (await place.ask("POST", "", sent, **FEED)).status_code == 409
    assert statuses(place) == {first: "entered-in-error", second: "final"}


async def test_a_create_from_before_the_upgrade_is_recognised(place, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(CustodianClient, "create", lambda self, data, patients, _: self.take_in(data, patients))
        name = await post(place)
    assert (await post(place), statuses(place)) == (name, {name: "final"})
    erase_results(place)
    assert ((await place.ask("POST", "Observation", RESULT, **FEED)).status_code, statuses(place)) == (409, {})


async def test_a_released_gateway_gets_no_false_confirmation(place):
    await place.take(finding("k"))
    await set_status(place, "k", "entered-in-error")
    with pytest.raises(Rejected, match=CHANGED_SINCE):
        await place.take(finding("k"))
    erase_results(place)
    with pytest.raises(Rejected, match=ERASED_SINCE):
        await place.take(finding("k"))
