"""Build a gateway's parts from its folder and settings, and connect them. `serve` runs them."""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from time import time

import httpx2
import structlog
import trio
from prometheus_client import CollectorRegistry

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.epochs import Epochs
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.links import Node, named
from p2pledger.client.organisations import KeyedMember
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.api.export import ExportHandler
from p2pledger.gateway.api.handlers import RouteGroup
from p2pledger.gateway.api.members import MemberRoutes
from p2pledger.gateway.api.patient_operations import PatientOperations
from p2pledger.gateway.api.routes import FhirApi, RemoteRoutes
from p2pledger.gateway.api.subscription import SubscriptionHandler
from p2pledger.gateway.config import OWN_VAULT, GatewayConfig
from p2pledger.gateway.disclosure.authoriser import Authoriser
from p2pledger.gateway.disclosure.coalescing import SharedAccesses
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.journal.signed_access import SIGNED_FOR_S
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.leases.closer import LeaseCloser
from p2pledger.gateway.disclosure.leases.guest_leases import GuestLeases
from p2pledger.gateway.disclosure.leases.lookups import LeaseLookups
from p2pledger.gateway.disclosure.leases.open_leases import Leases
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.federation.aliases import Aliases
from p2pledger.gateway.federation.discovery import Demographics, PatientFinder
from p2pledger.gateway.federation.guest_pages import GuestPages
from p2pledger.gateway.federation.guests import Guests
from p2pledger.gateway.federation.offers import Offers
from p2pledger.gateway.files.content import FileSpace
from p2pledger.gateway.folder import LABELS, STAFF
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.hospital_rules import GatewayRules, with_cached_labels
from p2pledger.gateway.labels.handles import CompartmentHandles
from p2pledger.gateway.labels.lookup import Labeller
from p2pledger.gateway.labels.shared_tables import SharedTables
from p2pledger.gateway.labels.sharing import LabelSharing
from p2pledger.gateway.operations.consents import ConsentHandler
from p2pledger.gateway.operations.cursors import Cursors
from p2pledger.gateway.operations.emergency_summary import EmergencySummaries
from p2pledger.gateway.operations.export_jobs import Exports
from p2pledger.gateway.operations.export_store import ExportStore
from p2pledger.gateway.operations.member_requests import MemberRequests
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.operations.subscription_sender import SubscriptionSender
from p2pledger.gateway.operations.subscription_store import SubscriptionStore, allowed_by
from p2pledger.gateway.operations.subscriptions import Subscriptions
from p2pledger.gateway.people.cached_directory import CachingCustodianClient
from p2pledger.gateway.people.changed_links import ChangedLinks
from p2pledger.gateway.people.enrolment import UpstreamPatients
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.people.naming import GatewayNaming
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.gateway.r4 import REMOTE, VAULT
from p2pledger.gateway.search.page_orders import PageOrders
from p2pledger.gateway.sources.failover import Failover, FailoverLinks
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.sources.merged import MergedReader
from p2pledger.gateway.sources.merged_source import ChartSource
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.sources.remote import RemoteGateway, RemoteGatewayReader
from p2pledger.gateway.sources.source import RecordSource
from p2pledger.gateway.sources.table_links import TableLinks
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.gateway.sources.vault_sessions import VaultSessions
from p2pledger.gateway.store import spool_location, store_location
from p2pledger.gateway.stores import Stores, require_own_keys
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.credentials import upstream_auth
from p2pledger.gateway.upstream.record_cache import RecordCache
from p2pledger.gateway.urls import BaseUrls
from p2pledger.gateway.writes.conditions import ConditionLocks
from p2pledger.gateway.writes.feeds import Feeds
from p2pledger.gateway.writes.label_warnings import LabelWarnings
from p2pledger.gateway.writes.overlay import OverlayWriter
from p2pledger.gateway.writes.vault import VaultWriter, VersionSupport
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.home.home import load_seed
from p2pledger.moved import names_of
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.records.judge import state_copy
from p2pledger.records.judge.node_feeds import Connections
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.naming_wire import CheckNaming, SignIn
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.saved_keys import SavedKeys
from p2pledger.service.http.auth.tokens import Provider
from p2pledger.service.http.client import client, get
from p2pledger.service.http.errors import NO_PROVIDER, RequestError
from p2pledger.service.http.outgoing import Outgoing, load_outgoing
from p2pledger.wallet.consents import ConsentCard

