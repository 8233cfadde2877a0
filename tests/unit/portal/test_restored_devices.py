"""A restore that brings an older staff list back does not open the consoles to somebody who has left."""

from types import SimpleNamespace

import pytest

from p2pledger.custodian.staff.registration import Staff
from p2pledger.health.identity.directory import IdentityResume
from p2pledger.primitives.errors import Rejected
from tests.unit.gateway.people.test_naming import did_of, later
from tests.unit.gateway.people.test_restored_patients import Restorable
from tests.unit.gateway.place import observation
from tests.unit.portal.test_meeting_patients import call
from tests.unit.portal.test_staff_server import consoles_in

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_left", [True, False])
async def test_an_ended_device_stays_ended_and_only_those_who_stayed_admit_another(tmp_path, has_left):
    async with consoles_in(tmp_path) as consoles:
        place, devices, file = consoles.place, consoles.routes.devices, consoles.place.folder / "staff.csv"
        member, employer = Restorable(SimpleNamespace(place=place), tmp_path), devices._employer

        async def admits(device):
            await consoles.offer(browser := await consoles.signed_in("dr-weber"), device)
            return (await call(browser, device, "shift")).is_success and consoles.may_act(device)

        file.write_text("subject,role,until,emergency\ndr-weber,physician,,ward\n")
        place.patient("ann", observation("pulse"))
        await place.get("Observation?patient=ann")
        old = consoles.new_key()
        assert await admits(old)
        member.back_up()
        if has_left:
            file.write_text("subject,role,until\nclerk,clerk,\n")
            assert await Staff(employer.ledger, employer.wallet, employer.tables, file).check() == 1
        await devices.end("dr-weber", old.account, "")
        later(place)
        file.write_text("")
        member.restore(is_whole_home=True)
        member.compare()
        with pytest.raises(Rejected, match="not approved"):
            await devices.require_approved("dr-weber", old.account, "physician")
        assert await admits(consoles.new_key()) != has_left
        if has_left:
            await employer.ledger().submit(IdentityResume(did_of(place, "dr-weber")))
            assert await admits(consoles.new_key())
