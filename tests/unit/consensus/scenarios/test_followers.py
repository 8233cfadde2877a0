"""P18 from outside: who knows nothing but the genesis believes what a running chain's later members have signed."""

import pytest

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import Parameters
from p2pledger.consensus.anchor import Anchor, check_anchor
from p2pledger.consensus.epoch_change import follow
from p2pledger.engine.catchup import passages
from p2pledger.primitives.ids import Height
from p2pledger.sim.members import adopt
from p2pledger.sim.world import World

pytestmark = pytest.mark.slow

PARAMETERS = Parameters(window=2, timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=5)


def test_every_certified_block_is_believed_by_the_members_of_its_epoch() -> None:
    """Four founders, of whom one stays, then none: passages come from a node's own ledger."""
    world = World(1, candidates=4, parameters=PARAMETERS)
    for members in ((0, 4, 5, 6), (4, 5, 6, 7)):
        adopt(world, members, by=0)
        for _ in range(15):
            world.submit(4 if members[0] else 0)
            world.run_until(world.now + 50)
    ledger = world.nodes[5].ledger
    charters = EpochConfigs(world.consortium.founding)
    follow(passages(ledger), charters)
    assert charters.newest.epoch == 2
    blocks = [block for height in range(1, ledger.tip() + 1) if (block := ledger.block(Height(height))) is not None]
    certified = [block for block in blocks if block.certificate is not None]
    assert {block.header.epoch for block in certified} == {0, 1, 2}
    for block in certified:
        assert block.certificate is not None
        assert check_anchor(Anchor((block.header,), block.certificate), charters) == block.header
