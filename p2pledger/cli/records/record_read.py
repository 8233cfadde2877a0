"""Commands that read records: `record index`, `ask` and `get` for readers, `handover` and `export` for patients."""

import sys
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, cosigner, vault_of, with_connection
from p2pledger.cli.common.drafts import make_draft
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.values import DurationValue, Hex, ref_of
from p2pledger.client.plurals import counted
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import Code, InvalidInput

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.records.commitments import RecordRef
    from p2pledger.records.chart_index import ChartIndex
    from p2pledger.records.reader import ReadResult, Source
    from p2pledger.records.tickets import Ticket
    from p2pledger.records.vault import Vault
    from p2pledger.sdk.record_access import WantedAccess
    from p2pledger.wallet.keyring import PersonKeys

DENIED = 4
FOLDER = click.Path(file_okay=False, path_type=Path)


@click.command("index")
@click.argument("pid", type=Hex(16))
@click.option(
    "--class",
    "classes",
    multiple=True,
    metavar="NAME",
    help="Only records of this class, such as allergy. Can be repeated. [default: all]",
)
@click.option(
    "--earlier",
    "with_earlier",
    is_flag=True,
    help="Include earlier versions, which can be read only for the purposes RECORDMGT and HLEGAL.",
)
@click.option("--proxy", "did", type=Hex(16), help="Only the records that this proxy of the patient may read.")
@click.option("--to", "target", type=FILE, help="Write the index to this file. [default: stdout]")
@with_connection
def index(
    connection: Connection,
    pid: bytes,
    classes: tuple[str, ...],
    with_earlier: bool,
    did: bytes | None,
    target: Path | None,
) -> None:
    """Write the index (table of contents) of a patient's chart.

    A reader needs the index as well as the consent card. It shows which records are sensitive, so always use --proxy
    when it is for a parent or another proxy.

    \b
    Example:
      p2pledger record index $PID --to chart.index
    """
    from dataclasses import replace

    from p2pledger.home.files import write_new
    from p2pledger.records.chart_index import ChartIndex

    if did is not None and with_earlier:
        raise InvalidInput("a proxy cannot read earlier versions; leave out --earlier")
    vault = vault_of(connection, connection.organisation())
    manifests, duplicates = list(vault.chart(pid)), _warn_of_duplicates(connection, vault, pid, "index")
    if not manifests:
        raise InvalidInput(f"the vault has no batch for patient {pid.hex()}")
    found = ChartIndex.of(manifests, with_earlier=with_earlier)
    if classes:
        found = found.of_classes(*classes)
    if did is not None and _is_limited_reader(connection, pid, did):
        found = replace(found, entries=tuple(one for one in found.entries if not one.labels))
        say("this proxy's powers leave out sensitive records, so the index does too")
    found = replace(found, duplicates=duplicates)
    if target is None:
        sys.stdout.write(found.dump())
    else:
        write_new(target, found.dump().encode(), 0o600)
    say(f"{counted(len(found.entries), 'record')} that permitted readers can decrypt")


def _warn_of_duplicates(connection: Connection, vault: "Vault", pid: bytes, command: str) -> tuple[bytes, ...]:
    """Name the merged identities that have further records in the vault, and return them."""
    from p2pledger.custodian.emergency.last_known import LastKnownState

    merged = LastKnownState.of(connection.home()).duplicates(pid)
    duplicates = tuple(one for one in merged if next(vault.chart(one), None) is not None)
    for one in duplicates:
        say(
            f"warning: this patient has further records under a merged identity; run 'record {command} {one.hex()}' too"
        )
    return duplicates


