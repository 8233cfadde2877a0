"""What the gateway learns of its house while it runs."""

from dataclasses import replace
from pathlib import Path

import pytest

from p2pledger.gateway.labels.handles import CompartmentHandles
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.health.identity.membership import OrganisationKeyRotate
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from tests.unit.client.readers import Ward
from tests.unit.custodian.stage import House
from tests.unit.execution.ledger import hash32, id16, key
from tests.unit.health.world import BERG


@pytest.mark.slow
async def test_staff_is_enrolled_by_the_key_that_the_house_has_now(tmp_path: Path) -> None:
    """The genesis has its first one."""
    tmp_path.chmod(0o700)
    house, new = House(Ward(tmp_path), tmp_path), key("Berg's next")
    house.staff("dr-weber,physician,,")
    rotate = OrganisationKeyRotate(AccountKey(new.public), hash32("box"))
    assert house.ward.chain.submit(BERG, rotate, cosigners=[new]) == Code.OK
    house.ward.chain.tick()
    house.wallet = replace(house.wallet, account=new)
    async with house.open() as office:
        keys, marking = StaffKeys(bytes(32), id16("Berg")), CompartmentHandles(office.organisation, office.handles)
        directory = MemberDirectory(office, AccountKey(BERG.public), house.ledger, keys, marking, "urn:berg:patients")
        persona = keys.of("https://login.berg.example", "dr-weber")
        assert (await directory.enrol(persona, "dr-weber", bytes(32))).did == persona.did
        assert await directory.cosigner("dr-weber").account() == new.public
