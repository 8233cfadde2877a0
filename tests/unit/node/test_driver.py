"""The driver performs: durable before signed, signed before sent (P19)."""

import math
from pathlib import Path
from typing import Any, cast

import pytest
import trio
from structlog.testing import capture_logs
from trio.testing import MockClock

from p2pledger.chain.batch import batch_id
from p2pledger.chain.genesis import Parameters
from p2pledger.chain.transaction import parse, sign
from p2pledger.consensus.events import Verified
from p2pledger.consensus.journal import BlockRecord, VoteRecord
from p2pledger.consensus.messages import Commit, Message, Prepare, Signed, statement
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import FromPeer, LinkUp, MessageVerified, Now, Submitted, Write
from p2pledger.engine.executor import genesis_flush
from p2pledger.engine.messages import Agreement, BatchPush, InquiryAnswer, Relay, parse_message
from p2pledger.engine.ports import AppendBlock, PutBody
from p2pledger.execution.contract import Application, Call, Outcome
from p2pledger.network.peers import PeerLinks
from p2pledger.node.driver import FLOOR_EVERY_HEIGHTS, RIDE_ALONG_MS, ConsensusSigner, Driver
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.keys.share_release import is_current
from p2pledger.node.monitoring.health_check import HealthMonitor
from p2pledger.node.monitoring.metrics import make_metrics
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.node.verifier import Submission
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import BlockHash, Epoch, Height, Millis, NodeId, Nonce, Signature, View
from p2pledger.sim.application import Put, RegisterApplication
from p2pledger.sim.consortium import Consortium, found
from p2pledger.state.view import StateView
from tests.support.alerts import shows


class Witness:
    """Signs, and notes whether the store held each statement by then."""

    def __init__(self, signer: ConsensusSigner, ledger: MemoryLedgerStore) -> None:
        self.signer = signer
        self.ledger = ledger
        self.was_durable: dict[str, bool] = {}

    def sign(self, message: Message) -> Signature:
        self.was_durable[type(message).__name__] = VoteRecord(message) in self.ledger.journal()
        return self.signer.sign(message)


def driver_of(
    folder: Path, application: Application, n: int = 1, me: int = 0, **parameters: int
) -> tuple[Driver, Witness, Consortium]:
    """A member's driver over memory; it has no links."""
    consortium = found(n, Parameters(**parameters))
    founding = consortium.founding
    ledger, state = MemoryLedgerStore(founding.chain, founding.header.hash), MemoryStateStore()
    state.flush(genesis_flush({1: application}, founding))
    now = NodeEnvironment().now()
    validator = consortium.validator(me)
    engine = Engine(founding, {1: application}, consortium.nodes[me], validator, ledger, state, now, life=1)
    floor = SignFloor(folder / "floor")
    floor.adopt(ledger.identity, ledger.tip())
    witness = Witness(ConsensusSigner(consortium.consensus[me], founding.chain), ledger)
    nobody = cast(PeerLinks, None)
    driver = Driver(engine, ledger, state, nobody, cast(Any, witness), floor, make_metrics(), 1, lambda executed: None)
    return driver, witness, consortium


async def puts(driver: Driver, consortium: Consortium) -> None:
    """A transaction from its submission to its block."""
    expires = Millis(driver.now.wall_ms + 60_000)
    transaction = parse(sign(driver.engine.chain, consortium.accounts[0], Nonce(1), expires, [Put(b"k", b"v")]))
    await driver._perform(driver.engine.start())
    await driver._perform(driver.engine.handle(Submitted(1, (transaction,)), driver.now))
    assert driver.ledger.tip() >= 1


async def test_nothing_is_signed_before_it_is_durable(tmp_path: Path) -> None:
    """P19: all writes of a turn are in the store before anything of that turn is signed."""
    driver, witness, consortium = driver_of(tmp_path, RegisterApplication())
    await puts(driver, consortium)
    assert witness.was_durable == {"PrePrepare": True, "Prepare": True, "Commit": True}


