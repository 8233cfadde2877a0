"""A user whom the provider deactivates loses access within seconds: at the gateway, on the chain and in the console."""

from pathlib import Path

import pytest
import trio

from p2pledger.custodian.staff import list_file as staff_file
from p2pledger.custodian.staff.registration import Staff
from p2pledger.health.identity import directory
from tests.unit.custodian.scim.provider import DEACTIVATE, Provider
from tests.unit.gateway.place import DEFAULT_LEASES, ids, observation, place_in
from tests.unit.portal.test_staff_server import consoles_in

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(staff_file, "PUSH_POLL_S", 0.02)


async def _until(holds) -> None:
    with trio.fail_after(30):  # The checks that run once a minute would be too late.
        while not holds():
            await trio.sleep(0.02)


async def test_a_lease_does_not_outlast_a_deactivation(tmp_path: Path) -> None:
    """Not even while the chain is stalled. Afterwards the chain suspends the person, also if the file is unusable."""
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3) as place, trio.open_nursery() as nursery:
        provider = Provider(place.tables, place.folder / "staff.csv")
        user = provider.user("dr-new", "physician")
        place.patient("ann", observation("pulse"))
        place.consent("ann")
        for _ in range(2):
            assert ids(await place.get("Observation?patient=ann", "dr-new")) == ["pulse"]
        assert len(place.log("ann")) == 1, "the second read was under the lease"
        account = place.setup.staff_keys().of(place.issuer.url, "dr-new").account
        place.node.is_stuck = True
        provider.patch(user, DEACTIVATE)
        place.chain.now_ms += 2_000
        assert (await place.get("Observation?patient=ann", "dr-new")).status_code == 403
        place.node.is_stuck = False
        provider.staff_list.write_text("")
        ledger = place.running.ledger.as_account(place.organisation.account)
        staff = Staff(lambda: ledger, lambda: place.organisation, place.tables, provider.staff_list)
        assert directory.may_act(account, place.chain.state)
        nursery.start_soon(staff.suspend_deactivated_always)
        await _until(lambda: not directory.may_act(account, place.chain.state))
        nursery.cancel_scope.cancel()


async def test_a_console_session_and_its_device_end(tmp_path: Path) -> None:
    """An operator's session ends too, although operators are not on the staff list."""
    async with consoles_in(tmp_path) as consoles, trio.open_nursery() as nursery:
        provider = Provider(consoles.place.tables, consoles.place.folder / "staff.csv")
        users = [provider.user(name) for name in ("dr-weber", "root")]
        (doctor, device), operator = await consoles.approved("dr-weber"), await consoles.signed_in("root")
        nursery.start_soon(consoles.routes.devices.check_always)
        assert (await operator.post("/staff/devices")).status_code == 200
        for user in users:
            provider.patch(user, DEACTIVATE)
        assert (await doctor.post("/staff/me")).status_code == 401
        assert (await operator.post("/staff/devices")).status_code == 401
        await _until(lambda: not consoles.may_act(device))
        nursery.cancel_scope.cancel()
