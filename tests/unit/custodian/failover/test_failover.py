"""Berg's house is down, and another custodian serves its readers from the copies (F-09)."""

import json
import math
from collections.abc import AsyncIterator
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import filterfalse
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.failover.failover import FailoverReplica
from p2pledger.custodian.failover.replica_handover import TERM_MS, FailoverUpdater
from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.custodian.reads import list_progress
from p2pledger.custodian.reads.access_preview import AccessPreview
from p2pledger.custodian.reads.related_classes import RelatedClasses
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.sources.failover import Failover, FailoverLinks
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException
from p2pledger.network.certificates import make_certificate
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.primitives.ids import NodeId
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.manifest import seal_manifest
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.reader import read_records
from p2pledger.records.vault import Vault
from p2pledger.records.vault_service import VaultSource
from p2pledger.records.wire.connection import VaultAddress, open_vault
from p2pledger.records.wire.custodian_wire import ChangedReply, FindSharedIds, ListAllowed, ListChanged
from p2pledger.records.wire.search_wire import AskListProgress, ListProgressReply
from p2pledger.records.wire.service import Caller, vault_port
from p2pledger.records.wire.wire import Answer, AskStandIn, Question
from p2pledger.wallet.keyring import Custodian, Patient
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX, PHYSICIAN, Ward
from tests.support.custodian.stage import HOST, PARTNER, STRANGER, VAULT, StagedCustodian
from tests.support.health.world import BERG, PATIENT, PID
from tests.support.ledger.ledger import id16, key

pytestmark = pytest.mark.slow

TAL, ALLERGIES = key("vault of Tal"), 7


@dataclass
class Outage:
    """Berg's vault answers nobody; `client` is how a partner's gateway asks it all the same."""

    ward: Ward
    stand_in: FailoverReplica
    tables: Tables
    """The stand-in's."""
    address: VaultAddress
    briefer: FailoverUpdater
    client: CustodianClient
    copies: MemoryStore

    async def brief(self) -> None:
        async with open_vault(self.address, VAULT, self.ward.chain.chain) as connection:
            await self.briefer.brief(connection)

    async def listed(self) -> int:
        return sum(len(part.records) for part in await self.client.allowed(PHYSICIAN, PID, "TREAT"))


@pytest.fixture
async def outage(tmp_path: Path, nursery: trio.Nursery) -> AsyncIterator[Outage]:
    tmp_path.chmod(0o700)
    ward, copies = Ward(tmp_path), MemoryStore()
    hospital, chain = StagedCustodian(ward, tmp_path), ward.chain
    ward.consent(ward.chart.of_classes("allergy"))
    for name in ward.vault.wanted():
        copies.put(name, ward.vault.store.get(name))
    tables = Tables(tmp_path / "stand-in.db", Custodian.of_box_seed(id16("Tal"), bytes(range(32))))
    stand_in = FailoverReplica(copies, tables, lambda: hospital.ledger, hospital.judge)

    async def at_tal(caller: Caller, question: Question) -> Answer:
        if isinstance(question, AskStandIn):
            return await stand_in.answer(caller, question.question)
        return await stand_in.learn(question)

    async def at_berg(caller: Caller, question: Question) -> Answer:
        raise Unavailable("down")

    places = []
    for own, answer in ((VAULT, at_berg), (TAL, at_tal)):
        port = vault_port(
            own, make_certificate(own), chain.chain, {VAULT.public: id16("Berg")}, answer, {PARTNER.public}
        )
        places.append(VaultAddress("a house", HOST, await nursery.start(port.serve, HOST, 0), NodeId(own.public)))
    (berg, tal), links = places, FailoverLinks(nursery, chain.chain, PARTNER)
    links.failovers[berg] = Failover(id16("Berg"), tal, math.inf)
    vault = Vault(ward.vault.store, CUSTODIAN.box, withheld=tmp_path / "withheld")
    briefer = FailoverUpdater(vault, Tables(tmp_path / "office.db", CUSTODIAN), [PARTNER.public], lambda: chain.now_ms)
    async with hospital.open():
        yield Outage(ward, stand_in, tables, tal, briefer, CustodianClient(links, berg, id16("Berg")), copies)


