"""Records that a gateway hands in: labelled, sealed, kept, and committed to in one transaction, or not taken at all.

The same records give the same batches (`ingest.batch_id_of`). So a request that is made again, because nobody heard the
answer, finds what it has begun and gets the answer of the first one.
"""

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from weakref import WeakValueDictionary

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.times import instant
from p2pledger.custodian.ingest.commit import capsules_of, commit_missing
from p2pledger.custodian.ingest.context import house_origin
from p2pledger.custodian.ingest.labelling import Judges
from p2pledger.custodian.ingest.reingest import ChartStanding, succession_of
from p2pledger.custodian.ingest.seal import Origin, Prepared, batch_id_of, batch_operation, judge, prepare_part
from p2pledger.custodian.ingest.split_by_patient import Charts, Part
from p2pledger.custodian.service.patient_index import PeopleTable, Person, identifiers_in
from p2pledger.fhir.meta import with_meta
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Identity
from p2pledger.health.records.batches import RecordedBatch
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.vault import Vault, names_of
from p2pledger.records.version_history import Lineage
from p2pledger.vault.custodian_wire import ReviseRecord, TakeIn, TakenRecord, TakenReply
from p2pledger.vault.replicas import Replicas
from p2pledger.wallet.keyring import Custodian, Patient

AT_ONCE_MAX = 4


