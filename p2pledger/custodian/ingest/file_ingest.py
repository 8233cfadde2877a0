"""Ingest an operator's files: read them, confirm the patients, commit the records, and deposit one-time secrets.

This module gives the order of the steps. `pipeline.py` labels, encrypts and commits.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.custodian.daemon import replicas_of
from p2pledger.custodian.ingest.chain_steps import (
    deposit_all,
    origin_of,
    register_replica_holders,
    undeposited_versions,
)
from p2pledger.custodian.ingest.documents import ingest_document, was_erased
from p2pledger.custodian.ingest.fhir_patients import IncomingPatient, Mismatch, chart_mismatch
from p2pledger.custodian.ingest.heirs import HeirRelabeller
from p2pledger.custodian.ingest.merged_charts import locked_charts
from p2pledger.custodian.ingest.pipeline import IngestRun
from p2pledger.custodian.ingest.registration import Registration
from p2pledger.custodian.ingest.seal import PreparedBatch
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.custodian.patients.directory import PatientDirectory
from p2pledger.custodian.service.database import open_locks, open_tables
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import UNKNOWN
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.vault import Progress, Vault
from p2pledger.sdk.connector import Connector

GivenPatient = tuple[bytes, bytes | None]
"""A patient's id on the chain and, if it was given, their box key."""


class Operator(Protocol):
    """The person who runs an ingest. A confirmation raises InvalidInput to stop before anything is stored."""

    def open_vault(self) -> Vault:
        """Open the organisation's vault, and show the progress if it has to be indexed."""

    def progress_bar(self, title: str) -> AbstractContextManager[Progress]:
        """Show the progress of one step."""

    def confirm_patient(self, mismatch: Mismatch) -> None:
        """Confirm that records belong in a chart although they seem to be about somebody else."""

    def confirm_documents(self, vault: Vault, registered: Registration, items: Sequence[ExtractedResource]) -> None:
        """Confirm that the CDA documents among the items are about this patient."""

    def show_records(self, vault: Vault, charts: Charts, run: IngestRun) -> None:
        """Show what was committed. This comes before the deposits, which may still fail."""

    def show_document(self, made: PreparedBatch, receipt: Receipt, heirs: HeirRelabeller) -> None:
        """Show a committed document, likewise before the deposits."""


