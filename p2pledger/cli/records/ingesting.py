"""The options, questions and reports of the commands that store records. `custodian/ingest/` does the work."""

import csv
import sys
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, labels_of, locks_of, vault_of
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.consents.earlier_consents import warn_about_outdated_consents
from p2pledger.cli.records.patients import Given, patients_given
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Bytes16

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.ingest.deposits import Deposited
    from p2pledger.custodian.ingest.heirs import HeirRelabeller
    from p2pledger.custodian.ingest.pipeline import IngestRun
    from p2pledger.custodian.ingest.seal import IngestContext
    from p2pledger.custodian.ingest.split_by_patient import Charts
    from p2pledger.fhir.spans import ExtractedResource
    from p2pledger.records.vault import Vault
    from p2pledger.wallet.keyring import Patient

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
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.pipeline import IngestRun
    from p2pledger.custodian.ingest.split_by_patient import Charts
    from p2pledger.fhir.identity import server_named

    one_time, without_release = options.one_time, options.without_release
    _reject_both_modes(one_time, without_release)
    given = patients_given(options.patients, options.table)
    source = server_named(options.source) if options.source else ""
    with _listing(options.list_file) as on_left_out:
        charts = Charts(connection.home().layout.root, on_left_out, source)
        with progress_bar("reading") as report:
            charts.read(files, report)
        for warning in charts.missing_pages():
            say(f"warning: {warning}")
        chosen = _chosen(charts, given)
        custodian = connection.organisation()
        vault = vault_of(connection, custodian)
        _confirm_patients(vault, charts, {name: pid for name, (pid, _) in chosen.items()}, source, options.yes)
        origin, people = origin_of(connection, vault, chosen, one_time, without_release)
        origin = replace(origin, source=source)
        taking = IngestRun(charts, origin, vault, replicas_of(connection.home(), vault), locks_of(connection))

        async def commit(ledger: "LedgerClient") -> None:
            await register_replica_holders(connection, ledger)
            with progress_bar("sealing") as report:
                await taking.take(ledger, people, report)

        connection.ask(custodian.account, commit)
        _show(connection, charts, taking)
        report_heirs(taking.heirs)
        warn_about_outdated_consents(connection, vault, {operation.pid for operation, _ in taking.committed})
        if one_time:
            batches = [*(one.batch_id for one, _ in taking.committed), *taking.known]
            versions = undeposited_versions(connection, vault, [one.pid for one in people.values()], batches)
            deposit_all(connection, vault, [*batches, *versions])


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
    if path.is_symlink() or not path.is_file():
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
            "so labels may be missing. Run 'vault repair', and then 'record relabel --renew'"
        )


def _confirm_patients(vault: "Vault", charts: "Charts", pids: "Mapping[str, bytes]", source: str, yes: bool) -> None:
    """Check each patient's records against the chart that they are to go into."""
    from p2pledger.custodian.ingest.fhir_patients import patient_mismatch

    described = set(charts.described)
    for name, pid in pids.items():
        identifying = charts.identifying(name)
        if name in described or len(identifying) < charts.records(name):  # Only FHIR records have an id.
            _confirm_same_patient(patient_mismatch(vault, pid, name, charts.server(name) or source), yes)
        confirm_cda_patients(vault, pid, charts.whole(name) if charts.has_attached_documents else identifying, yes)


def confirm_cda_patients(vault: "Vault", pid: bytes, items: "Sequence[ExtractedResource]", yes: bool) -> None:
    """Ask about each document that seems to be about somebody else, and warn if one cannot be checked."""
    from p2pledger.custodian.ingest.cda_patients import check_cda_patients

    found = check_cda_patients(vault, pid, items)
    for message in found.unchecked:
        say(f"warning: {message}")
    for message in found.mismatches:
        if not yes and not sys.stdin.isatty():
            raise InvalidInput(f"{message}. Nothing was ingested; if this is the same person, add --yes")
        _confirm_same_patient(message, yes)


def _confirm_same_patient(said: str | None, yes: bool) -> None:
    """Ask before adding records of a different patient to a chart. Without a terminal, only warn."""
    if said is None:
        return
    if yes or not sys.stdin.isatty():
        say(f"warning: {said}")
    elif not click.confirm(f"{said[0].upper()}{said[1:]}. Is this the same person?", err=True):
        raise InvalidInput("cancelled; nothing was ingested")


