"""Proposals about deployments: their numbers, their cost, their votes and their exact deadlines."""

import pytest

from p2pledger.contracts.parser import translate
from p2pledger.contracts.tree import count_nodes
from p2pledger.execution.governance import CastVote, Periods, Ready
from p2pledger.health.deployed import catalogue, keys
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.deployed.proposals import ContractPropose, open_numbers, open_proposals
from p2pledger.health.protocol_versions import three
from p2pledger.primitives.errors import Code
from tests.support.health.deployed_world import Chain
from tests.support.health.world import BERG, DAY_MS, SEE, TAL
from tests.support.ledger.ledger import Ledger, founding_of, id16, key

CONTRACT = Deploy("contract", translate("@action\ndef act(call: Call) -> None: return"), 0)
NODE = key("node of Tal")


@pytest.fixture
def chain():
    made = Chain()
    made.application = three.rules_with(Periods())
    return made


def test_a_proposal_costs_20000_steps_and_80_for_each_node():
    assert ContractPropose("a", CONTRACT).cost() == 20_000 + 80 * count_nodes(CONTRACT.program) > 20_000


def test_members_may_propose_the_same_and_the_proposals_are_numbered_in_turn(chain):
    assert [chain.propose("a", CONTRACT, member) for member in (BERG, TAL)] == [1, 2]
    assert [name for name, _ in chain.state.scan(keys.PROPOSAL)] == [b"\xc4" + bytes(7) + end for end in (b"\1", b"\2")]


def test_a_proposer_who_agrees_again_does_not_withdraw(chain):
    number = chain.propose("a", CONTRACT)
    assert chain.submit(BERG, CastVote(number, True)) == Code.E_DUP and open_numbers(chain.state) == (number,)


@pytest.mark.parametrize(
    ("late_ms", "vote", "again"), [(0, Code.OK, Code.E_DUP), (1, Code.E_EXPIRED, Code.OK)], ids=["open", "lapsed"]
)
def test_a_proposal_without_a_quorum_is_open_for_14_days(chain, late_ms, vote, again):
    time_ms = chain.now_ms + 14 * DAY_MS + late_ms
    number = chain.propose("a", CONTRACT)
    for sender, operation, code in ((TAL, CastVote(number, True), vote), (BERG, ContractPropose("a", CONTRACT), again)):
        chain.now_ms = time_ms
        assert chain.submit(sender, operation) == code


@pytest.mark.parametrize(
    ("after_ms", "code"),
    [(DAY_MS - 1, Code.E_NOT_YET), (DAY_MS, Code.OK), (8 * DAY_MS, Code.OK), (8 * DAY_MS + 1, Code.E_EXPIRED)],
)
def test_an_agreed_proposal_can_be_adopted_for_a_week_after_a_days_notice(chain, after_ms, code):
    number = chain.propose("a", CONTRACT)
    assert chain.submit(TAL, CastVote(number, True)) == Code.OK
    agreed_ms = chain.now_ms
    assert chain.submit(SEE, CastVote(number, True)) == Code.OK
    chain.now_ms = agreed_ms + after_ms
    assert chain.submit(NODE, Ready(number)) == code
    assert catalogue.names(chain.state) == (("a",) if code == Code.OK else ())


def test_votes_are_stored_in_sorted_order_so_that_all_nodes_have_the_same_bytes():
    """There are so many voters that a set of them is practically never in order by chance."""
    names = [f"Member {number}" for number in range(20)]
    ledger = Ledger(three.RULES, founding_of(names, rules=3))
    assert ledger.submit(key(names[0]), ContractPropose("a", CONTRACT)) == Code.OK
    ledger.run(*(ledger.signed(key(name), CastVote(1, name in names[:10])) for name in names[1:]))
    (proposal,) = open_proposals(ledger.state)
    assert list(proposal.agree) == sorted(map(id16, names[:10]))
    assert list(proposal.against) == sorted(map(id16, names[10:]))
