"""The options, questions and reports of the commands that store records. `custodian/ingest/` does the work."""

import csv
import sys
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, labels_of, vault_of
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.consents.earlier_consents import warn_about_outdated_consents
from p2pledger.cli.records.patients import patients_given
from p2pledger.client.plurals import counted
from p2pledger.home.paths import is_file
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from p2pledger.client.ledger import Receipt
    from p2pledger.custodian.ingest.fhir_patients import Mismatch
    from p2pledger.custodian.ingest.heirs import HeirRelabeller
    from p2pledger.custodian.ingest.pipeline import IngestRun
    from p2pledger.custodian.ingest.registration import Registration
    from p2pledger.custodian.ingest.seal import PreparedBatch
    from p2pledger.custodian.ingest.split_by_patient import Charts
    from p2pledger.health.fhir.spans import ExtractedResource
    from p2pledger.records.vault import Progress, Vault

ONE_TIME = click.option(
    "--one-time",
    is_flag=True,
    help="Split each record's key among the validators separately, instead of using the threshold key.",
)
WITHOUT_RELEASE = click.option(
    "--without-release",
    is_flag=True,
    help="Encrypt only for the custodian and the patient. Nobody else can ever read these records.",
)
YES = click.option(
    "--yes",
    is_flag=True,
    help="Do not ask whether records with a different FHIR id or identifier belong to the same patient.",
)
_LIST_HEADING = "left out,place\r\n"


@dataclass(frozen=True, slots=True)
class IngestOptions:
    """The options of `record ingest`."""

    patients: tuple[str, ...]
    table: Path | None
    source: str | None
    list_file: Path | None
    one_time: bool
    without_release: bool
    yes: bool


def ingest_files(connection: Connection, files: "Sequence[Path]", options: IngestOptions) -> None:
    """Run an ingest, ask about doubtful patients, and print what was and was not stored."""
    from p2pledger.custodian.ingest.chain_steps import reject_both_modes
    from p2pledger.custodian.ingest.file_ingest import FileIngest
    from p2pledger.health.fhir.identity import server_named

    one_time, without_release = options.one_time, options.without_release
    reject_both_modes(one_time, without_release)
    given = patients_given(options.patients, options.table)
    source = server_named(options.source) if options.source else ""
    with _listing(options.list_file) as on_left_out:
        ingest = FileIngest(connection, TerminalOperator(connection, options.yes), one_time, without_release)
        ingest.store_records(files, given, source, on_left_out)


@dataclass(frozen=True, slots=True)
class TerminalOperator:
    """Asks an ingest's questions at the terminal, and prints its results."""

    connection: Connection
    yes: bool

    def open_vault(self) -> "Vault":
        return vault_of(self.connection, self.connection.organisation())

    def progress_bar(self, title: str) -> "AbstractContextManager[Progress]":
        return progress_bar(title)

    def confirm_patient(self, mismatch: "Mismatch") -> None:
        from p2pledger.custodian.ingest.fhir_patients import Severity

        tolerated = Severity.CORRECTION if sys.stdin.isatty() else Severity.DOUBT
        _confirm_same_patient(mismatch.message, self.yes or mismatch.severity <= tolerated)

    def confirm_documents(
        self, vault: "Vault", registered: "Registration", items: "Sequence[ExtractedResource]"
    ) -> None:
        confirm_cda_patients(vault, registered.pid, items, self.yes, registered)

    def show_records(self, vault: "Vault", charts: "Charts", run: "IngestRun") -> None:
        _show(self.connection, charts, run)
        report_heirs(run.heirs)
        warn_about_outdated_consents(self.connection, vault, {operation.pid for operation, _ in run.committed})

    def show_document(self, made: "PreparedBatch", receipt: "Receipt", heirs: "HeirRelabeller") -> None:
        (entry,) = made.manifest.entries
        row = {
            "record": str(made.manifest.ref(0)),
            "pid": made.operation.pid,
            "media type": entry.media_type,
            "labels": list(entry.labels),
            "height": receipt.executed.receipt.height,
        }
        self.connection.session.show_all([row], list(row))
        report_heirs(heirs)
        say("committed, proven")


@contextmanager
def _listing(path: Path | None) -> "Iterator[Callable[[str, str], object]]":
    """Yield a function that writes what was left out, and why, to a CSV file if one was requested.

    The list from an earlier run is replaced, so that an interrupted command can be repeated. Any other existing file
    raises InvalidInput.
    """
    if path is None:
        yield lambda why, place: None
        return
    try:
        file = path.open("w" if _is_listing(path) else "x", encoding="utf-8", newline="")
    except OSError as error:
        raise InvalidInput(f"cannot write {path}: {error.strerror}") from error
    with file:
        table = csv.writer(file)
        file.write(_LIST_HEADING)
        file.flush()
        yield lambda why, place: table.writerow((why, place))


