"""Give stored records new versions, with today's labels or new keys. `relabelling` and `resealing` find the records."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.ingest.commit import commit_missing, keep_and_commit
from p2pledger.custodian.ingest.merged_charts import CHART_LOCK, locked_charts
from p2pledger.custodian.ingest.relabelling import Relabelled
from p2pledger.custodian.ingest.resealing import reseal_records
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.custodian.ingest.stay_copies import StayCopies
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Progress, Vault
from p2pledger.service.database.locks import Locks
from p2pledger.wallet.keyring import Patient

Judge = Callable[[bytes], Iterable[Relabelled]]
"""Labels a patient's chart, and yields the records whose labels would change."""


def by_patient(found: Iterable[Relabelled]) -> dict[bytes, list[Relabelled]]:
    """Group records by their patient's id."""
    groups: dict[bytes, list[Relabelled]] = {}
    for one in found:
        groups.setdefault(one.batch.pid, []).append(one)
    return groups


def withhold_outdated(vault: Vault, found: Iterable[Relabelled], stays: Iterable[Relabelled]) -> None:
    """Withhold the records that have become more sensitive, and the outdated reduced copies of these stays."""
    assert vault.withheld_list is not None, "a home's vault has a list"
    copies = {str(one.earlier_copy) for one in stays if one.earlier_copy}
    vault.withheld_list.add(copies.union(str(one.ref) for one in found if one.is_more_sensitive) - vault.withheld())


async def commit_interrupted(
    ledger: LedgerClient, vault: Vault, replicas: Replicas, people: Sequence[bytes], found: Sequence[Relabelled]
) -> tuple[dict[bytes, int], list[bytes]]:
    """Commit the new versions that an interrupted run has left in the vault.

    Also finish any interrupted ingest of the `found` records, because only a committed record can get a new version.
    Return the number of records in each batch of new versions, and the other batches that were committed.
    """
    sizes = {one.batch_id: len(one.entries) for pid in people for one in vault.chart(pid) if one.change == "relabelled"}
    copies = {one.batch_id for pid in people for one in vault.chart(pid) if any(x.original for x in one.entries)}
    if not (batches := {*sizes, *copies, *(one.batch.batch_id for one in found)}):
        return {}, []
    committed = await commit_missing(ledger, vault, batches, replicas)
    return {one: sizes[one] for one in committed if one in sizes}, sorted(committed.keys() - sizes.keys())


@dataclass(frozen=True, slots=True)
class Renewal:
    """Commits new versions for some patients, each under the lock of their chart."""

    vault: Vault
    replicas: Replicas
    locks: Locks
    origin: IngestContext
    patients: Mapping[bytes, Patient]

    async def commit_versions(
        self,
        ledger: LedgerClient,
        found: Sequence[Relabelled],
        judge: Judge | None,
        report: Progress,
        *,
        also_less: bool,
    ) -> dict[bytes, int]:
        """Encrypt and commit new versions of the records. Return the number of records in each new batch.

        `judge` labels each chart once more under its lock, because a record that has arrived since the list was made
        may need a label that was about to go.
        """
        renewed, charts = dict[bytes, int](), by_patient(found)
        for done, (pid, listed) in enumerate(charts.items(), start=1):
            async with self.locks.hold(CHART_LOCK, pid):
                refs = {one.ref for one in listed}
                some = listed if judge is None else [one for one in judge(pid) if one.ref in refs]
                for prepared in reseal_records(self.vault, some, self.origin, self.patients[pid], also_less=also_less):
                    await keep_and_commit(ledger, self.vault, prepared, replicas=self.replicas)
                    renewed[prepared.operation.batch_id] = len(prepared.manifest.entries)
            report(done, len(charts))
        return renewed

    async def commit_copies(self, ledger: LedgerClient, copies: StayCopies) -> int:
        """Commit the reduced copies of stays that are missing or outdated, and return their number."""
        count, copies = 0, replace(copies, replicas=self.replicas)
        for patient in self.patients.values():
            async with locked_charts(self.locks, ledger, [patient.pid]) as merged:
                copies = replace(copies, labeller=replace(copies.labeller, merged=merged))
                count += sum(len(one.entries) for one in await copies.renew(ledger, self.origin, patient))
        return count
