"""Workloads, which a user of the simulator writes: what the clients submit, and what must be true of the state."""

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, TypeAlias

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import OrganisationKind, Parameters
from p2pledger.execution.contract import Application, Rulebook
from p2pledger.node.application import load_object
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.application import Put, RegisterApplication
from p2pledger.sim.notation import Notation

if TYPE_CHECKING:
    from p2pledger.sim.history import History, Request
    from p2pledger.sim.world import World
    from p2pledger.state.view import StateView

CallCounts: TypeAlias = Counter[tuple[str, str, str]]
"""How many calls there were of each action, by result ("accepted", "refused" or "faulted") and by reason."""
EXTRA_ROUNDS_MAX = 200
"""The most rounds that a workload gets in the healed world, if `needs_more_rounds` asks for them."""


class Workload:
    """The clients' behaviour in one run. Override `operations`, and test your contract with `check` and
    `check_history`.
    """

    first_rules: int | None = None
    """The protocol version with which this workload's worlds start, unless the plan names one. None is the newest."""
    setup_heights = 0
    """The number of blocks that this workload needs to get going. Its runs have faults for that much longer."""
    is_modelled = False
    """Whether the checker's model of consents knows all its operations. An unjudged request then fails a run."""
    founder_kinds: Sequence[OrganisationKind] = ()
    """The kinds of the first founding members. The others are hospitals."""
    report_notation = Notation()
    """How reports and event logs write this workload's operations and state. It is read once, before `begin`."""

    def __init__(self, application: Application, later: Sequence[Application] = ()) -> None:
        """Create a workload. `later` holds the applications for protocol versions 2 and up. The last one
        given also serves all later versions. Such a workload tests upgrades, so its worlds start with version 1.

        The nodes never run these objects: each start of each node gets its own deep copy.
        """
        self.application = application
        if later and self.first_rules is None:
            self.first_rules = 1
        given = (application, *later)
        versions = range(1, max(PROTOCOL_VERSION, len(given)) + 1)
        self.rulebook: Rulebook = {version: given[min(version, len(given)) - 1] for version in versions}

    def chain_parameters(self, drawn: Parameters) -> Parameters:
        """Return the chain's parameters, given those of the plan. Override it if the workload needs certain values."""
        return drawn

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        """Return the operations of a transaction that any founding member may send. Use only `random` for
        randomness.
        """
        raise AssertionError(f"{type(self).__name__} must override `operations` to say what clients submit")

    def begin(self, world: "World") -> None:
        """Set up the workload. Called once, after all nodes have started."""

    def prepare_chain(self, world: "World") -> None:
        """Commit what a script or generated steps rely on. Called after `begin`, before such a plan and its faults."""

    def check_reached(self, history: "History", *, may_be_lost: bool) -> None:
        """Raise AssertionError if a script or generated steps have tested nothing. Called once, after healing.

        `may_be_lost` says that the plan is generated or has rounds too, so that faults may swallow what it submits.
        """

    def crashed(self, world: "World", index: int) -> None:
        """React to a node's crash."""

    def submit(self, world: "World", round_: int) -> None:
        """Submit one round of transactions while faults are active. By default, a random member submits to its node."""
        world.submit_operations(world.random.choice(world.seated), self.operations(world.random, round_))

    def check(self, state: "StateView") -> None:
        """Raise AssertionError if the state is invalid. Called after every block on every honest node."""

    def check_history(self, history: "History") -> None:
        """Raise AssertionError if clients got wrong answers. Called once, after the world has healed."""

    def check_receipt(self, request: "Request", state: "StateView") -> None:
        """Raise AssertionError if a request must not end as it did. Called once for each receipt, after its block."""

    def needs_more_rounds(self, history: "History") -> bool:
        """Return whether `submit` should go on in the healed world, because the faults left too much undone."""
        return False

    def check_coverage(self, history: "History") -> None:
        """Raise AssertionError if the run has tested too little. Called once, after the rounds in the healed world."""

    def call_counts(self) -> CallCounts:
        """Return the counts of this run's calls to deployed contracts, for its summary."""
        return Counter()


def first_rules_of(workload: Workload) -> int:
    """Return the protocol version with which a workload's worlds start, unless the plan names one.

    That is the newest, except for the health application, whose contracts each belong to one version. A variant of the
    health application starts with version 1 unless the workload sets `first_rules`.
    """
    # A real node with its own application imports this module, and must not load the health application.
    from p2pledger.health.application import HealthApplication
    from p2pledger.health.protocol_versions import KNOWN

    if workload.first_rules is not None:
        return workload.first_rules
    if isinstance(workload.application, HealthApplication):
        return next((version for version, health in KNOWN.items() if health is workload.application), 1)
    return min(PROTOCOL_VERSION, max(workload.rulebook))


def runs_health(workload: Workload, rules: int) -> bool:
    """Return whether a workload runs the health application that nodes have for this protocol version."""
    from p2pledger.health.protocol_versions import KNOWN

    return type(workload.rulebook.get(rules)) is type(KNOWN.get(rules))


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

    first_rules = PROTOCOL_VERSION

    def __init__(self) -> None:
        super().__init__(
            RegisterApplication(), [RegisterApplication(rules) for rules in range(2, PROTOCOL_VERSION + 1)]
        )

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        return [Put(b"k%d" % random.randrange(7), b"refuse" if round_ % 9 == 0 else b"x")]
