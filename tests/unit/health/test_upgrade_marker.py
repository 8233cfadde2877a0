"""How a chain leaves protocol version 1 (docs/reference/versions.md, A1)."""

from hashlib import sha256

from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfigs, NextEpochConfig
from p2pledger.health import upgrade
from p2pledger.health.pruning import Prune
from p2pledger.primitives.errors import Code
from p2pledger.primitives.limits import PRUNE_DISTANCE_HEIGHTS
from tests.support.health.world import BERG, SEE, TAL, World
from tests.support.ledger.ledger import id16, key


class Upgrading(World):
    """A chain of version 1 that is also its own `LedgerHistory`."""

    def __init__(self):
        super().__init__()
        self.height = PRUNE_DISTANCE_HEIGHTS + 10
        self.charter = EpochConfigs(self.founding).known[0]
        self.marker = upgrade.marker(self.chain, 2)
        self._signers = {}

    def approve(self, operation, *nodes):
        """Have a majority approve a pruning that these members' nodes sign too, and return its height."""
        cosigners = [TAL, SEE, *(key(f"node of {name}") for name in nodes)]
        assert self.submit(BERG, operation, cosigners=cosigners) == Code.OK
        self._signers[self.height] = [one.public for one in (BERG, *cosigners)]
        return self.height

    def signers(self, height, transaction):
        return self._signers[height]


def test_the_marker_is_a_pruning_that_names_the_chain_and_the_version():
    chain = bytes(range(32))
    upgrade.marker.cache_clear()
    assert upgrade.marker(chain, 2) == Prune(1, (127,), sha256(b"p2pl/rules" + chain + b"\x02").digest()[:16])


def test_version_2_begins_two_windows_after_a_quorum_of_nodes_has_signed():
    world = Upgrading()
    world.approve(world.marker, "Berg", "Tal")
    world.approve(world.marker, "Berg")
    assert upgrade.next_charter(world.state, world) is None
    present = world.charter
    first = world.approve(world.marker, "See") + 2 * present.parameters.window + 1
    expected = NextEpochConfig(2, 1, first, present.validators.members, present.parameters)
    assert upgrade.next_charter(world.state, world) == expected
    world.approve(world.marker, "Wald")
    assert upgrade.next_charter(world.state, world) == expected


def test_signatures_under_any_other_pruning_do_not_count():
    world = Upgrading()
    for changes in ({"horizon": 2}, {"kinds": (2,)}, {"subject": id16("other")}):
        world.approve(replace(world.marker, **changes), "Berg", "Tal", "See")
    assert upgrade.next_charter(world.state, world) is None


def test_the_blocks_with_markers_are_kept():
    world = Upgrading()
    first, _, last = (world.approve(one) for one in (world.marker, Prune(1, (2,), None), world.marker))
    assert upgrade.quoted(world.state) == {first, last}
