"""Single steps of a validator's key keeper: what it starts, repeats, gives up, deletes and reports, and when."""

import dataclasses
from functools import cache

import pytest
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.key_release.release_receipts import ReleaseReceipt, ReportedReleases
from p2pledger.health.threshold.participant import seeded
from p2pledger.health.threshold_key import contracts
from p2pledger.health.threshold_key.contracts import LtsDeal, LtsInit
from p2pledger.health.threshold_key.key_keeper import (
    REPORT_AGAIN_MS,
    REPORT_MS,
    CeremonyRequest,
    DeleteSecret,
    DropCeremonyRequest,
    KeyKeeper,
    LogKeeperEvent,
    SecretName,
    WriteSecret,
)
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from tests.support.health.ceremonies import seat_at
from tests.support.health.seats import active, seats_of, wait_out_the_phase
from tests.support.ledger.ledger import HOUR_MS, hash32, key
from tests.support.ledger.members import Members, validator
from tests.unit.health.holders import FIRST, FOUR, REFRESH, SECOND, holders, rekeyed, sent

THIRD = replace(SECOND, key_epoch=3)
SEED = sha256(b"seed" + validator("Tal"))
"""The seed with which `Holders.speak` speaks for Tal."""


@pytest.fixture
def four():
    return holders()


def step(seat, monotonic_ms=0, **changes):
    return seat.keeper.step(dataclasses.replace(seat.sight(), monotonic_ms=monotonic_ms, **changes))


def begun(seat, **changes):
    return [one.ceremony for one in sent(step(seat, **changes), LtsInit)]


def logged(effects):
    return [effect for effect in effects if isinstance(effect, LogKeeperEvent)]


def restarted(members, seeds):
    """Restart Tal with these seeds beside its shares."""
    tal = members.nodes["Tal"]
    tal.secrets |= {SecretName("seed", identifier): seed for identifier, seed in seeds.items()}
    tal.start()
    return tal


# Starting ceremonies


@pytest.mark.parametrize(("staying", "expected"), [(4, []), (3, [REFRESH]), (2, [SECOND])])
def test_a_key_is_reshared_if_enough_of_its_holders_stay_and_replaced_if_not(four, staying, expected):
    """G5."""
    seat_at(four, [validator(name) for name in FOUR[:staying]])
    assert begun(four.nodes["Berg"]) == expected


def test_a_node_without_a_share_starts_a_refresh_once_it_is_linked_to_all(four):
    """G8."""
    four.restore("Tal")
    assert begun(four.nodes["Tal"], all_linked=False) == []
    assert begun(four.nodes["Tal"]) == [REFRESH]


def test_the_fourth_attempt_at_a_refresh_comes_after_an_hour(four):
    """G8."""
    for attempt in range(3):
        four.now_ms += limits.CEREMONY_PHASE_MS
        four.join(replace(REFRESH, attempt=attempt), "Berg")
    four.restore("Tal")
    due_ms = four.ceremony().since_ms + HOUR_MS
    assert begun(four.nodes["Tal"], time_ms=due_ms - 1) == []
    assert begun(four.nodes["Tal"], time_ms=due_ms) == [replace(REFRESH, attempt=3)]


@pytest.mark.parametrize(
    ("seat", "node"),
    [(1, None), (1, key("unknown node").public), (2, key("node of Tal").public)],
    ids=["no node", "unknown node", "key not yet adopted"],
)
def test_a_keeper_acts_for_the_validator_of_its_node_or_else_for_its_own(four, seat, node):
    """G7."""
    four.join(REFRESH, "Berg")
    tal = four.nodes["Tal"]
    tal.keeper = KeyKeeper(
        four.chain, validator("Tal", seat), tal.secrets, {}, (), seeded(b"t"), begins=True, node=node
    )
    assert begun(tal) == [REFRESH]


def test_a_request_is_dropped_once_unless_it_names_the_next_key_or_sharing(four):
    wishes = [CeremonyRequest(key_epoch, share_epoch) for key_epoch in range(4) for share_epoch in range(3)]
    berg = four.nodes["Berg"]
    for wish in wishes:
        berg.wish(wish)
    dropped = [effect.wish for effect in step(berg) if isinstance(effect, DropCeremonyRequest)]
    assert dropped == [wish for wish in wishes if wish not in (CeremonyRequest(1, 1), CeremonyRequest(2, 0))]
    assert step(berg) == []


