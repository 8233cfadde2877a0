"""The vault service process, and the configuration of a home's vault and its replicas.

The service is a separate process, so that its I/O cannot delay votes. Any number can run on several machines
(`custodian/two_machines/service_folder.py`). It checks with its own node before serving anything to a reader.
"""

import json
import math
import os
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from pathlib import Path

import structlog
import trio
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from p2pledger import __version__
from p2pledger.chain.address_book import AddressBook, Contact
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.client.epochs import Epochs
from p2pledger.client.fresh import fresh_checkpoint
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.backup.restore_comparison import RestoreWatcher, wait_for_fresh_state
from p2pledger.custodian.erasure.rechecks import ErasureRepeater
from p2pledger.custodian.erasure.service import ERASE_EVERY_S, Eraser
from p2pledger.custodian.failover.failover import FailoverReplica
from p2pledger.custodian.failover.replica_handover import FailoverUpdater
from p2pledger.custodian.home_state import home_state, require_readable_state
from p2pledger.custodian.naming.naming import check_at_start
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.patients.link_lookups import FollowLinks, LinkLookups
from p2pledger.custodian.patients.survey import SURVEY_EVERY_S, survey
from p2pledger.custodian.reads.index_keeper import IndexKeeper
from p2pledger.custodian.reads.lost_records import accepted_as_lost
from p2pledger.custodian.reads.withheld import WithheldRows
from p2pledger.custodian.service.database import custodian_of, office_location, open_stand_in, open_tables
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.custodian.service.request_rules import is_answered_in_outages
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.two_machines.machines import require_same_records
from p2pledger.custodian.two_machines.upkeep import StoreFacts, Upkeep
from p2pledger.custodian.writes.merged_labels import RELABEL_EVERY_S
from p2pledger.custodian.writes.replica_backlog import SEND_EVERY_S, ReplicaBacklog
from p2pledger.health import state_keys
from p2pledger.health.records.batches import RecordedBatch
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.integrity import IntegrityAlert
from p2pledger.home.address_book import read_address_book
from p2pledger.home.config import UNLISTED, Address, Config
from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import is_dir
from p2pledger.network.port import ClientCounters
from p2pledger.node.home.disk_space import has_room
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, ConfigError, PeerFault, Refused, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, NodeId
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX
from p2pledger.records.batch_index import IndexSettings
from p2pledger.records.integrity import alert
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.copies import Copies
from p2pledger.records.objects.objects import CorruptObject, ObjectStore, is_content
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.objects.volumes import mark_volumes, open_store
from p2pledger.records.own_records import OwnRecords
from p2pledger.records.vault import Progress, Vault, silent
from p2pledger.records.vault_service import RecordService
from p2pledger.records.wire.connection import VaultAddress, VaultConnection, open_vault
from p2pledger.records.wire.custodian_wire import CustodianRequest
from p2pledger.records.wire.patient_wire import FetchOwn
from p2pledger.records.wire.privacy_wire import AccessScope
from p2pledger.records.wire.service import Caller, settings_for, vault_port
from p2pledger.records.wire.wire import (
    Answer,
    AskStandIn,
    Briefing,
    EraseCopies,
    FetchRecords,
    PutObject,
    Question,
    RecordsReply,
    StandInTerms,
)
from p2pledger.records.withheld import WithheldFile
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.jobs import repeat
from p2pledger.service.process import connections_that_fit
from p2pledger.service.role_limits import RoleLimitTable, store_role_limits
from p2pledger.service.runner import OpsPort, Runner, Serve, Service
from p2pledger.wallet.keyring import Custodian, OrganisationWallet

_BOOK_EVERY_S = 0.5
_FORGET_EVERY_S = 60.0
ALARMS_MAX = 256
_OTHER_FILES = 128
"""File descriptors reserved for unauthenticated connections, outgoing connections and record files."""
RETRY_S = 5.0
MEMBERS_EVERY_S = 60.0
"""How often to refresh the member list. Members can join, leave or replace their nodes at any time."""
RECHECK_S_MAX = 30.0
"""How long the service reports that it is not ready while it repeats erasures. No reader gets an erased record."""
INDEXING_PATIENCE_S = 5.0
"""How long a service lets a request wait while the vault is being indexed."""
FETCHES_MAX = 4
"""How many readers' records are loaded concurrently. Other readers wait."""

