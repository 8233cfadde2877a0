"""Ingest records from a gateway atomically: label, encrypt and store them, and commit to them in one transaction.

The same records always give the same batch ids. A request that is retried after a lost reply therefore resumes its
earlier work and gets the same reply, unless its records have changed since (`repeats`). Stored records that inherit
from the new ones are relabelled first (`heirs`).
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import structlog
import trio
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.times import instant
from p2pledger.custodian.ingest.chart_labels import Arrival, ChartLabeller, FactCache
from p2pledger.custodian.ingest.commit import capsules_of, commit_missing
from p2pledger.custodian.ingest.context import ingest_context
from p2pledger.custodian.ingest.corrections import Corrections
from p2pledger.custodian.ingest.heirs import HeirRelabeller
from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.ingest.label_gaps import LabelGaps
from p2pledger.custodian.ingest.labelling import LabellingResult
from p2pledger.custodian.ingest.merged_charts import Merged, locked_charts
from p2pledger.custodian.ingest.reingest import ChartComparison, supersede_operations
from p2pledger.custodian.ingest.seal import (
    Capsules,
    IngestContext,
    PreparedBatch,
    batch_id_of,
    batch_operation,
    prepare_part,
)
from p2pledger.custodian.ingest.split_by_patient import ChartPart, Charts
from p2pledger.custodian.ingest.stay_copies import StayCopies
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import PeopleTable, Person, identifiers_in
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.writes.intake_checks import check_new_documents, check_revised_document
from p2pledger.custodian.writes.misfiled_records import MisfiledRecords
from p2pledger.custodian.writes.next_versions import LostVersions, NextVersion, NextVersions
from p2pledger.custodian.writes.repeats import Repeats
from p2pledger.health import state_keys
from p2pledger.health.fhir.file_contents import part_ids, without_content
from p2pledger.health.fhir.meta import with_meta
from p2pledger.health.fhir.sensitivity import covers
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.batches import RecordBatch, RecordedBatch
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import decode_version
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault, names_of
from p2pledger.records.version_history import Lineage
from p2pledger.records.wire.custodian_wire import (
    LOST_SINCE,
    CorrectRecord,
    PatchRecord,
    ReviseRecord,
    TakeFilePart,
    TakeIn,
    TakenRecord,
    TakenReply,
)
from p2pledger.wallet.keyring import Custodian, Patient

AT_ONCE_MAX = 4
_log = structlog.get_logger()


@dataclass(slots=True)
class _PlannedBatches:
    """The batches that a request results in, before anything is stored."""

    batches: list[bytes] = field(default_factory=list)
    fresh: list[PreparedBatch] = field(default_factory=list)
    relied_on: set[bytes] = field(default_factory=set)
    """Existing batches that already contain some of the records."""
    names: dict[tuple[str, str], Person] = field(default_factory=dict)
    arrivals: list[tuple[Patient, Arrival]] = field(default_factory=list)


class _Incoming(NamedTuple):
    """A request's records for one chart."""

    patient: Patient
    part: ChartPart
    comparison: ChartComparison


