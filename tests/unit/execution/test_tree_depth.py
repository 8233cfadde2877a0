"""The depth of the state tree follows a chain parameter, a few buckets in each block."""

from p2pledger.chain.genesis import ExtendedParameters
from p2pledger.execution.governance import ProposeParameters
from p2pledger.execution.tree_depth import step_for
from p2pledger.health.protocol_versions import three
from p2pledger.primitives.errors import Code
from p2pledger.state.tree_shape import BUCKETS, SHAPE_KEY, TreeShape
from tests.support.ledger.ledger import key
from tests.support.ledger.members import Members
from tests.unit.execution.test_extended_parameters import QUICK, adopt


def test_nothing_changes_until_the_vote_takes_effect_and_then_each_block_takes_a_step() -> None:
    members = Members("Berg", parameters=QUICK, rules=3)
    deeper = ExtendedParameters(tree_depth=8, tree_step=100_000)
    assert members.submit(key("Berg"), ProposeParameters(deeper)) == Code.OK
    assert members.state.get(SHAPE_KEY) is None
    adopt(members)
    shapes = []
    while three.RULES.is_migrating(members.state):
        members.run(members.signed(key("Berg"), ProposeParameters(deeper)))
        shapes.append(TreeShape.from_bytes(members.state.get(SHAPE_KEY)))
    assert shapes == [TreeShape(6, 8, 100_000), TreeShape(6, 8, 200_000), TreeShape(8, 8)]


def test_a_chain_can_start_deep_and_never_becomes_shallower() -> None:
    members = Members("Berg", parameters=ExtendedParameters(tree_depth=8), rules=3)
    assert members.state.get(SHAPE_KEY) == TreeShape(8, 8).to_bytes()
    for depth in (6, 7, 10):
        assert members.submit(key("Berg"), ProposeParameters(ExtendedParameters(tree_depth=depth))) == Code.E_FORMAT


def test_the_step_shrinks_as_the_state_grows() -> None:
    assert [step_for(keys) for keys in (0, 10**6, 10**8, 10**10)] == [BUCKETS, 262, ExtendedParameters().tree_step, 1]
