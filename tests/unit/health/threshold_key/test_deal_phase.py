"""Who deals in a resharing, and when the deal phase ends without waiting for its timeout (G5, G7)."""

import pytest

from p2pledger.health.threshold.dkg import Phase
from p2pledger.health.threshold_key import share_reports
from p2pledger.health.threshold_key.share_reports import ShareReport
from p2pledger.primitives.errors import Code
from tests.support.health.ceremonies import seat_at
from tests.support.health.seats import Seat, active
from tests.support.ledger.ledger import key
from tests.support.ledger.members import new_key, validator
from tests.unit.health.holders import FOUR, REFRESH, holders, rekeyed


def deal(members, *names):
    """Send these holders' deals, and return the phases that begin."""
    return [phase for name in names for phase in members.phases_after(name, *members.keeper(name).words(REFRESH))]


def others(name):
    return [other for other in FOUR if other != name]


@pytest.mark.parametrize("rules", [3, 4])
def test_every_holder_that_is_a_validator_is_waited_for(rules):
    members = holders(rules)
    members.join(REFRESH, *FOUR)
    assert deal(members, *FOUR[:3]) == []
    assert deal(members, "Wald") == [Phase.REPORT]


@pytest.mark.parametrize("left", FOUR)
def test_a_holder_that_has_left_is_not_waited_for(left):
    members = holders(3)
    seat_at(members, [validator(name) for name in others(left)])
    members.join(REFRESH, *others(left))
    assert deal(members, *others(left)) == [Phase.REPORT]
    assert members.ceremony().phase == Phase.REPORT


def test_the_phase_goes_on_while_the_remaining_holders_are_too_few():
    members = holders(3)
    seat_at(members, [validator("Berg"), validator("Tal")])
    members.join(REFRESH, "Berg", "Tal")
    assert deal(members, "Berg", "Tal") == []


@pytest.mark.parametrize("lacking", FOUR)
def test_a_node_that_has_reported_having_no_share_is_not_waited_for(lacking):
    members = holders()
    members.report_no_share(lacking)
    members.join(REFRESH, *FOUR)
    assert deal(members, *others(lacking)) == [Phase.REPORT]


def test_a_report_ends_a_deal_phase_that_only_waited_for_its_sender():
    members = holders()
    members.join(REFRESH, *FOUR)
    assert deal(members, *others("Tal")) == []
    assert members.phases_after("Tal", ShareReport(1, 0, members.proof("Tal"))) == []
    assert members.phases_after("Tal", ShareReport(1, 0, None)) == [Phase.REPORT]
    assert members.ceremony().phase == Phase.REPORT
    assert members.phases_after("Tal", ShareReport(1, 0, None)) == [], "the report phase does not begin again"


def test_the_phase_goes_on_while_the_nodes_with_a_share_are_too_few():
    members = holders()
    members.report_no_share("See", "Wald")
    members.join(REFRESH, *FOUR)
    assert deal(members, "Berg", "Tal") == []


def test_a_new_machine_is_no_dealer_and_is_not_waited_for():
    members = holders()
    assert members.propose("See", new_key("See")) == Code.OK
    members.prove(*others("See"))
    assert [members.ready("See", seat=2), members.ready("Berg"), members.ready("Tal")] == [Code.OK] * 3
    members.enter()
    members.nodes["See"] = Seat(members, key("node 2 of See"), validator("See", 2))
    assert set(share_reports.dealers_of(active(members), members.state)) == set(map(validator, others("See")))
    members.join(REFRESH, *FOUR)
    assert deal(members, *others("See")) == [Phase.REPORT]


def test_a_new_consensus_key_deals_in_the_place_of_the_former_one():
    members = rekeyed()
    dealers = share_reports.dealers_of(active(members), members.state)
    assert dealers == {validator("See", 2): validator("See")} | {one: one for one in map(validator, others("See"))}
    members.join(REFRESH, *FOUR)
    assert deal(members, "See") == []
    assert members.ceremony().dealt == (members.index("See"),)


def test_a_proof_does_not_make_a_dealer_of_a_node_that_has_left():
    members = holders()
    members.prove("Wald")
    seat_at(members, [validator(name) for name in others("Wald")])
    assert set(share_reports.dealers_of(active(members), members.state)) == set(map(validator, others("Wald")))
