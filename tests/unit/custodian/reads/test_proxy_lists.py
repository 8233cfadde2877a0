"""The custodian service lists no sensitive record for a limited proxy, or for a reader whom they have permitted."""

import pytest

from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.primitives.errors import Code
from p2pledger.records.wire.custodian_wire import ChangedReply, ListAllowed, ListChanged
from tests.support.client.chain import Chain
from tests.support.client.readers import PHYSICIAN, Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import DOCTOR, FOREVER_MS, PATIENT, PID
from tests.support.ledger.ledger import hash32

pytestmark = pytest.mark.slow


async def test_a_limit_takes_sensitive_records_out_of_lists_that_a_gateway_has_cached(tmp_path):
    ward = Ward(tmp_path, Chain(4), person="Eboni_Brekke")
    chain, stamps = ward.chain, {"PWATRNY": b"none", "TREAT": b"none"}
    attorney = ProxyGrant(PID, PHYSICIAN.did, "attorney", ("consent", "read"), 0, FOREVER_MS, hash32("deed"))
    assert chain.submit(PATIENT, attorney) == Code.OK
    assert chain.submit(DOCTOR, chain.consent(capacity="proxy", actor_commits=(), compartments=None)) == Code.OK
    normal = {one.ref for one in ward.chart.entries if not one.labels}
    assert normal < set(ward.chart.refs)

    async def listed(purpose):
        question = ListChanged(ListAllowed(PHYSICIAN.organisation, PID, purpose), stamps[purpose])
        reply = await service.links.ask(service.address, question, ChangedReply, DOCTOR)
        stamps[purpose] = reply.stamp
        return {record.ref for part in reply.allowed.parts for record in part.records}

    chain.tick()
    async with StagedCustodian(ward, tmp_path).open() as service:
        assert await listed("PWATRNY") == await listed("TREAT") == set(ward.chart.refs)
        assert chain.submit(PATIENT, ProxyLimit(PID, PHYSICIAN.did, "withheld")) == Code.OK
        chain.tick()
        assert await listed("PWATRNY") == await listed("TREAT") == normal
