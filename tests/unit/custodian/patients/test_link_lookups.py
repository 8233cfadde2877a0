"""A duplicate's restrictions cover vault records, although only the FHIR server knows of the merge."""

import json
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from p2pledger.cli.records import record_read
from p2pledger.custodian.daemon import VaultProcess
from p2pledger.custodian.ingest.seal import Capsules, IngestContext, prepare_bundle
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.patients import link_lookups
from p2pledger.custodian.patients.link_lookups import FoundLinks, LinkLookups
from p2pledger.custodian.reads.release_judge import WITHHELD
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.execution import validator_set
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.fhir.compartments import CLASSES
from p2pledger.health.identity.credentials import CredentialIssue, Group
from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.home.home import Home
from p2pledger.hospital.merge_links import follow_links
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.staff.errors import Outage
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.reader import ask_for
from p2pledger.records.vault import Vault
from p2pledger.records.wire.discovery_wire import FindChart, SharedIdentity
from p2pledger.records.wire.proxy_wire import DraftProxyRead
from p2pledger.records.wire.service import Caller
from p2pledger.records.wire.summary_wire import ListSummaryPage, RecordWindow
from p2pledger.records.wire.wire import FetchRecords
from p2pledger.wallet.keyring import Patient, Wallet
from tests.support.health.ceremonies import Keeper, hold
from tests.unit.gateway.place import observation, place_in
from tests.unit.portal.test_duplicate_bans import ban, link_ann_to, refuse_writes
from tests.unit.portal.test_offline_notes import foreseeing_node  # noqa: F401

WINDOWS, GATEWAY, PARTNER = (RecordWindow(CLASSES, (), 0, 9),), b"g" * 32, b"p" * 32
WAYS = {"console", "partner", "discovery", "fetch", "command"}
SENSITIVE = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}]}


class Hospital:
    """An overlay gateway beside a vault service, which has an ordinary and a sensitive record of Ann."""

    def __init__(self, place):
        self.place, self.ann, self.twin, self.lookups = place, place.patient("ann"), place.patient("twin"), 0
        self.vault = Vault(MemoryStore(), place.organisation.custodian.box)
        home = Home.load(place.home.layout.root, {"P2PLEDGER_VAULT__GATEWAYS": f"fhir={GATEWAY.hex()}"})
        self.node = OwnNode(home, lambda: place.setup.nodes[0], place.organisation.account, place.setup.now_s)
        self.node.judge = self._allow
        self.service = VaultProcess(home, self.vault, self.node, follow_links=self._follow)

    async def _allow(self, *_):
        return Code.OK

    async def _follow(self, pid, wait_s):
        self.lookups += 1
        return await follow_links(
            self.place.home, self.place.tables, self.node.account, pid, self.node.now_ms(), wait_s
        )

    async def ingest(self):
        chain, own = self.place.chain, self.place.organisation
        keys = {home.validator: home.keys.node for home in self.place.homes}
        keepers = [Keeper(chain, keys[one], one) for one in validator_set.members(chain.state)]
        capsules = Capsules.to_key(hold(chain, CeremonyId(1, 0, 0), keepers).key, chain.chain)
        about = partial(observation, subject={"reference": "Patient/ann"})
        entries = [{"resource": one} for one in (about("plain"), about("secret", meta=SENSITIVE))]
        data = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
        context = IngestContext(own.custodian, capsules=capsules)
        batch = prepare_bundle(data, context, Patient(self.ann.did, self.ann.box.public))
        self.vault.put_batch(batch.operation.batch_id, batch.sealed_manifest, batch.objects)
        await self.node.ledger.submit(batch.operation)
        self.chart = ChartIndex.of([batch.manifest])

    async def doctor(self):
        keys = Wallet(bytes(32)).at(self.ann.organisation)
        self.place.submit(keys, keys.registration("practitioner", bytes(32)), cosigned=True)
        issue = CredentialIssue(keys.did, "physician", b"l" * 32, 0, 2**50, (Group(bytes(16), True),))
        await self.node.ledger.submit(issue)
        return keys

    def access(self, reader, purpose, chart, **how):
        request, ticket = ask_for(reader, self.place.chain.chain, chart, purpose, self.node.now_ms() + 600_000, **how)
        self.place.submit(reader, request, cosigned=purpose == "BTG")
        return ticket.access_id, ticket.salt, ticket.scope, ticket.scope

    async def ask(self, reader, request, gateway=None):
        return await self.service._answer(Caller(reader.account, None, gateway), request)

    async def sending(self, reader, access):
        """Return the ways that send the records of an access."""
        given = SimpleNamespace(home=lambda: self.place.home, organisation=lambda: self.place.organisation)
        local = record_read._judged_vault(given, self.node.ledger.as_account(reader.signing))
        ways = {"fetch": partial(self.ask, reader, FetchRecords(*access)), "command": partial(local.fetch, *access)}
        return {name for name, fetch in ways.items() if await is_sent(fetch)}

    async def opening(self, reader, purpose, access):
        listing = ListSummaryPage(reader.organisation, self.ann.did, purpose, WINDOWS)
        finding = FindChart(reader.organisation, purpose, self.ann.did, SharedIdentity())
        found = {
            "console": (await self.ask(reader, listing, console_key(self.place.organisation.custodian).public)).parts,
            "partner": (await self.ask(reader, listing, PARTNER)).parts,
            "discovery": (await self.ask(reader, finding, PARTNER)).pid,
        }
        return {name for name, one in found.items() if one} | await self.sending(reader, access)

    def link_ann_to(self, *others):
        link_ann_to(self.place, *others)
        self.service._dispatcher.links = LinkLookups(self._follow)  # As if a second had passed.