def _is_limited_reader(connection: Connection, pid: bytes, did: bytes) -> bool:
    """Return whether a proxy's powers leave out sensitive records. Raises InvalidInput if they may read nothing."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.proxies import proven_proxy

    proven = connection.ask(connection.organisation().account, lambda ledger: proven_proxy(ledger, pid, did))
    if "read" not in proven.proxy.terms.powers or not proven.proxy.is_valid(now_ms()):
        raise InvalidInput(f"{did.hex()} has no power to read for this patient now; see 'consent proxy show'")
    return proven.limited_from_ms is not None and proven.limited_from_ms <= now_ms()


def _request_options(command: "Callable[..., Any]") -> "Callable[..., Any]":
    """Add the options that `ask` and `get` share, which select the records and describe the request."""
    options = [
        click.option("--index", "index_file", type=FILE, help="The chart's index, from 'record index'."),
        click.option("--card", "card_file", type=FILE, help="The consent card that the patient gave you."),
        click.option(
            "--class", "classes", multiple=True, metavar="NAME", help="Only records of this class. Can be repeated."
        ),
        click.option(
            "--record", "refs", multiple=True, metavar="BATCH/INDEX", help="Only this record. Can be repeated."
        ),
        click.option("--all", "is_all", is_flag=True, help="All records in the index."),
        click.option("--purpose", "purpose_text", help="The purpose of use, such as treatment or TREAT."),
        click.option(
            "--for",
            "span_ms",
            type=DurationValue(),
            default="1h",
            show_default=True,
            help="How long the access stays valid, such as 30m or 1h.",
        ),
        click.option(
            "--reason", help="Your reason for breaking the glass. Only a commitment to the text goes on the chain."
        ),
        click.option(
            "--slip",
            "slip_file",
            type=FILE,
            help="Write an access statement to this file. It discloses the record list and the reason.",
        ),
        click.option(
            "--declare",
            "is_declared",
            is_flag=True,
            help="Also declare the records' classes, months, authors and encounters in the request.",
        ),
        click.option(
            "--name-records",
            is_flag=True,
            help="Name each record on the chain. Required if the consent covers individual records.",
        ),
    ]
    for option in reversed(options):
        command = option(command)
    return command


@click.command("ask")
@_request_options
@click.option(
    "--with",
    "colleague",
    metavar="NAME|KEY",
    help="The organisation or colleague who cosigns an emergency access. Writes a draft.",
)
@click.option("--to", "target", type=FILE, help="With --with: write the draft to this file. [default: stdout]")
@with_connection
def ask(connection: Connection, colleague: str | None, target: Path | None, **asked: "Any") -> None:
    """Request access to records, and keep the key for reading them later.

    Read them with 'record get --access'. Exits with status 0 if access is allowed and 4 if it is denied.
    """
    from p2pledger.sdk.record_access import make_request, tickets_of

    reader = connection.persona()
    if colleague is not None:
        operation, ticket = make_request(connection, reader, _wanted(**asked))
        tickets_of(connection).keep(ticket)
        make_draft(connection, reader.signing, operation, [cosigner(connection, colleague)], target)
    else:
        ticket = _obtain_access(connection, reader, **asked)
    say(f"once access is allowed, run: p2pledger record get --access {ticket.access_id.hex()}")


@click.command("get")
@_request_options
@click.option(
    "--access", "access_id", type=Hex(16), help="Use an existing access, from 'record ask' or an earlier --keep."
)
@click.option("--keep", is_flag=True, help="Keep the key, so that you can read again until the access expires.")
@click.option("--to", "folder", type=FOLDER, help="Write each record to a file in this folder. [default: stdout]")
@click.option("--proofs", "proofs_file", type=FILE, help="Write the records' proofs to this file, for 'record check'.")
@click.option(
    "--vault",
    metavar="HOST:PORT=NAME",
    help="The custodian's vault service. [default: the vault in the home, or the custodian's published address]",
)
@with_connection
def get(
    connection: Connection,
    access_id: bytes | None,
    keep: bool,
    folder: Path | None,
    proofs_file: Path | None,
    vault: str | None,
    refs: tuple[str, ...],
    **asked: "Any",
) -> None:
    """Request access to records, then fetch, decrypt and verify them.

    Select the records with --class, --record or --all. On stdout, a single record is printed as it is, and several are
    printed one per line. With --class or --all, records that the custodian withholds, or that were erased after the
    index was made, are left out with a warning.

    Exits with status 4 if access is denied or refused. Exits with status 75 if too few validators supplied valid key
    shares; the message names those that did not.

    \b
    Example:
      p2pledger record get --wallet doctor.wallet --at "City Hospital" \\
          --index chart.index --card consent.card --purpose treatment \\
          --class allergy
    """
    from p2pledger.custodian.reads.release_judge import WITHHELD
    from p2pledger.home.files import write_new
    from p2pledger.records.lost_labels import dump
    from p2pledger.records.reader import OwnVault, read_records, read_unrefused
    from p2pledger.sdk.record_access import alerting, tickets_of

    reader, tickets = connection.persona(), tickets_of(connection)
    if access_id is None:
        ticket, wanted = _obtain_access(connection, reader, refs=refs, **asked), None
    else:
        ticket = tickets.load(access_id)
        wanted = [ref_of(text) for text in refs] or None
    found = source_of(connection, ticket, vault)

    async def work(ledger: "LedgerClient") -> "tuple[ReadResult, dict[RecordRef, Code]]":
        source = _judged_vault(connection, ledger) if isinstance(found, OwnVault) else found
        async with alerting(ledger, ticket, say):
            with progress_bar("opening") as report:
                if refs:
                    return await read_records(ledger, source, ticket, wanted, report), {}
                return await read_unrefused(ledger, source, ticket, {Code.E_ERASED, *WITHHELD}, report)

    reading, refused = connection.ask(reader.signing, work)
    _write_records(reading, folder)
    if proofs_file is not None:
        held = [(one.ref, one.proof) for one in reading.records if one.proof is not None]
        write_new(proofs_file, dump(held).encode(), 0o600)
    if not keep:
        tickets.forget(ticket.access_id)
    for blame in reading.blamed:
        say(f"warning: {blame}")
    if withheld := [ref for ref, code in refused.items() if code in WITHHELD]:
        say(
            f"warning: the custodian withholds {counted(len(withheld), 'record')}, because of the patient's consents "
            f"or the limits of your role: {', '.join(map(str, withheld))}"
        )
    if erased := [ref for ref, code in refused.items() if code is Code.E_ERASED]:
        say(
            f"warning: {counted(len(erased), 'record in the index has', 'records in the index have')} been erased: "
            f"{', '.join(map(str, erased))}. Ask the custodian for a new index ('record index')"
        )
    say(f"{counted(len(reading.records), 'record,', 'records, each')} as committed on the chain")


@click.command("handover")
@click.argument("pid", type=Hex(16))
@click.option("--to", "folder", type=FOLDER, required=True, help="A new folder for the encrypted copies.")
@with_connection
def handover(connection: Connection, pid: bytes, folder: Path) -> None:
    """Copy a patient's encrypted records from the vault, for the patient to decrypt.

    The patient decrypts them with 'record export'.

    To pass all records to a successor before closing down, use 'member hand-over'.
    """
    from p2pledger.records.objects.objects import DirectoryStore
    from p2pledger.records.patient_export import hand_over

    vault = vault_of(connection, connection.organisation())
    _warn_of_duplicates(connection, vault, pid, "handover")
    records = hand_over(vault, pid, DirectoryStore(folder))
    if not records:
        raise InvalidInput(f"the vault has no record of patient {pid.hex()}")
    connection.session.show({"pid": pid, "records": records, "folder": folder})
    say("the patient decrypts them with: p2pledger record export")


@click.command("export")
@click.option(
    "--from",
    "store",
    type=FOLDER,
    required=True,
    help="The folder of encrypted copies from the custodian's 'record handover'.",
)
@click.option("--to", "folder", type=FOLDER, required=True, help="A new folder for the export.")
@with_connection
def export(connection: Connection, store: Path, folder: Path) -> None:
    """As a patient, decrypt all your records and export them.

    The export includes proofs, your access log, and a script that verifies them.
    """
    from p2pledger.records.objects.objects import DirectoryStore
    from p2pledger.records.patient_export import own_batches, write_export

    persona = connection.persona()
    boxes = [persona.box, *connection.wallet().former_boxes(persona.organisation)]
    with progress_bar("opening") as report:
        batches = own_batches(DirectoryStore(store), persona.did, boxes, report)
    if not batches:
        raise InvalidInput(f"{store} contains nothing that is encrypted for patient {persona.did.hex()}")

    async def work(ledger: "LedgerClient") -> int:
        return await write_export(ledger, folder, persona.did, batches)

    records = connection.ask(persona.signing, work)
    absent = sum(len(batch.absent) for batch in batches)
    connection.session.show({"folder": folder, "batches": len(batches), "records": records, "absent": absent})
    say(f"anyone can verify it with: python3 {folder / 'verify.py'} {connection.founding().chain.hex()}")


def source_of(connection: Connection, ticket: "Ticket", vault: str | None = None) -> "Source":
    """Return the source of the encrypted records: the service in --vault, this home's vault, or the published one."""
    from p2pledger.records.reader import OwnVault
    from p2pledger.records.vault_service import VaultSource
    from p2pledger.sdk.lookups import vault_address

    if vault is None and is_dir(connection.session.home) and connection.home().card.organisation == ticket.custodian:
        return OwnVault(vault_of(connection, connection.organisation()))
    try:
        address = vault_address(connection, vault or ticket.custodian.hex())
    except InvalidInput as error:
        if vault is not None:
            raise
        raise InvalidInput(
            f"the records are kept by {ticket.custodian.hex()}, not by this home's organisation, and no published "
            "address of its vault is known. Specify its vault service with --vault"
        ) from error
    return VaultSource(address, connection.signer(), connection.founding().chain)


