"""A gateway stops dead at each step of a lease. tests/processes/hospital/test_leases.py does the same with SIGKILL."""

from pathlib import Path

import httpx2
import pytest
import trio

from p2pledger.gateway.serve import public_app
from p2pledger.gateway.wiring import GatewaySetup, open_gateway
from p2pledger.records.audit.leases import check_leases
from tests.unit.gateway.lease_steps import STEPS, stop_at
from tests.unit.gateway.place import DEFAULT_LEASES, Place, observation, place_in

pytestmark = pytest.mark.slow


@pytest.mark.usefixtures("each_database")
async def test_after_a_crash_at_any_step_the_log_proves_every_record_that_was_shown(tmp_path: Path) -> None:
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3) as place:
        setup, counts = place.setup, set()
        for number, step in enumerate(STEPS):
            name = f"p{number}"
            patient = place.patient(name, observation(name))
            place.consent(name)
            shown = await read_until(step, place, setup, name)
            await place.running.lease_closer.close_ended()  # This gateway has been running beside the dead one.
            await place.running.details.send()
            leases = check_leases(place.log(name), await place.running.directory.custodian.details(patient.did))
            assert len(place.log(name)) == 2 * len(leases) and all(one.proof == "proven" for one in leases), step
            assert shown <= {record for lease in leases for one in lease.answers for record in one.records}, step
            counts.add((len(leases), len(shown)))
        assert counts == {(0, 0), (1, 0), (1, 1), (1, 2)}


async def read_until(step: str, place: Place, setup: GatewaySetup, name: str) -> set[str]:
    """Take a new gateway through a lease until it stops at this step. Return the records that it has shown."""
    shown = set[str]()
    with pytest.MonkeyPatch.context() as patch, trio.CancelScope() as life:

        async def stop() -> None:
            life.cancel()
            await trio.sleep_forever()

        stop_at(step, stop, patch.setattr)
        async with open_gateway(setup) as running:
            await running.enrolment_tried.wait()
            async with httpx2.AsyncClient(transport=httpx2.ASGITransport(public_app(setup, running))) as http:
                for record in (f"Patient/{name}", f"Observation/{name}"):
                    assert (await http.get(f"{place.url}/{record}", headers=place.token())).status_code == 200
                    shown.add(record)
            await running.details.send()
            await running.lease_closer.close_all()
    assert life.cancelled_caught, f"{step} was never reached"
    return shown
