"""`p2pledger portal staff`: serve one organisation's staff consoles, with sign-in through its identity provider."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, tables_of, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.node.doctor import CERTIFICATES
from p2pledger.cli.services.network import operator_report
from p2pledger.cli.services.running import OPS_LISTEN, node_client, overridden, require, run_alone
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.http.outgoing import Outgoing
    from p2pledger.portal.names import StaffName
    from p2pledger.portal.options import StaffOptions
    from p2pledger.portal.staff.service import StaffServer
    from p2pledger.vault.connection import VaultAddress

_PROVIDER_S = 10.0
_SECRET_BYTES_MAX = 4096
OUTGOING = click.option(
    "--outgoing",
    "outgoing_file",
    type=FILE,
    help="A TOML file whose table [outgoing] sets a proxy or a client certificate for requests to other servers.",
)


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
    import trio

    from p2pledger.custodian.daemon import INDEXING_PATIENCE_S, own_vault
    from p2pledger.custodian.index_keeper import IndexKeeper
    from p2pledger.custodian.upkeep import Upkeep
    from p2pledger.hospital.derived import staff_options
    from p2pledger.service.register import Listing
    from p2pledger.service.runner import Service

    options = overridden(staff_options(connection.home()), flags)
    require(options.issuer, "--issuer", "hospital.issuer")
    require(options.client_id, "--client-id", "staff.client_id")
    server, node = staff_server(connection, options), node_client(connection)
    vault = own_vault(node.home, connection.organisation().custodian, patience_s=INDEXING_PATIENCE_S)
    upkeep = Upkeep(node.home, tables_of(connection), node)

    async def serve_with_upkeep(service: Service) -> None:
        def started(url: str) -> None:
            say(f"staff: {url}")
            nursery.start_soon(upkeep.run)
            nursery.start_soon(IndexKeeper(vault.index).run)

        async with node.reached(), trio.open_nursery() as nursery:
            nursery.start_soon(node.follow_state, f"staff.{options.listen.rpartition(':')[2]}")
            await server.serve(node, vault, started, service)
            nursery.cancel_scope.cancel()

    run_alone(node.home, Listing("staff", options.listen, ops_listen=ops_listen), serve_with_upkeep)


def staff_server(connection: Connection, options: "StaffOptions") -> "StaffServer":
    """Check the options, read their files and look up their members. Raises ConfigError or InvalidInput."""
    _check_portal(options.portal or None)

    from p2pledger.http.outgoing import load_outgoing, read_outgoing
    from p2pledger.portal.gateway_client import PortalGateway
    from p2pledger.portal.staff.service import StaffServer
    from p2pledger.portal.staff.sign_in import RelyingParty

    home, base, file = (
        connection.home(),
        (options.base or f"http://{options.listen}").rstrip("/"),
        options.outgoing_file,
    )
    party = RelyingParty(base, options.issuer, options.client_id, _secret(options.client_secret), options.subject_claim)
    outgoing = read_outgoing(Path(file)) if file else load_outgoing(home.config.outgoing, home.layout.root)
    if options.font and not Path(options.font).is_file():
        raise InvalidInput(f"the font {options.font} does not exist")
    urls, vaults = (
        member_urls(connection, "--member-gateway", options.member_gateways),
        _vaults(connection, options.vaults),
    )
    if home.card.organisation in urls:
        raise InvalidInput("--member-gateway names your own organisation; pass your own gateway with --gateway")
    watched = [*options.certificates, *(() if home.config.staff.base else _watchable(outgoing, base, options.issuer))]
    return StaffServer(
        options,
        party,
        outgoing,
        staff_names(map(Path, options.names)),
        list(connection.nodes()),
        vaults,
        PortalGateway(options.gateway, outgoing) if options.gateway else None,
        {member: PortalGateway(url, outgoing) for member, url in urls.items()},
        lambda: operator_report(connection, [*vaults.values()], watched),
    )


@staff.command("key")
@with_connection
def key(connection: Connection) -> None:
    """Show the key with which these consoles authenticate to vault services.

    Your own vault service knows it. Other hospitals add it to the keys under [partners] in their config.toml.
    """
    from p2pledger.custodian.console_key import console_key

    connection.session.show({"key": console_key(connection.organisation().custodian).public})


@staff.command("names")
@click.option("--to", "target", type=FILE, required=True, help="Write the signed names to this file.")
@with_connection
def names(connection: Connection, target: Path) -> None:
    """Sign the names of all staff with an approved device, so that patients can see who read their records."""
    from p2pledger.custodian.service.database import open_tables
    from p2pledger.node.home.home import write_new
    from p2pledger.portal.names import sign_names
    from p2pledger.portal.staff.devices import all_devices

    keys, chain = connection.organisation(), connection.founding().chain
    devices = all_devices(open_tables(connection.home(), keys.custodian))
    people = [(one.did, one.name) for one in devices if one.state != "waiting"]
    write_new(target, sign_names(keys.account, keys.organisation, chain, people), 0o600)
    say(f"written to {target}; serve it with 'portal serve --names'")


def _check_portal(url: str | None) -> None:
    """Require the built portal, and a secure URL for the patients' portal."""
    from p2pledger.portal.assets_path import require_portal

    require_portal()

    from p2pledger.portal.staff.sign_in import is_secure_url

    if url is not None and not is_secure_url(url):
        raise InvalidInput(f"portal.base or --portal {url!r} must be an https URL; http is allowed only for localhost")


def _secret(file: str) -> str:
    return "" if not file else _read(Path(file), _SECRET_BYTES_MAX, is_private=True).decode().strip()


def staff_names(files: Iterable[Path]) -> "list[StaffName]":
    """Read files of signed names. Raises InvalidInput."""
    from p2pledger.portal.names import FILE_BYTES_MAX, read_names

    return [name for file in files for name in read_names(_read(file, FILE_BYTES_MAX, is_private=False))]


def _watchable(outgoing: "Outgoing", *urls: str) -> list[str]:
    """Return the URLs whose certificates `doctor` can check. It connects directly, with this machine's authorities."""
    from p2pledger.http.outgoing import DIRECT

    if outgoing.own_trust is not None:
        return []
    return [url for url in urls if url.startswith("https://") and outgoing.route(url) == DIRECT]


def member_urls(connection: Connection, option: str, texts: Sequence[str]) -> dict[bytes, str]:
    """Parse the NAME=URL values of an option into URLs by organisation."""
    found = {}
    for text in texts:
        name, _, address = text.rpartition("=")
        if not name:
            raise InvalidInput(f"{option} {text[:100]!r} does not have the form NAME=URL")
        found[connection.organisation_id(name)] = address
    return found


def _vaults(connection: Connection, texts: Sequence[str]) -> "dict[bytes, VaultAddress]":
    """Parse the --vault options into addresses by custodian. Raise InvalidInput for an unknown node."""
    from p2pledger.cli.records.vault import vault_address
    from p2pledger.custodian.daemon import custodians

    members, found = custodians(connection.home()), dict[bytes, "VaultAddress"]()
    for text in texts:
        address = vault_address(connection, text)
        if address.node not in members:
            raise InvalidInput(f"--vault {text} does not name a member's node")
        found[members[address.node]] = address
    return found


def _read(path: Path, bytes_max: int, *, is_private: bool) -> bytes:
    from p2pledger.node.home.home import read_bounded
    from p2pledger.storage.files import read_private

    try:
        return (read_private if is_private else read_bounded)(path, bytes_max)
    except FileNotFoundError as error:
        raise InvalidInput(f"{path} does not exist") from error
