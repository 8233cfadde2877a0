"""Who is let in to follow the chain, who serves whom, and whom an observer follows."""

import pytest
from msgspec.structs import replace

from p2pledger.engine.observers import (
    CHANGE_MS,
    LOOK_MS,
    PASS_MS,
    STALE_PATIENCE_MS,
    STRIKES_MAX,
    WANTED,
    ObserverPass,
    ObserverSources,
    Reception,
    ServedObservers,
    ServingNode,
    is_good_pass,
    issue_pass,
)
from p2pledger.primitives.ids import ChainId, Height, Millis, NodeId
from p2pledger.sim.consortium import seeded_key
from tests.support.attack import Without

CHAIN = ChainId(bytes(32))
MEMBERS = [seeded_key("member", i) for i in range(3)]
VOTERS = [NodeId(key.public) for key in MEMBERS]
OBSERVERS = [NodeId(seeded_key("observer", i).public) for i in range(8)]
WALL_MS = 1_000_000_000


def pass_of(observer: int, member: int = 0) -> ObserverPass:
    return issue_pass(CHAIN, MEMBERS[member], OBSERVERS[observer], WALL_MS)


def guests(places: int, *listed: int) -> ServedObservers:
    """Of the first member."""
    made = ServedObservers(CHAIN, MEMBERS[0])
    made.places, made.listed = places, frozenset(OBSERVERS[i] for i in listed)
    return made


def come(to: ServedObservers, observer: int, shown: ObserverPass | None = None) -> tuple[Reception, NodeId | None]:
    return to.receive(OBSERVERS[observer], shown, f"host{observer}:1", VOTERS, WALL_MS)


def test_a_pass_is_good_for_one_node_of_one_chain_for_a_while() -> None:
    """And only if somebody has signed it who votes now."""
    good, later = pass_of(0), WALL_MS + PASS_MS
    assert is_good_pass(good, CHAIN, OBSERVERS[0], VOTERS, WALL_MS)
    assert not is_good_pass(None, CHAIN, OBSERVERS[0], VOTERS, WALL_MS)
    assert not is_good_pass(good, CHAIN, OBSERVERS[0], VOTERS, later)
    assert not is_good_pass(good, CHAIN, OBSERVERS[0], VOTERS[1:], WALL_MS)
    assert not is_good_pass(good, CHAIN, OBSERVERS[1], VOTERS, WALL_MS)
    assert not is_good_pass(good, ChainId(bytes([1]) * 32), OBSERVERS[0], VOTERS, WALL_MS)
    assert not is_good_pass(replace(good, until_ms=Millis(later + 1)), CHAIN, OBSERVERS[0], VOTERS, WALL_MS)


def test_the_node_of_an_organisation_on_the_chain_needs_no_pass() -> None:
    """It gets none either, so its suspension ends the link at once."""
    served = guests(2)
    served.members = frozenset(OBSERVERS[:1])
    reception, _ = come(served, 0)
    assert (reception.refusal, reception.observer_pass) == ("", None)
    assert come(served, 1)[0].refusal
    assert served.no_longer_admitted(WALL_MS + 2 * PASS_MS) == []
    served.members = frozenset()
    assert served.no_longer_admitted(WALL_MS) == OBSERVERS[:1]


def test_an_observer_also_follows_members_that_have_published_an_address() -> None:
    """An address in its settings takes precedence."""
    sources = ObserverSources(OBSERVERS[0], lambda _: 0)
    sources.settle({VOTERS[0]: "tunnel:7426"})
    sources.published = tuple(ServingNode(node, "published:7426") for node in VOTERS[:2])
    sources.look(LOOK_MS, WALL_MS, Height(0), {}, False)
    due = [ServingNode(VOTERS[0], "tunnel:7426"), ServingNode(VOTERS[1], "published:7426")]
    assert sources.due(LOOK_MS, WALL_MS, ()) == due


def test_who_is_listed_gets_a_pass_that_others_take() -> None:
    """Whoever is not, and has none, learns nothing."""
    reception, _ = come(guests(1, 0), 0)
    assert reception.refusal == ""
    other = ServedObservers(CHAIN, MEMBERS[1])
    other.places = 1
    assert come(other, 0, reception.observer_pass)[0].refusal == ""
    assert come(other, 1)[0] == Reception("no member has admitted this node as an observer", None, ())


@pytest.mark.attack("T107")
def test_a_stranger_is_not_served(without: Without) -> None:
    """It has signed a pass for itself."""
    own_key = seeded_key("observer", 0)
    forged = issue_pass(CHAIN, own_key, OBSERVERS[0], WALL_MS)
    with without(ServedObservers.receive, "if not is_listed and"):
        assert come(guests(1), 0, forged)[0].refusal == ""
    assert come(guests(1), 0, forged)[0].refusal


def test_who_finds_no_place_is_sent_on_to_those_that_serve_others() -> None:
    full = guests(2, 0, 1, 2)
    come(full, 0)
    come(full, 1)
    reception, leaving = come(full, 2)
    assert reception.refusal
    assert leaving is None
    assert set(reception.hosts) == {ServingNode(OBSERVERS[i], f"host{i}:1") for i in (0, 1)}