Job = Callable[[], Awaitable[None]]

log = structlog.get_logger()


def own_store(home: Home) -> ObjectStore:
    """Return the object store for the organisation's own records, as its settings configure it. Raises ConfigError."""
    vault = home.config.vault
    if vault.store:
        return BucketStore.at(vault.store, vault.s3_endpoint, vault.s3_region)
    return open_store(home.layout.vault)


def own_vault(home: Home, custodian: Custodian, progress: Progress = silent, patience_s: float = math.inf) -> Vault:
    """Open the organisation's vault, with its index in the custodian's database. Raises ConfigError.

    `progress` and `patience_s` apply to a lookup that finds many batches to index; see `IndexSettings`.
    """
    tables, vault = open_tables(home, custodian), home.config.vault
    with suppress(StoreUnreachable):  # Nothing can be written then, and only a machine that has passed has a copy.
        require_same_records(home, tables)
    additions = _part_of_bucket(home, "withheld") if tables.is_shared and vault.store else None
    withheld = WithheldRows(tables, WithheldFile(home.layout.withheld), additions)
    index = IndexSettings(tables, progress, patience_s)
    return Vault(own_store(home), custodian.box, home.layout.charts, withheld, index=index)


def _part_of_bucket(home: Home, prefix: str) -> BucketStore:
    vault = home.config.vault
    return BucketStore.at(f"{vault.store.rstrip('/')}/{prefix}", vault.s3_endpoint, vault.s3_region)


def copies_of(home: Home, owner: Bytes16) -> ObjectStore:
    """Return the object store for the replica that this organisation keeps for another custodian.

    Raises ConfigError.
    """
    if home.config.vault.store:
        return _part_of_bucket(home, f"copies/{owner.hex()}")
    return open_store(home.layout.vault_copies, home.layout.vault_copies / owner.hex())


def holders_of(home: Home) -> list[VaultAddress]:
    """Return the addresses of the vaults that keep replicas of this organisation's vault. Raises ConfigError."""
    found = []
    for node, address, member in _holders(home):
        name = f"node {node[:4].hex()}" if member is None else member.name
        at = None if member is None else member.addresses.vault
        published = None if at is None else Address(at.host, at.port)
        first = published if address == UNLISTED and published is not None else address
        found.append(VaultAddress(name, first.host, first.port, node, None if published == first else published))
    return found


def _holders(home: Home) -> Iterator[tuple[NodeId, Address, Contact | None]]:
    """Yield the current node key, the address and the member of each entry in `vault.replicas`."""
    book, charters = cached_members(home)
    current = book.owners(charters)
    owners = {seat.node: seat.organisation for seat in charters.seats} | current
    for node, address in replace(home, known=book).vault_replicas().items():
        member = book.of(owners[node]) if node in owners else None
        # A member that has replaced its machine answers with the new one's key.
        yield node if member is None or node in current else member.node, address, member


def cached_members(home: Home) -> tuple[AddressBook, EpochConfigs]:
    """Read what the caches in the home directory say about the members now."""
    charters = Epochs(home.founding, home.layout.passages).charters
    cached = read_address_book(home.layout.address_book, home.founding)
    return home.address_book.merged(cached.contacts).following(charters), charters


def failover_replicas_of(home: Home) -> list[int]:
    """Return the positions of the failover replicas in the list from `holders_of`. Raises ConfigError."""
    vault = home.config.vault
    for name, address in vault.stand_ins.items():
        if vault.replicas.get(name) != address:
            raise ConfigError(f"vault.stand_ins.{name} = {address!r} needs the same line in vault.replicas")
    return [place for place, name in enumerate(vault.replicas) if name in vault.stand_ins]


