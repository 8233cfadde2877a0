"""A consortium of four homes with one node that serves a chain in memory over its real client port."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio
from click.testing import CliRunner, Result
from msgspec.structs import replace

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import parse
from p2pledger.cli.common import clock
from p2pledger.cli.main import exit_status, root
from p2pledger.engine.diagnosis import ValidatorHealth
from p2pledger.execution import validator_set
from p2pledger.execution.contract import Application
from p2pledger.health import queries
from p2pledger.health.key_release import policy
from p2pledger.health.protocol_versions import KNOWN, one
from p2pledger.health.wire.api import (
    NODE,
    BlockReply,
    ConditionReply,
    GetBlock,
    GetCondition,
    GetMember,
    GetStatus,
    MemberReply,
    Reply,
    Request,
    Submit,
)
from p2pledger.health.wire.dry_run_api import Foresee, Foreseen, ForeseeReply
from p2pledger.home.home import Home
from p2pledger.network.clients import ClientServer, Session
from p2pledger.network.status_api import MachineFacts, Report
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Height
from tests.support.client.chain import Chain
from tests.support.client.moving import MovingChain
from tests.support.client.nodes import HonestNode, status_of
from tests.support.ledger.ledger import GENESIS_MS, Ledger

NAMES = ("City Hospital", "Lakeside Hospital", "Mutual Health Fund", "Public Health Agency")


class HomesChain(MovingChain):
    """A chain whose members live in homes; nobody is registered yet."""

    def __init__(self, homes: list[Home], rules: Application | None = None) -> None:
        rules = rules or KNOWN[homes[0].founding.genesis.version]
        self.keys = {home.validator: home.keys.consensus for home in homes}
        self._later, self._next, self.passages = [], None, []
        self.headers = []
        self.effects_at = {}
        self.receipts = {}
        self.on_block = []
        self._tree = {}
        Ledger.__init__(self, rules, homes[0].founding)
        self._grow(validator_set.genesis_writes(rules, self.founding))


class TownNode(HonestNode):
    """Also says how it is, and looks at the time before it takes a transaction in."""

    def take_in(self, request: Submit) -> Reply:
        if parse(request.transaction).body.expires_ms < self.chain.now_ms:
            raise Rejected(Code.E_TX_EXPIRED, "transaction expired")
        return super().take_in(request)

    async def _answer(self, session: Session, request: Request) -> Reply:
        if isinstance(request, GetStatus):
            return status_of(self.chain, request.id)
        if isinstance(request, GetCondition):
            return condition_of(self.chain, request.id)
        if isinstance(request, GetMember):
            return member_of(self.chain, request)
        if isinstance(request, Foresee):
            return foreseen(self.chain, session, request)
        if isinstance(request, GetBlock):
            reply = await super()._answer(session, request)
            assert isinstance(reply, BlockReply)
            done = [one for one in self.chain.receipts.values() if one.receipt.height == reply.header.height]
            return replace(reply, receipts=tuple(done), transactions=len(done))
        return await super()._answer(session, request)


def foreseen(chain: Chain, session: Session, request: Foresee) -> ForeseeReply:
    """Predict decisions as a real node does, for members only."""
    if queries.role_of(session.account, chain.state) != "organisation":
        raise Rejected(Code.E_ROLE, "only members may preview decisions")
    now = policy.ReleaseClock(chain.now_ms, chain.now_ms, chain.founding.parameters.drift_ms, 0)
    found = (policy.foresee(chain.state, one, request.reader, now) for one in request.requests)
    return ForeseeReply(request.id, tuple(Foreseen(int(one.code), one.consent_id) for one in found))


def condition_of(chain: Chain, number: int) -> ConditionReply:
    """All is well."""
    cards, height = chain.founding.genesis.cards, Height(chain.height)
    seen = tuple(ValidatorHealth(card.node, card.name, True, True, height, 0, 0, promised=1) for card in cards)
    return ConditionReply(number, seen, (), MachineFacts(free_mib=9_000, used_mib=70, rules=1, settings=()))


def member_of(chain: Chain, request: GetMember) -> MemberReply:
    """Another node is as well."""
    status = replace(status_of(chain, 0), node=request.node)
    return MemberReply(request.id, Report(status, condition_of(chain, 0)))


@dataclass
class Town:
    """Homes, a chain, and the port that serves it; `run` types commands."""

    folder: Path
    homes: list[Home]
    chain: HomesChain
    port: int

    @property
    def founding(self) -> VerifiedGenesis:
        return self.chain.founding

    def home(self, name: str = NAMES[0]) -> Path:
        return next(home.layout.root for home in self.homes if home.card.name == name)

    def file(self, name: str, content: str | bytes | None = None) -> Path:
        """A path in the town's folder, written where there is content."""
        path = self.folder / name
        if content is not None:
            path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def as_organisation(self, name: str = NAMES[0]) -> list[str]:
        return ["--home", str(self.home(name)), *self.network]

    def as_person(self, wallet: str, at: str = NAMES[0]) -> list[str]:
        return [*self.network, "--genesis", str(self.genesis), "--wallet", str(self.folder / wallet), "--at", at]

    @property
    def genesis(self) -> Path:
        return self.homes[0].layout.genesis

    @property
    def network(self) -> list[str]:
        return ["--node", f"127.0.0.1:{self.port}={self.homes[0].card.name}"]

    def enrol(self, wallet: str, kind: str, at: str = NAMES[0]) -> str:
        """A new wallet whose owner is registered; the id."""
        run("wallet", "init", self.folder / wallet, "--no-passphrase")
        draft, signed = self.file(f"{wallet}.draft"), self.file(f"{wallet}.signed")
        run("identity", "register", *self.as_person(wallet, at), "--kind", kind, "--to", draft)
        run("tx", "sign", draft, *self.as_organisation(at), "--to", signed)
        (event,) = json.loads(run("tx", "submit", signed, *self.as_person(wallet, at), "--output", "json").stdout)[
            "events"
        ]
        return str(event["did"])