async def test_a_restart_does_not_end_the_silence_of_an_older_copy(tmp_path: Path) -> None:
    """P20: what its peers remember lies below its height by then, so the sign floor has to tell the next start."""
    driver, _, consortium = driver_of(tmp_path, RegisterApplication(), n=4)
    await driver._perform(driver.engine.start())
    assert SignFloor(driver.floor.path).lost is None
    node = NodeId(consortium.nodes[1].public)
    for height, view, latest in ((3, 2, 2), (2, 4, 4), (1, 1, 4)):
        vote = Prepare(Epoch(0), View(view), Height(height), BlockHash(bytes(32)), consortium.validator(0))
        signed = Signed(vote, consortium.consensus[0].sign(statement(driver.engine.chain, vote)))
        await driver._perform(driver.engine.handle(MessageVerified(node, Verified(signed)), driver.now))
        lost = SignFloor(driver.floor.path).lost
        assert lost is not None and (lost.height, lost.view) == (3, latest)


async def test_what_the_journal_knew_is_noted_until_enough_have_answered(tmp_path: Path) -> None:
    """P20: before anything is written, and no longer than before the first vote."""
    driver, _, consortium = driver_of(tmp_path, RegisterApplication(), n=4)
    await driver._perform(driver.engine.start())
    first = SignFloor(driver.floor.path).first_start
    assert first is not None and (first.height, first.view, first.said) == (0, 0, ())
    for number in (1, 2):
        assert SignFloor(driver.floor.path).first_start == first
        answer = FromPeer(NodeId(consortium.nodes[number].public), encode(InquiryAnswer(1, ())))
        await driver._perform(driver.engine.handle(answer, driver.now))
    assert SignFloor(driver.floor.path).first_start is None


@pytest.mark.parametrize("is_silent", [True, False])
async def test_the_floor_does_not_rise_amid_a_silence(tmp_path: Path, is_silent: bool) -> None:
    """P20: else the next start would speak too early; at its end it rises at once, or that would be silent again."""
    for home in ("other", "own"):
        (tmp_path / home).mkdir()
    other, _, consortium = driver_of(tmp_path / "other", RegisterApplication())
    await puts(other, consortium)
    block = other.ledger.block(Height(1))
    assert block is not None
    driver, _, _ = driver_of(tmp_path / "own", RegisterApplication())
    driver.floor.adopt(bytes([1] * 16), Height(0))  # another journal: its own was lost
    if is_silent:
        driver.engine.replica.recovery.stay_silent(Height(9), View(0))
        driver._floor_at = -FLOOR_EVERY_HEIGHTS
    bodies = [PutBody(key, other.ledger.body(key) or b"") for key in block.header.batches]
    await driver._write([*bodies, AppendBlock(block)])
    assert (SignFloor(driver.floor.path).lost is not None) == is_silent


class Broken(RegisterApplication):
    """Has a mistake."""

    def execute(self, operation: Record, call: Call, state: StateView) -> Outcome:
        raise KeyError("a bug in a contract")


async def test_an_error_inside_a_contract_is_an_alarm(tmp_path: Path) -> None:
    driver, _, consortium = driver_of(tmp_path, Broken())
    await puts(driver, consortium)
    assert shows(driver.metrics.registry, "InternalError")


async def test_a_validator_that_contradicts_itself_is_an_error_with_its_name(tmp_path: Path) -> None:
    """P14: no ordinary line among others."""
    driver, _, consortium = driver_of(tmp_path, RegisterApplication(), n=4)
    await driver._perform(driver.engine.start())
    liar, node = consortium.validator(3), NodeId(consortium.nodes[3].public)
    with capture_logs() as lines:
        for variant in range(2):
            vote = Prepare(Epoch(0), View(0), Height(1), BlockHash(bytes([variant]) * 32), liar)
            signed = Signed(vote, consortium.consensus[3].sign(statement(driver.engine.chain, vote)))
            await driver._perform(driver.engine.handle(MessageVerified(node, Verified(signed)), driver.now))
    assert shows(driver.metrics.registry, "Equivocation")
    (line,) = [line for line in lines if line["event"] == "equivocation_seen"]
    assert (line["log_level"], line["member"]) == ("error", driver.engine.founding.names[node])


