"""Measure what the protocol allows across a wide-area network when only messages take time.

    python -m bench.ceiling --validators 16 --rtt-ms 100

The real engines run in virtual time, with free CPU, disks and bandwidth. So this is an upper bound, which real nodes
reach only if their CPUs keep up. To find the ceiling, each simulated transaction stands for `--scale` real ones, and
every limit on a number of transactions is divided by as much. Latency is measured unscaled, at 100 tx/s.
"""

import argparse
import random
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.engine.events import BlockExecuted
from p2pledger.primitives import limits
from p2pledger.sim.faults import Faults
from p2pledger.sim.node import SimNode
from p2pledger.sim.world import World

LIGHT_TPS = 100
WARM_UP_ROUND_TRIPS, MEASURED_ROUND_TRIPS = 15, 12
_SCALED = (
    "BATCH_TRANSACTIONS_MAX",
    "BATCH_SEAL_TRANSACTIONS",
    "BLOCK_TRANSACTIONS_MAX",
    "BLOCK_TRANSACTIONS_TARGET",
    "BLOCK_TRANSACTIONS_BUSY",
    "BLOCK_TRANSACTIONS_LEAST",
)


class LoadedWorld(World):
    """Validators at equal distances under Poisson arrivals, with the invariants checked as in any simulation."""

    def __init__(self, n: int, rtt_ms: int, window: int = limits.WINDOW_DEFAULT, rules: int = PROTOCOL_VERSION) -> None:
        self.latencies_ms: list[int] = []
        self._submitted_ms: dict[tuple[int, bytes | None], int] = {}
        self._rtt_ms = rtt_ms
        faults = Faults(delay_ms=(rtt_ms // 2, rtt_ms // 2))
        super().__init__(1, n, faults, parameters=Parameters(window=window), rules=rules, wants_proof=lambda _: False)

    def executed(self, node: SimNode, effect: BlockExecuted) -> None:
        """Record the latency of the transactions that were submitted to this node."""
        super().executed(node, effect)
        keys = [(node.index, one.receipt.transaction) for one in effect.receipts]
        self.latencies_ms += [self.now - self._submitted_ms.pop(key) for key in keys if key in self._submitted_ms]

    def load(self, tps: float) -> float:
        """Offer this rate, and return the rate that is committed after the warm-up."""
        chance = random.Random(1)
        self.run_until(10 * self._rtt_ms)
        for round_trips in (WARM_UP_ROUND_TRIPS, MEASURED_ROUND_TRIPS):
            self.latencies_ms.clear()
            at_ms, end_ms = float(self.now), self.now + round_trips * self._rtt_ms
            while (at_ms := at_ms + chance.expovariate(tps / 1000)) < end_ms:
                self.run_until(int(at_ms))
                index = chance.randrange(self.n)
                self._submitted_ms[index, self.submit(index)] = self.now
            self.run_until(end_ms)
        return 1000 * len(self.latencies_ms) / (MEASURED_ROUND_TRIPS * self._rtt_ms)


@contextmanager
def scaled_limits(scale: int) -> Iterator[None]:
    """Divide the limits on the transactions in a batch and in a block."""
    before = {name: getattr(limits, name) for name in _SCALED}
    vars(limits).update({name: value // scale for name, value in before.items()})
    try:
        yield
    finally:
        vars(limits).update(before)


def main() -> None:
    """Print the latency at light load and the ceiling."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--validators", type=int, default=16, choices=range(2, limits.VALIDATORS_MAX + 1), metavar="N")
    parser.add_argument("--rtt-ms", type=int, default=100, choices=range(20, 401), metavar="MS")
    parser.add_argument("--window", type=int, default=limits.WINDOW_DEFAULT, choices=range(1, limits.WINDOW_MAX + 1))
    parser.add_argument("--rules", type=int, default=PROTOCOL_VERSION, choices=range(1, PROTOCOL_VERSION + 1))
    parser.add_argument("--scale", type=int, default=100, choices=(1, 10, 100))
    given = parser.parse_args()
    setup = given.validators, given.rtt_ms, given.window, given.rules
    light = LoadedWorld(*setup)
    light.load(LIGHT_TPS)
    print(f"p50 at {LIGHT_TPS} tx/s: {median(light.latencies_ms):.0f} ms", flush=True)
    offered = 1000 * given.window * limits.BLOCK_TRANSACTIONS_MAX / given.rtt_ms  # 1.5 times what full blocks carry
    with scaled_limits(given.scale):
        ceiling = given.scale * LoadedWorld(*setup).load(offered / given.scale)
    print(f"ceiling: {ceiling:,.0f} tx/s, of {offered:,.0f} offered")


if __name__ == "__main__":
    main()