@dataclass(frozen=True, slots=True)
class RecordIntake:
    """The handler for one organisation's ingest requests."""

    ledger: Callable[[], LedgerClient]
    vault: Vault
    replicas: Replicas
    custodian: Custodian
    people: PeopleTable
    labels: LabelFiles
    misfiled: MisfiledRecords
    _slots: trio.Semaphore = field(default_factory=lambda: trio.Semaphore(AT_ONCE_MAX))
    _facts: FactCache = field(default_factory=FactCache)
    wholes: ChartWholes | None = None
    """The service's cache of links, if it has one."""
    lost: LostRecords | None = None

    async def take(self, request: TakeIn, created_by: bytes | None = None) -> TakenReply:
        """Ingest a request's records. `created_by` is the hash in `CreateRecords`.

        Raises Rejected, Refused or InvalidInput if nothing was ingested, and Unavailable if the outcome is unknown.
        """
        async with self._slots, self._locked(*(pid for _, pid in request.patients)) as merged:
            charts = await trio.to_thread.run_sync(_read, request)
            patients = {name: await self._patient(pid) for name, pid in request.patients}
            context = await self._ingest_context(request, list(patients.values()), merged)
            found = await trio.to_thread.run_sync(self._plan_batches, charts, patients, context, created_by)
            await self._relabel_heirs(found, context)
            await trio.to_thread.run_sync(self._store, found)
            await self._commit(found)
            for patient in patients.values():
                await self._renew_copies(context, patient)
            await trio.to_thread.run_sync(self.people.enter_free, found.names)
            return TakenReply(await trio.to_thread.run_sync(self._records, found.batches))

    async def revise(self, request: ReviseRecord | CorrectRecord | PatchRecord) -> TakenReply:
        """Ingest a record as the next version of another. Raises like `take`; see also `ReviseRecord`."""
        _, pid = request.patient
        async with self._slots, self._locked(pid) as merged:
            patient = await self._patient(pid)
            context = await self._ingest_context(TakeIn(b"", (request.patient,)), [patient], merged)
            if not context.tells_reasons:
                raise Rejected(Code.E_UNKNOWN_KIND, "this chain's protocol version does not support record versions")
            labeller = self._labeller(context)
            wholes = self.wholes or ChartWholes(self.vault, can_decrypt=True)
            versions = NextVersions(pid, context, labeller, wholes)
            candidates = await trio.to_thread.run_sync(_replaceable, versions, request)
            if not candidates and await self._may_have_lost([pid, *merged.get(pid, ())], versions, request):
                raise Unavailable("the record may be in a batch that the vault has lost: run 'p2pledger vault repair'")
            versions = replace(versions, lost={x: later for x in candidates if (later := await self._lost_after(x))})
            ref, data = await trio.to_thread.run_sync(_next_version, versions, request)
            if data is None:  # An earlier attempt may have stored this version without committing it.
                await self._commit(_PlannedBatches([ref.batch_id]))
            else:
                # Only a source has the record's present content. Anybody else has edited an outdated version.
                lost = versions.lost_after(ref) if isinstance(request, CorrectRecord) else []
                ref = await self._store_revision(ReviseRecord(data, request.patient, ref), lost, patient, context)
            await self._renew_copies(context, patient)
            (taken,) = (one for one in await trio.to_thread.run_sync(self._records, [ref.batch_id]) if one.ref == ref)
            if isinstance(request, ReviseRecord):
                ref = await trio.to_thread.run_sync(versions.readable, request.earlier, ref)
            return TakenReply((structs.replace(taken, ref=ref),))

    async def _may_have_lost(
        self, pids: Sequence[bytes], versions: NextVersions, request: ReviseRecord | CorrectRecord | PatchRecord
    ) -> bool:
        """Return whether the record that a request means is in none of these charts, and a repair may bring it back."""
        if self.lost is None or not await self.lost.awaits_repair(self.ledger(), pids):
            return False
        charts = (replace(versions, pid=pid) for pid in pids)
        return not await trio.to_thread.run_sync(lambda: any(_replaceable(one, request) for one in charts))

    async def _lost_after(self, ref: RecordRef) -> LostVersions | None:
        """Return a record's later versions on the chain, if the vault has lost them all."""
        lost = list[RecordRef]()
        while data := await self.ledger().current(state_keys.version(ref.batch_id, ref.index)):
            if (later := decode_version(data).later) is None:
                break
            if await trio.to_thread.run_sync(self.vault.has_batch, later.batch_id):
                return None
            lost.append(ref := later)
        return LostVersions(lost, await self._batch_terms(ref.batch_id)) if lost else None

    async def _batch_terms(self, batch_id: bytes) -> RecordBatch:
        if (data := await self.ledger().current(state_keys.batch(batch_id))) is None:
            raise Unavailable("our node is behind the chain, and lacks the batch of this record's latest version")
        return decode(RecordedBatch, data, limits.STATE_VALUE_BYTES_MAX).terms

    async def _store_revision(
        self, request: ReviseRecord, lost: Sequence[RecordRef], patient: Patient, context: IngestContext
    ) -> RecordRef:
        dated = with_meta(request.data, lastUpdated=instant(self.ledger().time.now_ms()))
        part = await trio.to_thread.run_sync(_one_record, dated, request.patient)
        latest = lost[-1] if lost else request.earlier
        digest = sha256(request.data + str(latest).encode())  # the same request gives the same batch
        part = replace(part, digest=digest, taken=[(0, request.earlier)], skipped={0: lost})
        found = await trio.to_thread.run_sync(self._plan_revision, part, patient, context)
        await self._relabel_heirs(found, context)
        await trio.to_thread.run_sync(self._store, found)
        await self._commit(found)
        return RecordRef(Bytes16(found.batches[0]), 0)

    async def _renew_copies(self, context: IngestContext, patient: Patient) -> None:
        if context.judges.is_narrow and context.tells_reasons:
            copies = StayCopies(self._labeller(context), self.replicas)
            try:
                await copies.renew(self.ledger(), context, patient)
            except Refused as error:
                if error.code is not Code.E_ERASED:  # The erasure of a copy must not stop the chart's other writes.
                    raise
                _log.warning("relabelling_incomplete", withheld=1, unreadable=0)

    async def finish(self, pid: bytes, batches: Collection[bytes]) -> None:
        """Finish any interrupted write of these batches, before their records are said to exist. Raises like `take`."""
        async with self._slots, self._locked(pid) as merged:
            await self._commit(_PlannedBatches(relied_on={*batches}))
            patient = await self._patient(pid)
            await self._renew_copies(await self._ingest_context(TakeIn(b"", ()), [patient], merged), patient)

    async def relabel_merged(self, pid: bytes) -> None:
        """Relabel the records that inherit across the merges of a chart. Raises like `take`."""
        async with self._slots, self._locked(pid) as merged:
            filled = await trio.to_thread.run_sync(lambda: [one for one in merged if any(self.vault.chart(one))])
            if len(filled) > 1:  # A hospital without a vault has none, and may have no threshold key either.
                await self._relabel(pid, merged, await self._capsules())
            elif self.lost is not None:
                await LabelGaps(self.lost).note_lost(self.ledger(), merged)

    async def relabel(self, pid: bytes) -> None:
        """Give a chart's records the labels that they lack, or else withhold them. Raises like `take`."""
        async with self._slots, self._locked(pid) as merged:
            await self._relabel(pid, merged, await capsules_of(self.ledger()))

    async def _relabel(self, pid: bytes, merged: Merged, capsules: Capsules | None) -> None:
        patient = await self._patient(pid)
        context = await self._context([patient], merged, capsules)
        arrival = await trio.to_thread.run_sync(self._labeller(context).merge, pid)
        await self._relabel_heirs(_PlannedBatches(arrivals=[(patient, arrival)]), context)
        await self._renew_copies(context, patient)

    async def part(self, request: TakeFilePart) -> TakenReply:
        """Ingest one part of a large file. Raises like `take`."""
        charts = await trio.to_thread.run_sync(_read, request.records)
        name, records, place = await trio.to_thread.run_sync(_listing_part, charts, request.name)
        pid = dict(request.records.patients)[name]
        async with self._slots, self._locked(pid) as merged:
            patient = await self._patient(pid)
            context = await self._ingest_context(request.records, [patient], merged)
            found = await trio.to_thread.run_sync(self._plan_part, request, (records, place), patient, context)
            await trio.to_thread.run_sync(self._store, found)
            await self._commit(found)
            return TakenReply(await trio.to_thread.run_sync(self._records, found.batches))

    def _plan_part(
        self, request: TakeFilePart, binary: tuple[ChartPart, int], patient: Patient, context: IngestContext
    ) -> _PlannedBatches:
        """Prepare a part, to be labelled and filed like the Binary at this position among the records."""
        records, place = binary
        items, digest = [*records.items], sha256(request.name.encode() + sha256(request.data))
        resource = {**without_content(items[place].resource), "id": request.name}
        item = ExtractedResource(len(items), request.data, resource, media_type="application/octet-stream")
        part = replace(records, items=[*items, item], digest=digest, taken=[(len(items), None)])
        found = _PlannedBatches([batch_id_of(part, context, patient)])
        if not self.vault.has_batch(found.batches[0]):
            check_new_documents(self.vault, patient.pid, items, context.merged[patient.pid])
            self.misfiled.check_new({patient.pid: items})
            judged = self._labeller(context).arrival(patient.pid, items, ()).judged
            labels = context.as_stored(judged).labels
            judged = LabellingResult([*labels, labels[place]], frozenset())
            found.fresh.append(prepare_part(replace(part, judged=judged), context, patient))
        return found

    def _locked(self, *pids: bytes) -> AbstractAsyncContextManager[Merged]:
        """Lock charts, so that the version that a record supersedes cannot change during a request."""
        return locked_charts(self.people.tables.locks, self.ledger(), pids)

    def _plan_revision(self, part: ChartPart, patient: Patient, context: IngestContext) -> _PlannedBatches:
        """Prepare a new version. Raises Rejected: E_NOT_FOUND for a wrong earlier record, E_STATE if it is outdated."""
        ((_, earlier),) = part.taken or ()
        assert earlier is not None, "a revision names the version before it"
        chart = {manifest.batch_id: manifest for manifest in self.vault.chart(patient.pid)}
        batch_id, (item,) = batch_id_of(part, context, patient), part.items
        if batch_id in chart:
            return _PlannedBatches([batch_id])
        held = chart[earlier.batch_id].entry(earlier.index) if earlier.batch_id in chart else None
        if held is None or (held.resource_type, held.fhir_id) != (item.resource_type, item.resource.get("id")):
            raise Rejected(Code.E_NOT_FOUND, f"record {earlier} is not an earlier version of this one")
        if Lineage(chart.values()).later(earlier) is not None:
            raise Rejected(Code.E_STATE, f"record {earlier} has a newer version already")
        check_revised_document(self.vault, patient.pid, item, earlier, context.merged[patient.pid])
        self.misfiled.check_revised(patient.pid, item, earlier)
        source = chart[earlier.batch_id].sources.get(earlier.index, "")
        found = _PlannedBatches([batch_id], relied_on={earlier.batch_id})
        judged = self._labelled(part.items, patient, context, {earlier}, found)
        if not covers(judged.labels[0], held.labels):
            judged = judged.with_labels({0: self._labeller(context).without_reason((chart[earlier.batch_id], held))})
        found.fresh.append(prepare_part(replace(part, sources={0: source}, judged=judged), context, patient))
        return found

    def _labeller(self, context: IngestContext) -> ChartLabeller:
        return ChartLabeller(self.vault, context.judges, self._facts, context.merged)

    def _labelled(
        self,
        items: Sequence[ExtractedResource],
        patient: Patient,
        context: IngestContext,
        replaced: Collection[RecordRef],
        found: _PlannedBatches,
    ) -> LabellingResult:
        """Return the labels of incoming records, and add their effect on the stored records to the plan."""
        arrival = self._labeller(context).arrival(patient.pid, items, replaced)
        found.arrivals.append((patient, arrival))
        return context.as_stored(arrival.judged)

    async def _relabel_heirs(self, found: _PlannedBatches, context: IngestContext) -> None:
        heirs = HeirRelabeller(self.vault, context, self.replicas)
        superseded = {ref for prepared in found.fresh for ref in prepared.manifest.revisions.values()}
        for patient, arrival in found.arrivals:
            await heirs.relabel(self.ledger(), patient, arrival, superseded)
        if heirs.withheld or heirs.unreadable:
            _log.warning("relabelling_incomplete", withheld=heirs.withheld, unreadable=len(heirs.unreadable))

    async def _patient(self, pid: bytes) -> Patient:
        """Look up a patient on our own node. Raises Rejected(E_NOT_FOUND), or Unavailable if she is too new."""
        identity = await self.ledger().identity(pid)
        if identity is None and await trio.to_thread.run_sync(self._was_enrolled_here, pid):
            raise Unavailable("our node does not have this patient's enrolment yet; try later")
        if identity is None or identity.kind != "patient":
            raise Rejected(Code.E_NOT_FOUND, f"there is no patient {pid.hex()}")
        return Patient(pid, identity.box)

    def _was_enrolled_here(self, pid: bytes) -> bool:
        with self.people.tables.reading() as rows:
            return EnrolmentRows(rows, self.custodian).was_enrolled_here(pid)

    async def _ingest_context(self, request: TakeIn, patients: Sequence[Patient], merged: Merged) -> IngestContext:
        return await self._context(patients, merged, await self._capsules(), request.source)

    async def _capsules(self) -> Capsules:
        if (capsules := await capsules_of(self.ledger())) is None:
            raise Unavailable("there is no threshold key yet, so no reader could decrypt these records; try later")
        return capsules

    async def _context(
        self, patients: Sequence[Patient], merged: Merged, capsules: Capsules | None, source: str = ""
    ) -> IngestContext:
        policy = await trio.to_thread.run_sync(self.labels.policy)
        context = await ingest_context(
            self.ledger(),
            self.vault,
            self.custodian,
            policy,
            patients,
            capsules,
            source,
            self.people.tables,
            self.lost,
        )
        return replace(context, merged=merged)

    def _plan_batches(
        self, charts: Charts, patients: dict[str, Patient], context: IngestContext, created_by: bytes | None
    ) -> _PlannedBatches:
        found, by_person, repeats = _PlannedBatches(), defaultdict[bytes, list[_Incoming]](list), Repeats(self.vault)
        for name in charts.patients:
            patient = patients[name]
            comparison = ChartComparison(self.vault, patient.pid, context, knows_versions=context.tells_reasons)
            parts = list(Corrections(self.vault, patient.pid, context, comparison).in_parts(charts.parts(name)))
            if len(parts) > 1:
                raise Rejected(Code.E_TOO_LARGE, "too many records of one patient for one batch: split the request")
            person = Person(Bytes16(self.custodian.organisation), Bytes16(patient.pid))
            for part in parts:
                described = (item.resource for item in part.items if item.resource_type == "Patient")
                found.names |= dict.fromkeys(identifiers_in(described), person)
                as_requested = part if created_by is None else replace(part, digest=sha256(created_by + name.encode()))
                batches = {batch_id_of(one, context, patient) for one in (part, as_requested)}
                earlier = {*filter(self.vault.has_batch, batches)}
                if created_by is not None and (earlier := earlier | comparison.first_batches(part.items)):
                    repeats.add_created(patient.pid, earlier, part.items)
                elif earlier:
                    repeats.add_ingested(patient.pid, min(earlier), part.items)
                else:
                    repeats.add_new(part.items)
                    check_new_documents(self.vault, patient.pid, part.items, context.merged[patient.pid])
                    first_pid = min([patient.pid, *context.merged[patient.pid]])
                    by_person[first_pid].append(_Incoming(patient, as_requested, comparison))
                found.batches += sorted(earlier)
        repeats.require_unchanged(may_refile=created_by is not None)
        arriving = dict[bytes, list[ExtractedResource]]()
        for incoming in by_person.values():
            self._plan_person(incoming, context, found)
            for one in incoming:
                arriving.setdefault(one.patient.pid, []).extend(one.part.items)
        self.misfiled.check_new(arriving)
        return found

    def _plan_person(self, incoming: Sequence[_Incoming], context: IngestContext, found: _PlannedBatches) -> None:
        """Add the batches of one person's charts to the plan. They are labelled together, since they may be merged."""
        items = [item for one in incoming for item in one.part.items]
        replaced = {ref for one in incoming for ref in one.comparison.replaced_by(one.part.items)}
        judged, first = self._labelled(items, incoming[0].patient, context, replaced, found), 0
        for patient, part, comparison in incoming:
            labelled = replace(part, judged=judged.between(first, first + len(part.items)))
            first += len(part.items)
            for number, portion in enumerate(comparison.portions(labelled)):
                if number:
                    raise Rejected(Code.E_FHIR_INVALID, "several versions of one record: send one at a time")
                prepared = prepare_part(portion, context, patient)
                found.batches.append(prepared.operation.batch_id)
                found.fresh.append(prepared)
                comparison.add(prepared.manifest)
            found.relied_on |= comparison.relied_on

    def _store(self, found: _PlannedBatches) -> None:
        for prepared in found.fresh:
            self.vault.put_batch(prepared.operation.batch_id, prepared.sealed_manifest, prepared.objects)

    async def _commit(self, found: _PlannedBatches) -> None:
        """Replicate the new batches, and commit to all of them in one transaction."""
        ledger = self.ledger()
        await commit_missing(ledger, self.vault, found.relied_on - {*found.batches}, self.replicas)
        uncommitted = [
            batch_id for batch_id in found.batches if await ledger.current(state_keys.batch(batch_id)) is None
        ]
        fresh = [prepared.operation.batch_id for prepared in found.fresh]
        lost = [batch_id for batch_id in fresh if batch_id not in uncommitted and not await self._is_on_chain(batch_id)]
        if lost:
            await self._drop(fresh)
            raise Rejected(Code.E_DUP, LOST_SINCE)
        if not uncommitted:
            return
        operations, objects = await trio.to_thread.run_sync(self._operations, uncommitted)
        await self.replicas.keep_new([*objects, *uncommitted])
        try:
            await ledger.submit(*operations)
        except (Refused, Rejected) as error:
            if error.code is Code.E_DUP and not found.fresh:  # Another process has committed them meanwhile.
                return
            await self._drop(uncommitted)
            raise

    async def _drop(self, batches: Sequence[bytes]) -> None:
        """Remove these batches by deleting their manifests, unless another process has committed them meanwhile."""
        for batch_id in batches:
            if not await self._is_on_chain(batch_id):
                await trio.to_thread.run_sync(self.vault.drop_batch, batch_id)

    async def _is_on_chain(self, batch_id: bytes) -> bool:
        """Return whether the chain has the batch that is in the vault, rather than a lost one with the same id."""
        data = await self.ledger().current(state_keys.batch(batch_id))
        if data is None:
            return False
        recorded = decode(RecordedBatch, data, limits.STATE_VALUE_BYTES_MAX)
        manifest = await trio.to_thread.run_sync(self.vault.manifest, batch_id)
        return bool(manifest.erased) or batch_operation(manifest).root == recorded.terms.root

    def _operations(self, batches: Sequence[bytes]) -> tuple[list[Record], list[bytes]]:
        """Return the operations that commit these batches, and the names of their objects."""
        manifests = [self.vault.manifest(batch_id) for batch_id in batches]
        operations: list[Record] = [batch_operation(manifest) for manifest in manifests]
        for manifest in manifests:
            operations += supersede_operations(manifest, self.vault)
        return operations, [name for manifest in manifests for entry in manifest.entries for name in names_of(entry)]

    def _records(self, batches: Sequence[bytes]) -> tuple[TakenRecord, ...]:
        return tuple(
            TakenRecord(manifest.pid, entry.resource_type, entry.fhir_id, manifest.ref(entry.index))
            for manifest in map(self.vault.manifest, batches)
            for entry in manifest.entries
        )


