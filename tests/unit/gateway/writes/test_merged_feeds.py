"""After a merge, a source names the surviving patient when it corrects a record that it filed under the duplicate."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import httpx2
import pytest

from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.primitives.errors import Code
from tests.support.health.world import BERG, PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.enrolling import hospital_in
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.ward import entries
from tests.unit.gateway.writes.test_everyday_writes import AMEND, numbered, to
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import ANN, FIRST, send

pytestmark = pytest.mark.slow
Ask = Callable[..., Awaitable[httpx2.Response]]
_ARRIVAL = to("Patient/arrival")
_RESULTS = [numbered("Observation", one, id=one, subject=_ARRIVAL, **FIRST) for one in "1234"]


async def _check(write: Ask, read: Ask) -> None:
    corrected = numbered("Observation", "1", valueString="6.9", **ANN)
    first, again = [await write("PUT", "Observation?identifier=1", corrected) for _ in range(2)]
    assert (first.status_code, again.status_code, first.headers.get("etag")) == (200, 200, again.headers.get("etag"))
    assert (await write("POST", "Observation", corrected, **{"If-None-Exist": "identifier=1"})).status_code == 200
    (found,) = entries(await read("Observation?patient=ann&identifier=1"))
    assert (found["valueString"], found["subject"]) == ("6.9", _ARRIVAL)
    by_id = corrected | {"id": "1", "valueString": "4.1"}
    assert (await write("PUT", "Observation/1", by_id | {"subject": to("Patient/ben")})).is_client_error
    assert (await write("PUT", "Observation/none", by_id | {"id": "none"})).status_code == 404
    assert (await write("PUT", "Observation/1", by_id)).status_code == 200
    assert (await write("PATCH", "Observation/1?patient=ann", AMEND)).status_code == 200
    (found,) = entries(await read("Observation?patient=ann&identifier=1"))
    assert (found["valueString"], found["status"], found["subject"]) == ("4.1", "amended", _ARRIVAL)


async def test_on_a_fhir_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=4) as hospital:
        place = hospital.place
        hospital.has("ann", "arrival", "ben")
        place.behind.put(_RESULTS[0])
        await hospital.directory("merge", "Patient/ann", "Patient/arrival")
        await _check(partial(send, place, **program(place)), place.get)


async def test_in_a_vault(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        chain = place.hospital.ward.chain
        await place.take(finding("weight"))
        await admit(place, tmp_path, "arrival", _RESULTS)
        chain.nonces[BERG.public] = max(nonce for _, nonce in chain.receipts)  # The vault service has used this key.
        assert chain.submit(BERG, PatientMerge(PID, id16("arrival"))) == Code.OK
        chain.tick()
        await _check(partial(place.ask, who="feed", scope="system/*.cu"), partial(place.ask, "GET"))
