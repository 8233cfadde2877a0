"""Shares are counted by what the nodes say, and by what the chain knows of those that cannot say."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposit_usage import TableUse
from p2pledger.health.key_release.deposits import DepositKey
from p2pledger.health.key_release.share_census import ABANDONED_MS, Holdings, ShareCount, count_shares, endangered
from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code
from tests.support.health.ceremonies import hold, keepers_of
from tests.support.health.one_time import announce, secret_of
from tests.support.ledger.ledger import id16, key
from tests.support.ledger.members import NAMES, Members, newcomer, validator
from tests.unit.health.threshold_key.test_holder_rules import Consortium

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


def test_only_a_share_of_this_key_that_is_not_outdated_counts():
    """A node may have stored the share of a resharing that is not active yet."""
    members = Members(*NAMES[:4])
    keepers = keepers_of(members)
    hold(members, CeremonyId(1, 0, 0), keepers)
    hold(members, CeremonyId(1, 1, 0), keepers)
    sharings = {"Berg": (1, 1), "Tal": (1, 2), "See": (1, 0), "Wald": (2, 1)}
    (count,) = counted(members, **{name: Holdings((sharing,), ()) for name, sharing in sharings.items()})
    assert (set(count.holding), set(count.lacking)) == ({node("Berg"), node("Tal")}, {node("See"), node("Wald")})


def test_a_validator_that_missed_the_ceremony_is_not_presumed_to_have_a_share():
    members = Members(*NAMES[:4])
    absent, *present = keepers_of(members)
    hold(members, CeremonyId(1, 0, 0), present)
    (count,) = counted(members, **dict.fromkeys(NAMES[:4], OLD_RELEASE))
    assert (count.lacking, set(count.presumed)) == ((absent.node.public,), {one.node.public for one in present})


def test_a_resharing_is_shown_with_its_failures_until_it_is_abandoned():
    members = Members(*NAMES[:4])
    keepers = keepers_of(members)
    hold(members, CeremonyId(1, 0, 0), keepers)

    def progress(time_ms):
        (count,) = count_shares(members.present.validators, {}, members.state, time_ms)
        return count.is_resharing, count.failures

    assert progress(members.now_ms) == (False, 0)
    for attempt in range(2):
        begun_ms = members.now_ms
        assert keepers[0].speak(CeremonyId(1, 1, attempt)) == Code.OK
        assert progress(begun_ms) == (True, attempt)
        members.now_ms = begun_ms + limits.CEREMONY_PHASE_MS
        assert progress(members.now_ms) == (False, attempt + 1)
    assert progress(begun_ms + ABANDONED_MS) == (False, 2)
    assert progress(begun_ms + ABANDONED_MS + 1) == (False, 0)


def test_a_node_holds_a_table_only_with_one_of_its_keys():
    members = Members(*NAMES[:4])
    table = announce(members, keepers_of(members))
    members.state.apply({state_keys.table_use(id16("Berg")): encode(TableUse(((table.number, 1),)))})
    own = table.boxes[table.index_of(validator("Berg")) - 1]
    (count,) = counted(members, Berg=Holdings((), (own,)), Tal=Holdings((), (sha256(b"after a loss"),)))
    assert (count.is_table, count.holding, count.lacking) == (True, (node("Berg"),), (node("Tal"),))


def test_tables_are_listed_oldest_first():
    members = Members(*NAMES[:4])
    keepers = keepers_of(members)
    announce(members, keepers)
    for keeper in keepers:
        assert members.submit(keeper.node, DepositKey(secret_of(keeper, "later").public)) == Code.OK
    members.state.apply({state_keys.table_use(id16("Berg")): encode(TableUse(((4, 1), (8, 1))))})
    assert [count.number for count in counted(members)] == [4, 8]


def test_a_deposit_key_outlives_its_consensus_key_in_every_version():
    count = ShareCount(ONE_TIME_EPOCH, 4, 1, (validator("See"),), (node("See"),), (), (), ())
    assert count.staying([newcomer("See", 2, node=1).seat], 3) == 1


def test_a_count_is_corrected_only_for_a_presumed_node_and_the_same_secret():
    count = ShareCount(1, 0, 3, (validator("Berg"),), (node("Berg"),), (), (node("Tal"),), ())
    of_others = [ShareCount(*secret, 3, count.receivers, (), (node("Tal"),), (), ()) for secret in ((2, 0), (1, 1))]
    assert count.corrected(node("Tal"), of_others) == count
    assert count.corrected(node("Berg"), [count]) == count