def test_own_observers_come_first() -> None:
    full = guests(1, 0)
    come(full, 1, pass_of(1, member=1))
    reception, leaving = come(full, 0)
    assert (reception.refusal, leaving) == ("", OBSERVERS[1])
    assert full.served == {OBSERVERS[0]}


def test_observers_of_one_member_do_not_crowd_out_those_of_another() -> None:
    """A liar that lets in as many as it likes gets its share of the places."""
    full = guests(4)
    for observer in range(4):
        come(full, observer, pass_of(observer, member=1))
    assert come(full, 4, pass_of(4, member=2))[1] == OBSERVERS[3]
    assert come(full, 5, pass_of(5, member=2))[1] == OBSERVERS[2]
    assert come(full, 6, pass_of(6, member=2))[0].refusal


def test_who_is_taken_off_the_list_has_to_go() -> None:
    host = guests(2, 0)
    come(host, 0)
    come(host, 1, pass_of(1, member=1))
    assert host.no_longer_admitted(WALL_MS) == []
    host.listed = frozenset()
    assert host.no_longer_admitted(WALL_MS) == [OBSERVERS[0]]
    assert host.no_longer_admitted(WALL_MS + PASS_MS) == OBSERVERS[:2]


def following(*own: int, told: tuple[int, ...] = ()) -> ObserverSources:
    """An observer that follows all whom it can, of these in its settings and of those that it was told of."""
    sources = ObserverSources(OBSERVERS[7], draw=lambda below: 0)
    sources.settle({OBSERVERS[i]: f"host{i}:1" for i in own})
    hosts = tuple(ServingNode(OBSERVERS[i], f"host{i}:1") for i in told)
    for _ in range(2):
        for host in sources.due(0, WALL_MS, ()):
            sources.received(host.node, Reception("", None, hosts), 0)
    return sources


def test_one_source_is_of_the_settings() -> None:
    """What others tell may lead to liars only."""
    sources = following(6, told=(0, 1, 2, 3))
    assert len(sources.followed) == WANTED
    assert OBSERVERS[6] in sources.followed
    sources.lost(OBSERVERS[6], "gone", 0)
    assert [host.node for host in sources.due(PASS_MS, WALL_MS, ())] == [OBSERVERS[6]]


def test_a_listed_source_that_fails_is_also_tried_at_its_published_address() -> None:
    sources, source = ObserverSources(OBSERVERS[7], lambda _: 0), OBSERVERS[0]
    sources.settle({source: "old:1"})
    sources.published = (ServingNode(source, "new:1"),)
    tried = []
    for attempt in range(3):
        sources.settle({source: "old:1"})
        tried += [host.address for host in sources.due(attempt * PASS_MS, WALL_MS, ())]
        sources.failed(source, "refused", attempt * PASS_MS)
    assert tried == ["old:1", "new:1", "old:1"]


def test_a_source_that_stays_behind_is_left() -> None:
    """A quiet chain is no reason: there the others have no more to show."""
    sources = following(0, 1, 2)
    shown = {OBSERVERS[0]: Height(9), OBSERVERS[1]: Height(9)}
    looks = range(1, STRIKES_MAX + 1)
    left = [sources.look(look * LOOK_MS, WALL_MS, Height(9), shown, is_stale=False) for look in looks]
    assert left == [*[[]] * (STRIKES_MAX - 1), [OBSERVERS[2]]]


def test_others_are_tried_when_the_chain_seems_to_stand() -> None:
    """Soon if the last block is too old, else after an hour, and only where there is somebody else."""
    shown = dict.fromkeys(OBSERVERS, Height(9))
    for is_stale, patience_ms in ((True, STALE_PATIENCE_MS), (False, CHANGE_MS)):
        sources, alone = following(0, 1, 2, 3), following(0, 1, 2)
        assert sources.look(patience_ms - 1, WALL_MS, Height(9), shown, is_stale) == []
        assert len(sources.look(patience_ms + LOOK_MS, WALL_MS, Height(9), shown, is_stale)) == 1
        assert alone.look(patience_ms + LOOK_MS, WALL_MS, Height(9), shown, is_stale) == []


def test_a_pass_is_renewed_in_time() -> None:
    """By whoever has given it, as soon as half of its time is over."""
    sources = following(0, 1, 2, 3)
    sources.own_pass = replace(pass_of(7), member=OBSERVERS[1])
    shown, late_ms = dict.fromkeys(OBSERVERS, Height(9)), WALL_MS + PASS_MS // 2 + 1
    assert sources.look(LOOK_MS, WALL_MS, Height(9), shown, is_stale=False) == []
    assert sources.look(2 * LOOK_MS, late_ms, Height(9), shown, is_stale=False) == [OBSERVERS[1]]


def test_of_two_that_try_each_other_one_gives_way() -> None:
    """Else they would refuse each other for ever."""
    one, other = (ObserverSources(node, draw=lambda below: 0) for node in OBSERVERS[:2])
    one.settle({other.me: "other:1"})
    other.settle({one.me: "one:1"})
    assert one.due(0, WALL_MS, ())
    assert other.due(0, WALL_MS, ())
    assert one.needs(other.me) != other.needs(one.me)
