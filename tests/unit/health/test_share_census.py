"""Shares are counted by what the nodes say, and by what the chain knows of those that cannot say."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposit_usage import TableUse
from p2pledger.health.key_release.deposits import DepositKey
from p2pledger.health.key_release.share_census import Holdings, count_shares, endangered
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code
from p2pledger.threshold.encryption import BoxSecret
from tests.unit.execution.ledger import id16, key
from tests.unit.execution.members import NAMES, newcomer, validator
from tests.unit.health.test_holder_rules import Consortium

HOLDS, NOTHING, OLD_RELEASE = Holdings(((1, 0),), ()), Holdings((), ()), None


@pytest.fixture(scope="module")
def members():
    return Consortium(rules=3)


def node(name):
    return key(f"node of {name}").public


def counted(members, **said):
    by_node = {node(name): said[name] for name in said}
    return list(count_shares(members.present.validators, by_node, members.state, members.now_ms))


def without(members, name):
    return [seat for seat in members.present.validators if seat.id != validator(name)]


def test_each_validator_is_in_one_group(members):
    (count,) = counted(members, Berg=HOLDS, Tal=NOTHING, See=OLD_RELEASE)
    assert (count.holding, count.lacking, count.presumed, count.away) == tuple((node(name),) for name in NAMES[:4])
    assert (count.available, count.is_lost) == (2, False)


@pytest.mark.parametrize(
    ("tal", "is_safe"),
    [({"Tal": HOLDS}, True), ({"Tal": OLD_RELEASE}, True), ({"Tal": NOTHING}, False), ({}, False)],
    ids=["holds", "cannot say", "restored", "down"],
)
def test_a_validator_may_leave_if_the_others_have_enough_shares(members, tal, is_safe):
    counts = counted(members, Berg=HOLDS, See=HOLDS, Wald=HOLDS, **tal)
    assert endangered(counts, without(members, "Wald"), 3) == ([] if is_safe else counts)
    assert endangered(counts, without(members, "Tal"), 3) == []


def test_a_new_consensus_key_keeps_its_share_from_version_4_on(members):
    counts = counted(members, Berg=HOLDS, Tal=NOTHING, See=HOLDS, Wald=HOLDS)
    after = [*without(members, "See"), newcomer("See", 2, node=1).seat]
    assert (endangered(counts, after, 3), endangered(counts, after, 4)) == (counts, [])


def test_a_presumed_share_gives_way_to_that_nodes_own_count(members):
    (count,) = counted(members, Berg=HOLDS, Tal=OLD_RELEASE, See=OLD_RELEASE, Wald=HOLDS)
    count = count.corrected(node("Tal"), counted(members, Tal=NOTHING, Berg=NOTHING))
    count = count.corrected(node("See"), counted(members, See=HOLDS))
    assert (count.lacking, count.presumed, count.available) == ((node("Tal"),), (), 3)


def test_a_lost_key_is_not_endangered(members):
    counts = counted(members, Berg=HOLDS, Tal=NOTHING, See=NOTHING)
    assert (counts[0].is_lost, endangered(counts, without(members, "Wald"), 3)) == (True, [])


def test_deposit_keys_are_counted_for_the_tables_that_records_need():
    members = Consortium(rules=3)
    boxes = {name: BoxSecret(sha256(name.encode())).public for name in (*NAMES[:4], "after a loss")}
    for name in NAMES[:4]:
        assert members.submit(key(f"node of {name}"), DepositKey(boxes[name])) == Code.OK
    table = deposits.newest_number(members.state)
    members.state.apply({state_keys.table_use(id16("Berg")): encode(TableUse(((table, 1),)))})
    assert members.submit(key("node of Tal"), DepositKey(boxes["after a loss"])) == Code.OK
    said = {name: Holdings(HOLDS.sharings, (boxes[name],)) for name in ("Berg", "See", "Wald")}
    counts = counted(members, Tal=OLD_RELEASE, **said)
    assert [(one.number, one.lacking) for one in endangered(counts, without(members, "Wald"), 3)] == [
        (table, (node("Tal"),))
    ]
