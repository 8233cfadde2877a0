"""`p2pledger record ingest` and `deposit`: FHIR files become sealed records that the ledger is committed to."""

import csv
import sys
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, vault_of, with_connection
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.earlier_consents import tell_outgrown
from p2pledger.cli.records.patients import Given, patients_given
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.ingest.deposits import Deposited
    from p2pledger.custodian.ingest.pipeline import Taking
    from p2pledger.custodian.ingest.seal import Origin
    from p2pledger.custodian.ingest.split_by_patient import Charts
    from p2pledger.records.vault import Vault
    from p2pledger.wallet.keyring import Patient

ONE_TIME = click.option(
    "--one-time", is_flag=True, help="Share each record's key by itself among the validators, without a joint key."
)
WITHOUT_RELEASE = click.option(
    "--without-release",
    is_flag=True,
    help="Seal to custodian and patient only. Nobody else can ever read these records.",
)
_LIST_HEADING = "left out,place\r\n"
_FILES = click.Path(path_type=Path)
_FILES.name = "file"  # what programs that read our interface know it as; a folder of them is one more form


@click.command("ingest")
@click.argument("files", nargs=-1, required=True, type=_FILES)
@click.option(
    "--patient",
    "patients",
    multiple=True,
    metavar="[FHIR-ID=]PID[:BOXKEY]|[FHIR-ID=]CARD",
    help="The patient's card or pid. For files about several patients, repeat it with their FHIR ids.",
)
@click.option("--patients", "table", type=FILE, help="A CSV table of many patients: FHIR id, card or pid.")
@click.option("--source", metavar="URL", help="The FHIR server that has exported the files, if they do not say it.")
@click.option("--left-out", "list_file", type=FILE, help="Write a CSV list of everything that is left out here.")
@ONE_TIME
@WITHOUT_RELEASE
@click.option("--yes", is_flag=True, help="Do not ask whether records with another FHIR id are the same patient's.")
@with_connection
def ingest(
    connection: Connection,
    files: tuple[Path, ...],
    patients: tuple[str, ...],
    table: Path | None,
    source: str | None,
    list_file: Path | None,
    one_time: bool,
    without_release: bool,
    yes: bool,
) -> None:
    """Seal the records of FHIR FILES or folders of them, keep them in the vault, commit to them.

    Files are resources, Bundles or bulk exports of any size, packed with gzip or not. Nothing is kept before all were
    read. After an interruption the same command goes on. What is no record of these patients is left out and listed.
    What the vault has already is not taken in again.

    Each record's key is also sealed to the validators' joint key, for permitted readers. This cannot be added later, so
    without a joint key you must choose --one-time or --without-release. One-time secrets are then deposited with the
    validators. Custodians in vault.replicas are registered as holders first, so that erasures reach them.
    """
    from p2pledger.cli.records.vault import enter_keepers
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.pipeline import Taking
    from p2pledger.custodian.ingest.split_by_patient import Charts
    from p2pledger.fhir.identity import server_named

    _demand_one(one_time, without_release)
    given = patients_given(patients, table)
    charts = Charts(connection.home().layout.root, click.get_current_context().with_resource(_listing(list_file)))
    with progress_bar("reading") as report:
        charts.read(files, report)
    for warning in charts.missing_pages():
        say(f"warning: {warning}")
    chosen = _chosen(charts, given)
    custodian = connection.organisation()
    vault = vault_of(connection, custodian).listed()
    for name, (pid, _) in chosen.items():
        _ask_who(_other_person(vault, pid, name, charts.server(name) or source or ""), yes)
    origin, people = origin_of(connection, vault, chosen, one_time, without_release)
    origin = replace(origin, source=server_named(source) if source else "")
    taking = Taking(charts, origin, vault, replicas_of(connection.home(), vault))

    async def commit(ledger: "LedgerClient") -> None:
        await enter_keepers(connection, ledger)
        with progress_bar("sealing") as report:
            await taking.take(ledger, people, report)

    connection.ask(custodian.account, commit)
    _show(connection, charts, taking)
    _tell_heirs(vault, origin, taking)
    tell_outgrown(connection, vault, {operation.pid for operation, _ in taking.committed})
    if one_time:
        deposit_all(connection, vault, [*(one.batch_id for one, _ in taking.committed), *taking.known])


