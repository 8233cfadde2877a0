"""Under protocol version 3, spent accesses leave the state, and their lines never enter it."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.access import expiry
from p2pledger.health.access.break_glass import BtgReview, emergency_access_of
from p2pledger.health.access.contracts import access_of
from p2pledger.health.key_release.policy import ReleaseClock, judge_access
from p2pledger.health.key_release.release_receipts import Released, ReleaseReceipt
from p2pledger.primitives.errors import Code
from tests.support.health.world import BERG, DAY_MS, DOCTOR, EMERGENCY, FOREVER_MS, PID, TAL, World
from tests.support.ledger.ledger import HOUR_MS, hash32, id16, key

ACCESS, NODE = id16("access"), key("node of Berg")
WEEK_MS = 7 * DAY_MS
PREFIXES = (state_keys.ACCESS, state_keys.RELEASED, state_keys.ACCESS_EXPIRY, state_keys.NEXT_EXPIRY)


@pytest.fixture
def world() -> World:
    made = World(rules=3)
    assert made.grant(valid_to_ms=FOREVER_MS) == Code.OK
    return made


def wait(world: World, ms: int) -> None:
    """Let time pass, and commit a block that has nothing to do with accesses."""
    world.now_ms += ms
    world.submit(BERG, BtgReview(id16("nothing"), "justified", hash32("note")))


def rows(world: World) -> list[bytes]:
    return [name for prefix in PREFIXES for name, _ in world.state.scan(prefix)]


def test_an_access_leaves_nothing_but_its_lines_a_week_after_it_ends(world: World) -> None:
    assert world.ask(not_after_ms=world.now_ms + DAY_MS) == Code.OK
    wait(world, DAY_MS + WEEK_MS - 10_000)
    assert world.submit(NODE, ReleaseReceipt((Released(ACCESS, 1),))) == Code.OK, "a late report is still accepted"
    wait(world, HOUR_MS + 10_000)
    assert rows(world) == []
    assert world.submit(NODE, ReleaseReceipt((Released(ACCESS, 2),))) == Code.E_NOT_FOUND
    assert [line.access_id for line in world.log()] == [ACCESS]


def test_an_access_lasts_thirty_days_at_most_and_a_later_denial_expires_before_it(world: World) -> None:
    ends_ms = world.now_ms + 30 * DAY_MS
    assert world.ask() == Code.OK and world.ask("denied", purpose="HRESCH") == Code.E_PURPOSE
    judged = [judge_access(world.state, ACCESS, ReleaseClock(at, at, 0, 0)) for at in (ends_ms - 1, ends_ms)]
    assert judged == [Code.OK, Code.E_EXPIRED]
    wait(world, WEEK_MS + HOUR_MS)
    assert access_of(id16("denied"), world.state) is None and access_of(ACCESS, world.state) is not None
    wait(world, 30 * DAY_MS)
    assert rows(world) == []


def test_an_expired_request_cannot_be_replayed_and_a_reused_id_is_decided_anew(world: World) -> None:
    transaction = world.signed(DOCTOR, world.request(not_after_ms=world.now_ms))
    world.run(transaction)
    assert world.submit(DOCTOR, world.request()) == Code.E_DUP
    wait(world, WEEK_MS + HOUR_MS)
    assert world.run(transaction).receipts == [] and rows(world) == []
    assert world.ask(purpose="HRESCH") == Code.E_PURPOSE and len(world.log()) == 2


def test_broken_glass_stays_until_it_is_reviewed_and_its_review_cannot_be_overwritten(world: World) -> None:
    world.register("medic", "practitioner", TAL, "Tal")
    assert world.credential("medic", TAL, groups=(EMERGENCY,)) == Code.OK
    request = world.request(reader=key("medic"), purpose="BTG", basis=None, reason_commit=hash32("reason"))
    assert world.decided(request, key("medic"), [TAL]).is_allowed
    for _ in range(2):
        wait(world, 100 * DAY_MS)
        assert access_of(ACCESS, world.state) is not None
    assert world.submit(BERG, BtgReview(ACCESS, "justified", hash32("note"))) == Code.OK
    wait(world, WEEK_MS + HOUR_MS)
    assert rows(world) == []
    assert world.submit(key("medic"), request, cosigners=[TAL]) == Code.E_DUP
    reviewed = emergency_access_of(ACCESS, world.state)
    assert reviewed is not None and reviewed.review is not None


def test_a_backlog_is_deleted_over_several_blocks(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expiry, "EXPIRED_PER_BLOCK", 64)
    world.run(*(world.signed(DOCTOR, world.request(str(number))) for number in range(130)))
    left = []
    for _ in range(3):
        wait(world, 40 * DAY_MS)
        left.append(len(list(world.state.scan(state_keys.ACCESS))))
    assert left == [66, 2, 0] and rows(world) == []


def test_no_later_contract_can_see_a_line_not_even_in_the_cache(world: World) -> None:
    effects = world.effects(world.signed(DOCTOR, world.request()))
    world.state.apply(effects.writes, effects.memory)
    assert list(effects.lines) == [state_keys.log_line(PID, 1)]
    assert world.state.get(state_keys.log_line(PID, 1)) is None


def test_nothing_expires_under_protocol_version_2() -> None:
    world = World(rules=2)
    world.ask(not_after_ms=world.now_ms)
    wait(world, 100 * DAY_MS)
    assert rows(world) == [state_keys.access(ACCESS)]
