"""`doctor` notices a partner that would never find our patients, because it names the shared identifier differently."""

import pytest

from p2pledger.home.home import Home
from p2pledger.hospital import partner_checks
from p2pledger.records.wire.connection import open_vault
from tests.support.client.readers import Ward
from tests.support.custodian.stage import PARTNER, StagedCustodian
from tests.unit.hospital.test_setup import City

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("theirs", "failures"), [(("urn:other", "urn:nation/"), 0), (("urn:other",), 1), ((), 1)])
async def test_a_partner_must_name_one_of_our_systems(tmp_path, monkeypatch, theirs, failures):
    city, folder = City(tmp_path), tmp_path / "partner"
    city.edit('{gateway = "', '{vault = "127.0.0.1:1", gateway = "')
    folder.mkdir(0o700)
    partner = StagedCustodian(Ward(folder), folder, shared_systems=theirs)
    async with partner.open(PARTNER) as service:
        chain = partner.ward.chain.chain
        monkeypatch.setattr(partner_checks, "open_vault", lambda *_: open_vault(service.address, PARTNER, chain))
        found = await partner_checks.check_partners(Home.load(city.home, {}), None, 0)
    assert (["urn:nation" in one.remedy for one in found.findings], found.remarks) == ([True] * failures, [])