@contextmanager
def _listing(path: Path | None) -> "Iterator[Callable[[str, str], object]]":
    """Writes reasons and places into a CSV file, if one is wanted; raises InvalidInput.

    It replaces the list of an earlier run, so that the same command goes on after an interruption, but no other file.
    """
    if path is None:
        yield lambda why, place: None
        return
    try:
        file = path.open("w" if _is_listing(path) else "x", encoding="utf-8", newline="")
    except OSError as error:
        raise InvalidInput(f"{path} cannot be written: {error.strerror}") from error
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


def _tell_heirs(vault: "Vault", origin: "Origin", taking: "Taking") -> None:
    """Say where records of earlier files have become sensitive by those that came now."""
    from p2pledger.custodian.ingest.relabelling import may_need_labels

    for pid in sorted(taking.sensitive_additions):
        if may_need_labels(vault, pid, origin.judges):
            say(
                "warning: earlier records may be more sensitive now than their labels say, and open by consents for "
                f"less: run 'record relabel {pid.hex()} --{'renew' if origin.tells_reasons else 'withhold'}'"
            )


def _other_person(vault: "Vault", pid: bytes, name: str, server: str) -> str | None:
    """Why records may be about somebody else than a chart so far: another FHIR id, or that of another server."""
    from p2pledger.fhir.identity import is_another

    known = {
        (own, manifest.sources.get(entry.index, ""))
        for manifest in vault.chart(pid)
        for entry in manifest.entries
        if entry.resource_type == "Patient" and (own := entry.fhir_id)
    }
    sources = [source for own, source in known if own == name]
    if not known or not is_another(server, sources):
        return None
    was, now = (f"{name} of {min(sources)}", f"{name} of {server}") if sources else (min(known)[0], name)
    return f"the chart of {pid.hex()} is about Patient/{was} so far, and these records are about {now}"


def _ask_who(said: str | None, yes: bool) -> None:
    """Make sure before a chart gets records of a FHIR patient whom it has not been about. Programs are only warned."""
    if said is None:
        return
    if yes or not sys.stdin.isatty():
        say(f"warning: {said}")
    elif not click.confirm(f"{said[0].upper()}{said[1:]}. Is this the same person?", err=True):
        raise InvalidInput("nothing was taken in")


def origin_of(
    connection: Connection,
    vault: "Vault",
    given: "Mapping[str, tuple[bytes, bytes | None]]",
    one_time: bool,
    without_release: bool,
) -> "tuple[Origin, dict[str, Patient]]":
    """What this house seals records with and judges them by, and the given patients as the chain knows them."""
    from p2pledger.custodian.ingest.commit import capsules_of, one_time_of, patient_of
    from p2pledger.custodian.ingest.context import house_origin
    from p2pledger.custodian.ingest.labelling import Judges

    _demand_one(one_time, without_release)
    custodian = connection.organisation()
    judges = Judges.of_folder(connection.home().layout.labels)

    async def known(ledger: "LedgerClient") -> "tuple[Origin, dict[str, Patient]]":
        capsules = None if without_release else await (one_time_of if one_time else capsules_of)(ledger)
        if capsules is None and not without_release:
            raise Unavailable(
                "E_KEY_EPOCH: there is no joint key yet, so no reader could ever open these records. "
                "Wait for the validators' key ceremony, or use --one-time or --without-release"
            )
        people = {name: await patient_of(ledger, pid, box) for name, (pid, box) in given.items()}
        return await house_origin(ledger, vault, custodian.custodian, judges, people.values(), capsules), people

    return connection.ask(custodian.account, known)


def _demand_one(one_time: bool, without_release: bool) -> None:
    if one_time and without_release:
        raise InvalidInput("use either --one-time or --without-release")


