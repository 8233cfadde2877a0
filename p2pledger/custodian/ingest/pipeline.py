"""Charts on their way into vault and ledger, one batch after the other; what was interrupted goes on where it was."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

import trio

from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.custodian.ingest.commit import commit_kept, commit_missing, keep_and_commit
from p2pledger.custodian.ingest.labelling import Judged
from p2pledger.custodian.ingest.reingest import OLDER_VERSION, ChartStanding
from p2pledger.custodian.ingest.seal import Origin, batch_id_of, batch_operation, judge, prepare_part
from p2pledger.custodian.ingest.split_by_patient import Charts, Part
from p2pledger.fhir.spans import Extracted
from p2pledger.health.records.batches import RecordBatch
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.primitives.errors import Code, Refused, Rejected
from p2pledger.records.manifest import Manifest
from p2pledger.records.vault import Progress, Vault, silent
from p2pledger.vault.replicas import Replicas
from p2pledger.wallet.keyring import Patient


class Taking:
    """What was taken in so far."""

    def __init__(self, charts: Charts, origin: Origin, vault: Vault, replicas: Replicas | None = None) -> None:
        self._charts, self._origin = charts, origin
        self._vault, self._replicas = vault, replicas
        self._together: tuple[Sequence[Extracted], Judged] | None = None
        """A chart in several parts, and what was found of it."""
        self.committed: list[tuple[RecordBatch, Receipt]] = []
        self._refusal: Refused | Rejected | None = None
        self.known: list[bytes] = []
        """Batches that the ledger had before."""
        self.restricted = self.unjudged = 0
        """How many of the records are sensitive, and how many of the others have codes that nobody could judge."""
        self.sensitive_additions: set[bytes] = set()
        """Patients who had records before, and got sensitive ones now."""
        self.unchanged = self.revised = self.beside = self.unclear = 0
        """How many records were there already; how many are new versions; how many would be, if the chain's rules knew
        versions; and how many may be, but nobody says which of several servers they come from."""

    async def take(self, ledger: LedgerClient, people: Mapping[str, Patient], progress: Progress = silent) -> None:
        """Take in the charts of these patients, by FHIR id, and count everybody else's records as left out.

        A batch that the ledger has already is passed over; where it has all of them, its refusal with E_DUP is raised.
        Raises what `keep_and_commit` raises; whatever was committed before stays.
        """
        charts = self._charts
        total, done = sum(map(charts.records, people)), 0
        knows_versions = await ledger.can(RecordSupersede)
        for name, patient in people.items():
            standing = await trio.to_thread.run_sync(self._standing, patient, knows_versions)
            parts, was_empty, restricted = charts.parts(name), standing.is_empty, self.restricted
            while (part := await trio.to_thread.run_sync(next, parts, None)) is not None:
                sealed = partial(_from, progress, done, total)
                await self._take_part(ledger, part, patient, standing, sealed)
            await self._demand_committed(ledger, standing.relied_on)
            self._add_up(standing)
            if self.restricted > restricted and not was_empty:
                self.sensitive_additions.add(patient.pid)
            done += charts.records(name)
            progress(done, total)
        if self._refusal is not None and not self.committed and not self.unchanged:
            raise self._refusal
        for name in charts.patients:
            if name not in people:
                charts.leave(name, "records about somebody who is not among the given patients")
        charts.leave_unnamed()
        charts.leave_missing_pages()

    def _standing(self, patient: Patient, knows_versions: bool) -> ChartStanding:
        return ChartStanding(self._vault, patient.pid, self._origin, knows_versions=knows_versions)

    async def _take_part(
        self, ledger: LedgerClient, part: Part, patient: Patient, standing: ChartStanding, progress: Progress
    ) -> None:
        batch_id = batch_id_of(part, self._origin, patient)
        is_begun = await trio.to_thread.run_sync(self._vault.has_batch, batch_id)
        if is_begun and await self._commit_again(ledger, batch_id) == len(part.items):  # nothing is sealed twice
            return
        judged = await trio.to_thread.run_sync(self._judged, part, patient)
        portions = standing.portions(replace(part, judged=judged), is_begun=is_begun)
        while (portion := await trio.to_thread.run_sync(next, portions, None)) is not None:
            await self._demand_committed(ledger, {ref.batch_id for _, ref in portion.taken or () if ref is not None})
            prepared = await trio.to_thread.run_sync(prepare_part, portion, self._origin, patient, progress)
            with self._passing_over(prepared.operation.batch_id):
                receipt = await keep_and_commit(ledger, self._vault, prepared, silent, self._replicas)
                self._count(prepared.manifest, receipt)
                self.unjudged += prepared.unjudged
            await trio.to_thread.run_sync(standing.add, prepared.manifest)

    async def _commit_again(self, ledger: LedgerClient, batch_id: bytes) -> int:
        """Commit to a batch that was kept from the same files; how many records it had."""
        manifest = await trio.to_thread.run_sync(self._vault.manifest, batch_id)
        with self._passing_over(batch_id):
            self._count(manifest, await commit_kept(ledger, self._vault, batch_id, self._replicas))
        return len(manifest.entries)

    @contextmanager
    def _passing_over(self, batch_id: bytes) -> Iterator[None]:
        """A batch that the ledger has is no reason to stop."""
        try:
            yield
        except (Refused, Rejected) as error:
            if error.code is not Code.E_DUP:
                raise
            self._refusal = error
            self.known.append(batch_id)

    def _judged(self, part: Part, patient: Patient) -> Judged:
        """Of a chart that is cut into parts, all are judged at the first one."""
        if not part.chart:
            return judge(part, self._origin, patient)
        if self._together is None or self._together[0] is not part.chart:
            self._together = part.chart, judge(replace(part, items=part.chart), self._origin, patient)
        return self._together[1].between(part.first, part.first + len(part.items))

    def _count(self, manifest: Manifest, receipt: Receipt) -> None:
        self.committed.append((batch_operation(manifest), receipt))
        self.restricted += sum(entry.labels != ("N",) for entry in manifest.entries)

    async def _demand_committed(self, ledger: LedgerClient, batches: Iterable[bytes]) -> None:
        """What the chart had before must be on the ledger, also after an interruption between vault and ledger."""
        unsure = {*batches} - {*self.known, *(operation.batch_id for operation, _ in self.committed)}
        committed = await commit_missing(ledger, self._vault, unsure, self._replicas)
        for batch_id, receipt in committed.items():
            self._count(await trio.to_thread.run_sync(self._vault.manifest, batch_id), receipt)
        self.known += sorted(unsure - committed.keys())

    def _add_up(self, standing: ChartStanding) -> None:
        self.unchanged += standing.unchanged
        self.revised += standing.revised
        self.beside += standing.beside
        self.unclear += standing.unclear
        for place in standing.older:
            self._charts.leave_out(OLDER_VERSION, place)


def _from(progress: Progress, before: int, total: int, done: int, _: int) -> None:
    """The progress of one part as that of all; what records merely name is not in the total."""
    progress(min(before + done, total), total)
