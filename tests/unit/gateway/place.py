"""A hospital for tests: its FHIR server, its identity provider, a chain in memory behind a real client port, and the
gateway between them, all over loopback.
"""

import json
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx2
import trio
from msgspec.structs import replace

from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import parse
from p2pledger.client.links import Links, Node
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.node_client import home_copy_keys
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.issuer import Issuer
from p2pledger.demo.r4_server import BASE, R4Server
from p2pledger.execution.execute import BlockEffects
from p2pledger.gateway.config import GatewayConfig, validate_config
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.serve import public_app
from p2pledger.gateway.wiring import GatewaySetup, RunningGateway, open_gateway
from p2pledger.health import queries
from p2pledger.health.access import log
from p2pledger.health.access.log import LogLine
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import ABOUT
from p2pledger.health.key_release import policy
from p2pledger.health.key_release.policy import ReleaseClock
from p2pledger.health.wire.api import NODE, GetCondition, JudgeReply, Reply, Request, Submit, SubmitMany
from p2pledger.health.wire.copy_api import FollowRows
from p2pledger.health.wire.dry_run_api import JudgeAccess
from p2pledger.health.wire.lease_api import LeaseQuery
from p2pledger.home.home import Home
from p2pledger.network.clients import ClientServer, Decided, Session
from p2pledger.network.ledger_api import Refusal
from p2pledger.node.client_port.lease_watch import LeaseWatch
from p2pledger.node.client_port.row_feed import RowFeed
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, Height
from p2pledger.records.judge.state_copy import FOLDER, StateCopy
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.custodian_wire import CustodianRequest
from p2pledger.records.wire.service import Caller, vault_port
from p2pledger.records.wire.wire import Answer, Question
from p2pledger.service.http.client import client
from p2pledger.state.view import Writes
from p2pledger.wallet.consents import ConsentCard, Scope, grant_consent, revoke_consent
from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys, Wallet
from tests.support.client.town import NAMES, HomesChain, TownNode, condition_of
from tests.support.ledger.ledger import GENESIS_MS

AUDIENCE = "https://fhir.city.example/r4"
HOUR_MS = 3_600_000
PATIENT = ClientTimeouts(silence_s=60.0, busy_first_s=0.01, busy_most_s=0.05, total_s=60.0)
_STUCK_S = 1.0
ASK_EVERY_TIME: Mapping[str, float] = {"trust_s": 0}
"""Leases without the second in which a change may go unnoticed, so that a test can expect its effect at once."""
NO_LEASES: Mapping[str, float] = {"length_s": 0}
DEFAULT_LEASES: Mapping[str, float] = {}


class WatchedChain(HomesChain):
    """Reports the keys that each block writes, as a node's executor does."""

    on_written: Callable[[Height, Writes], None] = staticmethod(lambda *_: None)

    def run(self, *transactions: bytes) -> BlockEffects:
        effects = super().run(*transactions)
        self.changed = self.executed
        self.on_written(self.executed, effects.writes)
        return effects

    def tick(self) -> None:
        super().tick()
        self.on_written(self.executed, {})


