"""Members change their charter only as the rules of docs/protocol.md say (G1 to G5)."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters, sign_card
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.execution import governance, proposals
from p2pledger.execution.governance import CastVote, Propose, lapsed_candidates
from p2pledger.execution.proposals import Change, ParametersChange, RulesChange, SeatsChange
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.protocol_versions import two
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Height, NodeId
from tests.support.attack import Without
from tests.support.ledger.ledger import hash32, id16, key
from tests.support.ledger.members import NAMES, Members, admission, new_key, newcomer, removal, validator

SLOWER = ParametersChange(Parameters(timeout_ms=2_000))


@pytest.fixture
def four() -> Members:
    return Members(*NAMES[:4])


def agree(members: Members, *names: str) -> None:
    for name in names:
        assert members.vote(name) == Code.OK


def are_ready(members: Members, *names: str) -> None:
    for name in names:
        assert members.ready(name) == Code.OK


def names_in(members: Members) -> set[str]:
    """Who has a seat under what was adopted last."""
    charter = members.adopted or members.present
    return {name for name in NAMES for seat in charter.validators if seat.organisation == id16(name)}


# What it takes


def test_another_s_seat_is_taken_by_q_at_once(four: Members) -> None:
    """Three of four agree, two of the three that are left are ready, and the change is 2W + 1 heights away."""
    assert four.propose("Berg", removal("Wald")) == Code.OK
    agree(four, "Tal")
    assert four.ready("Berg") == Code.E_STATE
    agree(four, "See")
    are_ready(four, "Berg")
    assert four.adopted is None
    are_ready(four, "Tal")
    assert four.adopted is not None
    assert (four.adopted.epoch, four.adopted.first) == (1, four.height + 2 * four.present.parameters.window + 1)
    assert names_in(four) == {"Berg", "Tal", "See"}
    assert four.vote("See", agrees=False) == Code.E_STATE, "it is decided, not unknown"


@pytest.mark.parametrize("change", [admission("Feld"), SLOWER, RulesChange(2)], ids=["seat", "parameters", "rules"])
def test_everything_else_takes_q_and_a_day(four: Members, change: Change) -> None:
    """Also where all agree at once."""
    assert four.propose("Berg", change) == Code.OK
    agree(four, "Tal", "See")
    noticed = four.proposal().agreed_ms
    assert noticed is not None
    assert four.ready("Berg") == Code.E_NOT_YET
    four.now_ms = noticed + limits.PROPOSAL_NOTICE_MS - 1
    assert four.ready("Berg") == Code.E_NOT_YET
    are_ready(four, "Berg", "Tal", "See")
    if change == admission("Feld"):  # four of five are needed, and the new one among them
        are_ready(four, "Wald")
        assert four.adopted is None
        are_ready(four, "Feld")
    assert four.adopted is not None
    made = proposals.following(change, four.present, four.adopted.first)
    assert four.adopted == made


def test_an_organisation_replaces_its_own_key_alone(four: Members) -> None:
    """Without votes or notice, once a day; nodes of the next set must be ready as ever."""
    assert four.propose("Berg", new_key("Berg")) == Code.OK
    assert four.vote("Tal") == Code.E_STATE
    are_ready(four, "Tal", "See", "Wald")
    assert four.adopted is None, "the new seat itself is not ready"
    assert four.ready("Berg", 2) == Code.OK
    four.enter()
    assert validator("Berg", 2) in {seat.id for seat in four.present.validators}
    assert four.propose("Berg", new_key("Berg", 3)) == Code.E_QUOTA
    four.now_ms += limits.OWN_SEAT_CHANGE_MS
    assert four.propose("Berg", new_key("Berg", 3)) == Code.OK


def test_a_consensus_key_can_change_while_its_node_stays(four: Members) -> None:
    """The node says that it is ready, and the new key signs with it."""
    change = SeatsChange((validator("Berg"),), (newcomer("Berg", 2, node=1),))
    assert four.propose("Berg", change) == Code.OK
    assert four.ready("Berg") == Code.E_COSIGNERS
    assert four.ready("Berg", 2, node=1) == Code.OK


def test_an_organisation_gives_up_its_own_seat_alone(four: Members) -> None:
    """Nobody can be held."""
    assert four.propose("Berg", removal("Berg")) == Code.OK
    assert four.ready("Berg") == Code.E_ROLE
    are_ready(four, "Tal", "See")
    assert names_in(four) == {"Tal", "See", "Wald"}


def test_a_seat_for_somebody_else_is_no_change_of_one_s_own(four: Members) -> None:
    """Whoever gives up its seat cannot pass it on."""
    assert four.propose("Berg", replace(admission("Feld"), leaving=(validator("Berg"),))) == Code.OK
    assert four.proposal().agreed_ms is None
    agree(four, "Tal", "See")
    assert four.proposal().agreed_ms is None, "the one that loses its seat does not count"
    agree(four, "Wald")
    assert four.proposal().agreed_ms is not None


def test_nothing_else_is_decided_until_the_next_epoch_begins(four: Members) -> None:
    """Votes are counted meanwhile, and the next set is asked anew."""
    assert four.propose("Berg", removal("Wald")) == Code.OK
    assert four.propose("Tal", replace(removal("See"))) == Code.OK
    for number, others in ((1, ("Tal", "See")), (2, ("Berg", "Wald"))):
        for name in others:
            assert four.vote(name, number) == Code.OK
    assert [four.ready(name, number=1) for name in ("Berg", "Tal")] == [Code.OK, Code.OK]
    assert four.ready("Berg", number=2) == Code.E_STATE
    four.enter()
    assert four.ready("Berg", number=2) == Code.OK, "two of three agree"
    assert four.ready("Tal", number=2) == Code.OK
    assert names_in(four) == {"Berg", "Tal"}


def test_a_vote_can_be_taken_back_until_the_charter_is_adopted(four: Members) -> None:
    """The notice then begins anew."""
    assert four.propose("Berg", SLOWER) == Code.OK
    agree(four, "Tal", "See")
    first = four.proposal().agreed_ms
    assert four.vote("See", agrees=False) == Code.OK
    assert four.proposal().agreed_ms is None
    agree(four, "See")
    again = four.proposal().agreed_ms
    assert first is not None and again is not None and again > first


def test_a_proposal_is_taken_back_by_whoever_made_it(four: Members) -> None:
    """Its place is free again, and its candidate's node may say nothing more."""
    assert four.propose("Berg", admission("Feld")) == Code.OK
    agree(four, "Tal", "See")
    assert four.ready("Feld") == Code.E_NOT_YET
    assert four.vote("Berg", agrees=False) == Code.OK
    assert four.ready("Feld") == Code.E_ROLE
    assert four.vote("Tal") == Code.E_STATE
    assert four.propose("Berg", admission("Feld")) == Code.OK


