"""Build the server of the staff consoles from its options. The web libraries are optional, and imported late."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from p2pledger.custodian.daemon import INDEXING_PATIENCE_S, custodians, own_vault
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.reads.index_keeper import IndexKeeper
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.custodian.two_machines.upkeep import Upkeep
from p2pledger.home.files import read_bounded, read_private
from p2pledger.home.paths import is_file
from p2pledger.hospital.network_page import operator_report
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.sdk.connector import Connector
from p2pledger.sdk.lookups import member_urls, vault_address
from p2pledger.service.runner import Serve, Service

if TYPE_CHECKING:
    from p2pledger.portal.names import StaffName
    from p2pledger.portal.options import StaffOptions
    from p2pledger.portal.staff.service import StaffServer
    from p2pledger.service.http.outgoing import Outgoing

_SECRET_BYTES_MAX = 4096


def staff_server(connection: Connector, options: "StaffOptions") -> "StaffServer":
    """Check the options, read their files and look up their members. Raises ConfigError or InvalidInput."""
    _check_portal(options.portal or None)

    from p2pledger.portal.gateway_client import PortalGateway
    from p2pledger.portal.staff.service import StaffServer
    from p2pledger.portal.staff.sign_in import RelyingParty
    from p2pledger.service.http.outgoing import load_outgoing, read_outgoing

    home, base, file = (
        connection.home(),
        (options.base or f"http://{options.listen}").rstrip("/"),
        options.outgoing_file,
    )
    party = RelyingParty(base, options.issuer, options.client_id, _secret(options.client_secret), options.subject_claim)
    outgoing = read_outgoing(Path(file)) if file else load_outgoing(home.config.outgoing, home.layout.root)
    if options.font and not is_file(Path(options.font)):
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


def staff_service(connection: Connector, options: "StaffOptions", node: OwnNode) -> Serve:
    """Return the staff server for a process of its own, with the upkeep that the vault service otherwise does."""
    server = staff_server(connection, options)
    vault = own_vault(node.home, connection.organisation().custodian, patience_s=INDEXING_PATIENCE_S)
    upkeep = Upkeep(node.home, open_tables(node.home, custodian_of(node.home)), node)

    async def serve_with_upkeep(service: Service) -> None:
        def started(url: str) -> None:
            connection.session.say(f"staff: {url}")
            nursery.start_soon(upkeep.run)
            nursery.start_soon(IndexKeeper(vault.index).run)

        async with node.reached(), trio.open_nursery() as nursery:
            nursery.start_soon(node.follow_state, f"staff.{options.listen.rpartition(':')[2]}")
            await server.serve(node, vault, started, service)
            nursery.cancel_scope.cancel()

    return serve_with_upkeep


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
    from p2pledger.service.http.outgoing import DIRECT

    if outgoing.own_trust is not None:
        return []
    return [url for url in urls if url.startswith("https://") and outgoing.route(url) == DIRECT]


def _vaults(connection: Connector, texts: Sequence[str]) -> dict[bytes, VaultAddress]:
    """Parse the --vault options into addresses by custodian. Raise InvalidInput for an unknown node."""
    members, found = custodians(connection.home()), dict[bytes, "VaultAddress"]()
    for text in texts:
        address = vault_address(connection, text)
        if address.node not in members:
            raise InvalidInput(f"--vault {text} does not name a member's node")
        found[members[address.node]] = address
    return found


def _read(path: Path, bytes_max: int, *, is_private: bool) -> bytes:
    try:
        return (read_private if is_private else read_bounded)(path, bytes_max)
    except FileNotFoundError as error:
        raise InvalidInput(f"{path} does not exist") from error
