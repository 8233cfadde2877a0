"""A chain, and what its people hand to each other: of this the samples are made, the same in every run."""

from functools import cache
from io import BytesIO

from p2pledger.chain.genesis import Parameters, VerifiedGenesis
from p2pledger.client.export import export_from_reply, write_export, write_line
from p2pledger.node.maintenance import snapshot
from p2pledger.primitives.errors import Code
from p2pledger.sim.world import World
from tests.support.client.chain import Chain
from tests.support.health.world import PID

HEIGHTS = 7


@cache
def asked_chain() -> Chain:
    """A physician has asked for a patient's records, and was allowed and denied."""
    made = Chain()
    assert made.grant() == Code.OK
    assert made.ask("first") == Code.OK
    assert made.ask("second", purpose="HRESCH") == Code.E_PURPOSE
    made.tick()
    return made


@cache
def log_export() -> bytes:
    """The patient's access log as a file."""
    return write_export(export_from_reply(asked_chain().log_reply(PID), asked_chain().founding), asked_chain().chain)


@cache
def line_export() -> bytes:
    """One line of it."""
    made = asked_chain()
    reply = made.line_reply(PID, 1)
    return write_line(made.founding, PID, 1, reply.line, reply.evidence)


@cache
def simulated() -> tuple[VerifiedGenesis, bytes]:
    """A short chain of several nodes, and a snapshot of one."""
    world = World(1, n=4, parameters=Parameters(checkpoint_interval=2, heartbeat_ms=100))
    while min(world.heights()) < HEIGHTS:
        world.submit(0)
        world.run_until(world.now + 200)
    founding, node, target = world.consortium.founding, world.nodes[0], BytesIO()
    with node.state.snapshot() as state:
        snapshot.write(founding, node.ledger, state, target)  # type: ignore[arg-type]
    return founding, target.getvalue()
