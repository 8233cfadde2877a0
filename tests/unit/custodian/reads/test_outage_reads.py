"""While the database is down, a chart is whole, and nothing withheld is in it, although the local copy lags."""

from functools import partial
from types import SimpleNamespace

import pytest

from p2pledger.client.drafts import Draft
from p2pledger.custodian.access_log import spool
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.reads.withheld import WithheldRows
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.request_rules import is_answered_in_outages
from p2pledger.custodian.staff.registration import Staff
from p2pledger.custodian.staff.spooled_staff import SpooledStaff
from p2pledger.custodian.two_machines.copy_keeper import LAG_MS_MAX, CopyKeeper
from p2pledger.health.records.commitments import RecordRef
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.batch_index import IndexSettings
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.reader import read_records
from p2pledger.records.vault import Vault
from p2pledger.records.vault_service import VaultSource
from p2pledger.records.wire.custodian_wire import CosignEmergency
from p2pledger.records.wire.privacy_wire import AccessScope
from p2pledger.records.withheld import WithheldFile
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.store import Store
from p2pledger.wallet.consents import request_access
from tests.support.client.readers import CUSTODIAN, PHYSICIAN, Ward
from tests.support.custodian import stage
from tests.support.health.world import PID
from tests.unit.custodian.staff.test_staff import BEA, enrol

pytestmark = pytest.mark.system


def machines(tmp_path, postgres):
    server = postgres.new_store()
    for name in "ab":
        (tmp_path / name).mkdir()
    return [Tables(Location(tmp_path / name / "office.db", server, detects_restores=True), CUSTODIAN) for name in "ab"]


def cut_off(tables, monkeypatch):
    """Make every statement of one machine fail, as they do without the server."""
    check = Store._check_keys

    def fail(store):
        if store.location == tables.location:
            raise StoreUnreachable("cannot reach the database")
        check(store)

    monkeypatch.setattr(Store, "_check_keys", fail)


async def test_a_reader_gets_what_another_machine_has_added_and_not_what_it_has_withheld(
    tmp_path, postgres, monkeypatch
):
    tmp_path.chmod(0o700)
    (a, b), ward, bucket = machines(tmp_path, postgres), Ward(tmp_path, sample=False), MemoryStore()

    def vault_of(tables):
        withheld = WithheldRows(tables, WithheldFile(tables.location.file.with_name("withheld")), bucket)
        return Vault(tmp_path / "vault", CUSTODIAN.box, withheld=withheld, index=IndexSettings(tables))

    def falling_back(*arguments):
        *first, answer, gateways = arguments

        async def despite_outage(caller, question):
            work = partial(answer, caller, question)
            return await (b.despite_outage(work) if is_answered_in_outages(question) else work())

        return port(*first, despite_outage, gateways)

    port, dispatcher = stage.vault_port, stage.CustodianDispatcher
    monkeypatch.setattr(stage, "vault_port", falling_back)
    monkeypatch.setattr(stage, "CustodianDispatcher", lambda *given: dispatcher(*given[:4], b.location, *given[5:]))
    at_a, ward.vault, prepared = vault_of(a), vault_of(b), ward.prepared
    at_a.index.compare()
    b.copy.update()
    cut_off(b, monkeypatch)
    at_a.put_batch(prepared.operation.batch_id, prepared.sealed_manifest, prepared.objects)
    assert ward.chain.submit(stage.BERG, prepared.operation) == Code.OK
    allergies = ward.chart.of_classes("allergy")
    ward.consent(allergies)
    secret, *others = allergies.refs
    at_a.withheld_list.add([str(secret)])
    async with stage.StagedCustodian(ward, tmp_path).open() as client, ward.reader(ward.holders()) as ledger:
        (part,) = await client.allowed(PHYSICIAN, PID, "TREAT")
        assert part.index.refs == tuple(others)
        source = VaultSource(client.address, PHYSICIAN.signing, ward.chain.chain, client.links)
        opened = (await read_records(ledger, source, await ward.allowed(ledger, part.index))).records
        assert [one.data for one in opened] == [at_a.open_record(ref) for ref in others]
        ticket = await ward.allowed(ledger, allergies)
        with pytest.raises(Rejected, match="E_LABEL"):
            await source.fetch(ticket.access_id, ticket.salt, ticket.scope, [secret])
        assert (await client.reader(PHYSICIAN.account)).roles == ("physician",), "a gateway needs the reader's groups"
        with pytest.raises(Unavailable, match="database is unavailable"):
            await client.details(PID)