async def test_a_stand_in_gives_what_the_custodian_would(outage: Outage, tmp_path: Path) -> None:
    """The committed bytes; nothing to another reader, of what is withheld, or after a revocation."""
    ward, client = outage.ward, outage.client
    await outage.brief()
    (part,) = await client.allowed(PHYSICIAN, PID, "TREAT")
    refs = part.index.refs
    async with ward.reader(ward.holders()) as ledger:
        ticket = await ward.allowed(ledger, part.index)
        hers, other = (
            VaultSource(client.address, who, ward.chain.chain, client.links) for who in (PHYSICIAN.signing, STRANGER)
        )
        opened = (await read_records(ledger, hers, ticket)).records
    assert len(refs) == ALLERGIES and [one.data for one in opened] == [ward.vault.open_record(ref) for ref in refs]

    async def refusal(source: VaultSource, place: int) -> Code:
        with pytest.raises(Rejected) as refused:
            await source.fetch(ticket.access_id, ticket.salt, ticket.scope, [refs[place]])
        return refused.value.code

    assert await refusal(other, 0) is Code.E_ROLE
    (tmp_path / "withheld").write_text(str(refs[0]))
    await outage.brief()
    assert (await outage.listed(), await refusal(hers, 0)) == (ALLERGIES - 1, Code.E_LABEL)
    assert ward.chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
    assert (await outage.listed(), await refusal(hers, 1)) == (0, Code.E_REVOKED)


@pytest.mark.parametrize(
    ("hidden", "shown", "is_in_doubt"),
    [
        ("billing", {"Flag"}, False),
        ("allergy", {"Invoice"}, False),
        ("a class that she lacks", {"Flag", "Invoice"}, True),
    ],
)
async def test_a_stand_in_applies_related_classes(
    outage: Outage, hidden: str, shown: set[str], is_in_doubt: bool
) -> None:
    ward, client, kinds = outage.ward, outage.client, {"Flag", "Invoice"}
    records = [{"resourceType": one, "id": one, "subject": {"reference": "Patient/ann"}} for one in sorted(kinds)]
    data = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": [{"resource": x} for x in records]})
    batch = prepare_bundle(
        data.encode(), IngestContext(CUSTODIAN, capsules=ward.capsules), Patient(PID, PATIENT_BOX.public)
    )
    ward.vault.put_batch(batch.operation.batch_id, batch.sealed_manifest, batch.objects)
    assert ward.chain.submit(BERG, batch.operation) == Code.OK
    for name in filterfalse(outage.copies.has, ward.vault.wanted()):
        outage.copies.put(name, ward.vault.store.get(name))
    excepted = PolicyException(classes=(CUSTODIAN.handle(PID, "class", hidden),))
    ward.consent(ward.chart, consent_id=id16("all but one class"), compartments=None, exceptions=(excepted,))
    await outage.brief()
    question = ListChanged(ListAllowed(PHYSICIAN.organisation, PID, "TREAT"), b"")
    reply = await client.links.ask(client.address, question, ChangedReply, PHYSICIAN.signing)
    assert {one.resource_type for part in reply.allowed.parts for one in part.records} & kinds == shown
    assert reply.limits_classes is is_in_doubt
    async with ward.reader(ward.holders()) as ledger:
        ticket = await ward.allowed(ledger, ChartIndex.of([batch.manifest]), declared=True)
    source = VaultSource(client.address, PHYSICIAN.signing, ward.chain.chain, client.links)
    for entry in batch.manifest.entries:
        with nullcontext() if entry.resource_type in shown else pytest.raises(Rejected):
            await source.fetch(ticket.access_id, ticket.salt, ticket.scope, [batch.manifest.ref(entry.index)])


