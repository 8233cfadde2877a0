"""How the members' votes on rules for proxies are counted and kept."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.consent.proxy_rules import (
    ConfidentialAge,
    NoConfidentialAge,
    OpenVote,
    PolicyBinding,
    ProxyRules,
    ProxyRuleVote,
    rules_of,
)
from p2pledger.health.deployed.changes import Retire
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.identity.organisation_proposals import OrganisationPropose
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.policy_world import ALWAYS, Governed
from tests.support.health.world import BERG, DAY_MS, SEE, TAL, World
from tests.support.ledger.ledger import id16
from tests.unit.health.consent.test_restrictions import upgraded

FOURTEEN, BINDING = ConfidentialAge(14, 18), PolicyBinding("always", True)


@pytest.fixture
def world():
    world = upgraded(Governed())
    world.policy("always", ALWAYS)
    return world


def adopts(world, member, rule):
    (voted,) = world.events(member, ProxyRuleVote(rule))
    return voted.is_adopted


def test_a_vote_counts_for_14_days():
    rules = ProxyRules(votes=(OpenVote(id16("Berg"), FOURTEEN, 0),))
    assert [len(rules.open_votes(at)) for at in (14 * DAY_MS, 14 * DAY_MS + 1)] == [1, 0]


def test_the_policies_that_bind_proxies_are_kept_sorted():
    assert ProxyRules(binding=("a", "c")).adopting(PolicyBinding("b", True)).binding == ("a", "b", "c")


def test_a_vote_on_one_question_leaves_those_on_others_alone(world):
    adopted = [adopts(world, member, rule) for member in (BERG, TAL, SEE) for rule in (FOURTEEN, BINDING)]
    assert adopted == [False] * 4 + [True] * 2
    assert rules_of(world.state) == ProxyRules(FOURTEEN, ("always",))


def test_a_retired_policy_is_forgotten_at_the_next_vote(world):
    assert [adopts(world, member, BINDING) for member in (BERG, TAL, SEE)] == [False, False, True]
    world.adopt("always", Retire())
    assert not adopts(world, BERG, FOURTEEN)
    assert rules_of(world.state).binding == ()


def test_only_active_organisations_count_towards_the_majority():
    world, suspend = World(rules=4), OrganisationPropose(OrganisationSuspend(id16("Wald")))
    assert {world.submit(member, suspend) for member in (BERG, TAL)} == {Code.OK}
    assert [adopts(world, member, FOURTEEN) for member in (BERG, TAL)] == [False, True]


def test_withdrawing_a_vote_adopts_nothing_whatever_the_others_have_voted_for():
    world = World(rules=4)
    others = tuple(OpenVote(id16(name), NoConfidentialAge(), world.now_ms) for name in ("Tal", "See", "Wald"))
    votes = (OpenVote(id16("Berg"), FOURTEEN, world.now_ms), *others)
    world.state.apply({state_keys.PROXY_RULES: encode(ProxyRules(votes=votes))})
    assert not adopts(world, BERG, NoConfidentialAge())
    assert rules_of(world.state).votes == others


def test_the_open_votes_must_fit_into_one_state_value(monkeypatch):
    world = World(rules=4)
    votes = tuple(OpenVote(id16(f"{n}"), PolicyBinding(f"policy-{n}", True), world.now_ms) for n in range(30))
    world.state.apply({state_keys.PROXY_RULES: encode(ProxyRules(votes=votes))})
    size = len(encode(ProxyRules(votes=(*votes, OpenVote(id16("Berg"), FOURTEEN, world.now_ms)))))
    for room, code in ((size - 1, Code.E_QUOTA), (size, Code.OK)):
        monkeypatch.setattr(limits, "STATE_VALUE_BYTES_MAX", room)
        assert world.submit(BERG, ProxyRuleVote(FOURTEEN)) == code
