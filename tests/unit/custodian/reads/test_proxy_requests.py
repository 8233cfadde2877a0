"""A proxy in the portal gets from the vault what her powers cover, and nothing else."""

from types import SimpleNamespace

import pytest

from p2pledger.custodian.reads.proxy_requests import ProxyRequests
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.fhir.compartments import CLASSES
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.connection import open_vault
from p2pledger.records.wire.custodian_wire import CardsReply, ListCards
from p2pledger.records.wire.portal_wire import KeepReaderNote, ReaderNote, ReaderNotesReply
from p2pledger.records.wire.proxy_wire import (
    DraftProxyRead,
    DuplicatesReply,
    ListDuplicatesAsProxy,
    ListNotesAsProxy,
    ListProxyChanges,
    ProxyChangesReply,
    ProxyReadReply,
)
from p2pledger.records.wire.summary_wire import LATEST, RecordWindow
from p2pledger.records.wire.wire import Done
from tests.support.client.chain import Chain
from tests.support.client.readers import Ward
from tests.support.custodian.stage import STRANGER, StagedCustodian
from tests.support.health.guarded import AUNT, BROTHER, Guarded
from tests.support.health.world import BERG, DAY_MS, DOCTOR, FOREVER_MS, PATIENT, PID, opening
from tests.support.ledger.ledger import hash32, id16, key

CARER, READ = id16("doctor"), DraftProxyRead(PID, (RecordWindow(tuple(CLASSES), (), 0, 1_024),))
HERS, THEIRS = (ReaderNote(id16(name), opening("person", CARER), None) for name in ("hers", "theirs"))


@pytest.mark.slow
async def test_each_request_needs_its_power_and_a_limit_hides_records_and_names(tmp_path):
    ward = Ward(tmp_path, Chain(4), person="Eboni_Brekke")
    chain, normal = ward.chain, {one.ref for one in ward.chart.entries if not one.labels}

    def signs(key, *operations):
        assert chain.submit(key, *operations) == Code.OK
        chain.tick()

    def appoints(*powers):
        signs(PATIENT, ProxyGrant(PID, CARER, "attorney", powers, 0, FOREVER_MS, hash32("deed")))

    async def ask(request, kind, key=DOCTOR):
        async with open_vault(service.address, key, chain.chain) as vault:
            return await vault.ask(request, kind)

    async def is_refused(request, kind, key=DOCTOR):
        with pytest.raises(Rejected) as refusal:
            await ask(request, kind, key)
        return refusal.value.code is Code.E_ROLE

    async def readable():
        reply = await ask(READ, ProxyReadReply)
        assert {(one.request.pid, one.request.purpose) for one in reply.accesses} == {(PID, "PWATRNY")}
        return {ref for one in reply.accesses for ref in one.scope}, reply.windows[0][2]

    signs(PATIENT, chain.consent(consent_id=HERS.consent_id))
    async with StagedCustodian(ward, tmp_path).open() as service:
        await ask(KeepReaderNote(PID, HERS), Done, PATIENT)
        assert await is_refused(READ, ProxyReadReply) and await is_refused(READ, ProxyReadReply, STRANGER)
        assert await is_refused(ListDuplicatesAsProxy(PID), DuplicatesReply)
        appoints("read")
        assert (await ask(ListDuplicatesAsProxy(PID), DuplicatesReply)).pids == ()
        assert await readable() == (set(ward.chart.refs), "full")
        assert await is_refused(ListNotesAsProxy(PID), ReaderNotesReply)
        assert await is_refused(KeepReaderNote(PID, HERS), Done)
        signs(PATIENT, ProxyRevoke(PID, CARER))
        assert await is_refused(READ, ProxyReadReply)

        appoints("read", "consent")
        signs(DOCTOR, chain.consent(consent_id=THEIRS.consent_id, capacity="proxy"))
        await ask(KeepReaderNote(PID, THEIRS), Done)
        assert (await ask(ListNotesAsProxy(PID), ReaderNotesReply)).notes == (HERS, THEIRS)
        signs(PATIENT, ProxyLimit(PID, CARER, "withheld"))
        assert await readable() == (normal, "limited") and normal < set(ward.chart.refs)
        latest = await ask(DraftProxyRead(PID, (RecordWindow((LATEST,), (), 0, 500),)), ProxyReadReply)
        assert set() < set(latest.windows[0][0]) == {one.ref for one in latest.origins} <= normal
        assert (await ask(ListNotesAsProxy(PID), ReaderNotesReply)).notes == (THEIRS,)
        assert await is_refused(ListCards(PID), CardsReply)
        assert await is_refused(ListProxyChanges(id16("Tal")), ProxyChangesReply)


async def test_a_proxy_whose_key_is_frozen_does_not_act_until_that_ends():
    guarded, father = Guarded(), id16("father")
    world = guarded.world
    world.register("father", "patient", BERG, "Berg")
    assert (
        world.submit(key("father"), ProxyGrant(father, PID, "attorney", ("read",), 0, FOREVER_MS, hash32("deed")))
        == Code.OK
    )

    async def current(name):
        return world.state.get(name)

    ledger = SimpleNamespace(current=current, time=SimpleNamespace(now_ms=lambda: world.now_ms))
    requests = ProxyRequests(lambda: ledger, SimpleNamespace(organisation=id16("Berg")), None, None, None)
    assert guarded.freeze(AUNT, BROTHER, until_ms=world.now_ms + DAY_MS) == Code.OK
    assert await requests.acting(father, PATIENT.public, "read") is None
    world.now_ms += DAY_MS
    assert (await requests.acting(father, PATIENT.public, "read"))[0].did == PID