def custodians(home: Home) -> dict[NodeId, Bytes16]:
    """Return the consortium's organisations by node key, as far as this home directory knows them.

    An organisation that has no validator counts with its last node, or with the node that it has published.
    """
    book, charters = cached_members(home)
    return book.owners(charters)


def replica_holder_names(home: Home) -> dict[Bytes16, str]:
    """Return the names of the replica holders by organisation id. Raises ConfigError if one is not a known member."""
    found: dict[Bytes16, str] = {}
    for node, _, member in _holders(home):
        if member is None:
            raise ConfigError(
                f"vault.replicas names node {node.hex()}, which belongs to no member that this home knows"
            )
        found[member.organisation] = member.name
    return found


def gateways_of(setting: str, named: Mapping[str, str]) -> frozenset[AccountKey]:
    """Parse the keys in `vault.gateways` or `vault.partners`. Raises ConfigError."""
    found = set()
    for name, key in named.items():
        if not re.fullmatch("[0-9a-fA-F]{64}", key):
            raise ConfigError(f"{setting}.{name} = {key!r} is not an account key of 64 hexadecimal digits")
        found.add(AccountKey(bytes.fromhex(key)))
    return frozenset(found)


def partner_keys(config: Config) -> frozenset[AccountKey]:
    """Return the keys of other organisations' gateways and consoles. Raises ConfigError."""
    listed = {f"{name}.keys[{at}]": key for name, one in config.partners.items() for at, key in enumerate(one.keys)}
    return gateways_of("vault.partners", config.vault.partners) | gateways_of("partners", listed)


def replicas_of(home: Home, vault: Vault) -> Replicas:
    """Return the organisation's own object store together with its remote replicas. Raises ConfigError."""
    return Replicas(
        vault.store,
        holders_of(home),
        home.keys.node,
        home.founding.chain,
        home.config.vault_copies,
        vault.can_open,
    )


@dataclass(frozen=True, slots=True)
class ServiceInstance:
    """One of the vault services of a home directory. They share all state, but each has its own addresses."""

    name: str
    """Empty for the first service."""
    listen: Address
    ops_listen: Address

    @staticmethod
    def first(home: Home) -> "ServiceInstance":
        """Return the service that the home's settings describe."""
        return ServiceInstance("", home.config.vault_listen, home.config.vault_ops_listen)


def instance_file(path: Path, instance: str) -> Path:
    """Return the named service's variant of a file that each service needs for itself."""
    return path.with_stem(f"{path.stem}.{instance}") if instance else path