class Ears:
    """Links that note which of the driver's statements they get, and how high its ledger is by then."""

    def __init__(self, ledger: MemoryLedgerStore) -> None:
        self.ledger = ledger
        self.heard: list[tuple[str, bool, int]] = []
        """(kind, whether it was relayed, tip)."""
        self.batches: list[bool] = []
        """Whether each was stored when it came."""

    def send_many(self, nodes: object, body: bytes) -> None:
        message = parse_message(body)
        inner = parse_message(message.body) if isinstance(message, Relay) else message
        assert not isinstance(message, Relay) or message.serial <= self.ledger.reserved_serial()
        if isinstance(inner, BatchPush):
            self.batches.append(self.ledger.has_body(batch_id(inner.data)))
        if isinstance(inner, Agreement):
            assert VoteRecord(inner.signed.message) in self.ledger.journal() or self.ledger.tip()
            self.heard.append((type(inner.signed.message).__name__, inner is not message, self.ledger.tip()))


@pytest.mark.parametrize("links", [3, 2])
async def test_a_vote_that_decides_a_block_leaves_before_the_block_is_written(tmp_path: Path, links: int) -> None:
    """Others may need it for their quorum. It is durable itself (P19), and sent once; a relay waits for the write."""
    members = found(4, Parameters())
    leads = members.founding.validators.primary(Epoch(0), View(0))
    primary, *others = sorted(range(4), key=lambda one: members.validator(one) != leads)
    driver, witness, consortium = driver_of(tmp_path, RegisterApplication(), 4, primary)
    ears = driver.links = cast(Any, Ears(witness.ledger))
    await driver._perform(driver.engine.start())
    nodes = [NodeId(key.public) for key in consortium.nodes]
    for node in [nodes[one] for one in others[:links]]:
        for event in (LinkUp(node), FromPeer(node, encode(InquiryAnswer(1, ())))):
            await driver._perform(driver.engine.handle(event, driver.now))
    expires = Millis(driver.now.wall_ms + 60_000)
    transaction = parse(sign(driver.engine.chain, consortium.accounts[0], Nonce(1), expires, [Put(b"k", b"v")]))
    await driver._perform(driver.engine.handle(Submitted(1, (transaction,)), driver.now))
    [header] = [record.header for record in driver.ledger.journal() if isinstance(record, BlockRecord)]
    for kind in (Commit, Prepare):
        for seat in others[:2]:
            vote = kind(Epoch(0), View(0), Height(1), header.hash, consortium.validator(seat))
            signed = Signed(vote, consortium.consensus[seat].sign(statement(driver.engine.chain, vote)))
            await driver._perform(driver.engine.handle(MessageVerified(nodes[seat], Verified(signed)), driver.now))
    assert driver.ledger.tip() == 1
    assert [one for one in ears.heard if one[0] == "Commit"] == [
        ("Commit", False, 0) if links == 3 else ("Commit", True, 1)
    ]


