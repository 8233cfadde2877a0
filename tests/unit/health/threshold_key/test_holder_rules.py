"""No change of validators, new consensus key or lost disk loses a threshold key that could still be saved."""

import pytest
from msgspec.structs import replace

from p2pledger.execution import validator_set
from p2pledger.execution.proposals import RulesChange, SeatsChange
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.threshold.dkg import CeremonyId, Phase
from p2pledger.health.threshold.participant import seeded
from p2pledger.health.threshold_key import contracts, share_reports
from p2pledger.health.threshold_key.contracts import LtsDeal, LtsInit, LtsJustify
from p2pledger.health.threshold_key.holder_rules import PROOF_VALID_MS
from p2pledger.health.threshold_key.key_keeper import REFRESH_AGAIN_MS, CeremonyRequest, Send
from p2pledger.health.threshold_key.share_reports import HeldShare, ShareReport
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from tests.support.health.seats import Seat, active, run, seats_of, until_active, wait_out_the_phase
from tests.support.ledger.ledger import key
from tests.support.ledger.members import NAMES, Members, new_key, newcomer, removal, validator

pytestmark = pytest.mark.slow

REFRESH = CeremonyId(1, 1, 0)


class Consortium(Members):
    """Members whose nodes hold a threshold key."""

    def __init__(self, size=4, rules=4):
        super().__init__(*NAMES[:size], rules=rules)
        seats = {seat.validator: seat for seat in seats_of(self)}
        self.nodes = {name: seats[validator(name)] for name in NAMES[:size]}
        self.public = until_active(self, self.running()).key.public

    def running(self, *but):
        return [seat for name, seat in self.nodes.items() if name not in but]

    def restore(self, name):
        """Restart a node without its shares, which no backup has."""
        self.nodes[name].secrets.clear()
        self.nodes[name].start()

    def renew_key(self, name):
        """Restart a node with a new consensus key, and propose that key."""
        self.nodes[name].validator = validator(name, 2)
        self.nodes[name].start()
        assert self.propose(name, SeatsChange((validator(name),), (newcomer(name, 2, node=1),))) == Code.OK

    def report(self, *but):
        """Let the nodes send their reports, but begin no refresh."""
        for seat in self.running(*but):
            seat.now_ms += 60_000
            for effect in seat.keeper.step(seat.sight(all_linked=False)):
                seat.perform(effect)

    def adopt_key(self, name, *others):
        assert [self.ready(name, seat=2, node=1), *map(self.ready, others)] == [Code.OK] * (1 + len(others))
        self.enter()

    def proof(self, name, sender=None):
        holder = self.nodes[name].keeper.holder(active(self))
        context = share_reports.proof_context(self.chain, self.nodes[sender or name].node.public, holder.key)
        return HeldShare(holder.index, holder.prove_possession(context, seeded(b"proof")))

    def assert_all_hold(self, share_epoch):
        assert (active(self).key.public, active(self).key.share_epoch) == (self.public, share_epoch)
        assert set(active(self).holders) == set(validator_set.members(self.state))
        assert all(seat.is_holder() for seat in self.running())
        assert contracts.newest_epoch(self.state) == 1


@pytest.fixture
def four():
    return Consortium()


# Changing validators


@pytest.mark.parametrize("change", [removal("Wald"), new_key("Wald")], ids=["leave", "new machine"])
def test_a_validator_leaves_only_when_enough_others_have_proven_a_share(four, change):
    """G6: three validators that received a share stay, but one of them has lost it."""
    four.restore("Tal")
    assert four.propose("Wald", change) == Code.OK
    assert four.ready("Berg") == Code.E_NO_SHARE
    four.report()
    assert four.ready("Berg") == Code.E_NO_SHARE
    run(four, four.running())
    four.assert_all_hold(1)
    assert four.ready("Berg") == Code.OK


def test_a_holder_that_is_silent_is_waited_for(four):
    assert four.propose("Wald", removal("Wald")) == Code.OK
    four.report("Tal")
    assert four.ready("Berg") == Code.E_NO_SHARE
    four.report()
    assert four.ready("Berg") == Code.OK