def run(*arguments: object, expect: int = 0, input: str | None = None) -> Result:
    """A command as people type it, with the exit status that it must end with."""
    result = CliRunner().invoke(root, [str(argument) for argument in arguments], input=input)
    error = result.exception
    if error is not None and not isinstance(error, SystemExit):
        assert exit_status(error) == expect, f"{type(error).__name__}: {error}"
    else:
        assert result.exit_code == expect, result.output
    return result


def said(result: Result) -> str:
    """What a command that failed has to say."""
    return str(result.exception) if not isinstance(result.exception, SystemExit) else result.stderr


@contextmanager
def town_in(folder: Path, monkeypatch: Any, rules: Application = one.RULES, **parameters: str) -> Iterator[Town]:
    """The town, served from a thread while the block lasts; everybody's clock is the chain's."""
    members = [(NAMES[0], "hospital"), (NAMES[1], "hospital"), (NAMES[2], "insurer"), (NAMES[3], "agency")]
    number = max(number for number, known in KNOWN.items() if isinstance(rules, type(known)))
    made = create_consortium(
        folder / "homes",
        members,
        name="Town",
        created_ms=GENESIS_MS,
        base_port=0,
        rules=number,
        parameters=parameters or None,
    )
    homes = [Home.load(one.home, {}) for one in made]
    chain = HomesChain(homes, rules)
    chain.tick()
    chain.tick()
    monkeypatch.setattr(clock, "machine_ms", lambda: chain.now_ms)
    with served(chain, homes[0]) as port:
        homes[0].layout.ports.write_text(json.dumps({"client": port}))
        yield Town(folder, homes, chain, port)


@contextmanager
def served(chain: HomesChain, home: Home) -> Iterator[int]:
    """The chain behind the client port of a member's node; the port."""
    node = TownNode(chain)
    server = ClientServer(
        home.keys.node,
        home.card.certificate,
        chain.chain,
        node.answer,
        lambda account: queries.role_of(account, chain.state),
        feeder=node.next_page,
        dialect=NODE,
    )
    ready, place = threading.Event(), {}

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            place["port"] = await nursery.start(server.serve, "127.0.0.1", 0)
            place["stop"] = nursery.cancel_scope.cancel
            place["token"] = trio.lowlevel.current_trio_token()
            ready.set()

    thread = threading.Thread(target=trio.run, args=(main,))
    thread.start()
    ready.wait()
    try:
        yield place["port"]
    finally:
        trio.from_thread.run_sync(place["stop"], trio_token=place["token"])
        thread.join()
