"""Judge a request for a vault's encrypted records as a validator would, and then by what only the custodian knows."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import trio
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.patients.link_lookups import Lookup, following
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.reads.reader_judge import ReaderJudge
from p2pledger.custodian.reads.record_safeguards import RecordSafeguards, in_compartments
from p2pledger.custodian.reads.related_classes import Related
from p2pledger.custodian.service.database import Tables
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import decode_access
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Decision, Reader
from p2pledger.health.key_release.policy import RecordOpening, ReleaseRequest
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.primitives.errors import Code, Rejected, StoreError
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.chain_judge import JUDGED
from p2pledger.records.manifest import Manifest, ManifestEntry, SealedRecord
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.openings import opening_of
from p2pledger.records.reader import OwnVault
from p2pledger.records.vault import Vault
from p2pledger.records.vault_service import Judge
from p2pledger.records.wholes import with_wholes
from p2pledger.service.role_limits import NO_LIMITS, RoleLimits, stored_role_limits
from p2pledger.wallet.keyring import Custodian

WITHHELD = frozenset({Code.E_OBJECTION, Code.E_SCOPE})
"""The codes with which single records of an allowed access are refused."""


@dataclass(frozen=True, slots=True)
class ReleaseJudge:
    """Tests each record against the restrictions and safeguards that the chain cannot enforce."""

    judge: Judge
    ledger: Callable[[], LedgerClient]
    cards: Cards
    vault: Vault
    wholes: ChartWholes
    custodian: Custodian | None = None
    """None in a failover replica."""
    limits_roles: bool = True
    """False for the readers of our own gateways, which apply the same limits, or those in their own settings."""
    lookup: Lookup | None = None
    replicas: Replicas | None = None
    """Where to read a manifest that our own store has lost."""

    async def __call__(self, release: ReleaseRequest, reader: AccountKey) -> Code:
        """Return OK, or the reason for refusing. Raises Unavailable or StoreError."""
        code = await self.judge(release, reader)
        if code != Code.OK:
            return code
        data = await self.ledger().current(state_keys.access(release.access_id))
        if data is None:
            return Code.E_NOT_FOUND
        access = decode_access(data)
        if access.basis == "proxy" and any(one.proof.leaf.labels for one in release.openings):
            judge = await self._judge_of(access.request.pid, reader)
            return Code.E_SCOPE if judge.patient.limits_proxy(judge.who) else Code.OK
        if access.basis not in (*JUDGED, "btg"):
            return Code.OK
        request, allowed = access.request, Decision(Code.OK, access.basis, access.consent_id)
        judge = await self._judge_of(request.pid, reader)
        if judge.who.reader is None:
            return Code.E_CREDENTIAL
        safeguards = await RecordSafeguards.of(judge, request.purpose, self.custodian, self.vault, self.wholes)
        role = await self._role_limits(judge.who.reader)
        is_restricted = judge.restrict(allowed, request).code  # The request may only have declared too little.
        if role == NO_LIMITS and not (safeguards.apply or safeguards.follows_links or is_restricted):
            return Code.OK
        if request.purpose != "BTG" and not role.allows_purpose(request.purpose):
            return Code.E_PURPOSE
        entries = await self._entries(release.openings, None if safeguards.follows_links else self.replicas)
        for opening, entry in zip(release.openings, entries, strict=True):
            if not role.allows(entry.resource_type, opening.proof.leaf.month):
                return Code.E_SCOPE
            if RecordRef(opening.batch_id, entry.index) in safeguards.tied:
                return Code.E_OBJECTION
            described = await self._described(request, opening, judge)
            wholes = safeguards.wholes.get(RecordRef(opening.batch_id, entry.index))
            if wholes and judge.restrict(allowed, with_wholes(described, wholes)).code:
                return Code.E_OBJECTION
            if code := _refusal(judge, allowed, described, safeguards.related(entry)):
                return code
        return Code.OK

    async def _judge_of(self, pid: bytes, reader: AccountKey) -> ReaderJudge:
        with following(self.lookup):
            return await ReaderJudge.of(self.ledger(), self.cards, pid, reader)

    async def _role_limits(self, reader: Reader) -> RoleLimits:
        """Return the limits of one of our own staff. Those of a guest are their employer's to apply."""
        if not self.limits_roles or self.custodian is None or reader.organisation != self.custodian.organisation:
            return NO_LIMITS
        table = await trio.to_thread.run_sync(stored_role_limits, self.cards.tables)
        return table.for_reader("", reader.roles, self.ledger().time.now_ms())

    async def _entries(self, openings: Sequence[RecordOpening], replicas: Replicas | None) -> list[ManifestEntry]:
        batches = {one.batch_id for one in openings}
        try:
            manifests = await trio.to_thread.run_sync(lambda: {one: self.vault.manifest(one) for one in batches})
        except Rejected, StoreError:
            if replicas is None or not replicas.holders:
                raise
            manifests = {one: await self._any_copy(one, replicas) for one in batches}
        return [manifests[one.batch_id].entry(one.proof.leaf.index) for one in openings]

    async def _any_copy(self, batch_id: bytes, replicas: Replicas) -> Manifest:
        return await trio.to_thread.run_sync(self.vault.open_sealed, batch_id, await replicas.get(batch_id))

    async def _described(self, request: AccessRequest, opening: RecordOpening, judge: ReaderJudge) -> AccessRequest:
        """Return a request that declares everything about one record."""
        leaf = opening.proof.leaf
        handle = record_handle(opening.batch_id, leaf.index)
        first = await self.ledger().current(state_keys.first_version(handle)) if judge.names_records else None
        return structs.replace(
            request,
            compartments=leaf.compartments,
            labels=leaf.labels,
            months=(leaf.month, leaf.month),
            classes=() if leaf.resource_class is None else (leaf.resource_class,),
            records=(first or handle,),
            authors=leaf.authors,
            encounters=() if leaf.encounter is None else (leaf.encounter,),
        )


