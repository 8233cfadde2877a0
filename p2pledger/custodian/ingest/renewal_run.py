"""Relabel or reseal the charts of one home, on an operator's request.

`renewal.py` has the steps; this module gives their order. An interrupted run is finished by the next one.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial

from p2pledger.client.fresh import has_operation
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.client.threshold_keys import newest_table
from p2pledger.custodian.daemon import replicas_of
from p2pledger.custodian.ingest import resealing
from p2pledger.custodian.ingest.chain_steps import ProgressBar, deposit_all, origin_of, undeposited_versions
from p2pledger.custodian.ingest.chart_labels import ChartLabeller
from p2pledger.custodian.ingest.label_files import open_labels
from p2pledger.custodian.ingest.merged_charts import Merged
from p2pledger.custodian.ingest.relabelling import Relabelled
from p2pledger.custodian.ingest.renewal import Judge, Renewal, by_patient, commit_interrupted
from p2pledger.custodian.ingest.stay_copies import StayCopies
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import custodian_of, open_locks, open_tables
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.records.vault import Vault
from p2pledger.sdk.connector import Connector


def supports_versions(connection: Connector) -> bool:
    """Ask the nodes whether the chain's protocol version supports record versions."""

    async def work(ledger: LedgerClient) -> bool:
        return await has_operation(ledger, RecordSupersede)

    return connection.ask(connection.organisation().account, work)


@dataclass(frozen=True)
class RenewalRun:
    """Gives the records of some patients new versions."""

    connection: Connector
    vault: Vault
    people: Sequence[bytes]
    progress_bar: ProgressBar
    one_time: bool = False
    """Whether new versions get one-time secrets instead of the threshold key."""

    @cached_property
    def merged(self) -> Merged:
        """The merges of these patients. The custodian's database has them, so that a preview needs no node."""
        home = self.connection.home()
        with open_tables(home, custodian_of(home)).reading() as rows:
            merges = MergeRows(rows)
            return {pid: merges.group(pid) for pid in merges.with_duplicates(self.people)}

    def judge_all(self, judge: Judge) -> list[Relabelled]:
        """Return the records whose labels would change."""
        found: list[Relabelled] = []
        with self.progress_bar("judging") as report:
            for done, person in enumerate(self.people, start=1):
                found += judge(person)
                report(done, len(self.people))
        return found

    def wanted_copies(self) -> list[Relabelled]:
        """Return the stays whose reduced copies are missing or outdated."""
        copies = self._stay_copies()
        return [one for pid in self.people for one in copies.wanted([*self.vault.chart(pid)])]

    def relabel(self, found: Sequence[Relabelled], judge: Judge, *, also_less: bool) -> None:
        """Commit new versions of the records with today's labels, and then the reduced copies of stays."""
        renewed = self._commit_interrupted(found)
        if found:
            renewal = self._renewal(found, without_release=all(one.entry.capsule is None for one in found))
            renewed |= self._commit_versions(renewal, found, judge, also_less=also_less)
        records = counted(sum(renewed.values()), "record has a new version", "records have new versions")
        self.connection.session.say(f"{records} with the current labels, proven")
        self._renew_copies()

    def reseal(self, excluding: int | None, *, everything: bool) -> tuple[int, list[RecordRef]]:
        """Encrypt records again. Return their number, and the earlier versions that keep their one-time secrets.

        These are the records that last into the month `excluding`; else with `everything`, all that validators can
        release; else those with one-time secrets.
        """
        connection, vault, people = self.connection, self.vault, self.people
        newest = connection.ask(connection.organisation().account, newest_table) if self.one_time else None
        table = None if newest is None else newest.number
        if excluding is not None:
            found = [one for pid in people for one in resealing.lasting_into(vault, pid, excluding)]
        elif everything:
            found = [one for pid in people for one in resealing.with_shares(vault, pid)]
        else:
            found = [one for pid in people for one in resealing.with_one_time_secrets(vault, pid, table)]
        renewed = self._commit_interrupted(found)
        if found:
            renewal = self._renewal(found)
            if excluding is not None:
                renewal = replace(renewal, origin=resealing.prepared_for(renewal.origin, by_patient(found), excluding))
            renewed |= self._commit_versions(renewal, found, None, also_less=True)
        self._renew_copies()
        if self.one_time:
            deposit_all(connection, vault, [*renewed, *undeposited_versions(connection, vault, people, renewed)])
        earlier = [ref for pid in people for ref in resealing.earlier_with_one_time_secrets(vault, pid, table)]
        return sum(renewed.values()), earlier

    def _commit_interrupted(self, found: Sequence[Relabelled]) -> dict[bytes, int]:
        """Commit what an interrupted run left in the vault. Return the number of new versions in each batch."""
        replicas = replicas_of(self.connection.home(), self.vault)
        work = partial(commit_interrupted, vault=self.vault, replicas=replicas, people=self.people, found=found)
        renewed, ingested = self.connection.ask(self.connection.organisation().account, work)
        for batch_id in ingested:
            self.connection.session.say(f"committed batch {batch_id.hex()}, whose ingest had been interrupted")
        return renewed

    def _commit_versions(
        self, renewal: Renewal, found: Sequence[Relabelled], judge: Judge | None, *, also_less: bool
    ) -> dict[bytes, int]:
        with self.progress_bar("sealing") as report:
            work = partial(renewal.commit_versions, found=found, judge=judge, report=report, also_less=also_less)
            return self.connection.ask(self.connection.organisation().account, work)

    def _renew_copies(self) -> None:
        if stays := self.wanted_copies():
            work = partial(self._renewal(stays).commit_copies, copies=self._stay_copies())
            count = self.connection.ask(self.connection.organisation().account, work)
            self.connection.session.say(f"{counted(count, 'stay has', 'stays have')} a new reduced copy")

    def _stay_copies(self) -> StayCopies:
        policy = open_labels(self.connection.home()).policy()
        return StayCopies(ChartLabeller(self.vault, policy, merged=self.merged))

    def _renewal(self, found: Sequence[Relabelled], *, without_release: bool = False) -> Renewal:
        home, given = self.connection.home(), {one.batch.pid.hex(): (one.batch.pid, None) for one in found}
        origin, named = origin_of(self.connection, self.vault, given, self.one_time, without_release)
        patients = {bytes.fromhex(name): patient for name, patient in named.items()}
        return Renewal(self.vault, replicas_of(home, self.vault), open_locks(home), origin, patients)
