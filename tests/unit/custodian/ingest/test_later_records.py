"""Records that were taken in under the founding members stay within reach when others vote (P18, F-09, F-12)."""

from pathlib import Path

import pytest

from p2pledger.records import standalone_verify
from p2pledger.records.patient_export import own_batches, write_export
from p2pledger.records.reader import read_records
from tests.support.client.moving import MovingChain
from tests.support.client.nodes import HonestNode, client_of
from tests.support.client.readers import PATIENT_BOX, Ward
from tests.support.health.world import PATIENT, PID

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def ward(tmp_path_factory: pytest.TempPathFactory) -> Ward:
    folder, chain = tmp_path_factory.mktemp("ward"), MovingChain()
    folder.chmod(0o700)
    ward = Ward(folder, chain)
    ward.consent(ward.chart.of_classes("allergy"))
    chain.move(2)
    return ward


async def test_a_physician_reads_with_shares_of_members_who_have_left(ward: Ward) -> None:
    """Until others hold the key, who held it releases."""
    async with ward.reader(ward.holders()) as ledger:
        ticket = await ward.allowed(ledger, ward.chart.of_classes("allergy"))
        read = await read_records(ledger, ward.own, ticket)
        assert (len(read.records), read.blamed) == (7, ())
        assert ledger.epochs.charters.newest.epoch == 2


async def test_a_patient_takes_everything_along(ward: Ward, tmp_path: Path) -> None:
    """Each batch is proven by members whom the script gets to know first."""
    batches = own_batches(ward.vault.store, PID, [PATIENT_BOX])
    ward.chain.tick()
    async with client_of(ward.chain, [HonestNode(ward.chain)], PATIENT) as ledger:
        assert await write_export(ledger, tmp_path / "export", PID, batches) == 182
    said = standalone_verify.verify(tmp_path / "export", ward.chain.chain, shows_log=True)
    assert said.startswith("verified: 182 records in 1 batches")
