"""A recovery that continues a chain of protocol version 3 with version 4 converts the state as an upgrade does."""

from msgspec.structs import replace

from p2pledger.execution.chain_recovery import take_over
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.policies import named_purposes
from p2pledger.primitives.errors import Code
from p2pledger.rules import four
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.unit.execution.ledger import founding_of, id16
from tests.unit.execution.test_chain_recovery import CONTINUED
from tests.unit.health.enrolled import ANN, ANN_KEY
from tests.unit.health.policy_world import ALWAYS, Governed
from tests.unit.health.world import FOREVER_MS


def test_the_new_chain_enforces_restrictions_and_marks_the_older_policies():
    world = Governed()
    world.policy("rule", ALWAYS)
    founding = founding_of(["Berg", "Tal", "See", "Wald"], world.founding.parameters, 4)
    continued = replace(CONTINUED, tip=replace(CONTINUED.tip, version=3))
    rows = take_over(four.RULES, founding, continued, list(world.state.scan(b"")))
    world.state, world.application = Overlay(NOTHING), four.RULES
    world.state.apply(rows)
    assert named_purposes.is_literal("rule", world.deployment("rule").program, world.state)
    assert world.code() == Code.OK
    assert world.submit(ANN_KEY, Restrict(id16("all"), ANN, "patient", 0, FOREVER_MS)) == Code.OK
    assert world.code() == Code.E_OBJECTION
