"""When a node reports which key share it holds, and how the reports decide whether a validator may leave (G6)."""

import pytest
from msgspec.structs import replace

from p2pledger.execution import validator_set
from p2pledger.execution.proposals import Proposal, RulesChange
from p2pledger.health import state_keys
from p2pledger.health.threshold.participant import seeded
from p2pledger.health.threshold_key import holder_rules, share_reports
from p2pledger.health.threshold_key.holder_rules import ProvingOrganisations
from p2pledger.health.threshold_key.share_reporter import AGAIN_MS, ShareReporter
from p2pledger.health.threshold_key.share_reports import ReportedShares, ShareReport
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Refused
from tests.support.health.one_time import OneTimeChart
from tests.support.health.seats import active
from tests.support.health.world import World
from tests.support.ledger.ledger import hash32, id16, key
from tests.support.ledger.members import admission, new_key, removal, validator
from tests.unit.health.holders import FOUR, REFRESH, holders, rekeyed

MINUTE_MS = 60_000
STAYING = FOUR[:3]


@pytest.fixture
def four():
    return holders()


def wald_leaves(members):
    """Open the proposal, and return its time."""
    assert members.propose("Wald", removal("Wald")) == Code.OK
    return members.proposal().time_ms


def store(members, changed):
    members.state.apply({state_keys.joint_key(changed.key.key_epoch): encode(changed)})


# Leaving


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (removal("Wald"), True),
        (new_key("Wald"), True),
        (replace(removal("Wald"), gives_up_records=True), False),
        (admission("Feld"), False),
        (RulesChange(4), False),
    ],
)
def test_only_a_change_that_takes_a_validator_away_needs_shares(change, expected):
    assert holder_rules.needs_shares(Proposal(1, id16("Berg"), change, 0, (), (), 0)) is expected


@pytest.mark.parametrize(("age_ms", "code"), [(10 * MINUTE_MS, Code.OK), (10 * MINUTE_MS + 1, Code.E_NO_SHARE)])
def test_a_proof_counts_for_ten_minutes(four, age_ms, code):
    wald_leaves(four)
    proven_ms = four.now_ms
    four.prove(*STAYING)
    four.now_ms = proven_ms + age_ms
    assert four.ready("Berg") == code


def test_a_lost_key_does_not_lift_the_protection_of_a_later_one():
    members = holders(keys=2)
    members.report_no_share("Berg", "Tal")
    wald_leaves(members)
    assert members.ready("Berg") == Code.E_NO_SHARE


def test_a_key_whose_holders_belong_to_no_member_holds_nothing_up(four):
    """They held it before the chain recorded which member a validator belongs to."""
    store(four, replace(active(four), holders=(*active(four).holders[:2], hash32("former"), hash32("earlier"))))
    wald_leaves(four)
    assert four.ready("Berg") == Code.OK


@pytest.mark.parametrize("absent", FOUR)
def test_enough_of_those_who_stay_must_have_joined_a_resharing(four, absent):
    wald_leaves(four)
    four.prove(*STAYING)
    four.join(REFRESH, *(name for name in FOUR if name != absent))
    assert four.ready("Berg") == (Code.OK if absent == "Wald" else Code.E_NO_SHARE)


def test_a_resharing_that_has_failed_holds_nothing_up(four):
    wald_leaves(four)
    four.prove(*STAYING)
    four.join(REFRESH, "Wald")
    four.now_ms += limits.CEREMONY_PHASE_MS
    assert four.ready("Berg") == Code.OK


def test_enough_holders_of_a_records_one_time_secret_must_stay():
    world = World(rules=4)
    OneTimeChart(world).deposit()
    validators = validator_set.members(world.state)
    ProvingOrganisations().require_records(validators[:3], world.state)
    with pytest.raises(Refused) as refused:
        ProvingOrganisations().require_records(validators[:2], world.state)
    assert refused.value.code == Code.E_DEAL


# When proofs are wanted


def wanted_since(members, time_ms):
    return holder_rules.proofs_wanted_since(members.present, time_ms, members.state)


