"""Whoever breaks the glass from another house leaves the reason with the patient's custodian."""

from dataclasses import replace
from pathlib import Path

import pytest

from p2pledger.health.records.commitments import SALT_BYTES
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.wallet.consents import request_access
from tests.support.client.readers import PHYSICIAN, Ward
from tests.support.custodian.stage import PARTNER, STRANGER, StagedCustodian
from tests.support.health.world import NOTES, PID

pytestmark = pytest.mark.slow


async def test_partners_hand_in_the_reason_that_the_chain_has_once_and_read_none(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    hospital, salt = StagedCustodian(Ward(tmp_path), tmp_path), bytes(SALT_BYTES)
    chain, why = hospital.ward.chain, {"purpose": "BTG", "reason": b"a fall", "scope_salt": salt}
    request = request_access(PHYSICIAN, chain.chain, pid=PID, compartments=[NOTES], not_after_ms=2**50, **why)
    chain.run(chain.signed(PHYSICIAN.signing, request))
    chain.tick()
    slip = AccessStatement(request.access_id, salt, (), "a fall")
    async with hospital.open(STRANGER) as service:
        with pytest.raises(Rejected, match="gateways"):
            await service.keep_slip(slip.access_id, slip.dump())
    async with hospital.open(PARTNER) as service:
        await service.keep_slip(slip.access_id, slip.dump())
        await service.keep_slip(slip.access_id, slip.dump() + " ")
        with pytest.raises(Rejected) as refused:
            await service.keep_slip(slip.access_id, replace(slip, reason="a crash").dump())
        assert refused.value.code is Code.E_COMMIT_MISMATCH
        with pytest.raises(Rejected, match="gateways"):
            await service.slips(PID)
    async with hospital.open() as service:
        assert await service.slips(PID) == (slip.dump(),)