# Taking part


def test_a_lost_message_is_repeated_unchanged_after_4_s_and_then_at_doubling_intervals_of_up_to_a_minute():
    seat = seats_of(Members(*FOUR))[0]
    (message,) = sent(step(seat), LtsInit)
    for due_ms in (4_000, 12_000, 28_000, 60_000, 120_000, 180_000):
        assert step(seat, due_ms - 1) == []
        assert sent(step(seat, due_ms), LtsInit) == [message]


def test_a_node_that_owes_nothing_does_nothing(four):
    four.join(REFRESH, "Tal")
    assert step(four.nodes["Tal"]) == []


def test_a_holder_that_came_too_late_to_join_still_deals(four):
    four.join(REFRESH, "Berg", "See", "Wald")
    wait_out_the_phase(four, 1, 1)
    effects = step(four.nodes["Tal"])
    assert isinstance(effects[0], WriteSecret)
    assert [one.ceremony for one in sent(effects, LtsDeal)] == [REFRESH]


def test_a_node_that_has_lost_its_seed_gives_up_once(four):
    four.join(REFRESH, *FOUR)
    values = {"ceremony": "1.1.0", "reason": "the seed that it joined with is not here"}
    assert step(four.nodes["Tal"]) == [LogKeeperEvent("ceremony_given_up", values)]
    assert step(four.nodes["Tal"], HOUR_MS) == []


# Late shares


@cache
def _missed():
    members = holders()
    for identifier in (SECOND, THIRD):
        members.speak(identifier, *FOUR * 3, "Berg", "See", "Wald")
    return members


@pytest.fixture
def missed():
    """Tal has taken part in making keys 2 and 3, but the others have activated them without it."""
    return _missed().copied()


def received_late(ceremony):
    return LogKeeperEvent("share_received_late", {"ceremony": ceremony})


def test_a_node_computes_a_late_share_of_each_key_whose_seed_it_has(missed):
    tal = restarted(missed, {THIRD: SEED})
    assert logged(step(tal, all_linked=False)) == [received_late("3.0.0")]
    assert [tal.is_holder(key_epoch) for key_epoch in (1, 2, 3)] == [True, False, True]
    assert tal.keeper.names == (SecretName("share", FIRST), SecretName("share", THIRD))


def test_a_late_share_is_computed_even_after_a_change_of_the_consensus_key(missed):
    """G7."""
    tal = restarted(missed, {SECOND: SEED})
    tal.keeper = KeyKeeper(missed.chain, validator("Tal", 2), tal.secrets, {}, (), seeded(b"tal"), begins=False)
    assert logged(step(tal)) == [received_late("2.0.0")]
    assert tal.is_holder(2)


def test_a_seed_that_gives_no_share_is_logged_and_deleted(missed):
    effects = step(restarted(missed, {SECOND: hash32("another seed")}))
    assert [(one.name, one.values["ceremony"]) for one in logged(effects)] == [("ceremony_given_up", "2.0.0")]
    assert DeleteSecret(SecretName("seed", SECOND)) in effects


def test_a_node_that_was_cheated_while_away_logs_it_once_and_gets_its_other_shares(missed):
    deal = contracts.deals_of(missed.ceremony(SECOND), missed.state)[1]
    spoilt = replace(deal, boxes=tuple(replace(box, body=bytes(48)) for box in deal.boxes))
    missed.state.apply({state_keys.deal(SECOND, 1): encode(spoilt)})
    tal = restarted(missed, {SECOND: SEED, THIRD: SEED})
    reason = f"dealer 1 neither dealt nor revealed a valid sub-share for receiver {missed.index('Tal')}"
    given_up = LogKeeperEvent("ceremony_given_up", {"ceremony": "2.0.0", "reason": reason})
    assert logged(step(tal)) == [given_up, received_late("3.0.0")]
    assert logged(step(tal, HOUR_MS)) == []