def _judged_vault(connection: Connection, ledger: "LedgerClient") -> "Source":
    """Return this home's vault, with the safeguards that its service would apply to the client's reader."""
    from p2pledger.custodian.patients.link_lookups import FoundLinks, LinkLookups
    from p2pledger.custodian.reads.release_judge import JudgedVault
    from p2pledger.custodian.service.database import open_tables
    from p2pledger.hospital.merge_links import follow_links

    async def follow(pid: bytes, wait_s: float) -> FoundLinks:
        return await follow_links(connection.home(), tables, own.account, pid, ledger.time.now_ms(), wait_s)

    @cache  # A long chart takes several lookups.
    def warn(failure: str) -> None:
        say(f"warning: the FHIR server was not checked for a new merge with a duplicate: {failure}")

    own = connection.organisation()
    tables = open_tables(connection.home(), own.custodian)
    vault, lookup = vault_of(connection, own), LinkLookups(follow, warn).for_records
    return JudgedVault(vault, own.custodian, tables, ledger.as_account(own.account), ledger.account, lookup)


def _wanted(
    *,
    index_file: Path | None,
    card_file: Path | None,
    classes: tuple[str, ...],
    refs: tuple[str, ...],
    is_all: bool,
    purpose_text: str | None,
    span_ms: int,
    reason: str | None,
    slip_file: Path | None,
    is_declared: bool,
    name_records: bool,
) -> "WantedAccess":
    from p2pledger.cli.consents.consent_options import purpose_of
    from p2pledger.cli.consents.signing import read_card
    from p2pledger.sdk.record_access import WantedAccess

    if purpose_text is None:
        raise InvalidInput("use --purpose, or --access to continue an earlier request")
    records, purpose = _chosen(index_file, classes, refs, is_all), purpose_of(purpose_text)
    card = None if card_file is None else read_card(card_file)
    return WantedAccess(records, purpose, span_ms, card, reason, slip_file, is_declared, name_records)