def test_a_candidate_is_let_go_when_its_time_is_over(four: Members) -> None:
    """Its node speaks for a seat until somebody proposes again; until then nobody need keep a link to it."""
    assert four.propose("Berg", admission("Feld")) == Code.OK
    agree(four, "Tal", "See")

    def in_vain() -> frozenset[NodeId]:
        return lapsed_candidates(Height(four.height), four.now_ms, four.state, two.PERIODS)

    assert in_vain() == set()
    four.now_ms += limits.PROPOSAL_NOTICE_MS + limits.PROPOSAL_READY_MS + 1
    assert in_vain() == {newcomer("Feld").node}
    assert four.propose("Berg", SLOWER) == Code.OK
    assert in_vain() == set(), "it speaks for nobody any more"


def test_proposals_lapse(four: Members) -> None:
    """Without enough votes after two weeks, without enough ready nodes a week after the notice."""
    assert four.propose("Berg", SLOWER) == Code.OK
    begun = four.proposal().time_ms
    four.now_ms = begun + limits.PROPOSAL_VOTE_MS + 1
    assert four.vote("Tal") == Code.E_EXPIRED
    assert four.propose("Berg", SLOWER) == Code.OK
    agree(four, "Tal", "See")
    agreed = four.proposal().agreed_ms
    assert agreed is not None
    four.now_ms = agreed + limits.PROPOSAL_NOTICE_MS + limits.PROPOSAL_READY_MS
    are_ready(four, "Berg")
    assert four.ready("Tal") == Code.E_EXPIRED