class StoppableNode(TownNode):
    """Takes transactions in and decides none while it is stuck, as a node without a quorum does."""

    def __init__(self, chain: HomesChain) -> None:
        super().__init__(chain)
        self._is_stuck = False
        self.timeouts: list[ClientTimeouts] = []
        """Those of the node's clients. They are short while it is stuck, and otherwise too long for load to matter."""
        self.asked: Counter[str] = Counter()
        """By whom, and what."""
        self.release_rules = 3
        """The newest protocol version of the node's software."""
        clocks = lambda height: chain.headers[height - 1].time_ms, lambda: chain.now_ms
        self.leases = LeaseWatch(chain, self.next_block, lambda: not self.is_stuck, *clocks)
        self.rows = RowFeed(chain, self.next_block, lambda: not self.is_stuck, *clocks, chain.chain)
        chain.on_written = lambda *written: (self.leases.note(*written), self.rows.note(*written))

    @property
    def is_stuck(self) -> bool:
        return self._is_stuck

    @is_stuck.setter
    def is_stuck(self, value: bool) -> None:
        self._is_stuck = value
        for timeouts in self.timeouts:
            object.__setattr__(timeouts, "total_s", _STUCK_S if value else PATIENT.total_s)

    def take(self, session: Session, request: Request, decided: Decided) -> bool:
        if isinstance(request, SubmitMany):
            self.asked["chain: SubmitMany"] += 1
        if self.is_stuck and isinstance(request, SubmitMany):
            return True
        if isinstance(request, SubmitMany) and not queries.may_see_all(session.account, self.chain.state):
            decided = self._withholding(session, request, decided)
        return super().take(session, request, decided)

    def _withholding(self, session: Session, request: SubmitMany, decided: Decided) -> Decided:
        """Hide what a real node hides about other senders' transactions: the events, and the receipt of a repeat."""
        bodies = enumerate(parse(data).body for data in request.transactions)
        others = {place: (body.sender, body.nonce) for place, body in bodies if body.sender != session.account}
        repeated = {place for place, key in others.items() if key in self.chain.receipts}

        def tell(reply: Any) -> None:
            receipts = ((at, one.pruned() if at in others else one) for at, one in reply.receipts if at not in repeated)
            used = (Refusal(at, Code.E_NONCE, "the nonce was used") for at, _ in reply.receipts if at in repeated)
            decided(replace(reply, receipts=tuple(receipts), refusals=(*reply.refusals, *used)))

        return tell

    def outcome(self, place: int, data: bytes) -> tuple[int, Executed | Rejected]:
        if parse(data).body.expires_ms < self.chain.now_ms:
            return place, Rejected(Code.E_TX_EXPIRED, "transaction expired")
        return super().outcome(place, data)

    async def _answer(self, session: Session, request: Request) -> Reply:
        if isinstance(request, LeaseQuery):  # These are not counted, because no request waits for them.
            assert self.release_rules >= 3, "an older node would end the session"
            return await self.leases.answer(session.account, request)
        if isinstance(request, FollowRows):
            if self.release_rules < 3:
                raise Rejected(Code.E_FORMAT, "unknown request")
            return await self.rows.answer(session.account, request)
        if isinstance(request, GetCondition):
            reply = condition_of(self.chain, request.id)
            return replace(reply, machine=replace(reply.machine, rules=self.release_rules))
        self.asked[f"chain: {type(request).__name__}"] += 1
        if self.is_stuck and isinstance(request, Submit):
            raise Rejected(Code.E_BUSY, "no quorum")
        if not isinstance(request, JudgeAccess):
            return await super()._answer(session, request)
        if self.is_stuck:
            return JudgeReply(request.id, int(Code.E_STALE))
        now_ms, parameters = self.chain.now_ms - 1_000, self.chain.founding.parameters
        moment = ReleaseClock(now_ms, now_ms, parameters.drift_ms, parameters.heartbeat_ms)
        return JudgeReply(request.id, int(policy.judge_access(self.chain.state, request.access_id, moment)))


class HospitalServer(R4Server):
    """The upstream server, which a test can make lie."""

    is_lying = False

    def is_meant(self, one: ExtractedResource, request: Any) -> bool:
        """While it lies, everybody's records are the patient's."""
        return super().is_meant(one, request) or (self.is_lying and one.resource_type == request.path_params["type"])


