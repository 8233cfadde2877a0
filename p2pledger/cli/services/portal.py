"""`p2pledger portal`: serve the web portal, and run the front-desk tasks that support it."""

from pathlib import Path
from typing import TYPE_CHECKING, TextIO

import click

from p2pledger.cli.common.connection import FILE, Connection, vault_of, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.options import CERTIFICATES
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.services.running import OPS_LISTEN, OUTGOING, overridden
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient

_FOLDER = click.Path(file_okay=False, path_type=Path)
_SUBCOMMANDS = {"notices": "services.notices:notices", "staff": "services.staff:staff"}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def portal() -> None:
    """Run the web portal for patients, staff, privacy officers and operators."""


@portal.command("serve")
@click.option("--listen", default="127.0.0.1:7428", show_default=True, help="The address to listen on.")
@click.option(
    "--names",
    type=FILE,
    multiple=True,
    help="A file of staff names from 'portal sign-names' or 'portal staff names'. Can be repeated.",
)
@click.option("--operator", is_flag=True, help="Also serve the operator's console, at a secret address.")
@click.option("--proxied", is_flag=True, help="All requests come through one proxy, which adds X-Forwarded-For.")
@click.option(
    "--vault",
    "vaults",
    multiple=True,
    metavar="HOST:PORT=NAME",
    help="A vault service from which patients fetch their records. Can be repeated.",
)
@click.option(
    "--gateway",
    "gateways",
    multiple=True,
    metavar="NAME=URL",
    help="A member's name and the base URL of its FHIR gateway, which needs portal = true. Can be repeated.",
)
@click.option(
    "--server",
    "servers",
    multiple=True,
    metavar="NAME=URL",
    help="A member's name and the URL of its portal. Can be repeated.",
)
@click.option(
    "--notices",
    metavar="URL",
    help="Offer e-mail notices, using the 'portal notices serve' process at this URL.",
)
@click.option(
    "--title", help="The name at the top of every page. [default: the home's organisation, or else the consortium]"
)
@click.option("--network", is_flag=True, help="Also serve the network page and its read-only API, to every visitor.")
@OUTGOING
@CERTIFICATES
@OPS_LISTEN
@click.option("--folder", type=_FOLDER, help="The portal's folder from 'member setup'. The other options override it.")
@with_connection
def serve(
    connection: Connection,
    folder: Path | None,
    operator: bool,
    certificates: tuple[str, ...],
    outgoing_file: Path | None,
    **flags: object,
) -> None:
    """Serve the portal for patients and privacy officers until you press Ctrl-C.

    Users' keys stay in their browsers, which verify everything that they show. To serve other machines, put an HTTPS
    proxy in front. A public portal needs no keys: instead of a home, give it --folder, or --genesis and every --node.

    \b
    Example:
      p2pledger portal serve --operator
    """
    from p2pledger.portal.assets_path import require_portal

    require_portal()

    from p2pledger.hospital.portal_process import PortalProcess, portal_settings
    from p2pledger.service.http.outgoing import load_outgoing, read_outgoing

    connector, options, folder = portal_settings(connection, folder)
    outgoing = read_outgoing(outgoing_file) if outgoing_file else load_outgoing(options.outgoing, folder)
    PortalProcess(connector, overridden(options, flags), folder, outgoing, certificates, operator).run()


@portal.command("admit")
@click.argument("slip", type=click.File(errors="replace"), default="-")
@click.option(
    "--auditor-days",
    type=click.IntRange(1, 3650),
    help="Register a privacy officer's device for this many days, instead of a patient.",
)
@with_connection
def admit(connection: Connection, slip: TextIO, auditor_days: int | None) -> None:
    """Register the person whose browser created the registration request in SLIP.

    Check the person's identity first. Without SLIP, the command reads one line from stdin, as typed by a QR code
    scanner.
    """
    from p2pledger.portal.registration_requests import REQUEST_CHARACTERS_MAX, read_registration_request
    from p2pledger.wallet.consents import issue_credential

    keys, chain = connection.organisation(), connection.founding().chain
    text = slip.readline(REQUEST_CHARACTERS_MAX)
    draft, entry = read_registration_request(
        text, chain, keys.organisation, "patient" if auditor_days is None else "auditor"
    )

    async def work(ledger: "LedgerClient") -> None:
        await ledger.send(draft.signed(keys.account).transaction().data)
        if auditor_days is not None:
            from_ms = (await ledger.status()).block_time_ms
            await ledger.submit(issue_credential(entry.did, "auditor", from_ms, from_ms + auditor_days * DAY_MS))

    connection.ask(keys.account, work)
    connection.session.show({"registered": entry.kind, "id": entry.did})


@portal.command("copy")
@click.argument("pid", type=Hex(16))
@click.option("--to", "target", type=FILE, required=True, help="Write the encrypted copy to this file.")
@with_connection
def copy(connection: Connection, pid: bytes, target: Path) -> None:
    """Copy a patient's encrypted records into one file.

    The patient opens the file in the portal, under "My records".
    """
    from p2pledger.home.files import write_new
    from p2pledger.portal.record_copies import sealed_copy

    write_new(target, sealed_copy(vault_of(connection, connection.organisation()), pid), 0o600)
    say(f"written to {target}")


@portal.command("reason")
@click.argument("access_id", metavar="ACCESS", type=Hex(16))
@click.option("--tickets", "folder", type=_FOLDER, required=True, help="The reader's ticket folder, WALLET.accesses.")
@click.option("--reason", "text", required=True, help="The reason, exactly as it was given in the request.")
@click.option("--to", "target", type=FILE, required=True, help="Write the result to this file.")
def reason(access_id: bytes, folder: Path, text: str, target: Path) -> None:
    """Write the reason for an emergency access to a file, for the patient and the reviewer.

    The file is not encrypted. The portal shows the reason only if it matches the commitment on the chain. The command
    needs the ticket of the access, which 'record get' deletes unless you pass --keep.
    """
    from p2pledger.home.files import write_new
    from p2pledger.portal.reasons import reason_file
    from p2pledger.records.tickets import Tickets

    write_new(target, reason_file(Tickets(folder).load(access_id), text), 0o600)
    say(f"written to {target}")


@portal.command("sign-names")
@click.argument("table", type=FILE)
@click.option("--to", "target", type=FILE, required=True, help="Write the signed names to this file.")
@with_connection
def sign(connection: Connection, table: Path, target: Path) -> None:
    """Sign the names of this organisation's staff, so that patients can see who read their records.

    TABLE is a CSV file with the columns 'id' and 'name'. Give the signed file to every member that runs a portal.
    Anyone who knows an id can then look up its name there.
    """
    from p2pledger.home.files import write_new
    from p2pledger.portal.names import FILE_BYTES_MAX, people_in, sign_names
    from p2pledger.primitives.text import text_of

    keys = connection.organisation()
    people = dict(people_in(text_of(_read(table), str(table), FILE_BYTES_MAX)))
    write_new(target, sign_names(keys.account, keys.organisation, connection.founding().chain, people.items()), 0o600)
    say(f"written to {target}; serve it with 'portal serve --names'")


def _read(path: Path) -> bytes:
    from p2pledger.home.files import read_bounded
    from p2pledger.portal.names import FILE_BYTES_MAX

    try:
        return read_bounded(path, FILE_BYTES_MAX)
    except FileNotFoundError as error:
        raise InvalidInput(f"{path} does not exist") from error
