"""A consortium of one member on real LMDB stores, its engine driven by hand: no task, no port, no clock of its own."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from p2pledger.chain.transaction import Transaction
from p2pledger.client.drafts import Draft
from p2pledger.consensus.messages import Commit, Signed
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import (
    Answer,
    Archive,
    Archived,
    EngineEffect,
    Flush,
    Flushed,
    LinesWritten,
    Now,
    OwnSigned,
    ProofWanted,
    SignMessage,
    Stop,
    Submitted,
    WakeUpFired,
    Write,
    WriteLines,
)
from p2pledger.execution.contract import Rulebook
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.home.home import Home
from p2pledger.node.chain_recovery.state_handover import first_flush
from p2pledger.node.driver import ConsensusSigner
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.home.ledger import open_ledger
from p2pledger.node.maintenance.archiver import ArchiveStep, archive_at_once
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Height, Millis, Nonce
from p2pledger.wallet.keyring import Wallet

START_MS = 1_700_000_000_000
HOSPITAL = "City Hospital"


def home_of_one(folder: Path, rules: int = max(KNOWN)) -> Home:
    """The home of the only member of a new consortium."""
    (created,) = create_consortium(
        folder,
        [(HOSPITAL, "hospital")],
        name="Alone",
        created_ms=START_MS,
        parameters={"heartbeat_ms": "0"},
        rules=rules,
    )
    return Home.load(created.home, {})


@dataclass
class Lone:
    """The engine, and what a driver does for it. A flush that is held back is one that a crash prevented."""

    home: Home
    ledger: LmdbLedgerStore
    state: LmdbStateStore
    engine: Engine
    now: Now
    holds_flushes: bool
    dies_before_commit: bool = False
    """As a crash would between the write of a COMMIT and its signature."""
    dies_after_archive: bool = False
    """The stores still have everything."""
    loses_quorum_at_flush: bool = False
    """No block follows the checkpoint that is flushed next."""
    signed: list[Signed] = field(default_factory=list)
    stops: list[Stop] = field(default_factory=list)

    def perform(self, effects: list[EngineEffect]) -> None:
        """Writes first, then everything else, until nothing follows."""
        while effects:
            writes = [effect.write for effect in effects if isinstance(effect, Write)]
            if writes:
                self.ledger.apply(writes)
            effects = [more for effect in effects for more in self._one(effect)]

    def _one(self, effect: EngineEffect) -> list[EngineEffect]:
        match effect:
            case SignMessage() if not (self.dies_before_commit and isinstance(effect.message, Commit)):
                key = ConsensusSigner(self.home.keys.consensus, self.home.founding.chain)
                self.signed.append(Signed(effect.message, key.sign(effect.message)))
                return self.engine.handle(OwnSigned(self.signed[-1]), self.now)
            case Flush() if not self.holds_flushes:
                self.state.flush(effect.flush)
                self.dies_before_commit |= self.loses_quorum_at_flush
                return self.engine.handle(Flushed(effect.flush.height), self.now)
            case WriteLines():
                self.state.write_lines(effect.rows)
                return self.engine.handle(LinesWritten(), self.now)
            case Archive():
                return self.engine.handle(Archived(self._archive(effect)), self.now)
            case Answer():
                assert effect.refusals == [None]
            case Stop():
                self.stops.append(effect)
            case _:
                pass
        return []

    def _archive(self, asked: Archive) -> Height | None:
        if self.dies_after_archive:
            step = ArchiveStep(self.home.founding, self.ledger, self.state, asked)
            step.begin(self.home.archives)
            step.more()
            step.keep()
            step.close()
            return None
        return archive_at_once(self.home.founding, self.ledger, self.state, asked, self.home.archives)

    def submit(self, transaction: Transaction) -> Height:
        """The height at which a transaction was executed, after everything about it is in a header."""
        before = self.engine.executor.executed
        self.perform(self.engine.handle(Submitted(1, (transaction,)), self.now))
        while self.engine.executor.executed == before or self.engine.executor.has_unpublished_roots(
            self.engine.executor.last.executed_height
        ):
            self.perform(self.engine.handle(ProofWanted(self.engine.executor.executed), self.now))
            self.wait_ms(20)
        return Height(before + 1)

    def wait_ms(self, passed: int) -> None:
        self.now = Now(self.now.monotonic_ms + passed, self.now.wall_ms + passed)
        self.perform(self.engine.handle(WakeUpFired(), self.now))

    def register(self, number: int) -> Height:
        """Somebody new at the hospital; the height at which that was executed."""
        height = self.submit(self.registration(number))
        (executed,) = self.engine.executor.receipts_at(height)
        assert executed.receipt.code == Code.OK
        return height

    def registration(self, number: int) -> Transaction:
        persona = Wallet(number.to_bytes(32, "big")).at(self.home.card.organisation)
        organisation = self.home.office().account
        draft = Draft.new(
            self.home.founding.chain,
            persona.account,
            Nonce(1),
            Millis(self.now.wall_ms + 60_000),
            [persona.registration("practitioner", bytes(32))],
            [AccountKey(organisation.public)],
        )
        return draft.signed(persona.signing).signed(organisation).transaction()


@contextmanager
def lone_node(home: Home, now_ms: int = 0, holds_flushes: bool = False, rules: Rulebook = KNOWN) -> Iterator[Lone]:
    """The stores opened and the engine made, not started."""
    founding = home.founding
    home.data.mkdir(exist_ok=True)
    with ExitStack() as stack:
        ledger = open_ledger(home)
        stack.callback(ledger.close)
        state = LmdbStateStore(home.state, founding.chain)
        stack.callback(state.close)
        if state.is_new:
            state.flush(first_flush(rules, home))
        now = Now(now_ms, START_MS + now_ms)
        engine = Engine(founding, rules, home.keys.node, home.validator, ledger, state, now, life=1)
        stack.callback(engine.executor.close)
        yield Lone(home, ledger, state, engine, now, holds_flushes)
