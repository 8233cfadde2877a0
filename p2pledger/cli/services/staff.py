"""`p2pledger portal staff`: serve one organisation's staff consoles, with sign-in through its identity provider."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, own_node, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.node.doctor import CERTIFICATES
from p2pledger.cli.services.network import operator_report
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.custodian.node_client import OwnNode
    from p2pledger.custodian.upkeep import Upkeep
    from p2pledger.http.outgoing import Outgoing
    from p2pledger.portal.names import StaffName
    from p2pledger.portal.staff.organisation import Employer
    from p2pledger.portal.staff.routes import ChartNetwork
    from p2pledger.records.vault import Vault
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
    required=True,
    metavar="URL",
    help="The identity provider's issuer URL, exactly as it appears in its tokens.",
)
@click.option("--client-id", required=True, help="This server's client id at the identity provider.")
@click.option(
    "--client-secret", "secret_file", type=FILE, help="A private file with the client secret, if there is one."
)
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
    help="The identifier system of patient numbers, as in 'identity import-identifiers'.",
)
@click.option(
    "--names",
    "files",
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
@with_connection
def serve(
    connection: Connection,
    listen: str,
    base: str | None,
    issuer: str,
    client_id: str,
    secret_file: Path | None,
    subject_claim: str,
    operators: tuple[str, ...],
    vaults: tuple[str, ...],
    people: str,
    files: tuple[Path, ...],
    proxied: bool,
    gateway: str | None,
    certificates: tuple[str, ...],
    portal: str | None = None,
    font: Path | None = None,
    outgoing_file: Path | None = None,
    member_gateways: tuple[str, ...] = (),
) -> None:
    """Serve the staff consoles until you press Ctrl-C.

    This server uses the organisation's keys, so run it only on the internal network. The identity provider must
    redirect to BASE/staff/signed-in. The staff list determines who is a practitioner and who is a privacy officer (role
    auditor). Pass every member's node with --node, because decrypting a record needs key shares from most of them.
    """
    _check_portal(portal)

    import trio

    from p2pledger.cli.services.signals import cancel_on_sigterm
    from p2pledger.http.client import client
    from p2pledger.http.outgoing import read_outgoing
    from p2pledger.http.websocket import forwarded_visitor_of
    from p2pledger.node.monitoring.logs import configure_logs
    from p2pledger.portal.app import portal_app, serve_portal
    from p2pledger.portal.gateway_client import PortalGateway
    from p2pledger.portal.staff.directory import NamePublisher
    from p2pledger.portal.staff.officer.calls import OfficerCalls
    from p2pledger.portal.staff.routes import staff_routes
    from p2pledger.portal.staff.search_log import SearchLog
    from p2pledger.portal.staff.sign_in import CodeFlow, RelyingParty

    secret, names, outgoing = _secret(secret_file), _names(files), read_outgoing(outgoing_file)
    party = RelyingParty((base or f"http://{listen}").rstrip("/"), issuer, client_id, secret, subject_claim)
    home, nodes, node = connection.home(), connection.nodes(), _own_node(connection)
    custodians, watched = _vaults(connection, vaults), [*certificates, *_watchable(outgoing, party.base, issuer)]
    employer, vault = _employer(connection, node, people), _vault(connection)
    upstream, upkeep = None if gateway is None else PortalGateway(gateway, outgoing), _upkeep(node, employer)
    network = _network(connection, upkeep, member_gateways, outgoing)
    configure_logs("info", "json")

    async def main() -> None:
        async with node.reached(), client(_PROVIDER_S, outgoing=outgoing) as http, trio.open_nursery() as nursery:
            flow, doctor = CodeFlow(party, http), partial(operator_report, connection, [*custodians.values()], watched)
            routes = staff_routes(employer, flow, operators, custodians, vault, doctor, portal, upstream, font, network)
            officers = OfficerCalls(employer, routes.devices, vault, home)
            visitor, further = forwarded_visitor_of if proxied else None, routes.all(officers.all())
            app = portal_app(connection.founding(), nodes, names, None, visitor, further=further, sender=home.card.name)
            nursery.start_soon(cancel_on_sigterm, nursery.cancel_scope)
            nursery.start_soon(_keep_current, upkeep, vault, routes.charts.prepare)
            await nursery.start(serve_portal, app, listen)
            say(f"staff: {party.base}/?staff")
            nursery.start_soon(officers.follower.follow)
            nursery.start_soon(SearchLog(employer).store_spooled_always)
            nursery.start_soon(NamePublisher(employer, custodians, names).publish_always, routes.devices)
            await routes.devices.check_always()

    trio.run(main)


def _vault(connection: Connection) -> "Vault":
    from p2pledger.custodian.daemon import INDEXING_PATIENCE_S, own_vault

    return own_vault(connection.home(), connection.organisation().custodian, patience_s=INDEXING_PATIENCE_S)


def _upkeep(node: "OwnNode", employer: "Employer") -> "Upkeep":
    from p2pledger.custodian.upkeep import Upkeep

    return Upkeep(node.home, employer.tables, node)


async def _keep_current(upkeep: "Upkeep", vault: "Vault", index_names: Callable[[], Awaitable[None]]) -> None:
    """Build the index of names, and do this machine's upkeep and that of the batch index until cancelled."""
    import trio

    from p2pledger.custodian.index_keeper import IndexKeeper

    async with trio.open_nursery() as nursery:
        nursery.start_soon(upkeep.run)
        nursery.start_soon(index_names)
        await IndexKeeper(vault.index).run()