def test_a_proof_counts_only_while_it_is_recent(four):
    """G6: the disk may have died since."""
    assert four.propose("Wald", new_key("Wald")) == Code.OK
    four.report()
    assert four.ready("Berg") == Code.OK
    four.now_ms += PROOF_VALID_MS
    four.report("Tal")
    assert four.ready("See") == Code.E_NO_SHARE
    four.report()
    assert four.ready("See") == Code.OK


def test_a_proof_from_before_the_proposal_does_not_count(four):
    for name in NAMES[:3]:
        assert four.submit(four.nodes[name].node, ShareReport(1, 0, four.proof(name))) == Code.OK
    assert four.propose("Wald", removal("Wald")) == Code.OK
    assert four.ready("Berg") == Code.E_NO_SHARE


def test_a_restored_node_takes_back_its_proof(four):
    assert four.propose("Wald", removal("Wald")) == Code.OK
    four.report()
    four.restore("Tal")
    four.report()
    assert four.ready("Berg") == Code.E_NO_SHARE


def test_a_refresh_that_a_staying_holder_has_missed_holds_the_change_up(four):
    """G6: that refresh would end with shares at Berg, See and Wald, and Wald is leaving."""
    assert four.propose("Wald", removal("Wald")) == Code.OK
    four.report()
    four.nodes["Berg"].wish(CeremonyRequest(1, 1))
    run(four, four.running("Tal"))
    assert four.ready("Berg") == Code.E_NO_SHARE
    four.nodes["Tal"].step()
    assert four.ready("Berg") == Code.OK


def test_members_may_give_the_records_up(four):
    four.restore("Tal")
    assert four.propose("Wald", replace(removal("Wald"), gives_up_records=True)) == Code.OK
    assert four.ready("Berg") == Code.OK


def test_a_key_that_is_lost_already_holds_nothing_up(four):
    """G6: no change of validators can make that worse."""
    four.restore("Tal")
    four.restore("See")
    assert four.propose("Wald", removal("Wald")) == Code.OK
    four.report()
    assert four.ready("Berg") == Code.OK


def test_every_key_is_protected_and_refreshed_not_only_the_newest(four):
    four.nodes["Berg"].wish(CeremonyRequest(2, 0))
    until_active(four, four.running(), 2)
    tal = four.nodes["Tal"]
    tal.secrets = {name: secret for name, secret in tal.secrets.items() if name.ceremony.key_epoch == 2}
    tal.start()
    assert four.propose("Wald", removal("Wald")) == Code.OK
    four.report()
    assert four.ready("Berg") == Code.E_NO_SHARE
    run(four, four.running())
    assert (tal.is_holder(1), four.ready("Berg")) == (True, Code.OK)


def test_nodes_report_nothing_while_all_is_as_the_chain_assumes(four):
    assert four.propose("Berg", removal("Wald")) == Code.OK  # It lacks votes.
    assert not any(seat.step() for seat in four.running())


# A new consensus key


@pytest.mark.parametrize("size", [3, 4])
def test_a_node_deals_its_share_under_its_new_consensus_key(size):
    """G7: its share is needed, because every share is with three members, and Tal has lost its own with four."""
    members = Consortium(size)
    if size == 4:
        members.restore("Tal")
    members.renew_key("See")
    members.report()
    members.adopt_key("See", *["Berg", "Wald"][: size - 2])
    run(members, members.running())  # No phase has to time out.
    members.assert_all_hold(1)


@pytest.mark.parametrize("rules", [3, 4])
def test_a_node_acts_for_its_former_key_until_the_new_one_is_adopted(rules):
    members = Consortium(rules=rules)
    members.restore("Tal")
    members.renew_key("See")
    assert members.nodes["See"].is_holder()
    until_active(members, members.running(), 1, 1)
    members.assert_all_hold(1)


def test_a_resharing_that_is_stuck_in_version_3_ends_in_version_4():
    members = Consortium(rules=3)
    members.restore("Tal")
    members.renew_key("See")
    members.adopt_key("See", "Berg", "Wald")
    for _ in range(2):
        run(members, members.running())
        wait_out_the_phase(members, 1, 1)
    assert (active(members).key.share_epoch, members.nodes["See"].is_holder()) == (0, True)
    assert members.propose("Berg", RulesChange(4)) == Code.OK
    assert [members.vote("Tal"), members.vote("Wald")] == [Code.OK] * 2
    members.now_ms += limits.PROPOSAL_NOTICE_MS
    assert [members.ready(name) for name in ("Berg", "Tal", "Wald")] == [Code.OK] * 3
    members.application = KNOWN[4]
    members.enter()
    until_active(members, members.running(), 1, 1)
    members.assert_all_hold(1)