def _sent_record(request: ReviseRecord | CorrectRecord) -> ExtractedResource:
    with_meta(request.data)  # Refuses anything but a JSON object.
    (item,) = _one_record(request.data, request.patient).items
    return item


def _replaceable(versions: NextVersions, request: ReviseRecord | CorrectRecord | PatchRecord) -> list[RecordRef]:
    """Return the stored versions that a request may mean."""
    if isinstance(request, PatchRecord):
        held, copies = versions.current(request.resource_type, request.resource_id)
    elif isinstance(request, CorrectRecord):
        item = _sent_record(request)
        held, copies = versions.current(item.resource_type, str(item.resource.get("id")))
    else:
        return [versions.original_of(request.earlier)]
    return [*held, *copies]


def _next_version(versions: NextVersions, request: ReviseRecord | CorrectRecord | PatchRecord) -> NextVersion:
    if isinstance(request, PatchRecord):
        return versions.patched(request)
    item = _sent_record(request)
    if isinstance(request, CorrectRecord):
        return versions.corrected(item, request.version)
    return versions.revised(item, request.earlier)


def _listing_part(charts: Charts, name: str) -> tuple[str, ChartPart, int]:
    """Return the patient, the records and the position of the Binary that lists a part. Raises Rejected."""
    for patient in charts.patients:
        for records in charts.parts(patient):
            for place, item in enumerate(records.items):
                if item.resource_type == "Binary" and name in part_ids(item.resource):
                    return patient, records, place
    raise Rejected(Code.E_FHIR_INVALID, "no Binary among the records lists this part")


def _one_record(data: bytes, patient: tuple[str, Bytes16]) -> ChartPart:
    """Parse a new version. Raises as `_read` does."""
    (part, *others) = _read(TakeIn(data, (patient,))).parts(patient[0])
    if others or len(part.items) != 1:
        raise Rejected(Code.E_FHIR_INVALID, "more than one record: revise one record per request")
    return part


def _read(request: TakeIn) -> Charts:
    """Parse a request's records. Raises InvalidInput, or Rejected(E_FHIR_INVALID) also for an unnamed patient."""
    charts = Charts()
    charts.read_data(request.data, "request")
    charts.leave_missing_pages()
    unnamed = {*charts.patients} - {name for name, _ in request.patients}
    if unnamed or not charts.patients or charts.left_out:
        reasons = "; ".join(f"{why}: {reason}" for why, reason in charts.left_out.items())
        raise Rejected(
            Code.E_FHIR_INVALID,
            "nothing was ingested, because every record must be about a patient whom the request names. It has "
            f"records about {len(unnamed)} patients who are not named, and about {len(charts.patients)} in all"
            f"{'; left out would be ' if reasons else ''}{reasons}",
        )
    return charts