@pytest.mark.parametrize("links", [3, 2])
async def test_an_own_batch_leaves_before_the_writes_of_its_turn_unless_it_is_relayed(
    tmp_path: Path, links: int
) -> None:
    """It promises nothing, but the serial of a relay does. Either way it is sent once."""
    driver, witness, consortium = driver_of(tmp_path, RegisterApplication(), n=4)
    ears = driver.links = cast(Any, Ears(witness.ledger))
    await driver._perform(driver.engine.start())
    for key in consortium.nodes[1 : 1 + links]:
        await driver._perform(driver.engine.handle(LinkUp(NodeId(key.public)), driver.now))
    expires = Millis(driver.now.wall_ms + 60_000)
    transaction = parse(sign(driver.engine.chain, consortium.accounts[0], Nonce(1), expires, [Put(b"k", b"v")]))
    effects = driver.engine.handle(Submitted(1, (transaction,)), driver.now)
    [batch] = driver.engine.pool.batches.values()
    await driver._perform([Write(PutBody(batch.id, batch.data)), *effects])
    assert ears.batches == [links < 3]


@pytest.mark.parametrize("is_busy", [False, True])
async def test_a_submission_gets_its_turn_though_no_vote_comes(
    tmp_path: Path, mock_clock: MockClock, is_busy: bool
) -> None:
    """At once on a resting chain; else it would ride along with the next vote."""
    driver, _, consortium = driver_of(tmp_path, RegisterApplication(), n=4)
    await driver._perform(driver.engine.start())
    expires = Millis(driver.now.wall_ms + 60_000)
    transaction = parse(sign(driver.engine.chain, consortium.accounts[0], Nonce(1), expires, [Put(b"k", b"v")]))
    if is_busy:
        await driver._perform(driver.engine.handle(Submitted(1, (transaction,)), driver.now))
    mock_clock.autojump_threshold = 0
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver._ring)
        driver.submit(Submission((transaction,), lambda _: None))
        await driver._wake.wait()
        nursery.cancel_scope.cancel()
    assert trio.current_time() == (RIDE_ALONG_MS / 1000 if is_busy else 0)


async def test_a_node_stops_executing_while_its_state_disk_hangs(
    tmp_path: Path, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Unflushed transactions stay in memory, so they need a limit. A paused node would miss a revocation."""
    monkeypatch.setattr("p2pledger.node.driver.UNFLUSHED_MAX", 5)
    driver, _, consortium = driver_of(tmp_path, RegisterApplication(), checkpoint_interval=2)
    began_ms, executed = driver.now.wall_ms, []

    def now():
        passed_ms = math.ceil(trio.current_time() * 1000)
        return Now(passed_ms, began_ms + passed_ms)

    async def disk(write):
        await trio.lowlevel.checkpoint()
        write()

    def put(nonce):
        expires = Millis(began_ms + 60_000)
        return parse(sign(driver.engine.chain, consortium.accounts[0], Nonce(nonce), expires, [Put(b"k", b"v")]))

    async def submit(nonces):
        refusals = []
        for nonce in nonces:
            driver.hand_in([put(nonce)], refusals.extend)
            await trio.sleep(1)
        return [refusal and refusal.code for refusal in refusals]

    def condition():
        return is_current(driver.engine, Height(0)), [one.kind for one in HealthMonitor(driver.engine, now).troubles]

    driver.environment = NodeEnvironment(now, disk)
    driver.on_executed = lambda block: executed.extend(block.receipts)
    await driver._perform(driver.engine.start())
    async with trio.open_nursery() as nursery:
        for task in (driver._ring, driver._flush_in_background, driver._turns):
            nursery.start_soon(task)
        async with driver.state_writes:
            with capture_logs() as lines:
                assert await submit(range(1, 9)) == [None] * 5 + [Code.E_BUSY] * 3
            assert [line["transactions"] for line in lines if line["event"] == "state_flush_late"] == [5]
            assert condition() == (False, ["disk_slow"])
            unverified = []
            driver.submit(Submission([put(6)], unverified.extend))
            assert [refusal.code for refusal in unverified] == [Code.E_BUSY]
        await trio.sleep(1)
        assert await submit(range(6, 9)) == [None] * 3
        assert condition() == (True, [])
        nursery.cancel_scope.cancel()
    assert [one.receipt.code for one in executed] == [Code.OK] * 8
