"""`p2pledger portal staff`: serve one organisation's staff consoles, with sign-in through its identity provider."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.options import CERTIFICATES, require
from p2pledger.cli.common.output import say
from p2pledger.cli.services.running import OPS_LISTEN, OUTGOING, node_client, overridden, run_alone
from p2pledger.moved import names_of


@click.group(cls=CommandGroup)
def staff() -> None:
    """Serve the consoles for practitioners, privacy officers and operators, with single sign-on."""


@staff.command("serve")
@click.option("--listen", default="127.0.0.1:7419", show_default=True, help="The address to listen on.")
@click.option("--base", metavar="URL", help="The URL at which browsers reach this server. [default: http://LISTEN]")
@click.option(
    "--issuer",
    metavar="URL",
    help="The identity provider's issuer URL, exactly as it appears in its tokens.",
)
@click.option("--client-id", help="This server's client id at the identity provider.")
@click.option("--client-secret", type=FILE, help="A private file with the client secret, if there is one.")
@click.option(
    "--subject-claim",
    default="sub",
    show_default=True,
    metavar="CLAIM",
    help="The token claim that names people as the staff list does. Use the same as the gateway.",
)
@click.option(
    "--operator",
    "operators",
    multiple=True,
    metavar="SUBJECT",
    help="The token subject of a person who may approve devices. Can be repeated.",
)
@click.option(
    "--vault",
    "vaults",
    multiple=True,
    metavar="HOST:PORT=NAME",
    help="A vault service to read records from. Can be repeated.",
)
@click.option(
    "--people",
    default="",
    metavar="SYSTEM",
    help="The system of the patient numbers to show. A number that is typed is looked up in every system.",
)
@click.option(
    "--names",
    type=FILE,
    multiple=True,
    help="A file of staff names from 'portal sign-names' or 'portal staff names'. Can be repeated.",
)
@click.option("--portal", metavar="URL", help="The patients' portal, to which the desk's and doctors' QR codes lead.")
@click.option("--proxied", is_flag=True, help="All requests come through one proxy, which adds X-Forwarded-For.")
@click.option(
    "--gateway",
    metavar="URL",
    help="The base URL of your FHIR gateway, to show the charts on its upstream server. It needs portal = true.",
)
@click.option(
    "--member-gateway",
    "member_gateways",
    multiple=True,
    metavar="NAME=URL",
    help="Another member's FHIR gateway, to add the records on its upstream server to charts. Can be repeated.",
)
@click.option(
    "--font",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="A TrueType font for PDFs with letters outside Western European scripts.",
)
@OUTGOING
@CERTIFICATES
@OPS_LISTEN
@with_connection
def serve(connection: Connection, ops_listen: str, **flags: object) -> None:
    """Serve the staff consoles until you press Ctrl-C.

    This server uses the organisation's keys, so run it only on the internal network. The identity provider must
    redirect to BASE/staff/signed-in. The staff list determines who is a practitioner and who is a privacy officer (role
    auditor).

    The options override [staff] in config.toml. Without that section, pass every member's node with --node, because
    decrypting a record needs key shares from most of them.
    """
    from p2pledger.hospital.derived import staff_options
    from p2pledger.hospital.staff_server import staff_service
    from p2pledger.service.register import Listing

    options = overridden(staff_options(connection.home()), flags)
    require(options.issuer, "--issuer", "hospital.issuer")
    require(options.client_id, "--client-id", "staff.client_id")
    node, listing = node_client(connection), Listing("staff", options.listen, ops_listen=ops_listen)
    run_alone(node.home, listing, staff_service(connection, options, node))


@staff.command("key")
@with_connection
def key(connection: Connection) -> None:
    """Show the key with which these consoles authenticate to vault services.

    Your own vault service knows it. Other hospitals add it to the keys under [partners] in their config.toml.
    """
    from p2pledger.custodian.staff.console_key import console_key

    connection.session.show({"key": console_key(connection.organisation().custodian).public})


@staff.command("names")
@click.option("--to", "target", type=FILE, required=True, help="Write the signed names to this file.")
@with_connection
def names(connection: Connection, target: Path) -> None:
    """Sign the names of all staff with an approved device, so that patients can see who read their records."""
    from p2pledger.custodian.service.database import open_tables
    from p2pledger.home.files import write_new
    from p2pledger.portal.names import sign_names
    from p2pledger.portal.staff.devices import all_devices

    keys, chain = connection.organisation(), connection.founding().chain
    devices = all_devices(open_tables(connection.home(), keys.custodian))
    people = [(one.did, one.name) for one in devices if one.state != "waiting"]
    write_new(target, sign_names(keys.account, keys.organisation, chain, people), 0o600)
    say(f"written to {target}; serve it with 'portal serve --names'")


__getattr__ = names_of(__name__)
