"""Everything that one case runs on: the chain, one or two hospitals, and an identity provider."""

import math
import shutil
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import asdict, replace
from itertools import groupby
from pathlib import Path
from typing import assert_never

import msgspec
import trio

from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.demo.issuer import Issuer
from p2pledger.health.identity.directory import IdentityResume, IdentitySuspend
from p2pledger.health.records.commitments import RecordRef
from p2pledger.home.layout import STATE_COPIES
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.service.role_limits import RoleLimitTable, store_role_limits
from p2pledger.wallet.keyring import Persona
from tests.peers.vendors.mocks import MOCKS
from tests.privacy.harness import addresses, gateway, resources, web
from tests.privacy.harness.chain import Chain, founded, start_nodes
from tests.privacy.harness.custodian import Custodian, set_read_only, version_id
from tests.privacy.harness.machine import Machine, now_s
from tests.privacy.harness.patients import Patients
from tests.privacy.harness.upstream import UpstreamServer
from tests.privacy.harness.vault_faults import Damage, start_replica
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.readers import CARER, SERVICE
from tests.privacy.oracle.records import DIRECTORY, OURS, THEIRS, Chart, Record
from tests.privacy.oracle.state import (
    DAMAGE,
    FLAWS,
    MANNERS,
    MODES,
    PARTIAL_OUTAGES,
    SPARED_SITES,
    Outage,
    Service,
    State,
)
from tests.privacy.oracle.transcript import Notification

_ALWAYS_SERVED = {"Patient", "Observation", "Condition", "DiagnosticReport", "DocumentReference", "Encounter", "Binary"}
_ALWAYS_SERVED |= {*DIRECTORY, "AllergyIntolerance", "Procedure", "Provenance", "Media", "MedicationRequest", "Group"}
_LONG_AGO = "2024-06-01T00:00:00Z"
_NEW_NONCE_S = 25.0
"""A journalled access whose nonce was taken is signed again after 20 seconds."""
_QUOTA_WINDOW_S = 3600.0
"""The chain accepts the journalled accesses of a reader whose quota is used up only in the next window."""
_RECOVERY_S = 8.0
"""Enough for every client to have connected again, and for the journal to have been sent."""


