"""Every honest node ends with every log line, through expiry, packing, crashes, state sync and lying peers."""

import pytest
from msgspec.structs import replace

from p2pledger.engine import executor
from p2pledger.engine.lines import copies, packing, store
from p2pledger.engine.messages import ChunksReply, LinesReply, parse_message
from p2pledger.health import state_keys
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.sim import InvariantBroken
from p2pledger.sim.adversaries import Adversary
from p2pledger.sim.clinic import KEPT_MS, Clinic
from p2pledger.sim.faults import Faults
from p2pledger.sim.world import World
from tests.simulation.observed import ObservedWorld
from tests.simulation.sampling import one_in
from tests.simulation.test_transfers import AWAY, PARAMETERS, prune

pytestmark = pytest.mark.slow


def flipped(data: bytes) -> bytes:
    return data and data[:-2] + bytes([data[-2] ^ 1]) + data[-1:]


class LineForger(Adversary):
    """Alters or leaves out lines of each chunk that it sends."""

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        message = parse_message(body)
        if isinstance(message, ChunksReply):
            self.acts()
            chunks = [
                replace(one, pack=flipped(one.pack), lines=tuple((at, flipped(line)) for at, line in one.lines))
                for one in message.copies.chunks
            ]
            return [encode(replace(message, copies=replace(message.copies, chunks=tuple(chunks))))]
        if not isinstance(message, LinesReply):
            return [body]
        self.acts()
        chunks = []
        for chunk in message.chunks:
            altered = (flipped(chunk.lines[0]), *chunk.lines[1:])
            chunks.append(replace(chunk, lines=self.chance.choice([altered, chunk.lines[1:] or altered])))
        return [encode(LinesReply(tuple(chunks)))]


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Short logs take as many steps as long ones."""
    for module in (store, packing):
        monkeypatch.setattr(module, "LOG_CHUNK_LINES", 3)
    monkeypatch.setattr(packing, "STEP_LINES", 2)
    monkeypatch.setattr(limits, "LOG_COPY_LINES", 2)


def work(world: World, rounds: range) -> None:
    for round_ in rounds:
        world.workload.submit(world, round_)
        world.run_until(world.now + 100)


def returns_after_a_pruning(world: World, away: int, crash: float) -> None:
    """One node misses a week, so that it has to take the state and then the lines from the others."""
    work(world, range(30))
    world.crash(away)
    work(world, range(30, 90))
    world.pass_time(2 * KEPT_MS)
    work(world, range(90, 105))
    prune(world, away)
    world.restart(away)
    world.faults = Faults(crash=crash)
    work(world, range(105, 135))
    world.heal()
    world.run_until(world.now + 30_000)
    world.check_lines()
    assert world.nodes[away].has_synced_state


@pytest.mark.parametrize("seed", one_in(8, range(8)))
def test_a_validator_fetches_its_lines_despite_crashes_and_a_liar(seed: int) -> None:
    world = World(seed, parameters=PARAMETERS, workload=Clinic(), adversaries={1: LineForger()})
    returns_after_a_pruning(world, AWAY, crash=0.001)
    for node in (world.nodes[0], world.nodes[AWAY]):
        assert node.engine is not None
        own = node.engine.executor
        lines = list(own.with_lines(own.state).scan(state_keys.LOG_LINE))
        assert len(list(own.state.scan(state_keys.ACCESS))) < len(lines), "old accesses have expired"
        assert list(own.line_rows.scan(store.PACK)) and not list(own.state.scan(state_keys.LOG_LINE))


@pytest.mark.long
def test_an_observer_fetches_its_lines() -> None:
    returns_after_a_pruning(ObservedWorld(1, parameters=PARAMETERS, workload=Clinic(), candidates=1), 4, crash=0)


def test_a_node_repairs_a_damaged_line_store_from_its_peers() -> None:
    world = World(1, parameters=PARAMETERS, workload=Clinic())
    work(world, range(50))
    world.crash(AWAY)
    node = world.nodes[AWAY]
    with node.state.snapshot() as snapshot:
        damaged = {key: value[::-1] for key, value in snapshot.lines.scan(state_keys.LOG_LINE)}
    node.state.write_lines(damaged)
    node.has_synced_state = True  # Tell the checker that it may lack lines for a while.
    world.restart(AWAY)
    work(world, range(50, 55))
    world.check_lines()
    assert damaged and world.observer.reached["lines written"]


def test_the_simulator_notices_a_flush_without_its_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executor, "loose_rows", lambda _: {})
    with pytest.raises(InvariantBroken, match="lacks line"):
        work(World(1, parameters=PARAMETERS, workload=Clinic()), range(90))


@pytest.mark.long
def test_the_simulator_notices_a_node_that_believes_its_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    def believes(_filler, gap, chunk, lines, _vouched, taken):
        first = max(gap.first, store.chunk_start(chunk.last))
        if gap.last not in lines or first not in lines:
            return [gap]
        taken |= {number: line for number, line in lines.items() if first <= number <= gap.last}
        return [replace(gap, last=first - 1)] if first > gap.first else []

    monkeypatch.setattr(copies.GapFiller, "_verify", believes)
    world = World(0, parameters=PARAMETERS, workload=Clinic(), adversaries={1: LineForger()})
    with pytest.raises(InvariantBroken, match=r"I14: node \d has a wrong line"):
        returns_after_a_pruning(world, AWAY, crash=0)