def test_a_node_with_the_wrong_seed_confirms_nothing(four):
    four.speak(SECOND, *FOUR * 3)
    (effect,) = step(restarted(four, {SECOND: hash32("another seed")}))
    assert (effect.name, effect.values["ceremony"]) == ("ceremony_given_up", "2.0.0")


def test_a_key_whose_ceremony_is_not_in_the_state_is_left_alone(four):
    four.state.apply({state_keys.ceremony(FIRST): None})
    assert step(four.nodes["Tal"]) == []


# Holding and deleting secrets


def test_a_share_is_checked_once_and_outlives_the_consensus_key():
    """G7."""
    members = rekeyed()
    keeper = members.nodes["See"].keeper
    holder = keeper.holder(active(members))
    assert holder.index == members.index("See")
    assert keeper.holder(active(members)) is holder


def test_a_share_of_an_earlier_sharing_is_not_used_and_then_deleted_from_memory_too(four):
    """I-10."""
    tal, before = four.nodes["Tal"], active(four)
    assert tal.is_holder()
    four.state.apply({state_keys.joint_key(1): encode(replace(before, key=replace(before.key, share_epoch=1)))})
    assert not tal.is_holder()
    assert DeleteSecret(SecretName("share", FIRST)) in step(tal, all_linked=False)
    assert (tal.keeper.names, tal.keeper.holder(before)) == ((), None)


def test_the_seed_of_a_ceremony_is_deleted_once_a_block_has_ended_it_as_failed(four):
    four.speak(REFRESH, "Tal")
    tal, seed = restarted(four, {REFRESH: SEED}), SecretName("seed", REFRESH)
    failed_ms = four.ceremony().since_ms + limits.CEREMONY_PHASE_MS
    assert step(tal, time_ms=failed_ms) == []
    assert tal.keeper.names == (seed, SecretName("share", FIRST))
    assert step(tal, time_ms=failed_ms, block_ms=failed_ms) == [DeleteSecret(seed)]


# Reporting releases (I-9)


def access(number):
    return number.to_bytes(16, "big")


def entered(seat, numbers):
    seat.keeper.entered({access(number): 1 for number in numbers})


def reported(seat, monotonic_ms):
    receipts = sent(step(seat, monotonic_ms), ReleaseReceipt)
    return [int.from_bytes(one.access_id, "big") for receipt in receipts for one in receipt.releases]


def arrive(seat, numbers):
    value = encode(ReportedReleases(1, 1))
    seat.ledger.state.apply({state_keys.released(access(number), seat.validator): value for number in numbers})


@pytest.fixture
def tal(four):
    return four.nodes["Tal"]


def test_a_report_is_limited_in_size_and_the_next_one_has_the_rest(tal):
    most = limits.RELEASES_REPORTED_MAX
    entered(tal, reversed([*range(most), 2**127]))
    assert [reported(tal, ms) for ms in (0, REPORT_MS)] == [[], list(range(most))]
    assert tal.keeper.unreported == most + 1
    arrive(tal, range(most))
    assert [reported(tal, ms) for ms in (REPORT_MS, 2 * REPORT_MS)] == [[], [2**127]]
    assert tal.keeper.unreported == 1


def test_after_each_lost_report_half_as_many_releases_are_sent_in_turn(tal):
    entered(tal, range(8))
    assert reported(tal, 0) == []
    for lost, expected in enumerate([list(range(8)), [0, 1, 2, 3], [4, 5], [6], [7], [0]]):
        due_ms = REPORT_MS + lost * REPORT_AGAIN_MS
        assert (reported(tal, due_ms - 1), reported(tal, due_ms)) == ([], expected)
    arrive(tal, [0])
    assert (reported(tal, due_ms), reported(tal, due_ms + REPORT_MS)) == ([], list(range(1, 8)))


def test_an_abandoned_access_does_not_count_as_a_lost_report(tal):
    entered(tal, [0, 1])
    assert [reported(tal, ms) for ms in (0, REPORT_MS)] == [[], [0, 1]]
    tal.keeper.abandon(access(0))
    arrive(tal, [1])
    entered(tal, [2, 3])
    assert [reported(tal, ms) for ms in (REPORT_MS, 2 * REPORT_MS)] == [[], [2, 3]]