def test_proofs_are_renewed_every_five_minutes_until_the_proposal_lapses(four):
    proposed_ms = wald_leaves(four)
    last_ms = proposed_ms + limits.PROPOSAL_READY_MS
    assert wanted_since(four, proposed_ms + MINUTE_MS) == proposed_ms
    assert wanted_since(four, last_ms) == last_ms - 5 * MINUTE_MS
    assert wanted_since(four, last_ms + 1) is None


@pytest.mark.parametrize(("change", "is_wanted"), [(removal("Wald"), True), (admission("Feld"), False)])
def test_proofs_are_wanted_once_a_quorum_has_voted_for_a_removal(four, change, is_wanted):
    assert [four.propose("Berg", change), four.vote("Tal")] == [Code.OK] * 2
    assert wanted_since(four, four.now_ms) is None
    assert four.vote("See") == Code.OK
    assert wanted_since(four, four.now_ms) == (four.proposal().time_ms if is_wanted else None)


# Reports on the chain


def test_reports_are_stored_in_the_order_of_their_nodes(four):
    four.prove(*FOUR)
    four.report_no_share("Berg")
    data = four.state.get(state_keys.share_reports(1))
    stored = decode(ReportedShares, data, len(data)).reports
    expected = [(seat.node.public, None if name == "Berg" else four.index(name)) for name, seat in four.nodes.items()]
    assert [(one.node, one.index) for one in stored] == sorted(expected)


def test_reports_say_nothing_about_the_next_sharing(four):
    four.prove("Berg")
    reshared = replace(active(four), key=replace(active(four).key, share_epoch=1))
    assert share_reports.reports_of(reshared, four.present.validators, four.state) == {}


def test_a_candidates_node_cannot_report(four):
    assert four.propose("Wald", new_key("Wald")) == Code.OK
    assert four.submit(key("node 2 of Wald"), ShareReport(1, 0, None)) == Code.E_ROLE


def test_a_node_may_prove_the_share_of_its_former_key():
    members = rekeyed()
    assert members.submit(members.nodes["See"].node, ShareReport(1, 0, members.proof("See"))) == Code.OK


# What a node sends


class Reporter:
    """Tal's reporter. Its reports reach the chain only if the test sends them."""

    def __init__(self, members):
        self.members = members
        self.reporter = ShareReporter(members.chain, seeded(b"reporter"))

    def due(self, monotonic_ms=0, seat=1):
        """Return the key epoch and the share index of each report."""
        members, holder_of = self.members, self.members.nodes["Tal"].keeper.holder
        reports = self.reporter.due(validator("Tal", seat), holder_of, members.state, members.now_ms, monotonic_ms)
        return [(one.key_epoch, one.share and one.share.index) for one in reports]


def test_a_lost_share_is_reported_until_the_chain_knows(four):
    tal = Reporter(four)
    assert tal.due() == []
    four.restore("Tal")
    assert [tal.due(ms) for ms in (0, AGAIN_MS - 1, AGAIN_MS)] == [[(1, None)], [], [(1, None)]]
    four.report_no_share("Tal")
    assert tal.due(2 * AGAIN_MS) == []
    wald_leaves(four)
    assert tal.due(3 * AGAIN_MS) == [], "only a proof has to be recent"


def test_a_proof_is_sent_for_each_proposal_and_renewed_after_five_minutes(four):
    tal, proof = Reporter(four), [(1, four.index("Tal"))]
    wald_leaves(four)
    assert tal.due() == proof
    proven_ms = four.now_ms
    four.prove("Tal")
    four.now_ms = proven_ms + 5 * MINUTE_MS
    assert tal.due() == []
    four.now_ms += 1
    assert tal.due() == proof


def test_a_report_with_other_contents_does_not_wait_for_the_next_repetition(four):
    tal = Reporter(four)
    wald_leaves(four)
    assert tal.due() == [(1, four.index("Tal"))]
    four.restore("Tal")
    assert tal.due() == [(1, None)]


def test_each_key_is_reported_separately():
    members = holders(keys=2)
    members.restore("Tal")
    members.report_no_share("Tal")
    assert Reporter(members).due() == [(2, None)]


@pytest.mark.parametrize(("rules", "seat"), [(3, 1), (4, 2)], ids=["version 3", "no validator"])
def test_a_node_sends_no_report_that_the_chain_would_refuse(rules, seat):
    members = holders(rules)
    members.restore("Tal")
    assert Reporter(members).due(seat=seat) == []