def test_a_candidate_who_was_too_late_is_proposed_again(four: Members) -> None:
    """Its node was let in for a proposal that has lapsed since: that one stands in nobody's way."""
    assert four.propose("Berg", admission("Feld")) == Code.OK
    agree(four, "Tal", "See")
    four.now_ms += limits.PROPOSAL_NOTICE_MS + limits.PROPOSAL_READY_MS + 1
    assert four.ready("Feld") == Code.E_EXPIRED
    assert four.propose("Tal", admission("Feld")) == Code.OK
    assert four.ready("Feld") == Code.E_ROLE, "its node may say nothing until enough agree again"


def test_a_suspended_organisation_counts_and_has_no_vote(four: Members) -> None:
    """Neither is it easier to change anything without it, nor does its word help."""
    assert four.propose("Berg", SLOWER) == Code.OK
    agree(four, "Tal", "See")
    four.now_ms += limits.PROPOSAL_NOTICE_MS
    stopped = four.submit(key("Berg"), OrganisationSuspend(id16("See")), cosigners=[key("Tal"), key("Wald")])
    assert stopped == Code.OK
    assert four.vote("See", agrees=False) == Code.E_ROLE
    assert four.ready("Berg") == Code.E_STATE


def test_a_new_member_votes_from_its_first_epoch_on(four: Members) -> None:
    """Its organisation has an account from the decision on, and a say with its seat."""
    assert four.propose("Berg", admission("Feld")) == Code.OK
    agree(four, "Tal", "See")
    four.now_ms += limits.PROPOSAL_NOTICE_MS
    assert four.submit(key("Feld"), Propose(SLOWER)) == Code.E_UNKNOWN_SENDER
    are_ready(four, "Berg", "Tal", "See", "Feld")
    assert four.submit(key("Feld"), Propose(SLOWER)) == Code.E_ROLE
    four.enter()
    assert four.submit(key("Feld"), Propose(SLOWER)) == Code.OK


def test_nobody_escapes_its_removal_by_a_new_key(four: Members) -> None:
    """T106: the vote is about the seat. Wald changes its machine while the others still vote."""
    assert four.propose("Berg", removal("Wald")) == Code.OK
    agree(four, "Tal")
    assert four.propose("Wald", new_key("Wald")) == Code.OK
    assert [four.ready(name, number=2) for name in ("Berg", "Tal")] == [Code.OK, Code.OK]
    assert four.ready("Wald", 2, number=2) == Code.OK
    four.enter()
    assert four.vote("Wald", 1, agrees=False) == Code.E_ROLE
    assert four.vote("See", 1) == Code.OK
    assert [four.ready(name, number=1) for name in ("Berg", "Tal")] == [Code.OK, Code.OK]
    assert names_in(four) == {"Berg", "Tal", "See"}


@pytest.mark.attack("T106")
def test_a_minority_changes_nobody(without: Without) -> None:
    """Two of four propose and agree, and their nodes are ready."""

    def attack() -> Code:
        members = Members(*NAMES[:4])
        assert members.propose("Berg", removal("Wald")) == Code.OK
        agree(members, "Tal")
        return members.ready("Berg")

    with without(governance.Governance._counted, "if not proposals.is_own("):
        assert attack() == Code.OK
    assert attack() == Code.E_STATE


# What is refused


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (SeatsChange((), ()), Code.E_FORMAT),
        (SeatsChange(tuple(sorted(map(validator, NAMES[:4]))), ()), Code.E_FORMAT),
        (SeatsChange(tuple(sorted(map(validator, NAMES[:2]), reverse=True)), ()), Code.E_FORMAT),
        (removal("Feld"), Code.E_NOT_FOUND),
        (SeatsChange((), (replace(newcomer("Feld"), box=hash32("another")),)), Code.E_SIG),
        (SeatsChange((), (replace(newcomer("Feld"), certified=newcomer("Feld").signature),)), Code.E_SIG),
        (admission("Berg"), Code.E_DUP),
        (SeatsChange((), (newcomer("Feld", 1), newcomer("Feld", 2))), Code.E_FORMAT),
        (SeatsChange((), (newcomer("Berg", 2),)), Code.E_FORMAT),
        (SeatsChange((), (newcomer("Berg", 2, node=1),)), Code.E_DUP),
        (ParametersChange(Parameters()), Code.E_DUP),
        (ParametersChange(Parameters(timeout_ms=9_000)), Code.E_FORMAT),
        (RulesChange(1), Code.E_DUP),
        (RulesChange(3), Code.E_FORMAT),
    ],
)
def test_what_cannot_be_is_not_voted_on(four: Members, change: Change, code: Code) -> None:
    """No change, nobody left, out of order, no such seat, unsigned cards, used keys, too many seats for one, …"""
    assert four.propose("Tal", change) == code