def _is_listing(path: Path) -> bool:
    if path.is_symlink() or not is_file(path):
        return False
    with path.open("rb") as file:
        return file.read(len(_LIST_HEADING)) == _LIST_HEADING.encode()


def report_heirs(heirs: "HeirRelabeller") -> None:
    """Say what an ingest did to the earlier records that inherit from the new ones."""
    if heirs.renewed:
        say(f"{counted(heirs.renewed, 'earlier record has', 'earlier records have')} a new version with more labels")
    if heirs.withheld:
        say(
            f"warning: {counted(heirs.withheld, 'earlier record has', 'earlier records have')} become more sensitive, "
            "but could not get a new version, and so no reader gets such a record. Run 'record relabel --renew' once "
            "the chain has protocol version 2 and a threshold key"
        )
    if heirs.unreadable:
        say(
            f"warning: {counted(len(heirs.unreadable), 'earlier record is', 'earlier records are')} lost or damaged, "
            "so labels may be missing. Run 'vault repair'; the vault service then relabels the chart"
        )


def confirm_cda_patients(
    vault: "Vault",
    pid: bytes,
    items: "Sequence[ExtractedResource]",
    yes: bool,
    registered: "Registration | None" = None,
) -> None:
    """Ask about each document that seems to be about somebody else, and warn if one cannot be checked."""
    from p2pledger.custodian.ingest.cda_patients import check_cda_patients

    found = check_cda_patients(vault, pid, items, registered)
    for message in found.unchecked:
        say(f"warning: {message}")
    for message in found.mismatches:
        _confirm_same_patient(message, yes)


def _confirm_same_patient(said: str, yes: bool) -> None:
    """Ask before adding records of a different patient to a chart. Without a terminal, refuse."""
    if yes:
        say(f"warning: {said}")
    elif not sys.stdin.isatty():
        raise InvalidInput(f"{said}. Nothing was ingested; if this is the same person, add --yes")
    elif not click.confirm(f"{said[0].upper()}{said[1:]}. Is this the same person?", err=True):
        raise InvalidInput("cancelled; nothing was ingested")


def _show(connection: Connection, charts: "Charts", taking: "IngestRun") -> None:
    """Show what was ingested, and report everything that was not."""
    rows = []
    for operation, receipt in taking.committed:
        rows.append(
            {
                "batch": operation.batch_id,
                "pid": operation.pid,
                "records": operation.n,
                "height": receipt.executed.receipt.height,
                "root": operation.root,
            }
        )
    connection.session.show_all(rows, ["batch", "pid", "records", "height", "root"])
    records = sum(operation.n for operation, _ in taking.committed)
    say(f"{taking.restricted} of {counted(records, 'record is', 'records are')} restricted")
    if taking.unjudged:
        say(
            f"{counted(taking.unjudged, 'has', 'have')} codes that no sensitivity table covers. Such records are "
            "labelled normal unless a name, a security label or a related record makes them sensitive"
        )
    if taking.survey.unexamined:
        say(
            f"{counted(taking.survey.unexamined, 'has', 'have')} content that cannot be examined, such as a scan or "
            f"free text. It counts as {'restricted' if taking.heirs.origin.judges.restricts_unexamined else 'normal'}; "
            "unexamined_files in labels/settings.toml decides that"
        )
    labels = labels_of(connection)
    for line in taking.survey.report(labels.folder, labels.unclassified()):
        say(line)
    if taking.unchanged or taking.revised:
        say(
            f"{counted(taking.unchanged, 'record is unchanged and was', 'records are unchanged and were')} not "
            f"ingested again, {counted(taking.revised, 'is a new version', 'are new versions')}"
        )
    if taking.kept_restricted:
        say(
            f"{counted(taking.kept_restricted, 'corrected record stays', 'corrected records stay')} under a "
            "restriction that covered the earlier version. To show a misfiled record, ingest it with a new id"
        )
    if taking.beside:
        say(
            f"{counted(taking.beside, 'record has changed and is', 'records have changed and are')} stored alongside "
            "the earlier versions, which readers still see, because the chain's protocol version does not support "
            "record versions yet"
        )
    if taking.unclear:
        say(
            f"{counted(taking.unclear, 'record has an id', 'records have ids')} that the chart already has from "
            "several servers. The files do not name their server, so such records are stored alongside the others. "
            "Use --source to name the server"
        )
    if taking.known:
        say(f"{counted(len(taking.known), 'batch was', 'batches were')} ingested before")
    for why, reason in charts.left_out.items():
        say(f"left out: {why}: {reason}")
    say("committed, proven. 'record list BATCH --compartments' shows what a consent can name")