def _refusal(judge: ReaderJudge, allowed: Decision, record: AccessRequest, related: Related) -> Code:
    """Return why one record of an allowed access is not handed out, or OK."""
    wide = structs.replace(record, classes=(*record.classes, *related.classes)) if record.classes else record
    if judge.restrict(allowed, in_compartments(wide, [related])).code:
        return Code.E_OBJECTION
    if not related.classes:
        return Code.OK
    # The access itself may have used its permission up, so only a difference between the two decisions counts.
    own, with_related = (judge.patient.by_consents(one, judge.who).code for one in (record, wide))
    return Code.OK if with_related in (Code.OK, own) else Code.E_SCOPE


@dataclass(frozen=True, slots=True)
class JudgedVault:
    """The source of a reader who runs a command in the custodian's own home. It judges as the vault service does."""

    vault: Vault
    custodian: Custodian
    tables: Tables
    ledger: LedgerClient
    """A client that acts as the organisation."""
    reader: AccountKey
    lookup: Lookup

    async def fetch(
        self, access_id: bytes, salt: bytes, scope: Sequence[RecordRef], wanted: Sequence[RecordRef]
    ) -> tuple[SealedRecord, ...]:
        """Return the wanted records. Raises Rejected, or like `OwnVault.fetch`."""
        records = await OwnVault(self.vault).fetch(access_id, salt, scope, wanted)
        cards = Cards(self.tables, lambda: self.ledger)
        wholes = ChartWholes(self.vault, can_decrypt=True, lost=LostRecords.without_service(self.tables, self.vault))
        judge = ReleaseJudge(
            _left_to_validators, cards.ledger, cards, self.vault, wholes, self.custodian, lookup=self.lookup
        )
        if code := await judge(ReleaseRequest(access_id, salt, (*scope,), (*map(opening_of, records),)), self.reader):
            raise Rejected(code, f"access {access_id.hex()} does not allow reading these records now")
        return records


async def _left_to_validators(release: ReleaseRequest, reader: AccountKey) -> Code:
    return Code.OK