class Installation:
    """Does what a case's changes say. `state` follows them."""

    def __init__(
        self, machine: Machine, nursery: trio.Nursery, folder: Path, state: State, every: Sequence[Record]
    ) -> None:
        """`every` has all records that the case mentions, also those that this world lacks or gets later."""
        self.sites, types = {one.name: one.site for one in every}, {one.type for one in every}
        self._machine, self._nursery, self._folder = machine, nursery, folder
        self.state, self.settings, self.started_s = state, state.settings, 0.0
        machine.do_parts_hang = self.settings.do_parts_hang
        self.chain = Chain(founded(self.settings.policy, self.settings.is_newest_protocol, self.settings.quota)[0])
        sites = dict.fromkeys([OURS, *MODES[self.settings.mode]])
        homes = zip(sites, self.chain.homes, strict=False)
        self.custodians = {site: Custodian(site, home, self.chain, folder / site) for site, home in homes}
        self.servers = {
            site: UpstreamServer(addresses.upstream(site), sorted(_ALWAYS_SERVED | types) * self.settings.lists_types)
            for site in sites
            if not self.settings.in_vault(site)
        }
        self.patients: dict[str, Patients] = {}
        self.gateways: list[gateway.GatewayProcess] = []
        self.issuer = Issuer(addresses.AUDIENCE, now_s)
        self.issuer.url = addresses.ISSUER
        self.notifications: list[Notification] = []
        self.places: dict[tuple[str, int], RecordRef] = {}
        """Where each version of a record is in a vault, by id and version."""
        self._damage = Damage(self.custodians.values())
        self.vault_ids: dict[str, str] = {}
        """The ids that a vault gave to the records that were created through the gateway."""

    async def start(self) -> None:
        nursery, settings, ours = self._nursery, self.settings, self.custodians[OURS]
        nodes = await start_nodes(nursery, self.chain, with_threshold_key="vault" in MODES[settings.mode].values())
        self.nodes = nodes
        for one in self.chain.validators:
            one.has_feed = not settings.nodes_are_old
        self.chain.validators[1].is_lying = settings.has_lying_node
        for server in self.servers.values():
            server.page = settings.page
        await self._start_web_servers()
        folders = {site: self._folder / f"gateway-{site}" for site in self.custodians}
        keys = {site: gateway.create_folder(folders[site], one) for site, one in self.custodians.items()}
        for folder in (*folders.values(), *(self._folder / site for site in folders)) if settings.is_narrow else ():
            (folder / DEFAULTS).write_bytes(NEW_DEFAULTS)
        roles = {name: asdict(one) for name, one in settings.limits if name != SERVICE}
        store_role_limits(ours.tables, msgspec.convert({"roles": roles}, RoleLimitTable))
        for site, custodian in self.custodians.items():
            await custodian.start(nursery, nodes, [keys[site]], [keys[OURS]])
            self.patients[site] = Patients(custodian, self._ledger_id, in_vault=settings.in_vault(site))
        for chart in self.state.charts:
            await self._admit(chart)
        await self._store(self.state.records)
        if settings.has_replica:
            await start_replica(nursery, self._folder, ours, self.custodians[THEIRS], keys[OURS], lambda: self.state)
        if settings.mode == "wallet":
            owner = self.patients[OURS].keys[self.state.charts[0].id]
            self.gateways = [gateway.wallet_gateway(self._machine, folders[OURS], nodes, ours, owner)]
        for site in (site for site in self.custodians if settings.mode != "wallet"):
            if site == OURS or site in self.servers:
                own, other = self.custodians[site], self.custodians.get(THEIRS if site == OURS else OURS)
                known = nodes if "vault" in MODES[settings.mode].values() else nodes[:2]
                port = addresses.GATEWAY_PORTS[site]
                self.gateways.append(
                    gateway.hospital_gateway(self._machine, folders[site], settings, known, own, other, port)
                )
        for port in addresses.OUR_GATEWAY_PORTS[1 : settings.gateways]:
            folder = shutil.copytree(
                folders[OURS], self._folder / f"gateway-{port}", ignore=shutil.ignore_patterns("*.db*")
            )
            self.gateways.append(gateway.hospital_gateway(self._machine, folder, settings, nodes, ours, None, port))
        await self._start_gateways()

    async def apply(self, change: steps.Change) -> None:
        before, self.state = self.state, steps.applied(self.state, change)
        if self.state == before and not isinstance(change, steps.Restart | steps.Wait):
            return
        match change:
            case steps.Grant(consent):
                await (await self._enrolled(consent.chart)).grant(consent)
            case steps.Revoke(number):
                consent = next(one for one in before.consents if one.number == number)
                await (await self._enrolled(consent.chart)).revoke(consent)
            case steps.Store(records, sent) if sent:
                try:
                    await self.custodians[OURS].ingest(records[0].chart, [*map(self.resource, sent)])
                except Rejected, Unavailable:
                    if not change.may_be_refused:
                        raise
                    self.state = before
                else:
                    self.note_places(records)
            case steps.Store() | steps.Relabel():
                await self._store(self.state.records[len(before.records) :])
            case steps.Join(merge, is_unsent=True):
                await self.patients[OURS].merge_in_database(merge.survivor, merge.duplicate)
            case steps.Join(merge):
                await self._merge(merge, is_merged=True)
                if change.relabels:
                    await self.custodians[OURS].service.merged_labels.relabel_waiting()
            case steps.Part(number):
                await self._merge(next(one for one in before.merges if one.number == number), is_merged=False)
            case steps.Depart() | steps.Employ():
                self._export_staff()
            case steps.Suspend(who, is_suspended) if who == OURS:
                self.chain.suspend_first_member(is_suspended=is_suspended)
            case steps.Suspend(who, is_suspended):
                operation = (IdentitySuspend if is_suspended else IdentityResume)(self.keys_of(who).did)
                self.chain.sign_and_commit(self.custodians[OURS].wallet.account, operation)
            case steps.UseUpQuota(subject):
                self.chain.use_up_quota(self.keys_of(subject).signing)
            case steps.Adopt(policy):
                self.chain.adopt(policy)
            case steps.Appoint(chart, extent):
                is_new = chart not in dict(before.carers)
                (await self._enrolled(chart)).appoint(chart, is_new=is_new, is_limited=extent == "limited")
            case steps.Fail():
                self._fail(self.state.outages)
                if "staff export" in before.outages ^ self.state.outages:
                    self._export_staff()
                if "copies" in before.outages ^ self.state.outages:
                    for path in (*self._folder.glob("*/copy.db"), *self._folder.glob(f"*/{STATE_COPIES}/*.db")):
                        set_read_only(path, is_read_only="copies" in self.state.outages)
                if self.state.outages and before.outages <= {*PARTIAL_OUTAGES, *MANNERS}:
                    return  # The FHIR server has kept its connections.
                if before.outages and (before.outages <= DAMAGE or before.outages & SPARED_SITES.keys()):
                    return  # So has the vault service.
                if before.outages - self.state.outages:
                    await self._recover()
            case steps.Stop(services):
                await self._stop(services, is_kill=True)
            case steps.Restart(is_kill, services):
                await self._stop(services, is_kill=is_kill)
                await self._start_again(before.stopped.union(services))
            case steps.Wait(seconds):
                await _wait(seconds)
            case _:
                assert_never(change)

    async def settle_journals(self) -> set[bytes]:
        """Give our gateways the time to send their journals. Return the accesses that they have listed for review."""
        ours = [one.parent for one in self._folder.glob("gateway-*/gateway.db") if THEIRS not in one.parent.name]

        def waiting() -> int:
            return sum(gateway.journal_of(one, self.custodians[OURS])[0] for one in ours)

        for first_s in (_NEW_NONCE_S, *[_QUOTA_WINDOW_S] * bool(self.state.over_quota)):
            wait_s, before = first_s, math.inf
            # Two gateways can choose the same new nonce again. One of them succeeds, so each round must make progress.
            while 0 < (now := waiting()) < before:
                await _wait(wait_s)
                wait_s, before = _NEW_NONCE_S, now
        return {access for one in ours for access in gateway.journal_of(one, self.custodians[OURS])[1]}

    def keys_of(self, subject: str) -> Persona:
        """Return the keys of the carer, or of a member of our staff."""
        if subject == CARER:
            return self.patients[OURS].carer
        return gateway.staff_keys(self._folder / f"gateway-{OURS}", self.custodians[OURS], subject)

    def resource(self, record: Record) -> resources.Resource:
        """Return a record as its hospital stores it."""
        if record.type == "Patient":
            return resources.patient(record, self.state.chart(record.chart), self.state.merges)
        server = self.servers[record.site].base if record.site in self.servers else ""
        found = resources.resource(record, server, addresses.gateway(record.site))
        return found | {"id": self.vault_ids.get(record.id, record.id)}

    def version_id(self, record_id: str, version: int, site: str) -> str:
        """Return what the gateway calls a version of a record, or would call it if it existed."""
        if site in self.servers:
            return str(version)
        return version_id(self.places[record_id, version]) if (record_id, version) in self.places else "0" * 32

    def note_places(self, records: Sequence[Record]) -> None:
        """Find out where a vault has put these new versions of one patient's records."""
        known = set(self.places.values())
        new = {name: one for name, one in self.custodians[records[0].site].stored(records[0].chart) if one not in known}
        self.places |= {(one.id, one.version): new[self.vault_ids.get(one.id, one.id)] for one in records}

    # Starting

    async def _start_web_servers(self) -> None:
        async def provider(request: web.Request) -> web.Response:
            return web.Response.of(self.issuer.keys() if request.target == "/keys" else self.issuer.description())

        async def subscriber(request: web.Request) -> web.Response:
            self.notifications.append(Notification(trio.current_time(), request.target.strip("/"), request.body))
            return web.Response(200)

        async def old_gateway(request: web.Request) -> web.Response:
            if not request.target.endswith("/$records-for-house") or "other member" in self.state.outages:
                return web.Response(503 if "other member" in self.state.outages else 404)
            return await web.send(addresses.GATEWAY_PORTS[THEIRS], request)

        servers = {addresses.UPSTREAM_PORTS[site]: self._as_vendor(one) for site, one in self.servers.items()}
        servers |= {addresses.ISSUER_PORT: provider, addresses.SUBSCRIBER_PORT: subscriber}
        for port, answer in (servers | {addresses.OLD_GATEWAY_PORT: old_gateway}).items():
            await self._nursery.start(web.serve, port, answer)

    def _as_vendor(self, server: UpstreamServer) -> Callable[[web.Request], Awaitable[web.Response]]:
        if not self.settings.vendor:
            return server.answer
        mock = MOCKS[self.settings.vendor](server.base, server.answer)
        mock.page_max, mock.offset_max = 3, 3  # So that small charts meet both limits.
        return mock.answer

    async def _start_gateways(self) -> None:
        self.started_s = trio.current_time()
        for one in self.gateways:
            await self._nursery.start(one.run)

    async def _admit(self, chart: Chart) -> None:
        """Put a patient on the chain, unless the gateway in front of her records can do that at first sight."""
        if chart.has_wallet:
            self.patients[chart.site].register(self._unlinked(chart))
        elif chart.site == THEIRS or self.settings.is_enrolled:
            await self.patients[chart.site].enrol(self._unlinked(chart))
        if chart.has_emergency_summary:
            await self.patients[chart.site].deposit_summary(chart)
        is_known_here = self.settings.mode == "at" or self.state.chart(chart.person)
        if chart.site == THEIRS and is_known_here and not self.settings.finds_by_identifier:
            name, theirs = chart.id if self.settings.mode == "at" else chart.person, self.custodians[THEIRS]
            self.custodians[OURS].list_patient(addresses.THEIR_PATIENTS, name, theirs, theirs.pid(chart.id))
        if chart.mistaken_for and not self.settings.finds_by_identifier:
            name, theirs = chart.mistaken_for, self.custodians[THEIRS]
            self.custodians[OURS].list_patient(addresses.THEIR_PATIENTS, name, theirs, theirs.pid(chart.id))

    async def _enrolled(self, chart: str) -> Patients:
        """Return the patients of a chart's hospital, once this one is among them."""
        site = self.state.chart(chart).site
        if self.custodians[site].pid(chart) is None:
            await self.patients[site].enrol(self._unlinked(self.state.chart(chart)))
        return self.patients[site]

    def _unlinked(self, chart: Chart) -> resources.Resource:
        return resources.patient(self.state.current[f"Patient/{chart.id}"], chart, ())

    def _ledger_id(self, reader: str) -> tuple[str, bytes]:
        if reader in (OURS, THEIRS):
            return "organisation", self.chain.homes[reader == THEIRS].card.organisation
        return "person", self.custodians[OURS].staff_ids()[reader]

    # Changes

    async def _store(self, records: Sequence[Record]) -> None:
        for record in (one for one in records if one.site in self.servers):
            stored = self.resource(record)
            stored["meta"] |= {"lastUpdated": _LONG_AGO} if record.is_settled else {}
            self.servers[record.site].put(stored)
        in_vaults = sorted((one for one in records if one.site not in self.servers), key=lambda x: (x.arrival, x.chart))
        for (_, chart), group in groupby(in_vaults, lambda one: (one.arrival, one.chart)):
            batch = list(group)
            custodian, first = self.custodians[batch[0].site], batch[0]
            if first.version == 1:
                await custodian.ingest(chart, [self.resource(one) for one in batch])
            else:
                await custodian.revise(chart, self.resource(first), self.places[first.id, first.version - 1])
            self.note_places(batch)

    async def _merge(self, merge: Merge, *, is_merged: bool) -> None:
        charts = merge.survivor, merge.duplicate
        if merge.how == "desk":
            patients, _ = [await self._enrolled(one) for one in charts]
            await (patients.merge(*charts) if is_merged else patients.separate(*charts))
        else:
            await self._store([self.state.current[f"Patient/{one}"] for one in charts])

    async def _stop(self, services: Collection[Service], *, is_kill: bool) -> None:
        for one in self.gateways if "gateway" in services else ():
            await one.stop(is_kill=is_kill)
        if "custodian" in services:
            await self.custodians[OURS].kill()
        if "node" in services:
            self.chain.validators[0].restart()
            self._machine.disconnect(addresses.NODE_PORTS[0])

    async def _start_again(self, services: Collection[Service]) -> None:
        if "custodian" in services:
            await self.custodians[OURS].start_again()
        if "gateway" in services:
            await self._start_gateways()

    def _export_staff(self) -> None:
        listed = {name: one for name, one in self.state.staff.items() if name not in self.state.departed}
        self.custodians[OURS].write_staff_list(None if "staff export" in self.state.outages else listed)

    def _fail(self, outages: frozenset[Outage]) -> None:
        self.chain.has_quorum = "quorum" not in outages
        self.chain.validators[0].set_down(is_down=bool(outages & {"node", "all nodes"}))
        for server in self.servers.values():
            server.outage = min(outages & {"upstream", "wrong patient", *PARTIAL_OUTAGES}, default=None)
            server.manner = min(outages & MANNERS, default=None)
            server.flaws = outages & FLAWS
        for site in (site for word, site in SPARED_SITES.items() if word in outages and site in self.servers):
            self.servers[site].outage = self.servers[site].manner = None
            self.servers[site].flaws = frozenset()
        self._damage.set(outages & DAMAGE, [self.places[x] for x in self.settings.fragile if x in self.places])
        for one in self.gateways:
            one.fail_writes(outages)
        self.custodians[OURS].set_read_only(is_read_only="custodian's database" in outages)
        ports = {
            "node": addresses.NODE_PORTS[:1],
            "all nodes": addresses.NODE_PORTS,
            "gateway's nodes": addresses.NODE_PORTS,
            "custodian": [addresses.CUSTODIAN_PORTS[THEIRS if self.settings.mode == "at" else OURS]],
            "their custodian": [addresses.CUSTODIAN_PORTS[THEIRS]],
            "other member": [addresses.GATEWAY_PORTS[THEIRS], addresses.CUSTODIAN_PORTS[THEIRS]],
        }
        self._machine.reconnect()
        for outage in sorted(outages):
            for port in ports.get(outage, ()):
                self._machine.cut_off(port, "gateway" if outage == "gateway's nodes" else None)

    async def _recover(self) -> None:
        if not self.state.outages:
            self.chain.tick()
        await trio.sleep(_RECOVERY_S)

    def expire(self) -> None:
        self.state = replace(self.state, has_expired=True)


async def _wait(seconds: float) -> None:
    """Let time pass. A long wait skips most of the background work, as if the machine had been suspended."""
    if seconds > _RECOVERY_S:
        trio.lowlevel.current_clock().jump(seconds - _RECOVERY_S / 2)
    await trio.sleep(seconds if seconds <= _RECOVERY_S else _RECOVERY_S / 2)