def _chosen(charts: "Charts", given: Given) -> "dict[str, tuple[bytes, bytes | None]]":
    """Whose charts are taken in, by FHIR id; raises InvalidInput where the files do not say which patient is meant."""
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
                "these files name nobody by id or identifier whom their records are about. If all of them are about "
                f"this patient, say so: --patient '{UNKNOWN}=CARD'"
            )
        return {meant[0]: given[None]}
    chosen = {name: who for name, who in given.items() if name in about}
    if not chosen:
        raise InvalidInput("these files have no record of the given patients")
    if len(chosen) < len(given):
        missing = sorted(str(name) for name in given if name not in chosen)
        say(f"{len(missing)} of the given patients are not in these files: {', '.join(missing[:3])}")
    return chosen


def _show(connection: Connection, charts: "Charts", taking: "Taking") -> None:
    """What was taken in, and all that was not."""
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
            f"{counted(taking.unjudged, 'has', 'have')} codes that no table of sensitive codes knows: "
            "such records are normal unless marked"
        )
    if taking.unchanged or taking.revised:
        say(
            f"{counted(taking.unchanged, 'record is unchanged and was', 'records are unchanged and were')} "
            f"not taken in again, {counted(taking.revised, 'is a new version', 'are new versions')}"
        )
    if taking.beside:
        say(
            f"{counted(taking.beside, 'record has changed and stands', 'records have changed and stand')} "
            "beside earlier versions, which readers still see: the chain's rules know no new versions yet"
        )
    if taking.unclear:
        say(
            f"{counted(taking.unclear, 'record has an id', 'records have ids')} "
            "that the chart has from several servers. Nobody says from which such "
            "records come, so they stand beside the others: use --source"
        )
    if taking.known:
        say(f"{counted(len(taking.known), 'batch was', 'batches were')} taken in before")
    for why, reason in charts.left_out.items():
        say(f"left out: {why}: {reason}")
    say("committed, proven. 'record list BATCH --compartments' shows what a consent can name")


@click.command("deposit")
@click.argument("batch", type=Hex(16))
@with_connection
def deposit(connection: Connection, batch: bytes) -> None:
    """Continue to deposit the one-time secrets of BATCH, until enough validators have acknowledged.

    For use after an interruption, or when validators were away. Status 75: too few have acknowledged.
    """
    custodian = connection.organisation()
    vault = vault_of(connection, custodian)
    if not vault.has_batch(batch):
        raise InvalidInput(f"the vault has no batch {batch.hex()}")
    rows = [
        {"validator": one.organisation, "acknowledged": one.acknowledged, "of": done.records, "reason": one.reason}
        for done in _deposit(connection, vault, [batch])
        for one in done.custody
    ]
    connection.session.show_all(rows, ["validator", "acknowledged", "of", "reason"])


def deposit_all(connection: Connection, vault: "Vault", batches: "Iterable[bytes]") -> None:
    """Deposit those with one-time secrets, as `_deposit` does."""
    from p2pledger.custodian.ingest.deposits import with_one_time_secrets

    _deposit(connection, vault, with_one_time_secrets(vault, batches))


def _deposit(connection: Connection, vault: "Vault", batches: "list[bytes]") -> "list[Deposited]":
    """Deposit them, and say who has not acknowledged. Raises Unavailable where they are too few."""
    from p2pledger.custodian.ingest.deposits import demand_enough, deposit

    async def work(ledger: "LedgerClient") -> "list[Deposited]":
        return [await deposit(ledger, vault, batch_id) for batch_id in batches]

    found = connection.ask(connection.organisation().account, work)
    for done in found:
        demand_enough(done)
        missing = [one for one in done.custody if one.reason]
        say(
            f"batch {done.batch_id.hex()}: "
            f"{counted(len(done.custody) - len(missing), 'validator has', 'validators have')} acknowledged the "
            f"shares of {counted(done.records, 'record')}; any {done.threshold} of them open one"
        )
        for one in missing:
            say(f"warning: {one.organisation} has acknowledged {one.acknowledged}: {one.reason}")
    return found
