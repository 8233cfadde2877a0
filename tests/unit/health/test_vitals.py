"""F-42: a gateway's minutes are fixed in their order, and what is left out, said twice or from the future shows."""

import pytest
from msgspec.structs import replace

from p2pledger.health import vitals
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.registry import decode_event
from p2pledger.health.vitals import AHEAD_MS_MAX, VitalsAnchor, VitalsAnchored, anchor_hash, gateway_of
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Bytes32, Millis
from tests.support.attack import Without
from tests.support.health.world import BERG, DOCTOR, SEE, TAL, World
from tests.support.ledger.ledger import hash32, id16, key
from tests.unit.health.direct_calls import code_of

MONITOR = key("monitor")


@pytest.fixture
def world() -> World:
    made = World(rules=2)
    made.register("monitor", "device", BERG, "Berg")
    return made


def minute(world: World, number: int = 1, previous: VitalsAnchor | None = None) -> VitalsAnchor:
    before = Bytes32(bytes(32)) if previous is None else anchor_hash(previous)
    now = Millis(world.now_ms)
    return VitalsAnchor(id16("gateway"), number, before, hash32(f"minute {number}"), 50, 3_000, 0, now, now)


def anchored(world: World, operation: VitalsAnchor) -> VitalsAnchored:
    (event,) = world.run(world.signed(MONITOR, operation)).receipts[0].events
    found = decode_event(event)
    assert isinstance(found, VitalsAnchored)
    return found


def test_minutes_follow_each_other(world: World) -> None:
    """By the house itself or one of its devices; a number that was left out is noted for ever."""
    first = minute(world)
    assert anchored(world, first) == VitalsAnchored(id16("gateway"), id16("Berg"), 1, first.root, 0)
    second = minute(world, 2, first)
    assert world.submit(BERG, second) == Code.OK
    assert anchored(world, minute(world, 5)).skipped == 2
    found = gateway_of(id16("gateway"), world.state)
    assert found is not None and found.count == 5


def test_what_is_refused(world: World) -> None:
    """Replays, a second history, samples from the future, other houses and people."""
    first = minute(world)
    late = Millis(world.now_ms + AHEAD_MS_MAX + 60_000)
    assert world.submit(MONITOR, replace(first, last_ms=late)) == Code.E_NOT_YET
    assert world.submit(MONITOR, replace(first, last_ms=Millis(first.first_ms - 1))) == Code.E_FORMAT
    assert world.submit(MONITOR, replace(first, number=0)) == Code.E_FORMAT
    assert world.submit(DOCTOR, first) == Code.E_ROLE
    assert world.submit(MONITOR, first) == Code.OK
    assert world.submit(MONITOR, first) == Code.E_DUP
    assert world.submit(TAL, minute(world, 2, first)) == Code.E_ROLE
    assert world.submit(MONITOR, minute(world, 2)) == Code.E_STATE


@pytest.mark.attack("T115")
def test_a_second_history_of_a_gateway(world: World, without: Without) -> None:
    """Without the rule a copied gateway could go on from other samples than the ledger has."""
    first = minute(world)
    assert world.submit(MONITOR, first) == Code.OK
    other = minute(world, 2, replace(first, root=hash32("other samples")))
    with without(vitals.anchor, "raise Refused(Code.E_STATE)"):
        assert world.submit(MONITOR, other) == Code.OK
    assert world.submit(MONITOR, minute(world, 3, first)) == Code.E_STATE


def test_a_gateways_clock_may_be_two_minutes_ahead(world: World) -> None:
    for ahead_ms, code in ((120_001, Code.E_NOT_YET), (120_000, Code.OK)):
        assert world.submit(MONITOR, replace(minute(world), last_ms=world.now_ms + ahead_ms)) == code


def test_strangers_and_suspended_senders_anchor_nothing(world: World) -> None:
    world.events(BERG, IdentitySuspend(id16("monitor")))
    world.events(BERG, OrganisationSuspend(id16("Tal")), cosigners=[SEE])
    codes = [code_of(vitals.anchor, minute(world), sender, world) for sender in (key("stranger"), MONITOR, TAL, BERG)]
    assert codes == [Code.E_ROLE] * 3 + [Code.OK]
