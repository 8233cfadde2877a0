"""Records are judged and served from a replica when our own store has lost them, unless that could reveal any."""

from contextlib import asynccontextmanager

import pytest
import trio

from p2pledger.health.consent.contracts import PolicyException
from p2pledger.network.certificates import make_certificate
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import NodeId
from p2pledger.records.objects.copies import Copies
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.reader import read_records
from p2pledger.records.vault_service import VaultSource
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.service import vault_port
from tests.support.client.readers import PHYSICIAN, Ward
from tests.support.custodian.stage import HOST, VAULT, StagedCustodian
from tests.support.damage import with_last_byte_changed
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16, key

pytestmark = pytest.mark.slow
HOLDER = key("vault of Tal")


@pytest.fixture
def ward(tmp_path):
    tmp_path.chmod(0o700)
    return Ward(tmp_path)


@asynccontextmanager
async def reading_allergies(ward, folder):
    """Yield a function that reads the allergies from a vault service whose replica has a copy of everything."""
    own, copies, chain = ward.vault.store, MemoryStore(), ward.chain.chain
    for name in own.names():
        copies.put(name, own.get(name))
    keeper = Copies(NodeId(HOLDER.public), lambda owner: copies, lambda: True)

    async def answer(caller, question):
        return await keeper.answer(caller.organisation, question)

    holder = vault_port(HOLDER, make_certificate(HOLDER), chain, {NodeId(VAULT.public): id16("Berg")}, answer)
    async with trio.open_nursery() as nursery:
        address = VaultAddress("Tal", HOST, await nursery.start(holder.serve, HOST, 0), NodeId(HOLDER.public))
        hospital = StagedCustodian(ward, folder, replica_holders=[address])
        async with hospital.open() as service, ward.reader(ward.holders()) as ledger:
            (part,) = await service.allowed(PHYSICIAN, PID, "TREAT")
            ticket = await ward.allowed(ledger, ward.chart.of_classes("allergy"), declared=part.declared)
            yield lambda: read_records(ledger, VaultSource(service.address, PHYSICIAN.signing, chain), ticket)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_altered", [False, True])
async def test_a_consent_for_some_classes_needs_no_manifest_in_our_own_store(ward, tmp_path, is_altered):
    ward.consent(ward.chart.of_classes("allergy"))
    own, batch = ward.vault.store, ward.prepared.operation.batch_id
    async with reading_allergies(ward, tmp_path) as read:
        if is_altered:
            own.replace(batch, with_last_byte_changed(own.get(batch)))
        else:
            own.delete(batch)
        assert len((await read()).records) == 7


async def test_a_lost_batch_stays_closed_if_its_records_could_belong_to_a_hidden_visit(ward, tmp_path):
    shown = {entry.encounter for entry in ward.chart.of_classes("allergy").entries}
    visit = next(entry.encounter for entry in ward.chart.entries if entry.encounter and entry.encounter not in shown)
    hidden = PolicyException(encounters=(visit,))
    assert ward.chain.grant(compartments=None, actor_commits=(), exceptions=(hidden,)) == Code.OK
    ward.chain.tick()
    async with reading_allergies(ward, tmp_path) as read:
        assert len((await read()).records) == 7
        ward.vault.store.delete(ward.prepared.operation.batch_id)
        with pytest.raises(Rejected, match="E_NOT_FOUND"):
            await read()
