"""Every message reaches every node while the graph of links is connected; in a full mesh it crosses each link once."""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pledger.engine import gossip
from p2pledger.engine.messages import BatchRequest, Inquiry, Relay, parse_message
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import NodeId
from tests.support.ledger.routers import Graph, line, mesh, ring, star


@pytest.mark.parametrize("shape", [line, ring, star, mesh])
@pytest.mark.parametrize("n", [2, 5, 9])
def test_it_reaches_everybody_once(shape: type, n: int) -> None:
    """Lines, rings, stars and meshes: each node hears each message exactly once."""
    for origin in range(n):
        graph = Graph(n, shape(n))
        graph.send(origin, graph.routers[origin].broadcast(Inquiry(7)))
        graph.settle()
        assert [len(heard) for heard in graph.heard] == [int(i != origin) for i in range(n)]


@pytest.mark.slow
@settings(deadline=None)
@given(st.integers(2, 8), st.randoms(use_true_random=False), st.floats(0, 1))
def test_it_reaches_everybody_in_any_connected_graph(n: int, chance: object, density: float) -> None:
    edges = {(chance.randrange(i), i) for i in range(1, n)}  # type: ignore[attr-defined]
    edges |= {pair for pair in mesh(n) if chance.random() < density}  # type: ignore[attr-defined]
    graph = Graph(n, edges)
    graph.send(0, graph.routers[0].broadcast(Inquiry(7)))
    graph.settle()
    assert all(len(heard) == 1 for heard in graph.heard[1:])
    target = chance.randrange(1, n)  # type: ignore[attr-defined]
    graph.send(0, graph.routers[0].send(graph.ids[target], BatchRequest(())))
    graph.settle()
    assert [len(heard) for heard in graph.heard[1:]] == [1 + (i == target) for i in range(1, n)]


def test_in_a_full_mesh_it_crosses_each_link_at_most_once() -> None:
    graph = Graph(7, mesh(7))
    graph.send(3, graph.routers[3].broadcast(Inquiry(1)))
    graph.settle()
    assert dict(graph.crossed) == {(3, i): 1 for i in range(7) if i != 3}


def test_a_forged_relay_is_refused_and_a_strange_one_passed_over() -> None:
    """Only what its origin signed is carried on; who carries a stranger's may know of members that we do not."""
    graph = Graph(3, line(3))
    (transmission,) = graph.routers[0].broadcast(Inquiry(1))
    relay = parse_message(transmission.body)
    assert isinstance(relay, Relay)
    for bad in (
        msgspec.structs.replace(relay, body=relay.body + b"x"),
        msgspec.structs.replace(relay, serial=relay.serial + 1),
        msgspec.structs.replace(relay, origin=graph.ids[2]),
    ):
        with pytest.raises(InvalidInput):
            graph.routers[1].on_relay(graph.ids[0], bad)
    strange = msgspec.structs.replace(relay, origin=NodeId(bytes(32)))
    assert graph.routers[1].on_relay(graph.ids[0], strange) == (None, [])


@pytest.fixture
def short_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gossip, "SEEN_PER_ORIGIN", 5)


@pytest.mark.usefixtures("short_memory")
def test_what_was_carried_is_not_carried_again_even_when_it_is_forgotten() -> None:
    """P23: a replay of old relays is no amplifier, not even while their origin starts again below them."""
    graph = Graph(3, line(3))
    said = [graph.say(0) for _ in range(20)]
    for is_renewed in (False, True):
        if is_renewed:
            graph.restart(0, serial=0)
            graph.say(0)
        for relay in said:
            inner, sent = graph.routers[1].on_relay(graph.ids[0], relay)
            assert inner is None
            assert all(transmission.nodes == (graph.ids[0],) for transmission in sent), "only its origin hears of it"


@pytest.mark.usefixtures("short_memory")
def test_each_life_goes_on_above_what_was_reserved() -> None:
    """P19: what is reserved before it is used is enough for the next life, however soon it comes."""
    graph, reserved = Graph(3, line(3)), 0
    for life in range(5):
        graph.heard[2].clear()
        for _ in range(life * 7):
            graph.say(0)
            reserved = graph.routers[0].reserve() or reserved
        assert len(graph.heard[2]) == life * 7
        graph.restart(0, serial=reserved)


def test_serials_are_reserved_many_at_once() -> None:
    """A write for each relay would double what a vote costs."""
    graph = Graph(3, line(3))
    reserved = [graph.routers[0].reserve() for _ in range(100) if graph.say(0)]
    assert len([serial for serial in reserved if serial is not None]) == 1


@pytest.mark.usefixtures("short_memory")
@pytest.mark.parametrize("is_forgotten_next_door", [False, True])
def test_a_node_that_has_forgotten_its_serials_gets_them_from_its_peers(is_forgotten_next_door: bool) -> None:
    """P20: its disk was put back to an older copy. If its neighbour has restarted, too, those beyond remember."""
    graph = Graph(4, line(4))
    for _ in range(20):
        graph.say(0)
    if is_forgotten_next_door:
        graph.restart(1, serial=1_000)
    graph.restart(0, serial=0)
    graph.say(0, 98)
    graph.say(0, 99)
    assert [heard[-1] for heard in graph.heard[1:]] == [encode(Inquiry(99))] * 3


def test_nobody_makes_a_node_go_on_above_what_it_has_not_signed() -> None:
    """One invented serial near the end of the numbers would silence it for ever."""
    graph = Graph(3, line(3))
    forged = msgspec.structs.replace(graph.say(0), serial=2**62)
    with pytest.raises(InvalidInput):
        graph.routers[0].on_relay(graph.ids[1], forged)
    assert graph.say(0).serial < 2**62
