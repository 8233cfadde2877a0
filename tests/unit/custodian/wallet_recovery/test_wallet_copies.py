"""A vault keeps a bounded number of wallet copies for each patient, and hands one to whoever knows its name."""

import pytest
from msgspec.structs import replace

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.wallet_recovery.wallet_copies import COPIES, COPIES_PER_PATIENT_MAX, WalletCopies
from p2pledger.health.identity import directory
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.wallet_wire import FetchWalletCopy, KeepWalletCopy, WalletCopyReply
from p2pledger.records.wire.wire import Done
from tests.support.client.readers import CUSTODIAN, Ward
from tests.support.custodian.stage import GATEWAY, STRANGER, StagedCustodian
from tests.support.health.world import DOCTOR, PATIENT, PID, World
from tests.support.ledger.ledger import hash32, id16


def test_copies_are_bounded_belong_to_one_patient_and_go_with_the_key(tmp_path):
    copies, ann = WalletCopies(Tables(tmp_path / "office.db", CUSTODIAN)), directory.identity_of(PID, World().state)
    names = [hash32(str(number)) for number in range(COPIES_PER_PATIENT_MAX + 1)]
    for name in (*names[:-1], names[0], names[-1]):
        copies.keep(ann, name, name)
    assert [name for name in names if copies.fetch(name) != name] == [names[1]]
    with pytest.raises(Rejected) as refusal:
        copies.keep(replace(ann, did=id16("bea")), names[0], b"hers")
    assert (refusal.value.code, copies.fetch(names[0])) == (Code.E_NOT_OWNER, names[0])
    copies.keep(replace(ann, key=hash32("new key")), names[2], b"new")
    assert dict(copies.tables.all(COPIES)) == {names[2]: b"new"}


@pytest.mark.slow
async def test_only_the_patient_stores_a_copy_and_any_key_can_fetch_it(tmp_path):
    name = hash32("passkey")
    async with StagedCustodian(Ward(tmp_path, sample=False), tmp_path).open() as service:
        await service.links.ask(service.address, KeepWalletCopy(PID, name, b"sealed"), Done, PATIENT)
        for other in (DOCTOR, STRANGER, GATEWAY):
            with pytest.raises(Rejected, match="only for its patients about themselves"):
                await service.links.ask(service.address, KeepWalletCopy(PID, name, b"spoiled"), Done, other)
        for asked, sealed in ((name, b"sealed"), (hash32("another"), None)):
            reply = await service.links.ask(service.address, FetchWalletCopy(asked), WalletCopyReply, STRANGER)
            assert reply.sealed == sealed