@staff.command("key")
@with_connection
def key(connection: Connection) -> None:
    """Show the key with which these consoles authenticate to vault services.

    Add it under [vault.gateways] in this home's config.toml, and under [vault.partners] at other hospitals.
    """
    from p2pledger.portal.staff.organisation import console_key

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
        raise InvalidInput(f"--portal {url!r} must be an https URL; http is allowed only for localhost")


def _secret(file: Path | None) -> str:
    return "" if file is None else _read(file, _SECRET_BYTES_MAX, is_private=True).decode().strip()


def _names(files: Sequence[Path]) -> "list[StaffName]":
    from p2pledger.portal.names import FILE_BYTES_MAX, read_names

    return [name for file in files for name in read_names(_read(file, FILE_BYTES_MAX, is_private=False))]


def _own_node(connection: Connection) -> "OwnNode":
    from p2pledger.custodian.node_client import OwnNode

    home = connection.home()
    return OwnNode(home, partial(own_node, home), connection.organisation().account)


def _watchable(outgoing: "Outgoing", *urls: str) -> list[str]:
    """Return the URLs whose certificates `doctor` can check. It connects directly, with this machine's authorities."""
    from p2pledger.http.outgoing import DIRECT

    if outgoing.own_trust is not None:
        return []
    return [url for url in urls if url.startswith("https://") and outgoing.route(url) == DIRECT]


def _employer(connection: Connection, node: "OwnNode", people: str) -> "Employer":
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.service.database import open_tables
    from p2pledger.portal.staff.organisation import Employer
    from p2pledger.wallet.keyring import OrganisationWallet

    home, first = node.home, connection.organisation()

    def wallet() -> OrganisationWallet:
        node.follow_account()
        return OrganisationWallet(first.organisation, node.account, first.custodian)

    def ledger() -> LedgerClient:
        node.follow_account()
        return node.ledger

    tables = open_tables(home, first.custodian)
    return Employer(ledger, wallet, tables, home.layout.root / home.config.vault.staff, people)


def _network(connection: Connection, upkeep: "Upkeep", texts: Sequence[str], outgoing: "Outgoing") -> "ChartNetwork":
    from p2pledger.portal.gateway_client import PortalGateway
    from p2pledger.portal.staff.own_notes import OwnNotes
    from p2pledger.portal.staff.routes import ChartNetwork

    home = connection.home()
    urls = member_urls(connection, "--member-gateway", texts)
    if home.card.organisation in urls:
        raise InvalidInput("--member-gateway names your own organisation; pass your own gateway with --gateway")
    gateways = {member: PortalGateway(url, outgoing) for member, url in urls.items()}
    return ChartNetwork(gateways, home.config.vault.shared_systems, OwnNotes(upkeep.emergency))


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