async def test_a_stand_in_withholds_what_a_batch_that_it_never_got_may_hide(outage: Outage) -> None:
    ward, batches = outage.ward, []
    report = {"encounter": {"reference": "Encounter/old"}, "result": [{"reference": "Observation/result"}]}
    for some in ({"Observation/result": {}, "Flag/falls": {}}, {"Encounter/old": {}, "DiagnosticReport/r": report}):
        for name in filterfalse(outage.copies.has, ward.vault.wanted()):  # The last batch is not copied.
            outage.copies.put(name, ward.vault.store.get(name))
        named = [dict(zip(("resourceType", "id"), name.split("/"), strict=True)) | x for name, x in some.items()]
        entries = [{"resource": one | {"subject": {"reference": "Patient/ann"}}} for one in named]
        data = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
        batch = prepare_bundle(data, IngestContext(CUSTODIAN, capsules=ward.capsules), Patient(PID, PATIENT_BOX.public))
        ward.vault.put_batch(batch.operation.batch_id, batch.sealed_manifest, batch.objects)
        assert ward.chain.submit(BERG, batch.operation) == Code.OK
        batches.append(batch.operation.batch_id)
    excepted = PolicyException(encounters=(CUSTODIAN.handle(PID, "encounter", "Encounter/old"),))
    ward.consent(ward.chart, consent_id=id16("all but one visit"), compartments=None, exceptions=(excepted,))
    await outage.brief()
    listed = [one for part in await outage.client.allowed(PHYSICIAN, PID, "TREAT") for one in part.records]
    assert [one.resource_type for one in listed if one.ref.batch_id in batches] == ["Flag"]


def test_a_class_that_the_chart_lacks_may_be_any_that_a_stand_in_cannot_identify() -> None:
    classes = RelatedClasses(lambda kind, name: {("class", "allergy"): b"allergy"}.get((kind, name)), [b"unknown"])
    assert {b"allergy", b"unknown"} < {*classes.of(SimpleNamespace(resource_type="Flag", labels=("N",))).classes}


async def test_a_stand_in_confirms_no_id_because_it_may_lack_batches(outage: Outage) -> None:
    await outage.brief()
    question = FindSharedIds(ListAllowed(id16("Berg"), id16("another"), "TREAT"), (), ("Basic/none",))
    assert await outage.client.shared_ids(PHYSICIAN, question) is None


async def test_a_stand_in_serves_only_on_the_custodians_terms(outage: Outage) -> None:
    """Not before it was named, no gateway that the custodian does not list, and not after a long silence."""
    with pytest.raises(Unavailable):
        await outage.listed()
    briefer, now_ms = outage.briefer, outage.ward.chain.now_ms
    for gateways, at_ms in (([STRANGER.public], now_ms), ([PARTNER.public], now_ms - 2 * TERM_MS)):
        briefer.gateways, briefer.now_ms = gateways, lambda at_ms=at_ms: at_ms
        await outage.brief()
        with pytest.raises(Unavailable):
            await outage.listed()


async def test_a_stand_in_gets_keys_of_manifests_alone_and_again_when_it_needs_them(
    outage: Outage, tmp_path: Path
) -> None:
    """After an erasure its key opens nothing; after it has lost its tables it is told everything anew."""
    ward, copied, manifest = outage.ward, outage.stand_in.vault, outage.ward.prepared.manifest
    outage.briefer.tables.put("cards", {id16("somebody"): b"a row"})
    await outage.brief()
    with pytest.raises(InvalidInput):
        ward.vault.manifest_key(manifest.entries[0].object)
    erased = manifest.without({ward.chart.of_classes("allergy").refs[0].index})
    sealed = seal_manifest(erased, CUSTODIAN, Patient(PID, PATIENT_BOX.public))
    for store in (ward.vault.store, copied.store):
        store.replace(manifest.batch_id, sealed)
    assert list(copied.chart(PID)) == []
    await outage.brief()
    assert await outage.listed() == ALLERGIES - 1
    (tmp_path / "stand-in.db").unlink()
    await outage.brief()
    assert (await outage.listed(), outage.tables.get("cards", id16("somebody"))) == (ALLERGIES - 1, b"a row")


async def test_a_replica_asks_for_time_only_while_it_lists(outage: Outage, monkeypatch: pytest.MonkeyPatch) -> None:
    allowed, during = AccessPreview.allowed, []

    async def needs_time() -> bool:
        question = AskStandIn(id16("Berg"), AskListProgress(PID))
        return (
            await outage.client.links.ask(outage.address, question, ListProgressReply, PHYSICIAN.signing)
        ).needs_time

    async def ask_midway(*given):
        during.append(await needs_time())
        return await allowed(*given)

    monkeypatch.setattr(list_progress, "_RECORDS_PER_S", 0.01)
    monkeypatch.setattr(AccessPreview, "allowed", ask_midway)
    await outage.brief()
    await outage.client.changed(PHYSICIAN, PID, "TREAT", b"")
    assert during == [True] and not await needs_time()