async def is_sent(fetch):
    try:
        return bool(await fetch())
    except Rejected as error:
        if error.code not in WITHHELD:
            raise
        return False


@asynccontextmanager
async def hospital_in(folder, monkeypatch, *, has_copy=True):
    monkeypatch.setattr(link_lookups, "_RECORDS_WAIT_S", 60)  # The machine may be busy.
    async with place_in(folder, rules=4, node_rules=4) as place:
        hospital = Hospital(place)
        monkeypatch.setattr(record_read, "vault_of", lambda *_: hospital.vault)
        await place.running.directory.naming.require()
        await place.running.directory.naming.announce(place.url)
        async with hospital.node.reached(), trio.open_nursery() as nursery:
            await hospital.ingest()
            if has_copy:
                nursery.start_soon(hospital.node.follow_state, "second")
                await trio.testing.wait_all_tasks_blocked()
                await hospital.node.ledger.copy.has_tried.wait()
            yield hospital
            nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize(("purpose", "can_record"), [("TREAT", True), ("TREAT", False), ("BTG", False)])
async def test_a_new_link_brings_an_objection_or_a_ban_to_every_way(tmp_path, monkeypatch, purpose, can_record):
    async def fail(*_):
        raise Outage("the FHIR gateway does not answer")

    async with hospital_in(tmp_path, monkeypatch) as hospital:
        place, doctor, twin = hospital.place, await hospital.doctor(), hospital.twin
        how = {"reason": b"unconscious"} if purpose == "BTG" else {"card": place.consent("ann")}
        opening = partial(
            hospital.opening, doctor, purpose, hospital.access(doctor, purpose, hospital.chart.at([0]), **how)
        )
        place.submit(twin, Restrict(b"r" * 16, twin.did, "patient", 0, 2**50))
        ban(place, twin)
        place.patient("harmless")
        listed = await hospital.ask(
            doctor, ListSummaryPage(doctor.organisation, hospital.ann.did, purpose, WINDOWS), GATEWAY
        )
        assert listed.parts and not hospital.lookups, "our gateway follows links itself"
        if not can_record:
            refuse_writes(monkeypatch)
        hospital.link_ann_to("harmless")
        assert await opening() == WAYS

        with monkeypatch.context() as patch:
            patch.setattr(PortalGateway, "post", fail)
            hospital.link_ann_to("harmless")
            assert await opening() == WAYS
        hospital.link_ann_to("harmless", "twin")
        assert await opening() == set()


@pytest.mark.slow
@pytest.mark.parametrize("has_copy", [True, False])
async def test_a_duplicate_withholds_only_sensitive_records_from_a_carer(tmp_path, monkeypatch, has_copy):
    async def listed():
        reply = await hospital.ask(carer, DraftProxyRead(hospital.ann.did, WINDOWS))
        return {ref.index for one in reply.accesses for ref in one.scope}

    async with hospital_in(tmp_path, monkeypatch, has_copy=has_copy) as hospital:
        place, carer = hospital.place, hospital.place.enrol("carer")
        for one in (hospital.ann, hospital.twin):
            place.submit(one, ProxyGrant(one.did, carer.did, "attorney", ("read",), 0, 2**50, b"d" * 32))
        plain, secret = (hospital.access(carer, "PWATRNY", hospital.chart.at([at])) for at in (0, 1))
        refuse_writes(monkeypatch)
        hospital.link_ann_to("twin")
        assert (await listed(), await hospital.sending(carer, secret)) == ({0, 1}, {"fetch", "command"})
        place.submit(hospital.twin, ProxyLimit(hospital.twin.did, carer.did, "withheld"))
        assert (await listed(), await hospital.sending(carer, secret)) == ({0}, set())
        assert await hospital.sending(carer, plain) == {"fetch", "command"}


@pytest.mark.parametrize(("hangs", "expected_s"), [(False, [*range(20)]), (True, [0, 17])])
async def test_the_requests_for_a_chart_share_their_lookups(autojump_clock, hangs, expected_s):
    async def follow(_, wait_s):
        asked_s.append(trio.current_time())
        await trio.sleep(wait_s * hangs)
        return FoundLinks()

    lookups, asked_s = LinkLookups(follow), []
    async with trio.open_nursery() as nursery:
        for _ in range(80):
            nursery.start_soon(lookups.for_records, b"ann")
            await trio.sleep(0.25)
    assert asked_s == expected_s


async def test_a_duplicate_outlasts_failed_lookups_for_an_hour_but_not_the_end_of_its_link(autojump_clock):
    async def follow(*_):
        return replies.pop(0)

    found, failed = FoundLinks([b"twin"]), FoundLinks(failure="too slow")
    lookups, replies = LinkLookups(follow), [found, failed, failed, found, FoundLinks(), failed]
    for expected in ([b"twin"], [b"twin"], [], [b"twin"], [], []):
        assert await lookups.for_records(b"ann") == expected
        await trio.sleep(2_000)
