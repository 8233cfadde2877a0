"""Workloads, which a user of the simulator writes: what the clients submit, and what must be true of the state."""

from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.execution.contract import Application, Rulebook
from p2pledger.node.application import load_object
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.application import Put, RegisterApplication

if TYPE_CHECKING:
    from p2pledger.sim.world import World
    from p2pledger.state.view import StateView


class Workload:
    """The clients' behaviour in one run. Override `operations`, and override `check` to test your contract's
    invariants.
    """

    def __init__(self, application: Application, later: Sequence[Application] = ()) -> None:
        """Create a workload. `later` holds the applications for protocol versions 2 and up. The last one
        given also serves all later versions.
        """
        self.application = application
        given = (application, *later)
        versions = range(1, max(PROTOCOL_VERSION, len(given)) + 1)
        self.rulebook: Rulebook = {version: given[min(version, len(given)) - 1] for version in versions}

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        """Return the operations of a transaction that any founding member may send. Use only `random` for
        randomness.
        """
        raise AssertionError(f"{type(self).__name__} must override `operations` to say what clients submit")

    def begin(self, world: "World") -> None:
        """Set up the workload. Called once, after all nodes have started."""

    def crashed(self, world: "World", index: int) -> None:
        """React to a node's crash."""

    def submit(self, world: "World", round_: int) -> None:
        """Submit one round of transactions while faults are active. By default, a random member submits to its node."""
        world.submit_operations(world.random.choice(world.seated), self.operations(world.random, round_))

    def check(self, state: "StateView") -> None:
        """Raise AssertionError if the state is invalid. Called after every block on every honest node."""


def load_workload(reference: str, folder: Path = Path()) -> Workload:
    """Load the workload `module:NAME` or `path/to/file.py:NAME`. Raise InvalidInput if that fails.

    NAME is a workload, or a class or function that returns one when it is called without arguments.
    """
    found = load_object(reference, folder)
    if not isinstance(found, Workload):
        raise InvalidInput(f"{reference!r} is a {type(found).__name__}, not a p2pledger.sim.Workload")
    return found


class Registers(Workload):
    """The default workload: members set registers, and the contract refuses every ninth transaction."""

    def __init__(self) -> None:
        super().__init__(
            RegisterApplication(), [RegisterApplication(rules) for rules in range(2, PROTOCOL_VERSION + 1)]
        )

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        return [Put(b"k%d" % random.randrange(7), b"refuse" if round_ % 9 == 0 else b"x")]