@dataclass
class Place:
    """Everything at one hospital; `get` asks the gateway."""

    folder: Path
    homes: list[Home]
    """Of all members; the hospital's is the first."""
    chain: HomesChain
    node: StoppableNode
    behind: HospitalServer
    issuer: Issuer
    http: httpx2.AsyncClient
    running: RunningGateway
    url: str
    told_at: int
    """A port where subscribers may listen; nobody does."""
    people: dict[str, PersonKeys] = field(default_factory=dict)
    """Patients by their ids at the upstream server."""
    setup: GatewaySetup | None = None

    @property
    def home(self) -> Home:
        return self.homes[0]

    def asked(self) -> Counter[str]:
        """How often the upstream server, the chain and the custodian service were asked for what."""
        return self.node.asked + Counter(f"behind: {one}" for one in self.behind.asked)

    def token(self, who: str = "dr-weber", scope: str = "user/*.rs", **claims: Any) -> dict[str, str]:
        """The header that somebody brings."""
        return {"Authorization": f"Bearer {self.issuer.token(who, scope, **claims)}"}

    async def get(self, path: str, who: str = "dr-weber", **headers: str) -> httpx2.Response:
        return await self.http.get(f"{self.url}/{path}", headers=self.token(who) | headers)

    def patient(self, name: str, *resources: dict[str, Any]) -> PersonKeys:
        """Somebody on the chain and in the hospital's list, with these records."""
        keys = self.enrol(name)
        self.behind.put({"resourceType": "Patient", "id": name})
        for resource in resources:
            self.behind.put({"subject": {"reference": f"Patient/{name}"}, **resource})
        return keys

    def enrol(self, name: str) -> PersonKeys:
        """On the chain and in the hospital's table alone."""
        keys = Wallet(sha256(name.encode())).at(self.home.card.organisation)
        self.submit(keys, keys.registration("patient", bytes(32)), cosigned=True)
        self.people[name] = keys
        person = Person(Bytes16(keys.organisation), Bytes16(keys.did))
        PeopleTable(self.tables).enter({(self.running.upstream.base, name): person})
        return keys

    def staff(self, *rows: str) -> None:
        """The hospital's staff list, with its gateways."""
        lines = ["subject,role,until", "gateway,clerk,", *rows]
        (self.folder / "staff.csv").write_text("\n".join(lines) + "\n")

    @property
    def tables(self) -> Tables:
        return Tables(self.home.layout.office_tables, self.organisation.custodian)

    def submit(self, who: PersonKeys, *operations: Any, cosigned: bool = False) -> None:
        """In a block of its own."""
        cosigners = [self.organisation.account] if cosigned else []
        effects = self.chain.run(self.chain.signed(who.signing, *operations, cosigners=cosigners))
        assert [one.receipt.code for one in effects.receipts] == [0]
        self.chain.tick()

    @property
    def organisation(self) -> OrganisationWallet:
        return OrganisationWallet.load(self.home.card.organisation, self.home.layout.office)

    def consent(
        self, name: str, *, scope: Scope | None = None, purposes: Sequence[Any] = ("TREAT",), to: Home | None = None
    ) -> ConsentCard:
        """A patient lets a hospital's staff read, by default the hospital's, and everything that is not sensitive."""
        patient, now_ms = self.people[name], self.chain.now_ms
        grant, card = grant_consent(
            patient,
            (to or self.home).card.organisation,
            (),
            purposes,
            now_ms - 1000,
            now_ms + HOUR_MS,
            kind="organisation",
            scope=scope or Scope(labels=()),
        )
        self.submit(patient, grant)
        cards = [known for known in self._cards(patient.did) if known.consent_id != card.consent_id]
        self.tables.put("cards", {patient.did: encode(tuple(one.dump() for one in (*cards, card)))})
        return card

    def _cards(self, pid: bytes) -> list[ConsentCard]:
        data = self.tables.get("cards", pid)
        return [] if data is None else [ConsentCard.load(text) for text in decode(tuple[str, ...], data, 2**24)]

    def revoke(self, name: str, card: ConsentCard) -> None:
        self.submit(self.people[name], revoke_consent(card.consent_id))

    def log(self, name: str) -> list[LogLine]:
        """A patient's access log as the chain has it."""
        pid, state = self.people[name].did, self.chain.state
        return [log.decode_line(line) for line in log.lines(pid, state)]


def _settings(
    base: str, issuer: str, upstream: str, told_at: int, leases: Mapping[str, float], overlay: Mapping[str, object]
) -> GatewayConfig:
    return validate_config(
        {
            "base": base,
            "tokens": {"issuer": issuer, "audience": AUDIENCE},
            "overlay": {"upstream": upstream, **overlay},
            "ledger": {"nodes": ["127.0.0.1:1=here"], "office": "127.0.0.1:1=here"},
            "limits": {"request_s": 120, "decision_s": 60, "upstream_s": 100},
            "leases": dict(leases),
            "relay": True,
            "cors_origins": ["https://app.example"],
            "services": {
                "payer": {"types": ["Claim"], "months": 24, "purposes": ["HPAYMT"]},
                "lab": {"purposes": ["TREAT"]},
                "feed": {"purposes": ["TREAT"], "source": True},
            },
            "subscriptions": [f"http://127.0.0.1:{told_at}"],
        },
        "test",
    )