def origin_of(
    connection: Connection,
    vault: "Vault",
    given: "Mapping[str, tuple[bytes, bytes | None]]",
    one_time: bool,
    without_release: bool,
) -> "tuple[IngestContext, dict[str, Patient]]":
    """Return the keys and labelling rules for an ingest, and the given patients as they are registered on the chain."""
    from p2pledger.custodian.ingest.commit import capsules_of, one_time_of, patient_of
    from p2pledger.custodian.ingest.context import ingest_context

    _reject_both_modes(one_time, without_release)
    custodian = connection.organisation()
    judges = labels_of(connection).policy()

    async def known(ledger: "LedgerClient") -> "tuple[IngestContext, dict[str, Patient]]":
        capsules = None if without_release else await (one_time_of if one_time else capsules_of)(ledger)
        if capsules is None and not without_release:
            raise Unavailable(
                "E_KEY_EPOCH: there is no threshold key yet, so no reader could ever decrypt these records. Wait for "
                "the validators' key ceremony, or use --one-time or --without-release"
            )
        people = {name: await patient_of(ledger, pid, box) for name, (pid, box) in given.items()}
        return await ingest_context(ledger, vault, custodian.custodian, judges, people.values(), capsules), people

    return connection.ask(custodian.account, known)


def _reject_both_modes(one_time: bool, without_release: bool) -> None:
    if one_time and without_release:
        raise InvalidInput("use either --one-time or --without-release")


def _chosen(charts: "Charts", given: Given) -> "dict[str, tuple[bytes, bytes | None]]":
    """Return the patients to ingest, by FHIR id. Raise InvalidInput if it is unclear which patient is meant."""
    from p2pledger.fhir.subjects import UNKNOWN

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


def undeposited_versions(
    connection: Connection, vault: "Vault", people: "Iterable[bytes]", but: "Collection[bytes]" = ()
) -> "list[bytes]":
    """Return these patients' batches of relabelled or resealed records whose one-time secrets are not deposited."""
    from p2pledger.custodian.ingest.deposits import undeposited

    chart = (one for pid in people for one in vault.chart(pid) if one.batch_id not in but)
    sealed = [one.batch_id for one in chart if one.change == "relabelled" or any(x.original for x in one.entries)]

    async def work(ledger: "LedgerClient") -> "list[bytes]":
        return await undeposited(ledger, vault, sealed)

    return connection.ask(connection.organisation().account, work) if sealed else []


def deposit_all(connection: Connection, vault: "Vault", batches: "Iterable[bytes]") -> None:
    """Deposit key shares with the validators, for each record batch that is encrypted with one-time secrets."""
    from p2pledger.custodian.ingest.deposits import with_one_time_secrets

    deposit_batches(connection, vault, with_one_time_secrets(vault, batches))


def deposit_batches(connection: Connection, vault: "Vault", batches: "list[bytes]") -> "list[Deposited]":
    """Deposit the shares, and report who has not acknowledged them. Raise Unavailable if too few have."""
    from p2pledger.custodian.ingest.deposits import demand_enough, deposit

    async def work(ledger: "LedgerClient") -> "list[Deposited]":
        return [await deposit(ledger, vault, batch_id) for batch_id in batches]

    found = connection.ask(connection.organisation().account, work)
    for done in found:
        demand_enough(done)
        missing = [one for one in done.custody if one.reason]
        say(
            f"batch {done.batch_id.hex()}: "
            f"{counted(len(done.custody) - len(missing), 'validator has', 'validators have')} acknowledged the shares "
            f"of {counted(done.records, 'record')}; any {done.threshold} of them can release a record"
        )
        for one in missing:
            say(f"warning: {one.organisation} has acknowledged {one.acknowledged}: {one.reason}")
    return found


async def register_replica_holders(connection: Connection, ledger: "LedgerClient") -> None:
    """Register the members in `vault.replicas` on the chain as replica holders, and report the newly
    registered ones.
    """
    from p2pledger.custodian.daemon import replica_holder_names
    from p2pledger.custodian.ingest.commit import register_holders

    names = replica_holder_names(connection.home())
    custodian = connection.organisation().custodian.organisation
    for keeper in await register_holders(ledger, custodian, list(names)):
        say(f"{names[Bytes16(keeper)]} is registered as a holder of copies, and will certify erasures")
