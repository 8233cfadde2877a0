"""Members register, suspend, rekey and resume an organisation by voting on the chain."""

import pytest

from p2pledger.execution.governance import CastVote, Periods, ProposalMade, Voted
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import OrganisationRegister
from p2pledger.health.identity.membership import OrganisationRekey, OrganisationResume, OrganisationSuspend
from p2pledger.health.identity.organisation_proposals import (
    OPEN_PER_MEMBER_MAX,
    Action,
    OrganisationPropose,
    decode_numbers,
    open_proposals,
)
from p2pledger.health.protocol_versions import three
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from tests.support.ledger.ledger import hash32, id16, key
from tests.support.ledger.members import NAMES, Members, removal

SUSPEND, RESUME = OrganisationSuspend(id16("Wald")), OrganisationResume(id16("Wald"))
REKEY = OrganisationRekey(id16("Wald"), AccountKey(key("new").public), hash32("box"))


@pytest.fixture
def five() -> Members:
    return Members(*NAMES[:5], rules=3)


def propose(members: Members, action: Action, *names: str) -> set[Code]:
    return {members.submit(key(name), OrganisationPropose(action)) for name in names}


def may_act(members: Members, name: str) -> bool:
    return directory.may_act(AccountKey(key(name).public), members.state)


def numbers(members: Members) -> tuple[int, ...]:
    listed = decode_numbers(members.state.get(state_keys.ORGANISATION_PROPOSALS))
    assert listed == tuple(one.number for one in open_proposals(members.state))
    return listed


def clinic(name: str, account: str = "") -> OrganisationRegister:
    return OrganisationRegister(id16(name), name, "hospital", AccountKey(key(account or name).public), hash32(name))


def test_the_vote_that_completes_the_majority_suspends(five: Members) -> None:
    assert five.propose("Berg", removal("Feld")) == Code.OK
    assert propose(five, SUSPEND, "Berg", "Tal") == {Code.OK}
    assert numbers(five) == (2,)
    assert [five.vote(name) for name in ("Tal", "Wald")] == [Code.E_DUP, Code.E_ROLE]
    assert five.vote("See", 1) == Code.OK
    assert may_act(five, "Wald")
    assert five.vote("See") == Code.OK
    assert not may_act(five, "Wald") and numbers(five) == ()
    assert five.vote("Feld") == Code.E_STATE


def test_a_thief_s_votes_end_with_the_stolen_key(five: Members) -> None:
    revenge = OrganisationSuspend(id16("Berg"))
    assert propose(five, revenge, "Wald") == {Code.OK}
    for action in (SUSPEND, REKEY, RESUME):
        assert propose(five, action, "Berg", "Tal", "See") == {Code.OK}
    assert may_act(five, "new") and not may_act(five, "Wald")
    assert propose(five, revenge, "Tal", "See") == {Code.OK}
    assert may_act(five, "Berg")


def test_a_proposer_takes_back_only_its_own_vote(five: Members) -> None:
    propose(five, SUSPEND, "Berg", "Tal")
    assert (five.vote("Berg", agrees=False), five.vote("See")) == (Code.OK, Code.OK)
    assert may_act(five, "Wald")
    assert {five.vote(name, agrees=False) for name in ("Tal", "See")} == {Code.OK}
    assert numbers(five) == ()


def test_votes_lapse(five: Members) -> None:
    propose(five, SUSPEND, "Berg", "Tal")
    five.now_ms += limits.PROPOSAL_VOTE_MS + 1
    assert five.vote("See") == Code.E_EXPIRED
    assert propose(five, SUSPEND, "See") == {Code.OK}
    assert may_act(five, "Wald") and numbers(five) == (2,)


def test_a_proposal_is_open_up_to_its_last_millisecond(five: Members) -> None:
    last_ms = five.now_ms + limits.PROPOSAL_VOTE_MS
    assert propose(five, SUSPEND, "Berg") == {Code.OK}
    five.now_ms = last_ms
    assert propose(five, SUSPEND, "Tal") == {Code.OK}
    five.now_ms = last_ms
    assert five.vote("See") == Code.OK
    assert not may_act(five, "Wald")


def test_events_announce_a_proposal_and_each_vote(five: Members) -> None:
    def events(name: str, operation: OrganisationPropose | CastVote) -> list[bytes]:
        return list(five.run(five.signed(key(name), operation)).receipts[0].events)

    berg, tal = id16("Berg"), id16("Tal")
    assert events("Berg", OrganisationPropose(SUSPEND)) == [encode(ProposalMade(1, berg)), encode(Voted(1, berg, True))]
    for agrees in (True, False):
        assert events("Tal", CastVote(1, agrees)) == [encode(Voted(1, tal, agrees))]


def test_votes_are_kept_sorted(five: Members) -> None:
    first, second = sorted(("Berg", "Tal"), key=id16)
    propose(five, SUSPEND, second, first)
    assert [voter for voter, _ in open_proposals(five.state)[0].votes] == [id16(first), id16(second)]


def test_a_proposal_stays_open_when_another_takes_its_key_but_cannot_be_adopted(five: Members) -> None:
    assert propose(five, clinic("Rival", account="Clinic"), "Berg", "Tal") == {Code.OK}
    assert propose(five, clinic("Clinic"), "Berg", "Tal", "See") == {Code.OK}
    assert numbers(five) == (1,)
    assert five.vote("See", 1) == Code.E_DUP


def test_other_periods_of_governance_leave_these_proposals_in_place(five: Members) -> None:
    five.application = three.rules_with(Periods(notice_ms=1))
    assert propose(five, SUSPEND, "Berg", "Tal", "See") == {Code.OK}
    assert not may_act(five, "Wald")


def test_a_signed_draft_closes_the_proposals_about_its_organisation(five: Members) -> None:
    propose(five, SUSPEND, "Berg")
    assert five.submit(key("Berg"), SUSPEND, cosigners=[key("Tal"), key("See")]) == Code.OK
    assert numbers(five) == ()


def test_what_could_never_be_adopted_is_refused_at_once(five: Members) -> None:
    assert propose(five, REKEY, "Berg") == propose(five, RESUME, "Berg") == {Code.E_STATE}
    assert propose(five, clinic("Clinic", account="Tal"), "Berg") == {Code.E_DUP}
    no_key = OrganisationRegister(id16("Clinic"), "Clinic", "hospital", AccountKey(bytes(32)), hash32("box"))
    assert propose(five, no_key, "Berg") == {Code.E_FORMAT}
    assert propose(Members("Berg", "Wald", rules=3), SUSPEND, "Berg") == {Code.E_ROLE}


def test_open_registrations_are_limited_and_do_not_delay_a_suspension(five: Members) -> None:
    for number in range(OPEN_PER_MEMBER_MAX):
        assert propose(five, clinic(f"Clinic {number}"), "Berg") == {Code.OK}
    assert propose(five, clinic("One more"), "Berg") == {Code.E_QUOTA}
    assert propose(five, clinic("One more"), "Tal") == {Code.OK}
    assert propose(five, SUSPEND, "Berg") == propose(five, clinic("Clinic 0"), "Tal", "See") == {Code.OK}
    assert may_act(five, "Clinic 0") and not may_act(five, "Clinic 1")


def test_the_encoding_is_fixed() -> None:
    assert encode(OrganisationPropose(SUSPEND)) == bytes.fromhex("926a920cc410") + id16("Wald")