@asynccontextmanager
async def place_in(
    folder: Path,
    other: str | None = None,
    provider: str | None = None,
    leases: Mapping[str, float] = ASK_EVERY_TIME,
    node_rules: int = 3,
    delete: Mapping[str, object] | None = None,
    directory_writes: Sequence[str] = (),
    versioned_locations: bool = False,
    **genesis: Any,
) -> AsyncIterator[Place]:
    """The hospital, while the block lasts; everybody's clock is the chain's.

    `other` and `provider`: its real FHIR server and identity provider. `genesis` can give `rules` and `parameters`.
    """
    members = [(NAMES[0], "hospital"), (NAMES[1], "hospital"), (NAMES[2], "insurer"), (NAMES[3], "agency")]
    genesis.setdefault("rules", 2)
    made = create_consortium(folder / "homes", members, name="Town", created_ms=GENESIS_MS, base_port=0, **genesis)
    homes = [Home.load(one.home, {}) for one in made]
    home, chain = homes[0], WatchedChain(homes)
    chain.tick()
    chain.tick()
    node, own = StoppableNode(chain), folder / "gateway"
    node.release_rules = node_rules
    wallet = OrganisationWallet.load(home.card.organisation, home.layout.office)

    def now_s() -> float:
        return chain.now_ms / 1000

    async with trio.open_nursery() as nursery, client(20) as http:
        port = await nursery.start(_port_of(home, chain, node).serve, "127.0.0.1", 0)
        own_port = await free_port()
        behind, issuer = HospitalServer(), Issuer(AUDIENCE, now_s)
        issuer.url = provider or await served(nursery, issuer.app())
        upstream = other or await served(nursery, behind.app()) + BASE
        nodes = [Node("127.0.0.1", port, home.card.node)]
        base = f"http://127.0.0.1:{own_port}/r4"
        service_port, name = await free_port(), home.card.name
        where = Addresses(base, upstream, issuer.url, f"127.0.0.1:{port}={name}", f"127.0.0.1:{service_port}={name}")
        account = create(own, where, home.layout.genesis.read_bytes(), wallet.organisation)
        custodian = await open_custodian_client(
            nursery, home, chain, nodes, own, account, now_s, service_port, node.asked, home.layout.office_tables
        )
        told_at = await free_port()
        allowed = {"delete": dict(delete or {}), "directory_writes": [*directory_writes]}
        settings = _settings(base, issuer.url, upstream, told_at, leases, allowed)
        settings = replace(settings, versioned_locations=versioned_locations)
        welcome = frozenset({homes[1].card.organisation})
        setup = GatewaySetup(own, settings, home.founding, home.card, nodes, custodian, welcome=welcome, now_s=now_s)
        (own / "staff.csv").write_text("subject,role,until\ngateway,clerk,\n")
        async with open_gateway(setup) as running:
            await running.enrolment_tried.wait()  # Otherwise its requests and blocks would mix with the test's.
            await running.directory.copy.has_tried.wait()
            node.timeouts.append(running.ledger._patience)
            url = await served(nursery, public_app(setup, running), own_port) + setup.config.path
            place = Place(own, homes, chain, node, behind, issuer, http, running, url, told_at, setup=setup)
            place.staff("dr-weber,physician,", "clerk,clerk,", "audit,auditor,")
            yield place
        nursery.cancel_scope.cancel()


async def open_custodian_client(
    nursery: trio.Nursery,
    home: Home,
    chain: HomesChain,
    nodes: Sequence[Node],
    folder: Path,
    gateway: AccountKey,
    now_s: Callable[[], float],
    place: int,
    asked: Counter[str],
    database: Path | None = None,
) -> VaultAddress:
    """The hospital's vault service, which answers gateways; its database is in `folder` by default."""
    wallet = OrganisationWallet.load(home.card.organisation, home.layout.office)
    vault = Vault(MemoryStore(), wallet.custodian.box)
    replicas = Replicas(vault.store, [], home.keys.node, chain.chain, 1, vault.can_open)
    ledger = TrustedLedger(
        home.founding, Links(nursery, chain.chain, nodes, wallet.account), wallet.account, PATIENT, now_s
    )
    ledger.copy = StateCopy(home.layout.root / FOLDER / f"{place}.db", home_copy_keys(home), ledger.connections)
    nursery.start_soon(ledger.copy.follow)
    directory = CustodianDispatcher(
        lambda: ledger,
        lambda: wallet,
        vault,
        replicas,
        database or folder / "office.db",
        folder / "labels",
        folder / "staff.csv",
        {gateway},
        folder / "emergency",
    )

    async def answer(caller: Caller, question: Question) -> Answer:
        assert isinstance(question, CustodianRequest)
        asked[f"office: {type(question).__name__}"] += 1
        return await directory.answer(caller, question)

    port = vault_port(home.keys.node, home.card.certificate, chain.chain, {}, answer, {gateway})
    await nursery.start(port.serve, "127.0.0.1", place)
    return VaultAddress(home.card.name, "127.0.0.1", place, home.card.node)


def _port_of(home: Home, chain: HomesChain, node: StoppableNode) -> ClientServer:
    return ClientServer(
        home.keys.node,
        home.card.certificate,
        chain.chain,
        node.answer,
        lambda account: queries.role_of(account, chain.state),
        taker=node.take,
        feeder=node.next_page,
        dialect=NODE,
    )


def observation(name: str, code: str = "8867-4", **more: Any) -> dict[str, Any]:
    """A heart rate, unless another LOINC code is given."""
    coding = {"system": "http://loinc.org", "code": code}
    return {"resourceType": "Observation", "id": name, "status": "final", "code": {"coding": [coding]}, **more}


def about_ann(kind: str) -> dict[str, Any]:
    """Return the element with which a record of this type names Patient/ann as its patient."""
    found: Any = {"reference": "Patient/ann"}
    if kind not in ABOUT:
        return {"subject": found, "patient": found}
    for name in reversed(ABOUT[kind][0].split(".")):
        found = {name: found}
    return found


def ids(answer: httpx2.Response) -> list[str]:
    """Of the resources in a Bundle."""
    assert answer.status_code == 200, answer.text
    return [entry["resource"]["id"] for entry in json.loads(answer.content).get("entry", [])]
