"""`p2pledger portal staff`: the consoles of one organisation, behind its identity provider."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, own_node, vault_of, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.node.doctor import CERTIFICATES, examine
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.custodian.node_client import OwnNode
    from p2pledger.portal.staff.organisation import Employer
    from p2pledger.vault.connection import VaultAddress

_PROVIDER_S = 10.0
_SECRET_BYTES_MAX = 4096


@click.group(cls=CommandGroup)
def staff() -> None:
    """Serve the consoles of practitioners, privacy officers and operators."""


@staff.command("serve")
@click.option("--listen", default="127.0.0.1:7419", show_default=True, help="Where the proxy or browser finds them.")
@click.option("--base", metavar="URL", help="By which browsers know this server. [default: http://LISTEN]")
@click.option("--issuer", required=True, metavar="URL", help="The identity provider, as its tokens name it.")
@click.option("--client-id", required=True, help="What the provider calls this server.")
@click.option("--client-secret", "secret_file", type=FILE, help="A private file with the secret, if it has one.")
@click.option("--operator", "operators", multiple=True, metavar="SUBJECT", help="Who approves devices; repeat.")
@click.option("--vault", "vaults", multiple=True, metavar="HOST:PORT=NAME", help="A vault to read from; repeat.")
@click.option(
    "--people", default="", metavar="SYSTEM", help="Of patients' numbers, as in 'identity import-identifiers'."
)
@click.option(
    "--names",
    "files",
    type=FILE,
    multiple=True,
    help="A file from 'portal sign-names' or 'portal staff names'; repeat.",
)
@click.option("--proxied", is_flag=True, help="All come through one proxy, which adds X-Forwarded-For.")
@CERTIFICATES
@with_connection
def serve(
    connection: Connection,
    listen: str,
    base: str | None,
    issuer: str,
    client_id: str,
    secret_file: Path | None,
    operators: tuple[str, ...],
    vaults: tuple[str, ...],
    people: str,
    files: tuple[Path, ...],
    proxied: bool,
    certificates: tuple[str, ...],
) -> None:
    """Serve the consoles until Ctrl-C. It uses the organisation's keys: keep it inside the house.

    The provider sends people back to BASE/staff/signed-in. The staff list says who is a practitioner, and who a
    privacy officer (role auditor). Name every member's node in --node: records open with the shares of most.
    """
    from p2pledger.portal.assets_path import require_pages

    require_pages()

    import trio

    from p2pledger.custodian.node_client import OwnNode
    from p2pledger.gateway.http.client import client
    from p2pledger.gateway.http.websocket import forwarded_visitor_of
    from p2pledger.node.monitoring.logs import configure_logs
    from p2pledger.portal.app import pages_app, serve_pages
    from p2pledger.portal.names import FILE_BYTES_MAX, read_names
    from p2pledger.portal.staff.routes import staff_routes
    from p2pledger.portal.staff.sign_in import CodeFlow, RelyingParty

    secret = "" if secret_file is None else _read(secret_file, _SECRET_BYTES_MAX, is_private=True).decode().strip()
    party = RelyingParty((base or f"http://{listen}").rstrip("/"), issuer, client_id, secret)
    names = [name for file in files for name in read_names(_read(file, FILE_BYTES_MAX, is_private=False))]
    home, nodes, custodians = connection.home(), connection.nodes(), _vaults(connection, vaults)
    node = OwnNode(home, partial(own_node, home), connection.organisation().account)
    house, vault = _employer(connection, node, people), vault_of(connection, connection.organisation())
    watched = [*certificates, *(url for url in (party.base, issuer) if url.startswith("https://"))]
    configure_logs("info", "json")

    async def main() -> None:
        async with node.reached(), client(_PROVIDER_S) as http, trio.open_nursery() as nursery:
            flow, doctor = CodeFlow(party, http), partial(examine, connection, watched)
            routes = staff_routes(house, flow, operators, custodians, vault, doctor)
            visitor = forwarded_visitor_of if proxied else None
            app = pages_app(connection.founding(), nodes, names, visitor=visitor, further=routes.all())
            await nursery.start(serve_pages, app, listen)
            say(f"staff: {party.base}/?staff")
            await routes.devices.check_always()

    trio.run(main)


@staff.command("key")
@with_connection
def key(connection: Connection) -> None:
    """Show the key by which vault services know these consoles.

    Enter it under [vault.gateways] in this home's config.toml, and under [vault.partners] at other hospitals.
    """
    from p2pledger.portal.staff.organisation import console_key

    connection.session.show({"key": console_key(connection.organisation().custodian).public})


@staff.command("names")
@click.option("--to", "target", type=FILE, required=True, help="Write the signed names here.")
@with_connection
def names(connection: Connection, target: Path) -> None:
    """Sign the names of all who had a device approved. Patients then see who looked."""
    from p2pledger.custodian.service.database import Tables
    from p2pledger.node.home.home import write_new
    from p2pledger.portal.names import sign_names
    from p2pledger.portal.staff.devices import all_devices

    house, chain = connection.organisation(), connection.founding().chain
    devices = all_devices(Tables(connection.home().layout.office_tables, house.custodian))
    people = [(one.did, one.name) for one in devices if one.state != "waiting"]
    write_new(target, sign_names(house.account, house.organisation, chain, people), 0o600)
    say(f"written to {target}; serve it with 'portal serve --names'")


def _employer(connection: Connection, node: "OwnNode", people: str) -> "Employer":
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.service.database import Tables
    from p2pledger.portal.staff.organisation import Employer
    from p2pledger.wallet.keyring import OrganisationWallet

    home, first = node.home, connection.organisation()

    def wallet() -> OrganisationWallet:
        node.follow_account()
        return OrganisationWallet(first.organisation, node.account, first.custodian)

    def ledger() -> LedgerClient:
        node.follow_account()
        return node.ledger

    tables = Tables(home.layout.office_tables, first.custodian)
    return Employer(ledger, wallet, tables, home.layout.root / home.config.vault.staff, people)


def _vaults(connection: Connection, texts: Sequence[str]) -> "dict[bytes, VaultAddress]":
    """By custodian; raises InvalidInput."""
    from p2pledger.cli.records.vault import vault_address
    from p2pledger.custodian.daemon import custodians

    members, found = custodians(connection.home()), dict[bytes, "VaultAddress"]()
    for text in texts:
        address = vault_address(connection, text)
        if address.node not in members:
            raise InvalidInput(f"--vault {text} names no member's node")
        found[members[address.node]] = address
    return found


def _read(path: Path, bytes_max: int, *, is_private: bool) -> bytes:
    from p2pledger.node.home.home import read_bounded
    from p2pledger.storage.files import read_private

    try:
        return (read_private if is_private else read_bounded)(path, bytes_max)
    except FileNotFoundError as error:
        raise InvalidInput(f"{path} does not exist") from error
