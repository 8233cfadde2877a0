"""Which message a validator still has to send in a key ceremony, and what the chain keeps of a ceremony."""

import pytest
from msgspec.structs import replace

from p2pledger.execution.contract import Call
from p2pledger.health import state_keys
from p2pledger.health.threshold import dkg, group
from p2pledger.health.threshold.dkg import Deal, Phase
from p2pledger.health.threshold_key import contracts, holder_rules, key_duties
from p2pledger.health.threshold_key.contracts import LtsComplaint, LtsInit, LtsJustify
from p2pledger.health.threshold_key.key_duties import CeremonyMessages
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Refused
from tests.support.health.ceremonies import hold
from tests.support.ledger.ledger import hash32, key
from tests.support.ledger.members import Members, validator
from tests.unit.health.holders import FIRST, FOUR, REFRESH, SECOND, holders

VALIDATORS = tuple(hash32(name) for name in FOUR)
THREE_JOINED = replace(dkg.begin(hash32("chain"), FIRST, VALIDATORS, 3, 0), boxes=(*VALIDATORS[:3], None))


def owing(ceremony):
    """Return the numbers of the validators that have to act. Number 5 takes no part in the ceremony."""
    owed = [key_duties.owed(ceremony, one, 0) for one in (*VALIDATORS, hash32("stranger"))]
    assert set(owed) <= {None, ceremony.phase}
    return [number for number, phase in enumerate(owed, start=1) if phase is not None]


@pytest.mark.parametrize(
    ("phase", "progress", "expected"),
    [
        (Phase.JOIN, {}, [4]),
        (Phase.DEAL, {"dealt": (1,)}, [2, 3]),
        (Phase.REPORT, {"reported": (2,)}, [1, 3]),
        (Phase.JUSTIFY, {"complaints": ((1, 3), (2, 3)), "justified": ((1, 3),)}, [2]),
        (Phase.CONFIRM, {"confirmed": (3,)}, [1, 2]),
        (Phase.ACTIVE, {}, []),
        (Phase.FAILED, {}, []),
    ],
)
def test_each_participant_owes_one_message_in_a_phase(phase, progress, expected):
    assert owing(replace(THREE_JOINED, phase=phase, **progress)) == expected


def test_a_holder_deals_in_a_resharing_even_if_it_has_not_joined():
    source = contracts.newest_key(holders().state).key
    assert owing(replace(THREE_JOINED, phase=Phase.DEAL, dealt=(1,), source=source)) == [2, 3, 4]


def test_the_text_of_the_messages_does_not_show_the_share():
    assert "secret" not in repr(CeremonyMessages((), b"secret"))


@pytest.mark.parametrize("contract", [contracts.justify, holder_rules.justify])
def test_the_contracts_themselves_refuse_a_sender_that_is_no_node(contract):
    members = holders()
    call = Call(members.chain, members.height + 1, members.now_ms, hash32("transaction"), key("Berg").public, ())
    with pytest.raises(Refused) as refused:
        contract(LtsJustify(REFRESH, 1, hash32("share")), call, members.state)
    assert refused.value.code == Code.E_ROLE


def test_a_message_for_another_attempt_is_refused():
    members = holders()
    members.join(REFRESH, "Berg")
    assert (
        members.submit(members.nodes["Tal"].node, LtsInit(replace(REFRESH, attempt=1), hash32("box"))) == Code.E_STATE
    )


def test_a_dealer_answers_each_complaint_once_and_the_next_sharing_deletes_the_answers():
    members = holders()
    members.speak(SECOND, *FOUR, *FOUR, "Berg", "Tal")
    dealer = members.index("Berg")
    for name in ("See", "Wald"):
        assert members.submit(members.nodes[name].node, LtsComplaint(SECOND, (dealer,))) == Code.OK
    berg = members.keeper("Berg")
    first, second = berg.words(SECOND)
    assert members.submit(berg.node, first) == Code.OK
    assert berg.words(SECOND) == (second,)
    answered = members.ceremony(SECOND)
    assert contracts.shown_in(answered, members.state) == {(dealer, first.receiver): first.share}

    keepers = [members.keeper(name) for name in FOUR]
    hold(members, SECOND, keepers)
    hold(members, replace(SECOND, share_epoch=1), keepers)
    assert contracts.shown_in(answered, members.state) == {}
    assert list(members.state.scan(state_keys.deals(SECOND))) == []


def test_deals_that_cancel_each_other_out_give_no_key():
    one, two = group.public_scalar(1), group.public_scalar(2)
    state = holders().state
    for dealer, secret in enumerate((one, group.subtract(one, two)), start=1):
        state.apply({state_keys.deal(SECOND, dealer): encode(Deal((group.base_times(secret),), (None,)))})
    with pytest.raises(Refused) as refused:
        contracts.outcome_of(replace(THREE_JOINED, id=SECOND, threshold=1, dealt=(1, 2)), state)
    assert refused.value.code == Code.E_DEAL


@pytest.mark.parametrize("identifier", [SECOND, replace(FIRST, attempt=1)], ids=["unknown", "other attempt"])
def test_only_the_ceremony_that_made_a_key_gives_a_late_share(identifier):
    members = holders()
    participant = members.keeper("Berg").participant(identifier)
    assert key_duties.late_share(identifier, participant, validator("Berg"), members.state) is None


def test_no_ceremony_runs_on_a_new_chain():
    members = Members(*FOUR)
    assert contracts.running(members.state, members.now_ms) is None


@pytest.mark.parametrize("identifier", [REFRESH, SECOND], ids=["resharing", "new key"])
def test_a_ceremony_runs_from_its_first_message_until_it_fails(identifier):
    members = holders()
    assert contracts.running(members.state, members.now_ms) is None
    members.join(identifier, "Berg")
    assert contracts.running(members.state, members.now_ms) == members.ceremony(identifier)
    assert contracts.running(members.state, members.now_ms + limits.CEREMONY_PHASE_MS) is None


def test_the_largest_key_epoch_can_be_read():
    assert contracts.decode_epoch(encode(2**63 - 1)) == 2**63 - 1
