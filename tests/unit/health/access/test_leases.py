"""The contract for leases: who may close one, what that writes, and that nobody can imitate a close."""

from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.client.verify import check_line
from p2pledger.health import parameters, state_keys
from p2pledger.health.access import break_glass, leases
from p2pledger.health.access.leases import CLOSE, LEASE, NO_SCOPE, LeaseClose
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.health.key_release.policy import ReleaseClock, judge_access
from p2pledger.health.registry import decode_operations
from p2pledger.node.client_port.lease_watch import ABOUT_EVERYBODY, ABOUT_SOMEBODY
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected
from tests.support.client.chain import Chain
from tests.support.health.world import BERG, DOCTOR, FOREVER_MS, PATIENT, PID, TAL, World, account
from tests.support.ledger.ledger import codes, hash32, id16, key

GATEWAY, LEASE_ID = key("gateway"), LEASE + bytes(range(12))
CLOSING = LeaseClose(LEASE_ID, 3, 5, hash32("head"))
WHOLE = tuple(sorted(id16(f"class {number}") for number in range(leases.WHOLE_CHART)))


def lease(world: World, **changes: Any) -> AccessRequest:
    terms = {"access_id": LEASE_ID, "scope_commit": NO_SCOPE, "compartments": WHOLE} | changes
    return world.request(reader_eph_x25519=account("gateway"), not_after_ms=world.now_ms + 300_000, **terms)


def with_gateway(rules: int = 3) -> Chain:
    world = Chain(rules)
    world.register("gateway", "practitioner", TAL, "Tal")
    assert world.grant(compartments=None) is Code.OK
    return world


@pytest.fixture
def world() -> Chain:
    made = with_gateway()
    assert made.decided(lease(made)).is_allowed
    return made


def test_a_close_adds_one_provable_line_and_no_row_even_after_the_reader_is_suspended(world: Chain) -> None:
    assert world.submit(TAL, IdentitySuspend(id16("doctor"))) is Code.OK
    before = {name for name, _ in world.state.scan(b"")}
    assert world.submit(GATEWAY, CLOSING) is Code.OK
    assert {name[:1] for name, _ in world.state.scan(b"") if name not in before} <= {state_keys.LOG_LINE}
    opening, close = world.log()
    assert leases.closes_in([opening, close]) == {1: close} and opening.compartments == ()
    assert (close.actor, close.n_records, close.scope_commit) == (id16("doctor"), 5, CLOSING.head)
    world.tick()
    reply = world.line_reply(PID, 2)
    assert check_line(world.founding, PID, 2, reply.line, reply.evidence) == close


@pytest.mark.parametrize(("count", "labels", "listed"), [(2, (), 2), (3, (), 0), (3, (id16("HIV"),), 3)])
def test_a_line_lists_compartments_only_for_a_narrow_or_sensitive_lease(
    count: int, labels: tuple[bytes, ...], listed: int
) -> None:
    world = with_gateway()
    request = lease(world, compartments=WHOLE[:count], labels=labels)
    assert world.decided(request).is_allowed
    assert world.log()[0].compartments == WHOLE[:listed]
    assert leases.lease_of(LEASE_ID, world.state).request == request


def test_a_denied_lease_lists_what_it_asked_for() -> None:
    world = with_gateway()
    assert not world.decided(lease(world, purpose="HMARKT")).is_allowed
    assert world.log()[0].compartments == WHOLE


def test_only_the_named_gateway_closes_a_lease_and_only_once(world: Chain) -> None:
    assert [world.submit(other, CLOSING) for other in (DOCTOR, TAL)] == [Code.E_ROLE] * 2
    assert [world.submit(GATEWAY, CLOSING) for _ in range(2)] == [Code.OK] * 2
    assert world.submit(GATEWAY, replace(CLOSING, head=hash32("edited"))) is Code.E_ROLE
    assert len(world.log()) == 2
    with pytest.raises(Rejected, match="E_ALONE"):
        decode_operations(encode((CLOSING, CLOSING)))


@pytest.mark.parametrize(
    "changes", [{"purpose": "HMARKT"}, {"scope_commit": hash32("records in a vault")}], ids=["denied", "vault"]
)
def test_nothing_but_an_allowed_lease_can_be_closed(changes: dict[str, Any]) -> None:
    world = with_gateway()
    world.decided(lease(world, **changes))
    assert world.submit(GATEWAY, CLOSING) is Code.E_NOT_FOUND
    assert not leases.is_opening(world.log()[0])


