"""I-2: a validator's own clock can refuse a release or a foreseen access, but never allows one."""

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.key_release.policy import ReleaseClock, foresee, judge_access
from p2pledger.primitives.errors import Code
from tests.support.health.world import DAY_MS, EMERGENCY, NURSE, PATIENT, TAL, World, account
from tests.support.ledger.ledger import HOUR_MS, hash32, id16

DRIFT_MS = 500


def clock(block_ms, earliest_ms=None):
    """Return the time on a chain without heartbeats, at a node whose clock says that it is at least `earliest_ms`."""
    return ReleaseClock(block_ms, (earliest_ms or block_ms) + DRIFT_MS, DRIFT_MS, 0)


def foreseen(world, now, **changes):
    return foresee(world.state, world.request(**changes), account("doctor"), now)


@pytest.mark.parametrize(("wall_ms", "earliest_ms"), [(9_000, 10_000), (10_500, 10_000), (10_501, 10_001)])
def test_the_local_clock_counts_once_it_is_ahead_by_more_than_the_drift(wall_ms, earliest_ms):
    assert ReleaseClock(10_000, wall_ms, DRIFT_MS, 0).earliest_ms == earliest_ms


@pytest.mark.parametrize(
    ("wall_ms", "heartbeat_ms", "is_stale"), [(130_500, 60_000, False), (130_501, 60_000, True), (130_501, 0, False)]
)
def test_a_node_is_behind_after_two_heartbeats_and_the_drift(wall_ms, heartbeat_ms, is_stale):
    assert ReleaseClock(10_000, wall_ms, DRIFT_MS, heartbeat_ms).is_stale is is_stale


def test_an_access_must_still_be_allowed_by_both_clocks():
    world = World()
    end_ms = world.now_ms + DAY_MS
    assert (world.grant(), world.ask()) == (Code.OK, Code.OK)
    assert judge_access(world.state, id16("access"), clock(world.now_ms, end_ms - 1)) == Code.OK
    assert judge_access(world.state, id16("access"), clock(world.now_ms, end_ms)) == Code.E_EXPIRED


def test_a_release_is_refused_with_the_reason_that_held_first():
    """The consent was revoked, and by the local clock the credential has ended since."""
    world = World()
    end_ms = world.now_ms + HOUR_MS
    world.register("nurse", "practitioner", TAL, "Tal")
    assert world.credential("nurse", TAL, valid_to_ms=end_ms) == Code.OK
    assert (world.grant(actor_commits=()), world.ask(reader=NURSE, actor_opening=None)) == (Code.OK, Code.OK)
    assert world.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
    assert judge_access(world.state, id16("access"), clock(end_ms)) == Code.E_CREDENTIAL
    for block_ms in range(end_ms - 8, end_ms):
        assert judge_access(world.state, id16("access"), clock(block_ms, end_ms)) == Code.E_REVOKED


def test_an_access_is_foreseen_as_allowed_only_if_both_clocks_allow_it():
    world = World()
    start_ms, end_ms = world.now_ms + HOUR_MS, world.now_ms + DAY_MS
    assert world.grant(valid_from_ms=start_ms, valid_to_ms=end_ms) == Code.OK
    assert foreseen(world, clock(start_ms, end_ms - 1)) == Decision(Code.OK, "consent", id16("consent"))
    assert foreseen(world, clock(start_ms, end_ms)).code == Code.E_EXPIRED
    for block_ms in range(start_ms - 8, start_ms):
        assert foreseen(world, clock(block_ms, start_ms)).code == Code.E_NOT_YET
        assert foreseen(world, clock(block_ms, end_ms)).code == Code.E_EXPIRED


def test_a_node_that_is_behind_foresees_nothing():
    world = World()
    behind = ReleaseClock(world.now_ms, world.now_ms + HOUR_MS, DRIFT_MS, 60_000)
    assert foreseen(world, behind) == Decision(Code.E_STALE, "none")


@pytest.mark.parametrize("name", ["nobody", "doctor"])
def test_a_request_about_somebody_who_is_no_patient_is_foreseen_to_fail(name):
    world = World()
    assert foreseen(world, clock(world.now_ms), pid=id16(name)) == Decision(Code.E_NOT_FOUND, "none")


def test_a_used_up_quota_is_foreseen_except_in_an_emergency():
    """The emergency request gets as far as its second signature, which a prediction does not have."""
    world = World(Parameters(refusals_max=1))
    assert world.credential("doctor", TAL, role="paramedic", groups=(EMERGENCY,)) == Code.OK
    assert (world.grant(), world.ask(purpose="CLINTRCH")) == (Code.OK, Code.E_PURPOSE)
    assert foreseen(world, clock(world.now_ms)) == Decision(Code.E_QUOTA, "none")
    emergency = {"purpose": "BTG", "basis": None, "actor_opening": None, "reason_commit": hash32("reason")}
    assert foreseen(world, clock(world.now_ms), **emergency).code == Code.E_COSIGNERS
