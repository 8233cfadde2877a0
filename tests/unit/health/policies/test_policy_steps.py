"""From protocol version 4 on, the steps of policies and conditions count towards the block's budget."""

from itertools import count

import pytest

from p2pledger.chain.batch import batch_id, parse_batch, seal
from p2pledger.chain.transaction import parse
from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from p2pledger.engine.gossip import BatchPool, PooledBatch
from p2pledger.engine.proposals import select
from p2pledger.execution.steps import count_fitting, steps_by_state
from p2pledger.health.access import quotas
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.deployed.changes import Close, Retire
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives.errors import Code
from p2pledger.primitives.limits import BLOCK_STEPS_MAX
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN
from tests.support.health.policy_world import ALWAYS, NEVER, Governed
from tests.support.health.world import DOCTOR, FOREVER_MS, NURSE, TAL
from tests.support.ledger.ledger import hash32, id16
from tests.unit.engine.test_proposals import CONSORTIUM, windows
from tests.unit.health.consent.test_restrictions import upgraded

HEAVY = """
@admits
def first(access: Access) -> None:
    for role in access.roles:
        x = role in access.roles and role in access.roles and role in access.roles
@holds
def second(access: Access) -> None:
    for role in access.roles:
        x = role in access.roles and access.records > 0
"""
NUMBERS = count()


def steps_in(source):
    return sum(hook.steps for hook in check(translate(source)).hooks.values())


FITTING = BLOCK_STEPS_MAX // steps_in(HEAVY)


def access(world, reader=NURSE, cosigners=(), **changes):
    organisation = id16("Tal" if reader is DOCTOR else "Berg")
    asked = {"pid": ANN, "organisation": organisation, "basis": None, "actor_opening": None} | changes
    return world.signed(reader, world.request(f"s{next(NUMBERS)}", reader, **asked), cosigners=cosigners)


def price(world, **changes):
    return steps_by_state(world.application, [parse(access(world, **changes))], world.state)


def test_policies_cost_nothing_before_version_4_and_twice_until_their_next_version():
    world = Governed()
    world.policy("rule", HEAVY)
    assert price(world) == 0
    assert price(upgraded(world)) == price(world, purpose="PATRQT") == 2 * steps_in(HEAVY)
    world.policy("rule", ALWAYS)
    world.policy("other", NEVER)
    assert price(world) == price(world, pid=id16("nobody")) == steps_in(ALWAYS) + steps_in(NEVER)


def test_conditions_cost_as_often_as_they_can_be_tried():
    world, heavy, light = upgraded(Governed()), steps_in(HEAVY), steps_in(NEVER)
    world.template("heavy", HEAVY)
    world.template("light", NEVER)
    assert price(world) == 0
    assert world.grant_if("first", "heavy") == Code.OK
    assert (price(world), price(world, pid=TWIN)) == (heavy, 0)
    restriction = Restrict(id16("restriction"), ANN, "patient", 0, FOREVER_MS, condition=Condition("light"))
    assert world.submit(ANN_KEY, restriction) == Code.OK
    assert price(world) == heavy + 2 * light
    assert [world.grant_if(name, "heavy") for name in "abcd"] == [Code.OK] * 4
    world.adopt("heavy", Close())
    assert price(world) == price(world.merged(), pid=TWIN) == 4 * (heavy + light)
    world.adopt("light", Retire())
    assert world.submit(ANN_KEY, *(ConsentRevoke(id16(name), "withdrawn") for name in "abcd")) == Code.OK
    assert price(world) == heavy


@pytest.mark.slow
def test_an_overfilled_block_turns_away_accesses_but_not_emergencies_or_patients():
    world = upgraded(Governed())
    world.policy("rule", HEAVY)
    accesses = [access(world) for _ in range(FITTING + 2)]
    emergency = access(world, DOCTOR, [TAL], purpose="BTG", reason_commit=hash32("reason"))
    effects = world.run(*accesses, emergency, access(world, ANN_KEY, purpose="PATRQT"))
    assert [one.receipt.code for one in effects.receipts] == [Code.OK] * FITTING + [Code.E_BUSY] * 2 + [Code.OK] * 2
    assert quotas.refusals_of(NURSE.public, world.now_ms, world.state).count == 0
    assert world.code() == Code.OK


def test_correct_nodes_fill_batches_and_blocks_so_that_no_access_fails():
    world, pool = upgraded(Governed()), BatchPool()
    waiting = [parse(access(world))] * (FITTING + 1)
    assert count_fitting(world.application, waiting, world.state) == FITTING + 1
    world.policy("rule", HEAVY)
    assert count_fitting(world.application, waiting, world.state) == FITTING
    for sequence, part in enumerate((waiting[2:], waiting[:1], waiting[:1]), 1):
        data = seal(world.chain, CONSORTIUM.nodes[0], sequence, [one.data for one in part])
        assert pool.add(PooledBatch(batch_id(data), parse_batch(data), part, data, 0))
    assert select(pool, windows(), application=world.application, state=world.state).transactions == FITTING


def test_only_emergencies_and_a_patients_own_requests_are_free():
    world = upgraded(Governed())
    world.policy("rule", ALWAYS)
    assert price(world, purpose="BTG") == price(world, reader=ANN_KEY, purpose="PATRQT") == 0
    assert price(world, reader=ANN_KEY) == price(world, purpose="PATRQT", pid=id16("nobody")) == steps_in(ALWAYS)


def test_the_costliest_conditions_count_on_top_of_the_policies():
    world = upgraded(Governed())
    world.policy("rule", ALWAYS)
    world.template("heavy", HEAVY)
    world.template("light", NEVER)
    assert {world.grant_if(name, "light") for name in "abcd"} == {world.grant_if("last", "heavy")} == {Code.OK}
    assert price(world) == steps_in(ALWAYS) + steps_in(HEAVY) + 3 * steps_in(NEVER)