@dataclass(frozen=True, slots=True)
class FileIngest:
    """Stores files in the vault of the connection's home."""

    connection: Connector
    operator: Operator
    one_time: bool
    without_release: bool

    def store_records(
        self,
        files: Sequence[Path],
        given: Mapping[str | None, GivenPatient],
        source: str,
        on_left_out: Callable[[str, str], object],
    ) -> None:
        """Store the given patients' records from FHIR or CDA files. `source` names the server that exported them."""
        connection, home = self.connection, self.connection.home()
        charts = Charts(home.layout.root, on_left_out, source)
        with self.operator.progress_bar("reading") as report:
            charts.read(files, report)
        for warning in charts.missing_pages():
            connection.session.say(f"warning: {warning}")
        chosen = _chosen(charts, given, connection.session.say)
        vault = self.operator.open_vault()
        self._confirm_patients(vault, charts, chosen, source)
        origin, people = origin_of(connection, vault, chosen, self.one_time, self.without_release)
        run = IngestRun(charts, replace(origin, source=source), vault, replicas_of(home, vault), open_locks(home))

        async def commit(ledger: LedgerClient) -> None:
            await register_replica_holders(connection, ledger)
            with self.operator.progress_bar("sealing") as report:
                await run.take(ledger, people, report)

        connection.ask(connection.organisation().account, commit)
        self.operator.show_records(vault, charts, run)
        if self.one_time:
            batches = [*(one.batch_id for one, _ in run.committed), *run.known]
            pids = [*(one.pid for one in people.values()), *run.heirs.merged_charts]
            versions = undeposited_versions(connection, vault, pids, batches)
            deposit_all(connection, vault, [*batches, *versions])

    def store_document(self, item: ExtractedResource, file_name: str, given: GivenPatient) -> None:
        """Store one file that is not a FHIR resource as a record."""
        connection, home, pid = self.connection, self.connection.home(), given[0]
        vault = self.operator.open_vault()
        registered = Registration.of(self._directory(), pid)
        self.operator.confirm_documents(vault, registered, [replace(item, place=file_name)])
        origin, people = origin_of(connection, vault, {"": given}, self.one_time, self.without_release)
        patient, heirs = people[""], HeirRelabeller(vault, origin, replicas_of(home, vault))

        async def commit(ledger: LedgerClient) -> tuple[PreparedBatch, Receipt]:
            await register_replica_holders(connection, ledger)
            async with locked_charts(open_locks(home), ledger, [patient.pid]) as merged:
                heirs.origin = replace(origin, merged=merged)
                return await ingest_document(ledger, item, patient, heirs)

        made, receipt = connection.ask(connection.organisation().account, commit)
        self.operator.show_document(made, receipt, heirs)
        if was_erased(vault, item, origin, patient):
            connection.session.say(
                "warning: this file had been erased from the patient's chart, and is now stored again. "
                "If that was not intended, erase it again with 'erase request'"
            )
        if self.one_time:
            versions = undeposited_versions(connection, vault, [patient.pid, *heirs.merged_charts])
            deposit_all(connection, vault, [made.operation.batch_id, *versions])

    def _confirm_patients(self, vault: Vault, charts: Charts, chosen: Mapping[str, GivenPatient], source: str) -> None:
        """Check each patient's records against the chart that they are to go into."""
        described, directory = set(charts.described), self._directory()
        earlier = defaultdict[bytes, list[IncomingPatient]](list)
        ids_of = Counter(pid for pid, _ in chosen.values())
        for name, (pid, _) in chosen.items():
            identifying, registered = charts.identifying(name), Registration.of(directory, pid)
            has_fhir_id = name in described or len(identifying) < charts.records(name)
            resources = [one.resource for one in identifying if one.resource_type == "Patient"]
            incoming = IncomingPatient(name, charts.server(name) or source, resources)
            if has_fhir_id:
                if mismatch := chart_mismatch(vault, registered, incoming, earlier[pid]):
                    self.operator.confirm_patient(mismatch)
                if ids_of[pid] > 1:  # A large export has too many Patient resources to keep them all.
                    earlier[pid].append(incoming)
            items = charts.whole(name) if charts.has_attached_documents else identifying
            self.operator.confirm_documents(vault, registered, items)

    def _directory(self) -> PatientDirectory:
        custodian = self.connection.organisation().custodian
        return PatientDirectory(open_tables(self.connection.home(), custodian), custodian)


def _chosen(
    charts: Charts, given: Mapping[str | None, GivenPatient], say: Callable[[str], None]
) -> dict[str, GivenPatient]:
    """Return the patients to ingest, by FHIR id. Raise InvalidInput if it is unclear which patient is meant."""
    about = set(charts.patients)
    if None in given:
        meant = charts.described or sorted(about)
        if len(meant) > 1:
            shown = " and ".join(meant[:3]) + (f" and {len(meant) - 3} more" if len(meant) > 3 else "")
            raise InvalidInput(f"the files are about {shown}: use --patient FHIR-ID=PID for each")
        if not meant:
            raise InvalidInput("no record in these files refers to a patient")
        if meant == [UNKNOWN]:
            raise InvalidInput(
                "these files do not identify their patient by id or identifier. If all their records are about this "
                f"patient, use --patient '{UNKNOWN}=CARD'"
            )
        return {meant[0]: given[None]}
    chosen = {name: who for name, who in given.items() if name in about}
    if not chosen:
        raise InvalidInput("these files have no record of the given patients")
    if len(chosen) < len(given):
        missing = sorted(str(name) for name in given if name not in chosen)
        say(f"{len(missing)} of the given patients are not in these files: {', '.join(missing[:3])}")
    return chosen