class VaultProcess:
    """A vault service process for one home directory."""

    def __init__(
        self,
        home: Home,
        vault: Vault,
        node: OwnNode,
        instance: ServiceInstance | None = None,
        follow_links: FollowLinks | None = None,
    ) -> None:
        """Raises ConfigError."""
        self.home, self._instance = home, instance or ServiceInstance.first(home)
        self.members: dict[NodeId, Bytes16] = {}
        """The organisations that may store replicas here, by node key."""
        self._node = node
        self.replicas = replicas = replicas_of(home, vault)
        self.reload_members()
        self._tables = tables = open_tables(home, custodian_of(home))
        self._backlog = ReplicaBacklog(tables, vault, replicas, lambda: node.ledger)
        replicas.defer = None if home.config.vault.copies else self._backlog.add
        self._erasures = ErasureRepeater(node, vault, replicas, tables)
        self._eraser = Eraser(node, vault, replicas, partial(copies_of, home))
        self._index = IndexKeeper(vault.index)
        self._own = OwnRecords(vault, self._current, node.now_ms)
        self._tell, self._alarms = trio.open_memory_channel[IntegrityAlert](ALARMS_MAX)
        self._told: set[tuple[bytes, int]] = set()
        self._copies = Copies(NodeId(home.node), lambda owner: copies_of(home, owner), self._has_room)
        self._gathering = trio.Semaphore(FETCHES_MAX)
        settings, house = home.config.vault, home.card.organisation
        own, custodian = gateways_of("vault.gateways", settings.gateways), custodian_of(home)
        own |= {AccountKey(console_key(custodian).public)}
        layout, staff = home.layout, home.layout.root / settings.staff
        self._dispatcher = CustodianDispatcher(
            lambda: node.ledger,
            lambda: OrganisationWallet(house, node.account, custodian),
            vault,
            replicas,
            office_location(home),
            layout.labels,
            staff,
            own,
            layout.emergency,
            settings.shared_systems,
        )
        self._records = partial(RecordService, vault, replicas, alarm=self._note)
        self._dispatcher.fetch_for_keys = self._fetch if settings.own_keys else None
        self._dispatcher.links = None if follow_links is None else LinkLookups(follow_links)
        gateways = own | partner_keys(home.config)
        self._scopes, self._upkeep = AccessScopes(tables), Upkeep(home, tables, node)
        self._survey = partial(survey, tables, custodian, vault)
        self._restores = RestoreWatcher(lambda: node.ledger, home, tables, self._dispatcher.lost)
        self._briefers = {
            place: FailoverUpdater(vault, tables, gateways, node.now_ms) for place in failover_replicas_of(home)
        }
        self._custodian, self._standing_in = custodian, dict[bytes, FailoverReplica]()
        sessions_max = connections_that_fit(home.config.vault.sessions_max, _OTHER_FILES)
        self.service = vault_port(
            home.keys.node,
            home.card.certificate,
            home.founding.chain,
            self.members,
            self._answer,
            gateways,
            settings_for(sessions_max),
        )
        self._book_changed_ns = 0

    async def run(self, *, task_status: trio.TaskStatus[dict[str, int]] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve inside another program until cancelled, and report the bound ports through `task_status`."""
        await Runner(OpsPort(self._instance.ops_listen), signals=()).run(self.serve, task_status=task_status)

    async def serve(self, service: Service) -> None:
        """Open the vault's port and run its jobs. Raises ConfigError or StoreError."""
        copies = self.home.layout.vault_copies  # These stores are opened only when their custodian calls.
        mark_volumes(copies, *(copies / owner.hex() for owner in set(self.members.values())))
        port, listen, ports = self.service, self._instance.listen, service.runner.ports
        service.runner.registry.register(
            VaultMetrics(port.counters, lambda: len(port.sessions), self._upkeep.facts, lambda: self._restores.is_held)
        )
        service.readiness = partial(self._readiness, trio.current_time() + RECHECK_S_MAX)
        async with service.tasks() as nursery:
            nursery.start_soon(self._node.follow_state, instance_file(Path("vault"), self._instance.name).name)
            await nursery.start(check_at_start, self._store_limits)
            try:
                ports["vault"] = await nursery.start(port.serve, listen.host, listen.port)
            except OSError as error:
                raise ConfigError(
                    f"vault.listen = {str(listen)!r} cannot be listened on: {error.strerror or error}"
                ) from error
            nursery.start_soon(self._index.run)
            nursery.start_soon(self._erasures.run)
            nursery.start_soon(self._restores.run)
            nursery.start_soon(self._raise_alarms)
            service.every("erasures", ERASE_EVERY_S, self._eraser.work)
            service.every("searched records", _FORGET_EVERY_S, self._dispatcher.filters.elements.forget_old)
            service.every("members", MEMBERS_EVERY_S, self._follow_members)
            service.every("address book", _BOOK_EVERY_S, self._follow_address_book)
            nursery.start_soon(self._upkeep.run)
            nursery.start_soon(self._dispatcher.identities.prepare)
            nursery.start_soon(self._dispatcher.record_ids.follow_always)
            for name, tasks in self._single_jobs().items():
                nursery.start_soon(self._tables.locks.run_single, name, partial(_run_all, tasks))
            _replace(instance_file(self.home.layout.vault_ports, self._instance.name), {**ports, "pid": os.getpid()})
            log.info("vault_started", version=__version__, **ports)
            await service.until_stopped()
            log.info("vault_stopping", signal=service.runner.signal)

    def _store_limits(self) -> None:
        store_role_limits(self._tables, RoleLimitTable.of_home(self.home.config))

    def _readiness(self, ready_s: float) -> dict[str, bool]:
        """Return the checks for `/readyz`. The comparisons at the start delay readiness until `ready_s` at most."""
        is_late = trio.current_time() > ready_s
        return {
            "listening": True,
            "room": self._has_room(),
            "erasures": self._erasures.has_tried or is_late,
            "charts": self._index.has_tried or is_late,
            "patients": self._restores.has_tried or is_late,
            "database": self._upkeep.keeper is None or self._upkeep.keeper.is_ready,
        }

    def _single_jobs(self) -> dict[str, list[Job]]:
        """Return the jobs that one service does for all. Another takes a job over when that service ends."""
        dispatcher, staff = self._dispatcher, self._dispatcher.staff
        jobs: dict[str, list[Job]] = {
            "enrolment sender": [dispatcher.patients.send_always],
            "merged labels": [
                partial(repeat, "merged labels", RELABEL_EVERY_S, dispatcher.merged_labels.relabel_waiting)
            ],
            "repaired labels": [
                partial(repeat, "repaired labels", RELABEL_EVERY_S, dispatcher.repaired_labels.relabel_waiting)
            ],
            "patient survey": [partial(repeat, "patient survey", SURVEY_EVERY_S, self._survey)],
            "emergency openings": [dispatcher.summaries.anchor_always],
            "staff checks": [staff.check_always, staff.suspend_deactivated_always, staff.retry_deferred_forever],
            "failover replicas": [
                partial(briefer.brief_always, partial(self._open_holder, place))
                for place, briefer in self._briefers.items()
            ],
        }
        if self.replicas.holders:
            jobs["replication"] = [partial(repeat, "replication", SEND_EVERY_S, self._backlog.send)]
        if not self.home.config.has_staff_readers:
            del jobs["emergency openings"], jobs["staff checks"]
        return {name: tasks for name, tasks in jobs.items() if tasks}

    async def _follow_members(self) -> None:
        await self._node.refresh_members()
        await self._node.refresh_address_book()
        self.reload_members()

    async def _follow_address_book(self) -> None:
        """Notice quickly when the node in this home has learnt that a member has moved."""
        with suppress(OSError):  # There is no such file before the first change.
            changed_ns = self.home.layout.address_book.stat().st_mtime_ns
            if changed_ns != self._book_changed_ns:
                self._book_changed_ns = changed_ns
                self.reload_members()

    def reload_members(self) -> None:
        """Reload the members' keys and addresses from the caches in the home directory."""
        self._node.follow_addresses(cached_members(self.home)[0])
        self.members.clear()
        self.members.update((node, one) for node, one in custodians(self.home).items() if node != self.home.node)
        self.replicas.holders = tuple(holders_of(self.home))

    async def _answer(self, caller: Caller, question: Question) -> Answer:
        if caller.organisation is not None:
            return await self._answer_custodian(caller.organisation, question)
        work = partial(self._answer_reader, caller, question)
        return await (self._tables.despite_outage(work) if is_answered_in_outages(question) else work())

    async def _answer_reader(self, caller: Caller, question: Question) -> Answer:
        if isinstance(question, AskStandIn):
            async with self._gathering:
                return await self._stand_in(question.custodian).answer(caller, question.question)
        if isinstance(question, FetchOwn):
            async with self._gathering:
                return await self._own.answer(caller.key, question)
        if isinstance(question, CustodianRequest):
            return await self._dispatcher.answer(caller, question)
        if not isinstance(question, FetchRecords):
            raise Rejected(Code.E_ROLE, f"{type(question).__name__} is only for custodians, using their node key")
        return await self._fetch(caller, question)

    async def _fetch(self, caller: Caller, question: FetchRecords) -> RecordsReply:
        await self._dispatcher.prepare_fetch(caller, question.access_id)
        async with self._gathering:
            records = self._records(self._dispatcher.restricted(self._node.judge, caller))
            reply = await records.fetch(caller.key, question)
            await self._scopes.keep(question.access_id, AccessScope(question.salt, question.scope))
            return reply

    async def _current(self, key: bytes) -> bytes | None:
        return await self._node.ledger.current(key)

    async def _answer_custodian(self, owner: Bytes16, question: Question) -> Answer:
        if isinstance(question, Briefing):
            # Accept terms even on a full disk: they replace the old ones, and say what is withheld.
            if not isinstance(question, StandInTerms) and not has_room(self.home, self.home.layout.root):
                raise Rejected(Code.E_BUSY, "this vault has no room for more consent cards and manifest keys")
            return await self._stand_in(owner).learn(question)
        if isinstance(question, EraseCopies):
            return await self._eraser.obey(owner, question)
        answer = await self._copies.answer(owner, question)
        is_standing_in = owner in self._standing_in or self._tables.is_shared  # Another machine may be.
        if isinstance(question, PutObject) and not is_content(question.name) and is_standing_in:
            with suppress(StoreError):  # The copy is stored. Whoever reads it finds out that the key no longer fits.
                if not self._tables.is_down:
                    await trio.to_thread.run_sync(self._stand_in(owner).vault.forget, question.name)
        return answer

    def _stand_in(self, owner: Bytes16) -> FailoverReplica:
        """Return the failover replica for a custodian. Raises Rejected unless it is another member."""
        if owner not in self.members.values():
            raise Rejected(Code.E_UNAVAILABLE, f"this vault keeps no copies for organisation {owner.hex()}")
        if owner not in self._standing_in:
            tables, node = open_stand_in(self.home, self._custodian, owner), self._node
            self._standing_in[owner] = FailoverReplica(
                copies_of(self.home, owner), tables, lambda: node.ledger, node.judge
            )
        return self._standing_in[owner]

    def _open_holder(self, place: int) -> AbstractAsyncContextManager[VaultConnection]:
        return open_vault(self.replicas.holders[place], self.home.keys.node, self.home.founding.chain)

    def _note(self, ref: RecordRef, spoiled: CorruptObject) -> None:
        """Queue an integrity alert for a corrupt object in our own store, once per record."""
        if (ref.batch_id, ref.index) in self._told:
            return
        self._told.add((ref.batch_id, ref.index))
        log.error("object_spoiled", batch=ref.batch_id[:4].hex(), index=ref.index)
        alarm = alert(ref, spoiled.name, spoiled.found)
        with suppress(trio.WouldBlock):  # a full queue already has plenty of alerts
            trio.from_thread.run_sync(self._tell.send_nowait, alarm)

    async def _raise_alarms(self) -> None:
        """Submit the queued alerts in order, retrying while the node is unavailable."""
        async for alarm in self._alarms:
            while not await self._submitted(alarm):
                await trio.sleep(RETRY_S)

    async def _submitted(self, alarm: IntegrityAlert) -> bool:
        try:
            await self._node.ledger.submit(alarm)
        except Refused as error:
            log.info("alert_refused", code=int(error.code))  # already reported by an earlier run
        except (Unavailable, PeerFault, Rejected) as error:  # or our account was used elsewhere at the same time
            log.warning("alert_waits", reason=str(error))
            return False
        return True

    def _has_room(self) -> bool:
        return bool(self.home.config.vault.store) or has_room(self.home, self.home.layout.root)


async def _run_all(tasks: Sequence[Job]) -> None:
    async with trio.open_nursery() as nursery:
        for task in tasks:
            nursery.start_soon(task)


@dataclass(frozen=True, eq=False)  # a registry finds its collectors by identity
class VaultMetrics(Collector):
    """A Prometheus collector for the service's counters and the result of the last audit."""

    counters: ClientCounters
    callers: Callable[[], int]
    facts: Callable[[], StoreFacts] = StoreFacts
    is_enrolment_held: Callable[[], bool] = lambda: False

    def collect(self) -> Iterator[Metric]:
        counters = self.counters
        for name, text, value in (
            ("sessions", "Client sessions that were opened.", counters.sessions),
            ("refused", "Connections that were refused.", counters.refused),
            ("questions", "Requests received.", counters.requests),
            ("failures", "Requests that were answered with a failure.", counters.failures),
            ("malformed", "Malformed frames received.", counters.malformed),
            ("slow", "Sessions closed because the client was too slow.", counters.slow_readers + counters.silent),
            ("throttled", "Times that a client was slowed down by a rate limit.", counters.throttled),
            ("bytes_in", "Bytes received from clients.", counters.bytes_in),
            ("bytes_out", "Bytes sent to clients.", counters.bytes_out),
        ):
            yield CounterMetricFamily(f"p2pledger_vault_{name}", text, value=value)
        yield GaugeMetricFamily("p2pledger_vault_callers", "Client sessions that are open now.", value=self.callers())
        text = "1 while new patients are not enrolled, because a restore has lost patients whom the chain has."
        yield GaugeMetricFamily("p2pledger_vault_enrolment_held", text, value=self.is_enrolment_held())
        facts = self.facts()
        text = "0 while the shared database commits no writes, and reads come from this machine's copy of it."
        yield GaugeMetricFamily("p2pledger_vault_database_up", text, value=facts.is_database_up)
        text = "0 while the vault's bucket accepts no writes."
        yield GaugeMetricFamily("p2pledger_vault_bucket_up", text, value=facts.is_bucket_up)
        text = "The log entries and the staff list that this machine has yet to store after a database outage."
        yield GaugeMetricFamily("p2pledger_vault_spooled", text, value=facts.spooled)
        at_s, failed = facts.audit
        yield GaugeMetricFamily(
            "p2pledger_vault_audit_timestamp_seconds", "When 'vault audit' last ran; 0 if never.", value=at_s
        )
        yield GaugeMetricFamily(
            "p2pledger_vault_audit_failed_holders", "Holders of copies that failed the last audit.", value=failed
        )


def committed_batches(home: Home) -> list[bytes] | None:
    """Return the ids of this organisation's record batches at the last checkpoint.

    Return None if the home directory has no node state.
    """
    roots = committed_roots(home)
    return None if roots is None else list(roots)


def committed_roots(home: Home, most: int | None = None, custodian: bytes | None = None) -> dict[bytes, bytes] | None:
    """Return the Merkle root of each batch that `committed_batches` lists, or of the first `most`, by batch id.

    `custodian` selects another organisation's batches. Those that the operator has accepted as lost are left out.
    """
    custodian = custodian or home.card.organisation
    if not is_dir(home.state):
        return None
    require_readable_state(home)
    lost = accepted_as_lost(home)
    with home_state(home) as snapshot:
        found = (
            (key, decode(RecordedBatch, value, STATE_VALUE_BYTES_MAX))
            for key, value in snapshot.scan(state_keys.BATCH)
            if key[1:].hex() not in lost
        )
        own = ((key[1:], one.terms.root) for key, one in found if one.terms.custodian == custodian)
        return dict(islice(own, most))


async def require_fresh_state(ledger: LedgerClient, home: Home) -> None:
    """Raise Stale unless the home's state store, which `committed_roots` reads, has every transaction so far."""
    await (wait_for_fresh_state(ledger, home) if is_dir(home.state) else fresh_checkpoint(ledger))


def _replace(path: Path, document: Mapping[str, int]) -> None:
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(document) + "\n")
    temporary.replace(path)


async def serve_vault(
    home: Home,
    vault: Vault,
    node: OwnNode,
    instance: ServiceInstance | None = None,
    further: Mapping[str, Serve] | None = None,
    follow_links: FollowLinks | None = None,
) -> None:
    """Run the vault service, and the `further` services that share its process, until SIGTERM or SIGINT.

    Several services can run on one home directory, each as another instance. Raises ConfigError or StoreError.
    """
    instance = instance or ServiceInstance.first(home)
    why = "this vault service is running already; to start a second one, use --instance, --listen and --ops-listen"

    async def serve(service: Service) -> None:
        async with node.reached():
            await node.refresh_members()
            await VaultProcess(home, vault, node, instance, follow_links).serve(service)

    with exclusive_lock(instance_file(home.layout.vault_lock, instance.name), why):
        await Runner(OpsPort(instance.ops_listen, home.config.ops.allow_remote)).run(serve, further)