def _chosen(index_file: Path | None, classes: tuple[str, ...], refs: tuple[str, ...], is_all: bool) -> "ChartIndex":
    from p2pledger.home.files import read_text
    from p2pledger.records.chart_index import CHARACTERS_MAX, ChartIndex

    if index_file is None:
        raise InvalidInput("--index FILE is required. The custodian creates the chart's index with 'record index'")
    if sum((bool(classes), bool(refs), is_all)) != 1:
        raise InvalidInput("choose the records with exactly one of --class NAME, --record BATCH/INDEX and --all")
    found = ChartIndex.load(read_text(index_file, CHARACTERS_MAX))
    for one in () if refs else found.duplicates:
        say(
            "warning: this index lacks the records of a merged identity of this patient. Ask the custodian for the "
            f"index of {one.hex()} too"
        )
    if is_all:
        return found
    return found.of_classes(*classes) if classes else found.of_records([ref_of(text) for text in refs])


def _obtain_access(connection: Connection, reader: "PersonKeys", **asked: "Any") -> "Ticket":
    """Request access and return its ticket. Exit with status 4 if it is denied."""
    from p2pledger.sdk.record_access import request_access

    code, ticket, unsaid = request_access(connection, reader, _wanted(**asked))
    if code == Code.OK:
        return ticket
    if advice := _advice(code, unsaid, len(ticket.scope)):
        say(advice)
    raise click.exceptions.Exit(DENIED)


def _advice(code: int, unsaid: list[str], records: int) -> str:
    """Return what the reader can do about a denial, which does not say how much of the chart a restriction covers."""
    options = " and ".join(unsaid)
    if code == Code.E_SCOPE and unsaid:
        return f"if the consent covers these records, the request must declare more about them: try it with {options}"
    if code == Code.E_SCOPE and records > 1:
        return "a consent may exclude some of these records, and then the whole request is denied: ask for fewer"
    if code != Code.E_OBJECTION:
        return ""
    remedy = "ask the patient to lift the restriction or to set it aside"
    if not unsaid and records == 1:
        return f"the patient has restricted this access: {remedy}"
    other_request = f"a request with {options}" if unsaid else "a request for fewer records"
    return (
        "the patient has restricted access to all or part of the chart; the denial does not say which. If it is part, "
        f"{other_request} may be allowed; the patient's log shows every request. Otherwise {remedy}"
    )


def _write_records(reading: "ReadResult", folder: Path | None) -> None:
    from p2pledger.home.files import make_private_folder, write_new
    from p2pledger.records.media import ending_of, line_of

    if folder is None:
        for record in reading.records:
            is_alone = len(reading.records) == 1
            sys.stdout.buffer.write(record.data if is_alone else line_of(record.media_type, record.data))
        return
    make_private_folder(folder)
    for record in reading.records:
        ending = ending_of(record.media_type)
        write_new(folder / f"{record.ref.batch_id.hex()}-{record.ref.index}.{ending}", record.data, 0o600)