async def test_scopes_and_reasons_are_spooled_and_stored_later(tmp_path, postgres, monkeypatch):
    (a, b), why = machines(tmp_path, postgres), {"purpose": "BTG", "reason": b"a fall", "scope_salt": bytes(32)}
    request = request_access(PHYSICIAN, bytes(32), pid=PID, compartments=[bytes(16)], not_after_ms=2**50, **why)
    statement = AccessStatement(request.access_id, bytes(32), (), "a fall").dump()
    with monkeypatch.context() as outage:
        cut_off(b, outage)
        await EmergencyReasons(b).keep(statement, request)
        AccessScopes(b)._store(request.access_id, AccessScope(bytes(32), (RecordRef(bytes(16), 0),)))
        assert spool.waiting(b) == 2
    EmergencyReasons(b).store_spooled()
    AccessScopes(b).store_spooled()
    assert (await EmergencyReasons(a).of(PID), a.count("access scopes"), spool.waiting(b)) == ((statement,), 1, 0)


async def test_a_newcomer_breaks_the_glass_at_either_machine_and_is_suspended_when_she_leaves(
    tmp_path, postgres, monkeypatch
):
    tmp_path.chmod(0o700)
    hospital = stage.StagedCustodian(Ward(tmp_path, sample=False), tmp_path)
    hospital.staff("anna,physician,,yes", "bea,physician,,yes")
    chain, (a, b) = hospital.ward.chain, machines(tmp_path, postgres)

    def break_glass(staff, subject):
        why = {"purpose": "BTG", "reason": b"a fall", "not_after_ms": chain.now_ms + 60_000}
        request = request_access(BEA, bytes(32), pid=PID, compartments=[bytes(16)], **why)
        draft = Draft.new(chain.chain, BEA.account, 1, chain.now_ms + 60_000, [request], [stage.BERG.public])
        return staff.tables.despite_outage(partial(staff.cosign, CosignEmergency(subject, draft.dump(), None)))

    async with hospital.open() as service:
        at_a, at_b = (Staff(lambda: hospital.ledger, lambda: hospital.wallet, x, hospital.staff_list) for x in (a, b))
        hospital.dispatcher.staff = SimpleNamespace(enrol=lambda asked: a.despite_outage(partial(at_a.enrol, asked)))
        with monkeypatch.context() as outage:
            for staff in (at_a, at_b):
                await staff.require_usable_list()
                staff.tables.copy.update()
                cut_off(staff.tables, outage)
            await enrol(hospital, service, "bea", BEA)
            assert not (await a.despite_outage(partial(at_a.listed, "bea"))).is_pending
            for staff in (at_a, at_b):
                assert await break_glass(staff, "bea")
                with pytest.raises(Rejected, match="E_ROLE"):
                    await break_glass(staff, "anna")
        SpooledStaff(a).store_spooled()
        assert spool.waiting(a) == 0 and not (await at_b.listed("bea")).is_pending
        hospital.staff("anna,physician,,yes")
        assert await at_b.check() == 1


class Notes(dict):
    read_note, write_note = dict.get, dict.__setitem__


async def test_a_machine_that_alone_is_cut_off_stops_using_its_copy_and_leaves_the_balancer(
    tmp_path, postgres, monkeypatch
):
    (a, b), notes = machines(tmp_path, postgres), Notes()
    at_a, at_b = CopyKeeper(a, notes), CopyKeeper(b, notes)

    async def take_turns():
        for keeper in (at_a, at_b):
            await keeper.update()
            keeper.compare()
            await keeper.update()

    await take_turns()
    with monkeypatch.context() as outage:
        cut_off(b, outage)
        later_ms = a.now_ms() + LAG_MS_MAX + 1_000
        monkeypatch.setattr(Store, "now_ms", lambda _: later_ms)
        await take_turns()
        assert at_b.is_ready and not at_b.is_database_up, "nothing has changed, so its copy is as good as any"
        a.put("cards", {PID: b"a new restriction"})
        await take_turns()
        assert at_a.is_ready and not at_b.is_ready
        with pytest.raises(StoreUnreachable, match="another machine has a newer copy"):
            b.read_despite_outage(partial(b.get, "cards", PID))
        later_ms += 120_000
        at_b.compare()
        assert at_b.is_ready, "when no machine serves, none leaves"
    await take_turns()
    assert at_b.is_ready and b.copy.get("cards", PID) == b"a new restriction"
