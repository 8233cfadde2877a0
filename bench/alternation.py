"""Compare with CometBFT on chains that stay up, by giving each short load to one system right after the other.

The machine's speed drifts by a third within minutes, so only loads that are seconds apart give ratios that agree. A
chain is suspended while another has its turn, because even an idle one makes blocks and compacts its files.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Protocol

import msgspec

from bench.baselines import running_rivals
from bench.progress import ProgressDisplay
from bench.scenario import Point, offered_rate
from bench.stage_runner import StageRunner
from bench.summary import PointResult


class Chain(Protocol):
    """A running system."""

    async def prepare(self, number: int, point: Point) -> Callable[[], Awaitable[PointResult]]:
        """Sign a load's transactions, and return the function that sends and measures it."""

    async def suspend(self) -> None:
        """Stop its processes from running."""

    async def resume(self) -> None:
        """Let them run again, and wait until they commit transactions."""


async def alternate(
    ours: StageRunner,
    rounds: int,
    folder: Path,
    keep: Callable[[int, PointResult], None],
    missing: list[str],
    show: ProgressDisplay,
) -> None:
    """Run all rounds of a stage on our chain and on those in its `compare_with`. `keep` gets each round's results."""
    stage = ours.stage
    async with AsyncExitStack() as stack:
        rivals = await stack.enter_async_context(running_rivals(stage, ours.n, ours.seed, folder, missing, show))
        await stack.enter_async_context(ours.running())
        await ours.suspend()
        entries: list[tuple[str, Chain]] = [*rivals.items()]
        entries.insert(len(entries) // 2, (stage.name, ours))  # Between two rivals, our load is next to both of theirs.
        for turn in range(rounds):
            show.step(f"{stage.name}: round {turn} ({turn + 1} of {rounds})")
            ours.begin_round(turn)
            throughputs: dict[str, float] = {}
            for number, point in enumerate(stage.points, turn * len(stage.points)):
                if point.outside_reference and point.of not in throughputs:
                    missing.append(f"{stage.name} n={ours.n} {point.name}: {point.of} has no throughput at this size")
                    continue
                load = msgspec.structs.replace(point, rate=offered_rate(stage, point, throughputs))
                chains = dict(reversed(entries) if turn % 2 else entries)  # So that a steady drift favours nobody.
                for name, result in (await _in_turn(chains, number, load)).items():
                    keep(turn, result)
                    throughputs[f"{name}/{point.name}"] = result.throughput
                throughputs[point.name] = throughputs[f"{stage.name}/{point.name}"]
        await ours.resume()


async def _in_turn(chains: Mapping[str, Chain], number: int, point: Point) -> dict[str, PointResult]:
    """Give one load to each chain. All are signed first, because signing takes as long as a load."""
    loads = {name: await chain.prepare(number, point) for name, chain in chains.items()}
    results = {}
    for name, chain in chains.items():
        await chain.resume()
        results[name] = await loads[name]()
        await chain.suspend()
    return results