@dataclass(slots=True)
class _Found:
    """What a request comes to, before anything is kept."""

    batches: list[bytes] = field(default_factory=list)
    fresh: list[Prepared] = field(default_factory=list)
    relied_on: set[bytes] = field(default_factory=set)
    """Batches with records that are there already."""
    names: dict[tuple[str, str], Person] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RecordIntake:
    """Of one house."""

    ledger: Callable[[], LedgerClient]
    vault: Vault
    replicas: Replicas
    custodian: Custodian
    people: PeopleTable
    labels: Path
    """The folder of the house's tables of codes."""
    _locks: WeakValueDictionary[bytes, trio.Lock] = field(default_factory=WeakValueDictionary)
    """One request at a time for each patient: what a record supersedes must not change meanwhile."""
    _room: trio.Semaphore = field(default_factory=lambda: trio.Semaphore(AT_ONCE_MAX))

    async def take(self, question: TakeIn) -> TakenReply:
        """Raises Rejected, Refused and InvalidInput where nothing was taken in, Unavailable where it may still be."""
        async with self._room, AsyncExitStack() as stack:
            for pid in sorted({pid for _, pid in question.patients}):
                await stack.enter_async_context(self._locks.setdefault(pid, trio.Lock()))
            charts = await trio.to_thread.run_sync(_read, question)
            patients = {name: await self._patient(pid) for name, pid in question.patients}
            origin = await self._origin(question, list(patients.values()))
            found = await trio.to_thread.run_sync(self._prepared, charts, patients, origin)
            await trio.to_thread.run_sync(self._keep, found)
            await self._commit(found)
            await trio.to_thread.run_sync(self.people.enter, found.names)
            return TakenReply(await trio.to_thread.run_sync(self._records, found.batches))

    async def revise(self, question: ReviseRecord) -> TakenReply:
        """Take a record in as the next version of another. Raises as `take` does, and as the question says."""
        name, pid = question.patient
        async with self._room, self._locks.setdefault(pid, trio.Lock()):
            patient = await self._patient(pid)
            taken = TakeIn(with_meta(question.data, lastUpdated=instant(self.ledger().time.now_ms())), ((name, pid),))
            origin = await self._origin(taken, [patient])
            if not origin.tells_reasons:
                raise Rejected(Code.E_UNKNOWN_KIND, "the rules of this chain know no versions of records")
            charts = await trio.to_thread.run_sync(_read, taken)
            (part, *others) = charts.parts(name)
            if others or len(part.items) != 1:
                raise Rejected(Code.E_FHIR_INVALID, "more than one record: each has its own earlier version")
            digest = sha256(question.data + str(question.earlier).encode())  # the same request gives the same batch
            part = replace(part, digest=digest, taken=[(0, question.earlier)])
            found = await trio.to_thread.run_sync(self._revised, part, patient, origin)
            await trio.to_thread.run_sync(self._keep, found)
            await self._commit(found)
            return TakenReply(await trio.to_thread.run_sync(self._records, found.batches))

    def _revised(self, part: Part, patient: Patient, origin: Origin) -> _Found:
        """Raises Rejected: E_NOT_FOUND where the earlier one is another record, E_STATE where it is not the last."""
        ((_, earlier),) = part.taken or ()
        assert earlier is not None, "a revision names the version before it"
        chart = {manifest.batch_id: manifest for manifest in self.vault.chart(patient.pid)}
        batch_id, (item,) = batch_id_of(part, origin, patient), part.items
        if batch_id in chart:
            return _Found([batch_id])
        held = chart[earlier.batch_id].entry(earlier.index) if earlier.batch_id in chart else None
        if held is None or (held.resource_type, held.fhir_id) != (item.resource_type, item.resource.get("id")):
            raise Rejected(Code.E_NOT_FOUND, f"record {earlier} is no earlier version of this one")
        if Lineage(chart.values()).later(earlier) is not None:
            raise Rejected(Code.E_STATE, f"record {earlier} has a newer version already")
        source = chart[earlier.batch_id].sources.get(earlier.index, "")
        prepared = prepare_part(replace(part, sources={0: source}), origin, patient)
        return _Found([batch_id], [prepared], {earlier.batch_id})

    async def _patient(self, pid: bytes) -> Patient:
        """As our node knows the patient now; raises Rejected(E_NOT_FOUND)."""
        data = await self.ledger().current(state_keys.identity(pid))
        identity = None if data is None else decode(Identity, data, limits.STATE_VALUE_BYTES_MAX)
        if identity is None or identity.kind != "patient":
            raise Rejected(Code.E_NOT_FOUND, f"there is no patient {pid.hex()}")
        return Patient(pid, identity.box)

    async def _origin(self, question: TakeIn, patients: Sequence[Patient]) -> Origin:
        ledger = self.ledger()
        capsules = await capsules_of(ledger)
        if capsules is None:
            raise Unavailable("there is no joint key yet, so no reader could ever open these records")
        judges = await trio.to_thread.run_sync(Judges.of_folder, self.labels)
        return await house_origin(ledger, self.vault, self.custodian, judges, patients, capsules, question.source)

    def _prepared(self, charts: Charts, patients: dict[str, Patient], origin: Origin) -> _Found:
        found = _Found()
        for name in charts.patients:
            patient = patients[name]
            standing = ChartStanding(self.vault, patient.pid, origin, knows_versions=origin.tells_reasons)
            parts = list(charts.parts(name))
            if len(parts) > 1:
                raise Rejected(Code.E_TOO_LARGE, "more records of one patient than a batch holds: hand in a part")
            person = Person(Bytes16(self.custodian.organisation), Bytes16(patient.pid))
            for part in parts:
                described = (item.resource for item in part.items if item.resource_type == "Patient")
                found.names |= dict.fromkeys(identifiers_in(described), person)
                batch_id = batch_id_of(part, origin, patient)
                if self.vault.has_batch(batch_id):
                    found.batches.append(batch_id)
                    continue
                portions = standing.portions(replace(part, judged=judge(part, origin, patient)))
                for number, portion in enumerate(portions):
                    if number:
                        raise Rejected(Code.E_FHIR_INVALID, "several versions of one record: hand in one at a time")
                    prepared = prepare_part(portion, origin, patient)
                    found.batches.append(prepared.operation.batch_id)
                    found.fresh.append(prepared)
                    standing.add(prepared.manifest)
            found.relied_on |= standing.relied_on
        return found

    def _keep(self, found: _Found) -> None:
        for prepared in found.fresh:
            self.vault.put_batch(prepared.operation.batch_id, prepared.sealed_manifest, prepared.objects)

    async def _commit(self, found: _Found) -> None:
        """All in one transaction."""
        ledger = self.ledger()
        await commit_missing(ledger, self.vault, found.relied_on - {*found.batches}, self.replicas)
        open_ = [batch_id for batch_id in found.batches if await ledger.current(state_keys.batch(batch_id)) is None]
        fresh = [prepared.operation.batch_id for prepared in found.fresh]
        lost = [batch_id for batch_id in fresh if batch_id not in open_ and not await self._has_chain(batch_id)]
        if lost:
            await self._drop(fresh)
            raise Rejected(
                Code.E_DUP, "the chain has these records, and the vault has lost them: 'vault repair --restore'"
            )
        if not open_:
            return
        operations, objects = await trio.to_thread.run_sync(self._operations, open_)
        await self.replicas.keep([*objects, *open_])
        try:
            await ledger.submit(*operations)
        except (Refused, Rejected) as error:
            if error.code is Code.E_DUP and not found.fresh:  # committed to meanwhile
                return
            await self._drop(open_)
            raise

    async def _drop(self, batches: Sequence[bytes]) -> None:
        """Without its manifest nothing of a batch is there. What another program has committed to meanwhile stays."""
        for batch_id in batches:
            if not await self._has_chain(batch_id):
                await trio.to_thread.run_sync(self.vault.drop_batch, batch_id)

    async def _has_chain(self, batch_id: bytes) -> bool:
        """Whether the chain has the batch as it lies in the vault, and not an earlier one that the vault has lost."""
        data = await self.ledger().current(state_keys.batch(batch_id))
        if data is None:
            return False
        recorded = decode(RecordedBatch, data, limits.STATE_VALUE_BYTES_MAX)
        manifest = await trio.to_thread.run_sync(self.vault.manifest, batch_id)
        return bool(manifest.erased) or batch_operation(manifest).root == recorded.terms.root

    def _operations(self, batches: Sequence[bytes]) -> tuple[list[Record], list[bytes]]:
        """(what commits to them, the names of what belongs to them)."""
        manifests = [self.vault.manifest(batch_id) for batch_id in batches]
        operations: list[Record] = [batch_operation(manifest) for manifest in manifests]
        for manifest in manifests:
            operations += succession_of(manifest, self.vault)
        return operations, [name for manifest in manifests for entry in manifest.entries for name in names_of(entry)]

    def _records(self, batches: Sequence[bytes]) -> tuple[TakenRecord, ...]:
        return tuple(
            TakenRecord(manifest.pid, entry.resource_type, entry.fhir_id, manifest.ref(entry.index))
            for manifest in map(self.vault.manifest, batches)
            for entry in manifest.entries
        )


def _read(question: TakeIn) -> Charts:
    """Raises Rejected(E_FHIR_INVALID), also for records about others than the named patients, InvalidInput."""
    charts = Charts()
    charts.read_data(question.data, "request")
    charts.leave_missing_pages()
    strangers = {*charts.patients} - {name for name, _ in question.patients}
    if strangers or not charts.patients or charts.left_out:
        reasons = "; ".join(f"{why}: {reason}" for why, reason in charts.left_out.items())
        raise Rejected(
            Code.E_FHIR_INVALID,
            f"records about {len(strangers)} patients who are not named, and about {len(charts.patients)} in all"
            f"{'; left out would be ' if reasons else ''}{reasons}",
        )
    return charts