def test_an_unknown_lease_cannot_be_closed_and_nobody_holds_a_denied_one() -> None:
    world = with_gateway()
    assert world.submit(GATEWAY, CLOSING) is Code.E_NOT_FOUND
    world.decided(lease(world, purpose="HMARKT"))
    assert not leases.is_held_by(leases.lease_of(LEASE_ID, world.state), account("gateway"))


def test_an_emergency_or_a_request_for_named_records_is_no_lease(world: Chain) -> None:
    assert leases.is_lease(lease(world))
    assert not leases.is_lease(lease(world, purpose="BTG"))
    assert not leases.is_lease(lease(world, records=(id16("record"),)))


def test_only_a_leases_own_lines_open_and_close_it(world: Chain) -> None:
    assert world.submit(GATEWAY, CLOSING) is Code.OK
    opening, close = world.log()
    for changes in ({"access_id": id16("access")}, {"purpose": "BTG"}):
        assert not leases.is_opening(replace(opening, **changes))
    for changes in ({"access_id": id16("access")}, {"basis": "btg"}, {"basis": "none"}, {"compartments": WHOLE}):
        other = replace(close, **changes)
        assert not leases.is_close(other) and leases.closes_in([opening, other]) == {}
    assert leases.closes_in([close]) == {}, "the part of the log that was read begins after the opening"


def test_a_reader_cannot_pass_a_request_off_as_a_close(world: Chain) -> None:
    assert world.decided(lease(world, access_id=CLOSE + LEASE_ID[4:])).is_allowed
    assert not leases.is_close(world.log()[1])


def test_a_false_count_of_answers_cannot_silence_the_break_glass_alarm(world: Chain) -> None:
    assert world.submit(GATEWAY, replace(CLOSING, answers=10**9)) is Code.OK
    window = parameters.of(world.state).break_glass_window(world.now_ms)
    counts = break_glass.counts_in(window, world.state.get(state_keys.organisation_rate(id16("Tal"))))
    assert counts.accesses == leases.COUNTED_ANSWERS_MAX


@pytest.mark.parametrize(("answers", "accesses"), [(0, None), (1, None), (2, 2)])
def test_a_close_counts_the_answers_after_the_first(world: Chain, answers: int, accesses: int | None) -> None:
    effects = world.run(world.signed(GATEWAY, replace(CLOSING, answers=answers)))
    written = effects.writes.get(state_keys.organisation_rate(id16("Tal")))
    window = parameters.of(world.state).break_glass_window(world.now_ms)
    assert codes(effects) == [Code.OK]
    assert (written and break_glass.counts_in(window, written).accesses) == accesses


@pytest.mark.parametrize(("reader", "purpose", "basis"), [("patient", "PATRQT", "owner"), ("son", "PWATRNY", "proxy")])
def test_what_patients_and_proxies_read_does_not_dilute_the_alarm(reader: str, purpose: str, basis: str) -> None:
    world = with_gateway()
    world.register("son", "patient", BERG, "Berg")
    attorney = ProxyGrant(PID, id16("son"), "attorney", ("read",), 0, FOREVER_MS, hash32("deed"))
    assert world.submit(PATIENT, attorney) is Code.OK
    request = lease(world, reader=key(reader), organisation=id16("Berg"), purpose=purpose, basis=None)
    assert world.decided(request, key(reader)).basis == basis
    assert world.submit(GATEWAY, CLOSING) is Code.OK
    assert list(world.state.scan(state_keys.ORGANISATION_RATE)) == []


def test_the_node_watches_every_kind_of_state_that_judging_a_lease_reads(world: Chain) -> None:
    read = set[int]()

    class Recording:
        def get(self, name: bytes) -> bytes | None:
            read.add(name[0])
            return world.state.get(name)

        def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
            read.add(prefix[0])
            return world.state.scan(prefix, start)

    assert judge_access(Recording(), LEASE_ID, ReleaseClock(world.now_ms, world.now_ms, 0, 0)) is Code.OK
    assert read - ABOUT_SOMEBODY - ABOUT_EVERYBODY == set(state_keys.ACCESS + state_keys.POLICY_RESULT)