_OTHERS_SHARE = 0.7
"""The fraction of a request's time limit that another member may use, which leaves time to answer without it."""
_HINTS_SHARE = 0.1
"""The fraction of a request's time limit that it may wait for hints, before it goes on without the database."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class RemoteCustodian:
    """Another custodian whose vault this gateway reads."""

    name: str
    organisation: bytes
    custodian_address: VaultAddress
    people: str


@dataclass(frozen=True, slots=True)
class GatewaySetup:
    """Everything needed to start one member's gateway: its folder, its settings, and the services that it uses."""

    folder: Path
    config: GatewayConfig
    founding: VerifiedGenesis
    card: KeyedMember
    """The member's card: from the genesis, or from the chain if the member joined later."""
    nodes: Sequence[Node]
    custodian_address: VaultAddress
    custodians: Sequence[RemoteCustodian] = ()
    remotes: Sequence[RemoteGateway] = ()
    welcome: frozenset[bytes] = frozenset()
    """The members whose staff may read here through their own gateways."""
    now_s: Callable[[], float] = time
    failover_replicas: Mapping[bytes, VaultAddress] = field(default_factory=dict)
    """The address of each custodian's failover replica, by the custodian's id."""
    further_services: Mapping[VaultAddress, Sequence[VaultAddress]] = field(default_factory=dict)
    """The other vault services of the custodian at each address, our own included."""
    worker: int = 0
    """The number of this process among those that share the gateway's folder."""
    keeps_copy: bool = True
    """False for a command, which must leave the copy of the state to the running gateway."""

    def open_store(self) -> Store:
        """Open the gateway's store. Raises ConfigError."""
        return Store(store_location(self.folder, self.config), self.staff_keys().store_keys(), self.now_s)

    def open_stores(self) -> Stores:
        """Open the store with its spool. A spool from before `store.url` was removed is still drained."""
        main, spool = self.open_store(), spool_location(self.folder)
        return Stores(main, Store(spool, main.keys, self.now_s) if self.config.store.url or spool.exists() else None)

    @property
    def own_node(self) -> Node | None:
        """Our own node, if it is listed. A vault service authenticates with the key of its organisation's node."""
        return next(
            (node for node in named(self.nodes, self.founding) if node.key == self.custodian_address.node), None
        )

    def timeouts(self) -> ClientTimeouts:
        """Return the ledger client's timeouts, which leave time to try a second node."""
        limits = self.config.limits
        second_s = min(limits.decision_s, limits.request_s / 2 - limits.decision_s) if len(self.nodes) > 1 else 0
        total_s = limits.decision_s + max(second_s, 0)
        return ClientTimeouts(silence_s=limits.decision_s, total_s=total_s, expiry_s=SIGNED_FOR_S)

    def vault_links(self, nursery: trio.Nursery) -> FailoverLinks:
        """Return the gateway's connections to vault services."""
        links = FailoverLinks(nursery, self.founding.chain, self.staff_keys().of("", GATEWAY).signing)
        # However many workers it has, a gateway takes at most half of what a vault service accepts.
        links.connections_max = 2 * links.connections_max // max(self.config.workers, 2)
        for address, others in self.further_services.items():
            links.add_services(address, others)
        return links

    @property
    def urls(self) -> BaseUrls:
        """The gateway's public base URL, and the upstream server's."""
        overlay = self.config.overlay
        return BaseUrls(self.config.base.rstrip("/"), None if overlay is None else overlay.upstream.rstrip("/"))

    @property
    def people(self) -> str:
        """The identifier system of the FHIR ids of our own patients."""
        return self.config.people

    @property
    def merged_members(self) -> list[bytes]:
        """The members whose gateways or vaults are merged into our charts. We are one of them if our vault is."""
        vault, is_overlay = self.config.vault, self.config.mode == "overlay"
        vaults = [(self.card.organisation, vault.people), *((one.organisation, one.people) for one in self.custodians)]
        merged = [member for member, people in vaults if people and (vault.merge or not is_overlay)]
        return [*merged, *(one.organisation for one in self.remotes if one.is_merged)]

    def patients(self, upstream: Upstream | None, custodian: CustodianClient) -> UpstreamPatients | None:
        """Return the enroller of the upstream server's patients, or None if enrolment is switched off."""
        overlay, limits = self.config.overlay, self.config.limits
        if self.config.mode != "overlay" or overlay is None or upstream is None or not overlay.enrol:
            return None
        return UpstreamPatients(upstream, custodian, self.people, min(limits.decision_s, limits.request_s / 3))

    def naming(self, upstream: Upstream | None, custodian: CustodianClient) -> GatewayNaming:
        """Return what compares the settings that name people with the custodian's record."""
        sign_in = SignIn(self.config.tokens.issuer, self.config.tokens.subject_claim)
        settings = CheckNaming(sign_in, self.people, self.config.upstream)
        patients = None if upstream is None else UpstreamPatients(upstream, custodian, self.people, 0)
        return GatewayNaming(custodian, settings, patients)

    def staff_keys(self) -> StaffKeys:
        """Load the secret from which the staff's keys are derived. Raise ConfigError."""
        return StaffKeys(load_seed(self.folder / STAFF), self.card.organisation)

    def copy_keys(self) -> StoreKeys:
        """Return the keys of the gateway's copies of the state. Raise ConfigError."""
        return state_copy.copy_keys(self.staff_keys().copy_secret(), self.founding.chain)

    def labelling_policy(self) -> LabellingPolicy:
        """Load the labelling policy from the gateway's folder. Raise InvalidInput if a code table is malformed."""
        return with_cached_labels(self.folder, LabellingPolicy.of_folder(self.folder / LABELS))

    def label_tables(self, store: Store) -> SharedTables:
        """Return the label tables that all gateways of a store use. Raises like `labelling_policy`."""
        return SharedTables(self.folder / LABELS, store, Store(spool_location(self.folder), store.keys))

    @property
    def file_space(self) -> FileSpace:
        """Where requests hold large files."""
        return FileSpace(self.folder, self.config.limits.document_mib * 2**20)

    def outgoing(self) -> Outgoing:
        """Load the proxy's login and the certificates for requests to other servers. Raise ConfigError."""
        return load_outgoing(self.config.outgoing, self.folder)

    def http_client(self) -> httpx2.AsyncClient:
        """Create a client for any server but the upstream server. Raise ConfigError."""
        return client(self.config.limits.upstream_s, outgoing=self.outgoing())

    @asynccontextmanager
    async def upstream(self, http: httpx2.AsyncClient) -> AsyncIterator[Upstream | None]:
        """Open a client with credentials for the upstream server, if there is one. Raise ConfigError."""
        settings, limits = self.config.overlay, self.config.limits
        if settings is None:
            yield None
            return
        outgoing = self.outgoing()
        auth = upstream_auth(self.folder, settings, http, self.now_s, outgoing)
        async with client(limits.upstream_s, auth, outgoing) as own:
            cache = RecordCache(limits.memory_mib * 2**20 // 8)
            base, traits = settings.upstream.rstrip("/"), settings.server_settings().traits()
            upstream = Upstream(own, base, limits.records, cache=cache, public_base=self.urls.base, traits=traits)
            yield replace(upstream, file_space=self.file_space)


@dataclass(frozen=True, slots=True)
class RunningGateway:
    """The parts of a running gateway that its background tasks and health checks need."""

    fhir: FhirApi
    directory: MemberDirectory
    ledger: LedgerClient
    """A ledger client that signs with the gateway's own key."""
    journal: Journal
    decisions: Decisions
    upstream: Upstream | None
    registry: CollectorRegistry
    exports: Exports
    subscription_sender: SubscriptionSender
    test_patient: str = ""
    enrolment_tried: trio.Event = field(default_factory=trio.Event)
    """Set once the gateway has tried to register its own key, which it does in the background."""
    lease_closer: LeaseCloser = field(kw_only=True)
    check_s: float = field(kw_only=True)
    stores: Stores = field(kw_only=True)
    label_tables: SharedTables = field(kw_only=True)
    rules: GatewayRules = field(kw_only=True)

    @property
    def store(self) -> Store:
        return self.stores.main

    @property
    def details(self) -> DetailQueue:
        assert self.fhir.details is not None, "only a patient's own gateway records nothing"
        return self.fhir.details


@dataclass(frozen=True, slots=True)
class _Parts:
    """The shared parts from which the sources of records are built."""

    directory: MemberDirectory
    decisions: Decisions
    sessions: VaultSessions
    leases: Leases
    details: DetailQueue
    links: FailoverLinks
    members: Mapping[str, httpx2.AsyncClient]
    upstream: Upstream | None
    store: Store
    hints: Hints


@asynccontextmanager
async def open_gateway(setup: GatewaySetup) -> AsyncIterator[RunningGateway]:
    """Build all parts of a gateway and open their connections. Raises ConfigError or StoreError."""
    config, stores = setup.config, setup.open_stores()
    await trio.to_thread.run_sync(require_own_keys, stores.spool or stores.main)
    staff_keys, policy, journal = setup.staff_keys(), setup.label_tables(stores.main), Journal(stores)
    own, store = staff_keys.of("", GATEWAY), stores.main
    epochs = Epochs(setup.founding, setup.folder / "passages")
    nodes = sorted(setup.nodes, key=lambda node: node != setup.own_node)
    async with (
        setup.http_client() as http,
        setup.upstream(http) as upstream,
        _member_clients(setup) as others,
        open_ledger(setup.founding, nodes, own.signing, setup.timeouts(), setup.now_s, epochs=epochs) as ledger,
        trio.open_nursery() as nursery,
    ):
        await nursery.start(stores.watch_always)
        links = setup.vault_links(nursery)
        custodian = CachingCustodianClient(links, setup.custodian_address, setup.card.organisation)
        directory = _directory(setup, store, custodian, ledger, upstream)
        tried, details = trio.Event(), DetailQueue(stores, custodian)
        decisions, sessions, leases = _access_parts(setup, directory, journal, details)
        closer = LeaseCloser(leases, journal, stores)
        nursery.start_soon(_register_gateway_key, directory, staff_keys, closer, tried)
        if directory.copy is not None:
            nursery.start_soon(directory.copy.follow)
        hints = _hints(setup, store, nursery)
        parts = _Parts(directory, decisions, sessions, leases, details, links, others, upstream, store, hints)
        rules = await _rules(setup, custodian, policy, nursery)
        own_records, writes, extra_routes = _overlay(setup, parts, rules.labels) or _vault(setup, parts, rules.labels)
        exports = Exports(ExportStore.configured(store, setup.folder, config), own_records, nursery, setup.now_s)
        sender = SubscriptionSender(
            SubscriptionStore(store), directory, http, allowed_by(config.subscriptions), setup.now_s
        )
        chart, remotes = _sources(setup, own_records, parts)
        interface = writes.interface if isinstance(writes, OverlayWriter) else VAULT
        extra_routes.append(ExportHandler(exports, interface, setup.urls))
        if config.subscriptions:
            interface = interface.with_subscriptions()
            extra_routes.append(SubscriptionHandler(Subscriptions(sender, setup.urls)))
        cursors, orders = Cursors(staff_keys.cursor_key()), PageOrders(parts.hints)
        reads = Reads(interface, directory, chart, setup.urls, cursors, writes, orders, config.limits.counted_records)
        extra_routes.append(PatientOperations(reads, EmergencySummaries(directory, decisions), setup.card.name))
        fhir = FhirApi(
            reads=reads,
            provider=_provider(setup, http, upstream, rules),
            consents=ConsentHandler(directory, upstream if config.mode == "overlay" else None),
            started=datetime.now(UTC).isoformat(timespec="seconds"),
            now_s=setup.now_s,
            role_limits=rules,
            smart_capabilities=config.tokens.smart_capabilities,
            has_cors=bool(config.cors_origins),
            details=details,
            file_space=setup.file_space,
            has_versioned_locations=config.versioned_locations,
            label_warnings=LabelWarnings(rules.labels),
            feeds=Feeds(parts.hints),
        )
        fhir = replace(fhir, extra_routes=[*extra_routes, *(_remote_routes(fhir, one.remote, one) for one in remotes)])
        patient, registry = "" if config.overlay is None else config.overlay.test_patient, CollectorRegistry()
        serving = own_records.upstream if isinstance(own_records, OverlayReader) else upstream
        running = fhir, directory, ledger, journal, decisions, serving, registry, exports, sender, patient
        check_s = config.limits.check_s
        yield RunningGateway(
            *running, tried, lease_closer=closer, check_s=check_s, stores=stores, label_tables=policy, rules=rules
        )
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def _member_clients(setup: GatewaySetup) -> AsyncIterator[dict[str, httpx2.AsyncClient]]:
    """Open a client for each other gateway, so that a slow one cannot take all the connections."""
    async with AsyncExitStack() as stack:
        yield {one.name: await stack.enter_async_context(setup.http_client()) for one in setup.remotes}


def _directory(
    setup: GatewaySetup, store: Store, custodian: CustodianClient, ledger: LedgerClient, upstream: Upstream | None
) -> MemberDirectory:
    handles = CompartmentHandles(
        custodian.organisation, custodian.handles, upstream, lambda: ledger.epochs.can(RecordSupersede)
    )
    enrolment = _watching_links(setup, store, setup.patients(upstream, custodian))
    keys, naming = setup.staff_keys(), setup.naming(upstream, custodian)
    copy = _copy(setup, ledger, custodian) if setup.keeps_copy else None
    return MemberDirectory(custodian, setup.card.account, ledger, keys, handles, setup.people, enrolment, naming, copy)


def _copy(setup: GatewaySetup, ledger: LedgerClient, custodian: CustodianClient) -> state_copy.StateCopy:
    path = setup.folder / state_copy.FOLDER / f"worker-{setup.worker}.db"
    connections = Connections(ledger, setup.staff_keys().of("", GATEWAY).signing, setup.own_node)
    return state_copy.StateCopy(path, setup.copy_keys(), lambda: connections, custodian.copy)


async def _rules(
    setup: GatewaySetup, custodian: CustodianClient, own: SharedTables, nursery: trio.Nursery
) -> GatewayRules:
    """Load the rules. In vault mode the custodian labels the records, so the gateway's own tables do not count."""
    if is_overlay := setup.config.mode == "overlay":
        await nursery.start(own.follow)
    rules = GatewayRules(custodian, setup.folder, own if is_overlay else LabellingPolicy, setup.config.role_limits)
    await rules.load()
    return rules


def _hints(setup: GatewaySetup, store: Store, nursery: trio.Nursery) -> Hints:
    hints = Hints.beside(store, _HINTS_SHARE * setup.config.limits.request_s)
    nursery.start_soon(hints.save_always)
    return hints


def _watching_links(setup: GatewaySetup, store: Store, patients: UpstreamPatients | None) -> UpstreamPatients | None:
    if patients is None:
        return None
    leases = setup.config.leases  # Whoever has switched leases off wants nothing to be reused.
    fresh_s = leases.trust_s if leases.length_s else 0
    return replace(patients, changes=ChangedLinks(patients.upstream, store, fresh_s, setup.now_s))


def _provider(
    setup: GatewaySetup, http: httpx2.AsyncClient, upstream: Upstream | None, rules: GatewayRules
) -> Provider:
    """Return the token verifier, which accepts a `fhirUser` only on the gateway or its upstream server."""
    config = setup.config
    servers = [config.base.rstrip("/")]
    if config.mode == "overlay" and upstream is not None:
        servers.append(upstream.base)
    # `gateway check` keeps no copy, and must reach the provider itself.
    saved = SavedKeys(setup.folder / state_copy.FOLDER, setup.copy_keys()) if setup.keeps_copy else None
    return Provider(config.tokens, partial(_fetch_from_provider, http), setup.now_s, rules.programs, servers, saved)


def _overlay(
    setup: GatewaySetup, parts: _Parts, policy: Callable[[], LabellingPolicy]
) -> tuple[OverlayReader, OverlayWriter, list[RouteGroup]] | None:
    """Return the reader, the writer and any routes for other members in overlay mode, or None in vault mode."""
    upstream, directory, limits, base = parts.upstream, parts.directory, setup.config.limits, setup.urls.base
    if setup.config.mode != "overlay" or setup.config.overlay is None or upstream is None:
        return None
    upstream = replace(upstream, reduces_stays=lambda: policy().is_narrow)
    labeller = Labeller(upstream, policy, limits.request_s / 2, limits.listed_records, directory.ledger.time.now_s)
    accesses, leased = SharedAccesses(parts.decisions), LeaseLookups(parts.leases)
    sharing = LabelSharing(parts.details.chains.stores, setup.config.leases.trust_s, limits.memory_mib * 2**20 // 16)
    guest_leases, timing = GuestLeases(parts.leases), parts.leases.timing
    authoriser = Authoriser(directory, parts.decisions, labeller, accesses, timing, leased, sharing, guest_leases)
    records = OverlayReader(upstream, authoriser, limits.patients, Locator(parts.hints, "upstream"))
    routes = list[RouteGroup]()
    if setup.welcome or setup.config.portal:
        offers = Offers(directory, setup.staff_keys().offer_key())
        requests = MemberRequests(records, offers, GuestPages(parts.hints), guest_leases, parts.details, base)
        guests = Guests(directory, setup.welcome, setup.config.portal, setup.config.leases.trust_s)
        routes.append(MemberRoutes(guests, requests, PatientFinder(upstream, directory), setup.urls))
    locks = ConditionLocks(parts.store.locks)
    return records, OverlayWriter(upstream, directory, records, base, setup.config.overlay, locks, sharing), routes


def _vault(
    setup: GatewaySetup, parts: _Parts, policy: Callable[[], LabellingPolicy]
) -> tuple[VaultReader, VaultWriter, list[RouteGroup]]:
    """Return the reader and the writer in vault mode.

    There are no extra routes: other members ask the vault service.
    """
    directory = parts.directory
    records = VaultReader(
        list(_custodians(setup, parts.links, Demographics(directory, None))),
        directory,
        parts.sessions,
        locator=Locator(parts.hints, "vaults"),
        reduces_stays=lambda: policy().is_narrow,
        file_space=setup.file_space,
    )
    locks = ConditionLocks(parts.store.locks)
    return records, VaultWriter(directory, records, VersionSupport(directory.ledger), setup.urls.base, locks), []


def _access_parts(
    setup: GatewaySetup, directory: MemberDirectory, journal: Journal, details: DetailQueue
) -> tuple[Decisions, VaultSessions, Leases]:
    """Build the three parts that get the chain's permission: for single accesses, vault sessions and leases."""
    ledgers = Ledgers(directory.ledger)
    decisions = Decisions(ledgers, journal, setup.own_node)
    sessions = VaultSessions(setup.founding.chain, ledgers, decisions)
    return decisions, sessions, Leases(setup.config.leases, directory, decisions, ledgers, details, setup.own_node)


def _sources(
    setup: GatewaySetup, own: OverlayReader | VaultReader, parts: _Parts
) -> tuple[RecordSource, list[RemoteGatewayReader]]:
    """Return the chart that readers see, merged from the configured sources, and a reader for each other gateway."""
    config, directory = setup.config, parts.directory
    upstream, timeout_s = (
        own.upstream if isinstance(own, OverlayReader) else None,
        _OTHERS_SHARE * config.limits.request_s,
    )
    hints, space = parts.hints, setup.file_space
    remote_reader = partial(RemoteGatewayReader, upstream=upstream, file_space=space)
    remotes = [
        remote_reader(
            one, directory, parts.decisions, parts.members[one.name], locator=Locator(hints, f"member {one.name}")
        )
        for one in setup.remotes
    ]
    others = [
        ChartSource(
            one.member or one.name,
            one.organisation,
            reader,
            one.base,
            Aliases(one.name, one.base, hints),
            timeout_s,
            TableLinks.to_gateway(reader, timeout_s),
        )
        for one, reader in zip(setup.remotes, remotes, strict=True)
        if one.is_merged
    ]
    has_vaults = upstream is not None and config.vault.merge
    for vault in _custodians(setup, parts.links, Demographics(directory, upstream)) if has_vaults else ():
        if vault.people:
            title, name = f"the vault of {vault.custodian.address.name}", vault.name if vault.is_foreign else OWN_VAULT
            locator, aliases = Locator(hints, f"vault {name}"), Aliases(name, None, hints)
            vault_reader = VaultReader([vault], directory, parts.sessions, locator=locator, file_space=space)
            others.append(ChartSource(title, vault.custodian.organisation, vault_reader, None, aliases, timeout_s))
    ours = ChartSource(setup.card.name, setup.card.organisation, own, config.base.rstrip("/"))
    return MergedReader(ours, others, locator=Locator(hints, "merged")) if others else own, remotes


def _custodians(setup: GatewaySetup, links: FailoverLinks, ours: Demographics) -> Iterator[VaultCustodian]:
    """Yield the custodians, our own first, and register their failover replicas with time left to try them."""
    request_s = setup.config.limits.request_s
    found = [VaultCustodian(ours.directory.custodian, setup.card.name, setup.config.vault.people)]
    for other in setup.custodians:
        custodian = CustodianClient(links, other.custodian_address, other.organisation)
        found.append(
            VaultCustodian(custodian, other.name, other.people, timeout_s=_OTHERS_SHARE * request_s, is_foreign=True)
        )
    for one in found:
        organisation, address = one.custodian.organisation, one.custodian.address
        if organisation in setup.failover_replicas:
            links.failovers[address] = Failover(
                organisation, setup.failover_replicas[organisation], timeout_s=0.3 * request_s
            )
        is_linked = one.is_foreign or ours.upstream is not None
        rows = TableLinks.to_vault(ours, one.custodian, one.people, _OTHERS_SHARE * request_s)
        rows = replace(rows, is_foreign=one.is_foreign)
        yield replace(one, failover=links.failovers.get(address), links=rows if is_linked else None)


async def _fetch_from_provider(http: httpx2.AsyncClient, url: str) -> bytes:
    """Fetch a document from the identity provider. Raise NO_PROVIDER."""
    status, body = await get(http, url, {"Accept": "application/json"}, NO_PROVIDER)
    if status != 200:
        raise RequestError(NO_PROVIDER, f"the provider answered {url} with status {status}")
    return body


def _remote_routes(fhir: FhirApi, other: RemoteGateway, records: RemoteGatewayReader) -> RemoteRoutes:
    """Return the routes through which the same callers read from another organisation."""
    urls = BaseUrls(f"{fhir.reads.urls.base}/at/{other.name}", other.base)
    reads = replace(fhir.reads, interface=REMOTE, records=records, urls=urls, writes=None)
    remote_api = replace(fhir, reads=reads, consents=None)
    return RemoteRoutes(other.name, remote_api)


@asynccontextmanager
async def open_custodian_client(setup: GatewaySetup) -> AsyncIterator[CustodianClient]:
    """Connect to our custodian service as the gateway. Exceptions from the block propagate unwrapped."""
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        try:
            yield CustodianClient(setup.vault_links(nursery), setup.custodian_address, setup.card.organisation)
        except Exception as error:  # A nursery would wrap it in a group.
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


@asynccontextmanager
async def upstream_patients(setup: GatewaySetup) -> AsyncIterator[UpstreamPatients | None]:
    """Connect to the upstream server and the custodian service for a command. Yield None if enrolment is off."""
    async with (
        setup.http_client() as http,
        setup.upstream(http) as upstream,
        open_custodian_client(setup) as custodian,
    ):
        await setup.naming(upstream, custodian).require()
        yield setup.patients(upstream, custodian)


async def staff_key_names(setup: GatewaySetup, subject: str) -> tuple[str, str]:
    """Return the names from which the gateway derives a person's keys. Raises like the custodian client."""
    async with setup.http_client() as http, setup.upstream(http) as upstream, open_custodian_client(setup) as custodian:
        found = await setup.naming(upstream, custodian).key_names(subject)
    return found.issuer, found.subject


async def store_consent_cards(setup: GatewaySetup, cards: Sequence[ConsentCard]) -> None:
    """Send consent cards to the vault service. Raise Rejected for a card that matches no consent, or Unavailable."""
    async with open_custodian_client(setup) as custodian:
        for card in cards:
            await custodian.keep_card(card)


async def _register_gateway_key(
    directory: MemberDirectory, staff_keys: StaffKeys, closer: LeaseCloser, tried: trio.Event
) -> None:
    """Register the gateway's own key on the chain, because it closes leases, and unknown keys have a low rate limit."""
    try:
        await directory.staff.enrol(staff_keys.of("", GATEWAY), GATEWAY, staff_keys.attestation("", GATEWAY))
    except P2PLedgerError as error:
        _log.warning("gateway_not_enrolled", reason=str(error))
    await closer.refresh()
    tried.set()


__getattr__ = names_of(__name__)
