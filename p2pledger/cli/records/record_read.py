"""`p2pledger record index`, `ask`, `get`: from a chart's table of contents to its records in the clear."""

import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, cosigner, vault_of, with_connection
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.values import Hex, Span, ref_of
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import Code, InvalidInput

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.consent.contracts import AccessRequest
    from p2pledger.records.chart_index import ChartIndex
    from p2pledger.records.reader import Reading, Source
    from p2pledger.records.tickets import Ticket, Tickets
    from p2pledger.wallet.keyring import Persona

DENIED = 4
_SAID_BY = {"--declare": "classes", "--name-records": "records"}
"""Options, and what a request lacks without them."""
FOLDER = click.Path(file_okay=False, path_type=Path)


@click.command("index")
@click.argument("pid", type=Hex(16))
@click.option("--class", "classes", multiple=True, metavar="NAME", help="A class like allergy; repeat. [default: all]")
@click.option("--earlier", "with_earlier", is_flag=True, help="Also earlier versions, for RECORDMGT and HLEGAL only.")
@click.option("--to", "target", type=FILE, help="Write it here. [default: stdout]")
@with_connection
def index(
    connection: Connection, pid: bytes, classes: tuple[str, ...], with_earlier: bool, target: Path | None
) -> None:
    """Write the table of contents of a patient's chart. Readers need it beside the consent card."""
    from p2pledger.node.home.home import write_new
    from p2pledger.records.chart_index import ChartIndex

    vault = vault_of(connection, connection.organisation())
    manifests = list(vault.chart(pid))
    if not manifests:
        raise InvalidInput(f"the vault has no batch of patient {pid.hex()}")
    found = ChartIndex.of(manifests, with_earlier=with_earlier)
    if classes:
        found = found.of_classes(*classes)
    if target is None:
        sys.stdout.write(found.dump())
    else:
        write_new(target, found.dump().encode(), 0o600)
    say(f"{counted(len(found.entries), 'record')} that permitted readers can open")


def _asking_options(command: "Callable[..., Any]") -> "Callable[..., Any]":
    """Which records, as whom and how: the options that `ask` and `get` share."""
    options = [
        click.option("--index", "index_file", type=FILE, help="The chart's table of contents, from 'record index'."),
        click.option("--card", "card_file", type=FILE, help="The consent card from the patient."),
        click.option("--class", "classes", multiple=True, metavar="NAME", help="Records of this class; repeat."),
        click.option("--record", "refs", multiple=True, metavar="BATCH/INDEX", help="This record; repeat."),
        click.option("--all", "is_all", is_flag=True, help="All records of the index."),
        click.option("--purpose", "purpose_text", help="Why, like treatment or TREAT."),
        click.option(
            "--for", "span_ms", type=Span(), default="1h", show_default=True, help="How long the records can be read."
        ),
        click.option("--reason", help="The written reason for breaking the glass. Only a commitment to it is sent."),
        click.option(
            "--slip", "slip_file", type=FILE, help="Write a slip that shows record list and reason of this access."
        ),
        click.option(
            "--declare", "is_declared", is_flag=True, help="Also declare classes, months, authors and encounters."
        ),
        click.option(
            "--name-records", is_flag=True, help="Name each record on the chain. Consents to single records need it."
        ),
    ]
    for option in reversed(options):
        command = option(command)
    return command


@click.command("ask")
@_asking_options
@click.option("--with", "colleague", metavar="NAME|KEY", help="Who else signs to break the glass; makes a draft.")
@click.option("--to", "target", type=FILE, help="With --with: write the draft here. [default: stdout]")
@with_connection
def ask(connection: Connection, colleague: str | None, target: Path | None, **asked: "Any") -> None:
    """Ask for records and keep the key to them; 'record get --access' reads them. Status 0: ALLOWED, 4: DENIED."""
    from p2pledger.cli.governance.tx import make_draft

    reader = connection.persona()
    if colleague is not None:
        operation, ticket = _request(connection, reader, **asked)
        _tickets(connection).keep(ticket)
        make_draft(connection, reader.signing, operation, [cosigner(connection, colleague)], target)
    else:
        ticket = _allowed(connection, reader, **asked)
    say(f"after it is allowed: p2pledger record get --access {ticket.access_id.hex()}")


