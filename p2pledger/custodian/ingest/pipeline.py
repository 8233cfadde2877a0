"""Ingest charts into the vault and the ledger, one batch at a time. An interrupted run resumes where it stopped."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

import trio

from p2pledger.client.fresh import has_operation
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.custodian.ingest.chart_labels import ChartLabeller
from p2pledger.custodian.ingest.commit import BatchLost, commit_kept, commit_missing, keep_and_commit
from p2pledger.custodian.ingest.corrections import Corrections
from p2pledger.custodian.ingest.heirs import HeirRelabeller
from p2pledger.custodian.ingest.labelling import LabellingResult
from p2pledger.custodian.ingest.merged_charts import locked_charts
from p2pledger.custodian.ingest.reingest import ERASED_BEFORE, LOST_BEFORE, OLDER_VERSION, ChartComparison
from p2pledger.custodian.ingest.seal import IngestContext, batch_id_of, batch_operation, prepare_part
from p2pledger.custodian.ingest.split_by_patient import ChartPart, Charts
from p2pledger.custodian.ingest.stay_copies import StayCopies
from p2pledger.custodian.ingest.unclassified import CodeSurvey
from p2pledger.health.fhir.identity import is_server_id, may_be_same_source, source_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.batches import RecordBatch
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.primitives.errors import Code, Refused, Rejected
from p2pledger.records.manifest import Manifest
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Progress, Vault, silent
from p2pledger.service.database.locks import Locks
from p2pledger.wallet.keyring import Patient

_Lost = defaultdict[tuple[str, str], set[str]]
"""The servers of the incoming records whose batches are lost, by type and id."""


class IngestRun:
    """One ingest run, with counts of what it has done so far."""

    def __init__(
        self,
        charts: Charts,
        origin: IngestContext,
        vault: Vault,
        replicas: Replicas | None = None,
        locks: Locks | None = None,
    ) -> None:
        """Prepare a run. Pass the home's `locks` if a vault service or another command may write to the same charts."""
        self._charts, self._origin, self._locks = charts, origin, locks
        self._vault, self._replicas = vault, replicas
        self._together: tuple[Sequence[ExtractedResource], LabellingResult] | None = None
        """The incoming records of the last chart, and their labels."""
        self.committed: list[tuple[RecordBatch, Receipt]] = []
        self._refusal: Refused | Rejected | None = None
        self._has_left_out = False
        """Whether a record was skipped although the chart does not have it in that form."""
        self.known: list[bytes] = []
        """The batches that were already on the ledger."""
        self.restricted = self.unjudged = 0
        """The number of sensitive records, and the number of records whose codes no table knows."""
        self.survey = CodeSurvey(origin.judges.tables)
        self._labeller = ChartLabeller(vault, origin.judges)
        self.heirs = HeirRelabeller(vault, origin, replicas)
        self.unchanged = self.revised = self.beside = self.unclear = 0
        """The numbers of records that were unchanged; that became new versions; that changed but were stored separately
        because the protocol version has no record versions; and that were stored separately because their server is
        unknown."""
        self.kept_restricted = 0
        """The number of corrected records that were changed, so that they stay under a patient's restriction."""

    async def take(self, ledger: LedgerClient, people: Mapping[str, Patient], progress: Progress = silent) -> None:
        """Ingest the charts of these patients, keyed by FHIR id, and count all other records as left out.

        A batch that is already on the ledger is skipped, unless its records have later versions. If all of them are
        skipped, the E_DUP refusal is raised. Otherwise this raises what `keep_and_commit` raises, and batches that were
        committed before the error stay committed.
        """
        charts = self._charts
        total, done = sum(map(charts.records, people)), 0
        knows_versions = await has_operation(ledger, RecordSupersede)
        for name, patient in people.items():
            async with locked_charts(self._locks, ledger, [patient.pid]) as merged:
                self._labeller = replace(self._labeller, merged=merged)
                standing = await trio.to_thread.run_sync(self._standing, patient, knows_versions)
                corrections = Corrections(self._vault, patient.pid, replace(self._origin, merged=merged), standing)
                parts, sealed = corrections.in_parts(charts.parts(name)), partial(_from, progress, done, total)
                while (part := await trio.to_thread.run_sync(next, parts, None)) is not None:
                    await trio.to_thread.run_sync(self.survey.add, part.items, name)
                    await self._take_part(ledger, part, patient, standing, sealed)
                await self._demand_committed(ledger, standing.relied_on)
                if self._origin.judges.is_narrow and knows_versions:
                    await StayCopies(self._labeller, self._replicas).renew(ledger, self._origin, patient)
            self._add_up(standing)
            self.kept_restricted += corrections.count
            done += charts.records(name)
            progress(done, total)
        if self._refusal is not None and not (self.committed or self.unchanged or self._has_left_out):
            raise self._refusal
        for name in charts.patients:
            if name not in people:
                charts.leave(name, "records about somebody who is not among the given patients")
        charts.leave_unnamed()
        charts.leave_missing_pages()

    def _standing(self, patient: Patient, knows_versions: bool) -> ChartComparison:
        return ChartComparison(self._vault, patient.pid, self._origin, knows_versions=knows_versions)

    async def _take_part(
        self, ledger: LedgerClient, part: ChartPart, patient: Patient, standing: ChartComparison, progress: Progress
    ) -> None:
        batch_id = batch_id_of(part, self._origin, patient)
        is_begun = await trio.to_thread.run_sync(self._vault.has_batch, batch_id)
        is_whole = is_begun and await self._commit_again(ledger, batch_id) == len(part.items)
        if is_whole and not standing.has_later_versions(batch_id):  # Do not encrypt twice.
            return
        standing.is_repeat = is_whole
        judged = await self._judged(ledger, part, patient, standing)
        portions = standing.portions(replace(part, judged=judged), is_begun=is_begun)
        lost = _Lost(set)
        while (portion := await trio.to_thread.run_sync(next, portions, None)) is not None:
            if is_begun and standing.has_erasures and not (portion := self._without_new(portion)).taken:
                continue
            if lost and not (portion := self._without_lost(portion, patient.pid, lost)).taken:
                continue
            await self._demand_committed(ledger, {ref.batch_id for _, ref in portion.taken or () if ref is not None})
            prepared = await trio.to_thread.run_sync(prepare_part, portion, self._origin, patient, progress)
            try:
                with self._passing_over(prepared.operation.batch_id):
                    receipt = await keep_and_commit(ledger, self._vault, prepared, silent, self._replicas)
                    self._count(prepared.manifest, receipt)
                    self.unjudged += prepared.unjudged
            except BatchLost as error:
                self._refusal = error  # It matters more than any plain repeat.
                for item in (portion.items[place] for place, _ in portion.taken or ()):
                    lost[self._name_of(item, patient.pid)].add(source_of(item, self._origin.source))
                self._without_lost(portion, patient.pid, lost)
            else:
                await trio.to_thread.run_sync(standing.add, prepared.manifest)
        standing.is_repeat = False

    def _without_lost(self, portion: ChartPart, pid: bytes, lost: _Lost) -> ChartPart:
        """Leave out all versions of the records of a lost batch. A later one would be stored as another record."""
        kept = []
        for one in portion.taken or ():
            source = source_of(item := portion.items[one[0]], self._origin.source)
            if any(may_be_same_source(source, other) for other in lost.get(self._name_of(item, pid), ())):
                self._charts.leave_out(LOST_BEFORE, item.place)
            else:
                kept.append(one)
        return replace(portion, taken=kept)

    def _name_of(self, item: ExtractedResource, pid: bytes) -> tuple[str, str]:
        name = self._origin.known_by(item, pid)
        return item.resource_type, name if is_server_id(name) else item.place

    def _without_new(self, portion: ChartPart) -> ChartPart:
        """Leave out the records that the chart lacks. An erasure keeps no trace by which to tell which it has taken."""
        taken = portion.taken or ()
        for place in (place for place, earlier in taken if earlier is None):
            self._charts.leave_out(ERASED_BEFORE, portion.items[place].place)
            self._has_left_out = True
        return replace(portion, taken=[one for one in taken if one[1] is not None])

    async def _commit_again(self, ledger: LedgerClient, batch_id: bytes) -> int:
        """Commit a batch that an earlier run stored from the same files, and return its number of records."""
        manifest = await trio.to_thread.run_sync(self._vault.manifest, batch_id)
        with self._passing_over(batch_id):
            self._count(manifest, await commit_kept(ledger, self._vault, batch_id, self._replicas))
        return len(manifest.entries)

    @contextmanager
    def _passing_over(self, batch_id: bytes) -> Iterator[None]:
        """Note a batch that is already on the ledger, and carry on."""
        try:
            yield
        except BatchLost:
            raise
        except (Refused, Rejected) as error:
            if error.code is not Code.E_DUP:
                raise
            self._refusal = self._refusal or error
            self.known.append(batch_id)

    async def _judged(
        self, ledger: LedgerClient, part: ChartPart, patient: Patient, standing: ChartComparison
    ) -> LabellingResult:
        """Return a part's labels, once the stored records that inherit from it have been relabelled.

        A chart in several parts is labelled as a whole, when its first part comes up.
        """
        items = part.chart or part.items
        if self._together is None or self._together[0] is not items:
            replaced = await trio.to_thread.run_sync(standing.replaced_by, items)
            arrival = await trio.to_thread.run_sync(self._labeller.arrival, patient.pid, items, replaced)
            standing.add_relabelled(await self.heirs.relabel(ledger, patient, arrival))
            self._together = items, self._origin.as_stored(arrival.judged)
        return self._together[1].between(part.first, part.first + len(part.items))

    def _count(self, manifest: Manifest, receipt: Receipt) -> None:
        self.committed.append((batch_operation(manifest), receipt))
        self.restricted += sum(entry.labels != ("N",) for entry in manifest.entries)

    async def _demand_committed(self, ledger: LedgerClient, batches: Iterable[bytes]) -> None:
        """Make sure that batches we rely on are on the ledger, in case a run stopped after storing them."""
        unsure = {*batches} - {*self.known, *(operation.batch_id for operation, _ in self.committed)}
        committed = await commit_missing(ledger, self._vault, unsure, self._replicas)
        for batch_id, receipt in committed.items():
            self._count(await trio.to_thread.run_sync(self._vault.manifest, batch_id), receipt)
        self.known += sorted(unsure - committed.keys())

    def _add_up(self, standing: ChartComparison) -> None:
        self.unchanged += standing.unchanged
        self.revised += standing.revised
        self.beside += standing.beside
        self.unclear += standing.unclear
        for place in standing.older:
            self._charts.leave_out(OLDER_VERSION, place)
            self._has_left_out = True


def _from(progress: Progress, before: int, total: int, done: int, _: int) -> None:
    """Report a part's progress as overall progress. The total does not include shared resources."""
    progress(min(before + done, total), total)
