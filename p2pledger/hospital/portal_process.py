"""The process of `p2pledger portal serve`. With a folder or a genesis, it never opens a member's home."""

from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

import trio
from msgspec import structs

from p2pledger.client.links import Node
from p2pledger.client.validator_addresses import with_published_validators
from p2pledger.home.config import Address
from p2pledger.home.paths import exists
from p2pledger.hospital import derived
from p2pledger.hospital.folders import read_portal_options
from p2pledger.hospital.network_page import network_routes, operator_report
from p2pledger.hospital.staff_server import staff_names
from p2pledger.portal.app import portal_app
from p2pledger.portal.console import OperatorConsole
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.notices.relay import forwarding_route
from p2pledger.portal.options import PORTAL_FILE, PortalOptions
from p2pledger.portal.servers import PortalServers, origin_of
from p2pledger.sdk.connector import Connector
from p2pledger.sdk.lookups import member_urls, vault_address
from p2pledger.sdk.node_locator import NodeText
from p2pledger.service.http.health import health_routes
from p2pledger.service.http.outgoing import Outgoing
from p2pledger.service.http.service import port_config, serve_http
from p2pledger.service.http.websocket import forwarded_visitor_of, visitor_of
from p2pledger.service.register import Listing, with_listing
from p2pledger.service.runner import OpsPort, Runner, Serve, Service, prepare_process

_ADDRESSES_EVERY_S = 60.0


def portal_settings(connection: Connector, folder: Path | None) -> tuple[Connector, PortalOptions, Path]:
    """Return the portal's connection and options, and the folder at which their paths start. Raises ConfigError.

    Beside --genesis, the folder may be empty: the systemd unit names it also for a portal that has only flags.
    """
    if folder is not None and (connection.genesis_file is None or exists(folder / PORTAL_FILE)):
        options = read_portal_options(folder)
        connection = replace(
            connection, genesis_file=connection.genesis_file or folder / "genesis", cache_folder=folder
        )
    elif connection.genesis_file is None:  # The ops port belongs to the portal that runs from the folder.
        home = connection.home()
        options, folder = structs.replace(derived.portal_options(home), ops_listen=""), derived.portal_folder(home)
    else:
        options, folder = PortalOptions(), Path()
    return replace(connection, node_texts=connection.node_texts or options.nodes), options, folder


@dataclass(frozen=True, slots=True)
class PortalProcess:
    """A portal, with all its options."""

    connection: Connector
    options: PortalOptions
    folder: Path
    outgoing: Outgoing
    certificates: Sequence[str]
    has_operator: bool

    def run(self) -> None:
        """Serve until SIGTERM or SIGINT. Raises ConfigError or InvalidInput."""
        connection, options = self.connection, self.options
        connection.locator().try_refresh()
        serve = self._service()
        if connection.genesis_file is None:
            listing = Listing("portal", options.listen, ops_listen=options.ops_listen)
            serve = with_listing(serve, connection.home().layout.root, listing)
        ops = OpsPort(Address.parse(options.ops_listen), options.ops_allow_remote) if options.ops_listen else None
        prepare_process()
        trio.run(Runner(ops).run, serve)

    def _service(self) -> Serve:
        connection, options, certificates = self.connection, self.options, self.certificates
        names, reach = staff_names(self.folder / file for file in options.names), self._reach()
        nodes, vaults = self._nodes(connection), [vault_address(connection, text) for text in options.vaults]
        console = (
            OperatorConsole(lambda: operator_report(connection, vaults, certificates)) if self.has_operator else None
        )
        visitor, own = forwarded_visitor_of if options.proxied else None, health_routes()
        if options.notices:
            own.append(forwarding_route(options.notices, visitor or visitor_of, self.outgoing))

        async def follow_addresses() -> None:
            fresh = replace(connection, _locator=[])
            await trio.to_thread.run_sync(fresh.locator().refresh, abandon_on_cancel=True)
            nodes[:] = await trio.to_thread.run_sync(self._nodes, fresh, abandon_on_cancel=True)

        async def serve(service: Service) -> None:
            api = network_routes(connection, list(nodes), vaults, certificates) if options.network else nullcontext(())
            async with api as api_routes, service.tasks():
                app = portal_app(
                    connection.founding(),
                    nodes,
                    names,
                    console,
                    visitor,
                    reach=reach,
                    further=[*own, *api_routes],
                    sender=options.title,
                )
                self._announce(await serve_http(service, app, port_config(options.listen)), console)
                if options.nodes:
                    service.every("members' addresses", _ADDRESSES_EVERY_S, follow_addresses)
                await service.until_stopped()

        return serve

    def _nodes(self, connection: Connector) -> list[Node]:
        if not self.options.nodes or connection.node_texts != self.options.nodes:
            return list(connection.nodes())
        locator = connection.locator()
        given = [locator.node(NodeText.parse(text)) for text in self.options.nodes]
        return with_published_validators(given, locator.book, connection.epochs().charters)

    def _reach(self) -> PortalServers:
        connection, options = self.connection, self.options
        gateways = member_urls(connection, "--gateway", options.gateways)
        return PortalServers(
            [connection.locator().vault(text) for text in options.vaults],
            {member: origin_of(url) for member, url in member_urls(connection, "--server", options.servers).items()},
            {member: PortalGateway(url, self.outgoing) for member, url in gateways.items()},
        )

    def _announce(self, address: str, console: OperatorConsole | None) -> None:
        self.connection.session.say(f"patients: {address}/")
        self.connection.session.say(f"privacy officers: {address}/?officer")
        if console is not None:
            self.connection.session.say(f"operator: {address}/?operator#{console.secret}")
        if self.options.network:
            self.connection.session.say(f"network: {address}/?network")