def test_a_new_key_answers_complaints_about_its_deal(four):
    four.renew_key("See")
    four.report()
    four.adopt_key("See", "Berg", "Wald")
    tal, see = four.nodes["Tal"], four.nodes["See"]
    tal.loses = lambda operations: isinstance(operations[0], contracts.LtsComplaint)
    run(four, four.running())
    dealer = active(four).index_of(validator("See"))
    assert four.submit(tal.node, contracts.LtsComplaint(REFRESH, (dealer,))) == Code.OK
    run(four, four.running())
    assert [code for code, sent in see.sent if isinstance(sent[0], LtsJustify)] == [Code.OK]
    four.assert_all_hold(1)


def test_a_new_machine_cannot_deal_for_the_old_one(four):
    assert four.propose("See", new_key("See")) == Code.OK
    four.report()
    assert [four.ready("See", seat=2), four.ready("Berg"), four.ready("Tal")] == [Code.OK] * 3
    four.enter()
    new = four.nodes["See"] = Seat(four, key("node 2 of See"), validator("See", 2))
    four.nodes["Berg"].loses = lambda operations: isinstance(operations[0], LtsDeal)
    run(four, four.running())
    deal = next(sent[0] for _, sent in reversed(four.nodes["Tal"].sent) if isinstance(sent[0], LtsDeal))
    assert four.submit(new.node, deal) == Code.E_ROLE


# Reports


def test_a_report_needs_the_senders_own_proof_of_its_own_share(four):
    """G6: a node can neither copy a proof, nor claim a share that it does not know or that is another validator's."""
    tal, own = four.nodes["Tal"].node, four.proof("Tal")
    refused = {
        four.proof("Berg"): Code.E_DEAL,
        four.proof("Tal", sender="Berg"): Code.E_DEAL,
        replace(four.proof("Berg", sender="Tal"), index=own.index): Code.E_DEAL,
        replace(own, index=5): Code.E_DEAL,
        replace(own, proof=replace(own.proof, z=bytes(32))): Code.E_DEAL,
        four.proof("Berg", sender="Tal"): Code.E_ROLE,
    }
    assert {share: four.submit(tal, ShareReport(1, 0, share)) for share in refused} == refused
    assert [four.submit(tal, ShareReport(*sharing, own)) for sharing in ((1, 1), (2, 0))] == [Code.E_KEY_EPOCH] * 2
    assert four.submit(key("Tal"), ShareReport(1, 0, own)) == Code.E_ROLE
    assert four.submit(tal, ShareReport(1, 0, own)) == Code.OK


def test_version_3_has_no_reports():
    members = Consortium(rules=3)
    assert members.submit(members.nodes["Tal"].node, ShareReport(1, 0, None)) == Code.E_UNKNOWN_KIND


# A lost share


@pytest.mark.parametrize("rules", [3, 4])
def test_a_node_without_a_share_asks_for_a_refresh_once_all_are_there(rules):
    """G8: a validator that is down would lose its share in turn."""
    members = Consortium(rules=rules)
    members.restore("Tal")
    members.report()
    assert contracts.ceremony_of(REFRESH, members.state) is None
    run(members, members.running())
    assert contracts.ceremony_of(REFRESH, members.state).phase == (Phase.ACTIVE if rules == 4 else Phase.DEAL)
    until_active(members, members.running(), 1, 1)
    members.assert_all_hold(1)


def test_a_refresh_that_cannot_succeed_is_tried_hourly(four):
    four.restore("Tal")
    four.restore("See")
    for _ in range(5):
        run(four, four.running())
        wait_out_the_phase(four, 1, 1)
    assert contracts.ceremony_of(REFRESH, four.state).id.attempt == 2
    four.now_ms += REFRESH_AGAIN_MS
    sent = [effect.operations[0] for effect in four.nodes["Tal"].effects() if isinstance(effect, Send)]
    assert [one.ceremony.attempt for one in sent if isinstance(one, LtsInit)] == [3]