@click.command("get")
@_asking_options
@click.option("--access", "access_id", type=Hex(16), help="Use an access from 'record ask', or one that was kept.")
@click.option("--keep", is_flag=True, help="Keep the key, to read again until the access ends.")
@click.option("--to", "folder", type=FOLDER, help="A file for each record in this folder. [default: stdout]")
@click.option("--proofs", "proofs_file", type=FILE, help="Write here where the records stand, for 'record check'.")
@click.option(
    "--vault", metavar="HOST:PORT=NAME", help="The custodian's vault service. [default: the vault in the home]"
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
    """Read records: ask, wait for the receipt, fetch, collect shares, open, and compare with the commitments.

    On stdout, one record is printed as it is, several as one line each. Status 4: denied or refused. Status 75: too few
    validators helped; the message names those that are missing or lied.
    """
    from p2pledger.node.home.home import write_new
    from p2pledger.records.lost_labels import dump
    from p2pledger.records.reader import Changed, read_records, tell

    reader, tickets = connection.persona(), _tickets(connection)
    if access_id is None:
        ticket, wanted = _allowed(connection, reader, refs=refs, **asked), None
    else:
        ticket = tickets.load(access_id)
        wanted = [ref_of(text) for text in refs] or None
    source = source_of(connection, ticket, vault)

    async def work(ledger: "LedgerClient") -> "Reading":
        try:
            with progress_bar("opening") as report:
                return await read_records(ledger, source, ticket, wanted, report)
        except Changed as error:  # F-36: whom it concerns hears of it, whatever the custodian says
            await tell(ledger, ticket, error)
            say(f"an integrity alert about record {error.ref} is on the chain")
            raise

    reading = connection.ask(reader.signing, work)
    _written(reading, folder)
    if proofs_file is not None:
        held = [(one.ref, one.proof) for one in reading.records if one.proof is not None]
        write_new(proofs_file, dump(held).encode(), 0o600)
    if not keep:
        tickets.forget(ticket.access_id)
    for blame in reading.blamed:
        say(f"warning: {blame}")
    say(f"{counted(len(reading.records), 'record,', 'records, each')} as committed on the chain")


@click.command("handover")
@click.argument("pid", type=Hex(16))
@click.option("--to", "folder", type=FOLDER, required=True, help="A new folder for the sealed copies.")
@with_connection
def handover(connection: Connection, pid: bytes, folder: Path) -> None:
    """Copy a patient's sealed records from the vault, for the patient to open."""
    from p2pledger.records.patient_export import hand_over
    from p2pledger.vault.objects import DirectoryStore

    records = hand_over(vault_of(connection, connection.organisation()), pid, DirectoryStore(folder))
    if not records:
        raise InvalidInput(f"the vault has no record of patient {pid.hex()}")
    connection.session.show({"pid": pid, "records": records, "folder": folder})
    say("the patient opens them with: p2pledger record export")


@click.command("export")
@click.option("--from", "store", type=FOLDER, required=True, help="The sealed copies that the custodian handed over.")
@click.option("--to", "folder", type=FOLDER, required=True, help="A new folder.")
@with_connection
def export(connection: Connection, store: Path, folder: Path) -> None:
    """Open all your own records, and write them with proofs, access log and a script that checks them."""
    from p2pledger.records.patient_export import own_batches, write_export
    from p2pledger.vault.objects import DirectoryStore

    persona = connection.persona()
    boxes = [persona.box, *connection.wallet().former_boxes(persona.organisation)]
    with progress_bar("opening") as report:
        batches = own_batches(DirectoryStore(store), persona.did, boxes, report)
    if not batches:
        raise InvalidInput(f"{store} has nothing that was sealed to patient {persona.did.hex()}")

    async def work(ledger: "LedgerClient") -> int:
        return await write_export(ledger, folder, persona.did, batches)

    records = connection.ask(persona.signing, work)
    absent = sum(len(batch.absent) for batch in batches)
    connection.session.show({"folder": folder, "batches": len(batches), "records": records, "absent": absent})
    say(f"check it anywhere: python3 {folder / 'cli/access_log/verify.py'} {connection.founding().chain.hex()}")


def source_of(connection: Connection, ticket: "Ticket", vault: str | None = None) -> "Source":
    """Where the sealed records come from: the custodian's vault service, or the vault in the custodian's own home."""
    from p2pledger.cli.records.vault import vault_address
    from p2pledger.records.reader import OwnVault
    from p2pledger.records.vault_service import VaultSource

    if vault is not None:
        return VaultSource(vault_address(connection, vault), connection.signer(), connection.founding().chain)
    house = connection.organisation()
    if house.organisation != ticket.custodian:
        raise InvalidInput(
            f"the records are kept by {ticket.custodian.hex()}, not by this home's organisation: use --vault"
        )
    return OwnVault(vault_of(connection, house))


def _request(
    connection: Connection,
    reader: "Persona",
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
) -> "tuple[AccessRequest, Ticket]":
    from p2pledger.audit.disclosures import Slip
    from p2pledger.cli.consents.consent import purpose_of, read_card
    from p2pledger.node.home.home import write_new
    from p2pledger.records.reader import ask_for

    if purpose_text is None:
        raise InvalidInput("use --purpose, or --access to continue an earlier request")
    operation, ticket = ask_for(
        reader,
        connection.founding().chain,
        _chosen(index_file, classes, refs, is_all),
        purpose_of(purpose_text),
        connection.time_ms(reader.signing) + span_ms,
        card=None if card_file is None else read_card(card_file),
        reason=None if reason is None else reason.encode(),
        declared=is_declared,
        by_name=name_records,
    )
    if slip_file is not None:  # before it is asked: an access on the log that nobody can open would be worse
        slip = Slip(ticket.access_id, ticket.salt, ticket.scope, reason)
        write_new(slip_file, slip.dump().encode(), 0o600)
    return operation, ticket


def _chosen(index_file: Path | None, classes: tuple[str, ...], refs: tuple[str, ...], is_all: bool) -> "ChartIndex":
    from p2pledger.node.home.home import read_text
    from p2pledger.records.chart_index import CHARACTERS_MAX, ChartIndex

    if index_file is None:
        raise InvalidInput("--index FILE is needed: the chart's table of contents, from its custodian")
    if sum((bool(classes), bool(refs), is_all)) != 1:
        raise InvalidInput("choose records: --class NAME, --record BATCH/INDEX or --all")
    found = ChartIndex.load(read_text(index_file, CHARACTERS_MAX))
    if is_all:
        return found
    return found.of_classes(*classes) if classes else found.of_records([ref_of(text) for text in refs])


def _tickets(connection: Connection) -> "Tickets":
    from p2pledger.records.tickets import Tickets

    wallet = connection.wallet_file
    if wallet is None:
        raise InvalidInput("only people read records: use --wallet FILE and --at ORGANISATION")
    return Tickets(wallet.with_name(f"{wallet.name}.accesses"))


def _allowed(connection: Connection, reader: "Persona", **asked: "Any") -> "Ticket":
    """Ask, and end with status 4 where the chain says no.

    Without a card nobody knows which consent it will be judged by: if that is about what was not said, it is asked once
    more, and all is said.
    """
    from p2pledger.cli.consents.consent import read_card

    operation, ticket = _request(connection, reader, **asked)
    code = _decided(connection, reader, operation, ticket)
    unsaid = [flag for flag, said in _SAID_BY.items() if not getattr(operation, said)]
    if code == Code.E_SCOPE and unsaid and asked["card_file"] is None and asked["slip_file"] is None:
        more = _saying_more(connection, reader, **asked)
        if more is not None:
            say("a consent may be about what this request does not say: asking once more, and saying it")
            ticket = more[1]
            code, unsaid = _decided(connection, reader, *more), []
    if code == Code.OK:
        return ticket
    says_enough = not unsaid or (asked["card_file"] is not None and read_card(asked["card_file"]).document is not None)
    if code == Code.E_SCOPE and not says_enough:
        say(f"if the consent covers this, the request has to say so: try it with {' and '.join(unsaid)}")
    elif code == Code.E_SCOPE and len(ticket.scope) > 1:
        say("a consent may leave out some of these records, and then the whole request is denied: ask for fewer")
    raise click.exceptions.Exit(DENIED)


def _saying_more(connection: Connection, reader: "Persona", **asked: "Any") -> "tuple[AccessRequest, Ticket] | None":
    """The same request with all that it has room to say; a long chart has too many records to name, or authors."""
    for names_records in (True, False):
        with suppress(InvalidInput):
            return _request(connection, reader, **asked | {"is_declared": True, "name_records": names_records})
    return None


def _decided(connection: Connection, reader: "Persona", operation: "AccessRequest", ticket: "Ticket") -> int:
    """Submit and say what the chain says; if that is no, the ticket opens nothing and goes."""
    from p2pledger.audit import words
    from p2pledger.wallet.consents import decision_of

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await ledger.submit(operation)

    _tickets(connection).keep(ticket)
    receipt = connection.ask(reader.signing, work)
    decided = decision_of(receipt.executed)
    say(
        f"{words.decision(decided.decision)}; height {receipt.executed.receipt.height}, "
        f"line {decided.sequence} of the patient's log, access {decided.access_id.hex()}"
    )
    if not decided.is_allowed:
        _tickets(connection).forget(ticket.access_id)
    return decided.decision


def _written(reading: "Reading", folder: Path | None) -> None:
    from p2pledger.node.home.home import write_new
    from p2pledger.records.media import ending_of, line_of
    from p2pledger.storage.files import make_private_folder

    if folder is None:
        for record in reading.records:
            is_alone = len(reading.records) == 1
            sys.stdout.buffer.write(record.data if is_alone else line_of(record.media_type, record.data))
        return
    make_private_folder(folder)
    for record in reading.records:
        ending = ending_of(record.media_type)
        write_new(folder / f"{record.ref.batch_id.hex()}-{record.ref.index}.{ending}", record.data, 0o600)