def test_a_key_that_ever_had_a_seat_gets_none_again(four: Members) -> None:
    """Copies of old keys may lie anywhere (E_DUP); the organisation comes back with another one."""
    assert four.propose("Berg", removal("Wald")) == Code.OK
    agree(four, "Tal", "See")
    are_ready(four, "Berg", "Tal")
    assert four.propose("Berg", admission("Wald")) == Code.E_DUP
    four.enter()
    assert four.propose("Berg", admission("Wald")) == Code.E_DUP
    assert four.propose("Berg", SeatsChange((), (newcomer("Wald", 2),))) == Code.OK


def test_two_proposals_do_not_want_the_same_keys(four: Members) -> None:
    """Which of the two a node is ready for would be unclear."""
    assert four.propose("Berg", admission("Feld")) == Code.OK
    assert four.propose("Tal", admission("Feld")) == Code.E_DUP


def test_each_organisation_has_one_open_proposal(four: Members) -> None:
    """So the members' desks stay small."""
    assert four.propose("Berg", SLOWER) == Code.OK
    assert four.propose("Berg", removal("Wald")) == Code.E_QUOTA


def test_whoever_has_no_seat_has_no_say(four: Members) -> None:
    """Strangers, nodes, and the one whose seat it is."""
    assert four.propose("Moor", SLOWER) == Code.E_UNKNOWN_SENDER
    assert four.submit(key("node of Berg"), Propose(SLOWER)) == Code.E_ROLE
    assert four.propose("Berg", removal("Wald")) == Code.OK
    assert four.vote("Wald", agrees=False) == Code.E_ROLE
    assert four.submit(key("node of Tal"), CastVote(1, True)) == Code.E_ROLE
    assert four.submit(key("Tal"), governance.Ready(1)) == Code.E_ROLE
    assert four.vote("Tal", number=7) == Code.E_NOT_FOUND
    assert four.ready("Tal", number=7) == Code.E_NOT_FOUND
    assert [four.vote("Tal"), four.vote("Tal")] == [Code.OK, Code.E_DUP]
    agree(four, "See")
    assert four.ready("Wald") == Code.E_ROLE
    assert [four.ready("Tal"), four.ready("Tal")] == [Code.OK, Code.E_DUP]


def test_a_card_is_its_organisation_s(four: Members) -> None:
    """Nobody gets a seat in the name of a member, nor a name or an id that is taken."""
    assert four.propose("Tal", SeatsChange((), (_signed_by("Feld", organisation="Berg"),))) == Code.E_ROLE
    assert four.propose("Tal", SeatsChange((), (_signed_by("Feld", name="Berg"),))) == Code.E_DUP
    assert four.propose("Tal", admission("Feld")) == Code.OK


def _signed_by(owner: str, organisation: str | None = None, name: str | None = None) -> CandidateValidator:
    card = newcomer(owner).card
    changed = replace(card, organisation=id16(organisation or owner), name=name or card.name)
    return CandidateValidator.of(sign_card(changed, key(owner)))


def test_a_change_that_has_become_impossible_is_not_adopted(four: Members) -> None:
    """Its seat has ended by another proposal meanwhile."""
    assert four.propose("Berg", removal("Wald")) == Code.OK
    agree(four, "Tal", "See")
    assert four.propose("Wald", new_key("Wald")) == Code.OK
    assert [four.ready(name, number=1) for name in ("Berg", "Tal")] == [Code.OK, Code.OK]
    four.enter()
    assert four.ready("Tal", number=2) == Code.E_STATE
