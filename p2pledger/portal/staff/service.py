"""Run the staff server: put its routes together, and start its jobs."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.validator_addresses import with_published_validators
from p2pledger.custodian.daemon import cached_members
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.custodian.two_machines.upkeep import emergency_store
from p2pledger.home.config import UNLISTED
from p2pledger.home.home import Home
from p2pledger.portal.app import portal_app
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.names import StaffName
from p2pledger.portal.options import StaffOptions
from p2pledger.portal.staff.directory import NamePublisher
from p2pledger.portal.staff.officer.calls import OfficerCalls
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.own_notes import OwnNotes
from p2pledger.portal.staff.routes import ChartNetwork, staff_routes
from p2pledger.portal.staff.sign_in import CodeFlow, RelyingParty
from p2pledger.records.vault import Vault
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.service.http.client import client
from p2pledger.service.http.outgoing import Outgoing
from p2pledger.service.http.service import port_config, serve_http
from p2pledger.service.http.websocket import forwarded_visitor_of
from p2pledger.service.runner import Service
from p2pledger.wallet.keyring import OrganisationWallet

_PROVIDER_S = 10.0
_ADDRESSES_EVERY_S = 5.0


@dataclass(frozen=True, slots=True)
class StaffServer:
    """A staff server whose options have been checked, and their files and members' names looked up."""

    options: StaffOptions
    party: RelyingParty
    outgoing: Outgoing
    names: Sequence[StaffName]
    nodes: list[Node]
    vaults: dict[bytes, VaultAddress]
    """The vault services by organisation. This and `nodes` are updated in place when members publish addresses."""
    gateway: PortalGateway | None
    member_gateways: Mapping[bytes, PortalGateway]
    doctor: Callable[[], Mapping[str, object]]

    async def serve(self, node: OwnNode, vault: Vault, started: Callable[[str], object], service: Service) -> None:
        """Serve the consoles. The caller does this machine's upkeep, and that of the vault's index."""
        home, options, given_nodes = node.home, self.options, list(self.nodes)
        employer, font = _employer(node, options.people, self.outgoing), Path(options.font) if options.font else None
        notes = OwnNotes(emergency_store(home, employer.tables, node.epochs.can))
        network = ChartNetwork(self.member_gateways, home.config.vault.shared_systems, notes)
        async with client(_PROVIDER_S, outgoing=self.outgoing) as http, service.tasks() as nursery:
            if home.config.staff.base:
                await self._follow_addresses(home, given_nodes)
                service.every(
                    "members' addresses", _ADDRESSES_EVERY_S, lambda: self._follow_addresses(home, given_nodes)
                )
            flow, portal = CodeFlow(self.party, http), options.portal or None
            routes = staff_routes(
                employer, flow, options.operators, self.vaults, vault, self.doctor, portal, self.gateway, font, network
            )
            await nursery.start(routes.check_naming)
            officers = OfficerCalls(employer, routes.devices, vault, home)
            visitor, further = forwarded_visitor_of if options.proxied else None, routes.all(officers.all())
            app = portal_app(
                home.founding, self.nodes, self.names, None, visitor, further=further, sender=home.card.name
            )
            await serve_http(service, app, port_config(options.listen))
            started(f"{self.party.base}/?staff")
            nursery.start_soon(routes.charts.prepare)
            nursery.start_soon(officers.follower.follow)
            nursery.start_soon(NamePublisher(employer, self.vaults, self.names).publish_always, routes.devices)
            nursery.start_soon(routes.devices.check_always)
            await service.until_stopped()

    async def _follow_addresses(self, home: Home, given_nodes: Sequence[Node]) -> None:
        book, charters = await trio.to_thread.run_sync(cached_members, home)
        self.nodes[:] = with_published_validators(given_nodes, book, charters)
        for member in map(book.named, self.options.published_vaults):
            at = member.addresses.vault or UNLISTED  # Charts then say that this hospital did not answer.
            self.vaults[member.organisation] = VaultAddress(member.name, at.host, at.port, member.node)


def _employer(node: OwnNode, people: str, outgoing: Outgoing) -> Employer:
    home, custodian = node.home, custodian_of(node.home)

    def wallet() -> OrganisationWallet:
        node.follow_account()
        return OrganisationWallet(home.card.organisation, node.account, custodian)

    def ledger() -> LedgerClient:
        node.follow_account()
        return node.ledger

    staff_list = home.layout.root / home.config.vault.staff
    return Employer(ledger, wallet, open_tables(home, custodian), staff_list, people, outgoing=outgoing)
