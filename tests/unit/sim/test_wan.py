"""The wide-area network: what a description means, and that a simulated world obeys it."""

from random import Random

import pytest

from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.faults import Faults
from p2pledger.sim.network import Network
from p2pledger.sim.plan import Plan
from p2pledger.sim.regions import PRESETS, RTT_MS
from p2pledger.sim.wan import PACKET_BYTES, Wan, WanModel
from p2pledger.sim.world import World


def test_nodes_are_assigned_to_the_regions_in_turn():
    europe = Wan(preset="europe")
    assert [europe.link(0, target).one_way_ms for target in (1, 2, 3, 4)] == [6, 14.5, 1, 6]
    assert Wan(regions=("frankfurt", "london", "madrid")).matrix == europe.matrix
    own = Wan(regions=("here", "there"), rtt_ms=((1, 40), (60, 2)))
    assert (own.link(0, 1).one_way_ms, own.link(1, 2).one_way_ms, own.mean_one_way_ms(2)) == (20, 30, 25)


def test_the_table_of_regions_is_square_and_nearly_symmetric():
    matrix = Wan(preset="ten-regions").matrix
    assert {name for regions in PRESETS.values() for name in regions} == set(RTT_MS)
    assert all(abs(matrix[a][b] - matrix[b][a]) <= 4 for a in range(10) for b in range(10))


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"preset": "mars"}, "unknown preset"),
        ({"regions": ("atlantis",)}, "unknown region"),
        ({"preset": "europe", "one_way_ms": 5}, "one way only"),
        ({"rtt_ms": ((1, 2), (2,))}, "2 rows of 2"),
        ({"regions": ("a", "b", "c"), "rtt_ms": ((1, 2), (2, 1))}, "3 rows of 3"),
        ({"rtt_ms": ((-1,),)}, "0 ms or more"),
        ({"jitter_ms": float("nan")}, "0 ms or more"),
        ({"bandwidth_mbit": 0}, "above 0"),
        ({"loss": 1}, "0.01 is 1%"),
    ],
)
def test_an_invalid_description_is_refused(given, words):
    with pytest.raises(InvalidInput, match=words):
        Wan(**given)


def test_the_links_of_a_node_share_its_uplink():
    """125,000 bytes take 100 ms at 10 Mbit/s."""
    model = WanModel(Wan(one_way_ms=20, bandwidth_mbit=10), Random(1))
    assert [model.arrival_ms(0, 0, target, 125_000) for target in (1, 2, 3)] == [120, 220, 320]
    assert model.arrival_ms(0, 1, 0, 125_000) == 120
    assert model.arrival_ms(1_000, 0, 1, 125_000) == 1_120


def test_jitter_varies_the_delay_and_keeps_the_order():
    model = WanModel(Wan(one_way_ms=20, jitter_ms=10), Random(1))
    arrivals = [model.arrival_ms(now, 0, 1, 100) for now in range(500)]
    delays = [arrival - now for now, arrival in enumerate(arrivals)]
    assert arrivals == sorted(arrivals)
    assert 20 <= min(delays) < 25 < 29 < max(delays) <= 30


def test_a_lost_packet_costs_a_round_trip():
    model = WanModel(Wan(one_way_ms=50, loss=0.1), Random(1))
    delays = [model.arrival_ms(now, 0, 1, 100) - now for now in range(0, 5_000_000, 1_000)]
    assert delays.count(50) == pytest.approx(4_500, rel=0.02)
    assert delays.count(150) == pytest.approx(450, rel=0.15)


def test_loss_limits_the_throughput_of_a_link():
    """At 1.5% loss, the window is ten packets, so 10,000 packets need 1,000 round trips."""
    model = WanModel(Wan(one_way_ms=50, loss=0.015), Random(1))
    assert model.arrival_ms(0, 0, 1, 10_000 * PACKET_BYTES) == pytest.approx(100_000, rel=0.01)


def test_distance_remains_after_healing():
    network = Network(4, Faults(wan=Wan(preset="transatlantic", bandwidth_mbit=8)), Random(1), None)
    assert network.deliveries(0, 0, 1, 1_000) == [50]
    network.heal()
    assert network.deliveries(100, 0, 1, 11_000) == [60]


def test_a_block_needs_three_message_delays():
    world = World(1, faults=Faults(wan=Wan(one_way_ms=60)))
    world.run_until(1_000)
    before = max(world.heights())
    world.submit(0)
    world.run_until(1_000 + 3 * 60 - 1)
    assert max(world.heights()) == before
    world.run_until(2_000)
    assert min(world.heights()) > before


def test_a_scenario_file_keeps_its_network():
    plan = Plan(1, faults=Faults(wan=Wan(rtt_ms=((1, 40), (40, 1)), loss=0.01)))
    assert Plan.from_json(plan.to_json()) == plan
