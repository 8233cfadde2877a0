"""Workloads, which a user of the simulator writes: what the clients submit, and what must be true of the state."""

from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING

from p2pledger.execution.contract import Application, Rulebook
from p2pledger.primitives.codec import Record
from p2pledger.sim.application import Put, RegisterApplication

if TYPE_CHECKING:
    from p2pledger.sim.world import World
    from p2pledger.state.view import StateView


class Workload:
    """The clients' behaviour in one run. Override `operations`, and override `check` to test your contract's
    invariants.
    """

    def __init__(self, application: Application, later: Sequence[Application] = ()) -> None:
        """Create a workload. `later` holds the applications for protocol versions 2 and up; by default, the
        same one.
        """
        self.application = application
        self.rulebook: Rulebook = dict(enumerate((application, *(later or (application,))), 1))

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


class Registers(Workload):
    """The default workload: members set registers, and the contract refuses every ninth transaction."""

    def __init__(self) -> None:
        super().__init__(RegisterApplication(), [RegisterApplication(2)])

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        return [Put(b"k%d" % random.randrange(7), b"refuse" if round_ % 9 == 0 else b"x")]
