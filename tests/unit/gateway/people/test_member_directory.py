"""What the gateway learns of its hospital while it runs."""

from dataclasses import replace
from pathlib import Path

import pytest

from p2pledger.gateway.labels.handles import CompartmentHandles
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.health.identity.membership import OrganisationKeyRotate
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from tests.support.client.readers import Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import BERG
from tests.support.ledger.ledger import hash32, id16, key

pytestmark = pytest.mark.slow


async def test_staff_is_enrolled_with_the_organisations_current_key(tmp_path: Path) -> None:
    """The genesis has its first one."""
    tmp_path.chmod(0o700)
    hospital, new = StagedCustodian(Ward(tmp_path), tmp_path), key("Berg's next")
    hospital.staff("dr-weber,physician,,")
    rotate = OrganisationKeyRotate(AccountKey(new.public), hash32("box"))
    assert hospital.ward.chain.submit(BERG, rotate, cosigners=[new]) == Code.OK
    hospital.ward.chain.tick()
    hospital.wallet = replace(hospital.wallet, account=new)
    async with hospital.open() as custodian:
        keys, marking = (
            StaffKeys(bytes(32), id16("Berg")),
            CompartmentHandles(custodian.organisation, custodian.handles),
        )
        directory = MemberDirectory(
            custodian, AccountKey(BERG.public), hospital.ledger, keys, marking, "urn:berg:patients"
        )
        person = keys.of("https://login.berg.example", "dr-weber")
        assert (await directory.staff.enrol(person, "dr-weber", bytes(32))).did == person.did
        assert await directory.cosigner("dr-weber").account() == new.public
