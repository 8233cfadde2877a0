"""Run one stage: create a consortium, register people, measure each point, and stop everything."""

import gzip
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Protocol

import msgspec
import trio

from bench.faults import FaultSchedule
from bench.floor import mean_floor
from bench.history import write_history
from bench.load import SAMPLE_S, Due, LoadResult, Shares
from bench.load_plan import NEVER, ClientPlan, Row, SessionPlan
from bench.population import PlannedTransaction, population_of
from bench.progress import ProgressDisplay
from bench.scenario import Point, Stage, due_times, offered_rate
from bench.stats import median
from bench.summary import (
    CatchUp,
    PointResult,
    Window,
    client_figures,
    clients_us_per_tx,
    doubts_about,
    setup_fields,
    validator_figures,
    window_of,
)
from bench.validators import READY_S_MAX, SETTLE_S, Counters, Sample, Validators
from p2pledger.client.links import Node as NodeAddress
from p2pledger.primitives.errors import Unavailable

STOCK_IN_FLIGHT = 2_000
CATCH_UP_S_MAX = 600.0
QUIET_TRIES = 40
RAW_COLUMNS = tuple("lane" if name == "session" else name for name in Row._fields)
"""The columns of the raw files. Users' scripts know the session by its released name, `lane`."""


class LoadTarget(Protocol):
    """The nodes to which a stage's load is sent, and the place where its load processes run."""

    @property
    def home(self) -> Path:
        """A member's home directory, from which the genesis is read."""

    def addresses(self) -> list[NodeAddress]:
        """Return the client ports."""

    async def run_load(self, shares: Shares, progress: Callable[[int], None]) -> LoadResult:
        """Run the load processes."""


class StageRunner:
    """One run of a stage with n validators. Results are saved point by point, so that a later failure loses none."""

    def __init__(
        self,
        stage: Stage,
        n: int,
        folder: Path,
        raw: Path,
        seed: int,
        floor_s: float,
        show: ProgressDisplay,
        make_validators: Callable[[Path, Stage, int, int], Validators] = Validators,
    ) -> None:
        self.stage = stage
        self.n = n
        self._folder = folder
        self._raw = self._first_raw = raw
        self._seed = seed
        self._floor_s = floor_s
        self._show = show
        self._make_validators = make_validators
        self._done: dict[str, float] = {}
        """Throughput of the points so far."""
        self._executed = 0
        """The transactions on the chain. We count them here, because a validator's counter resets when it restarts."""

    async def run(self, keep: list[PointResult]) -> None:
        """Run the stage, appending each point's result to `keep` as soon as it is measured."""
        async with self.running():
            for number, point in enumerate(self.stage.points):
                keep.append(await (await self.prepare(number, point))())

    @property
    def seed(self) -> int:
        return self._seed

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Validators]:
        """Create the consortium with its people, and keep its validators running for any number of loads."""
        stage, n = self.stage, self.n
        self._show.step(f"{stage.name}: {n} validator{'s' if n > 1 else ''}")
        self._folder.mkdir(parents=True)
        with self._make_validators(self._folder / "consortium", stage, n, self._seed) as self._validators:
            self._target: LoadTarget = self._validators
            try:
                await self._found()
                await self._validators.start()
                idle = await self._quiet_counters()
                self._rss_idle = int(median([one.rss_bytes for one in idle if one is not None]))
                yield self._validators
                await self._validators.stop()
            finally:
                with trio.CancelScope(shield=True):
                    await self._validators.collect(self._raw / f"{stage.name}-n{n}-logs")

    async def _found(self) -> None:
        """Write the people and the prefill transactions to the chain, before the validators start."""
        stage, cluster = self.stage, self._validators.cluster
        now_ms = time.time_ns() // 1_000_000
        self._population = population_of(stage, cluster.founding, self._validators.wallets(), self._seed, now_ms)
        planned = chain(self._population.registrations(), self._population.plan("minimal", stage.prefill, 0.0))
        began = time.monotonic()
        with self._show.bar(f"registering people, prefilling {stage.prefill:,} tx", stage.prefill) as progress:
            homes = list(cluster.homes.values())
            self._executed = await write_history(homes, (one.data for one in planned), progress)
        if stage.prefill:
            self._show.step(f"  {stage.prefill:,} transactions prefilled in {time.monotonic() - began:.0f} s")

    # Several rounds on one chain

    def begin_round(self, turn: int) -> None:
        """Put the raw files of the next points into this round's folder."""
        self._raw = self._first_raw / (str(turn) if turn else "")

    async def suspend(self) -> None:
        """Stop the validators from running."""
        for seat in range(self.n):
            await self._validators.pause(seat)

    async def resume(self) -> None:
        """Let the validators run again, and wait until each has committed a block. Raise Unavailable on timeout."""
        validators = self._validators
        for seat in range(self.n):
            await validators.resume(seat)
        with trio.move_on_after(READY_S_MAX):
            height = max((one.height for one in await validators.all_counters() if one), default=0)
            while not all(one and one.height > height for one in await validators.all_counters()):
                continue
            return
        raise Unavailable(f"the validators made no heartbeat block within {READY_S_MAX:g} s of being resumed")

    # A point

    async def prepare(self, number: int, point: Point) -> Callable[[], Awaitable[PointResult]]:
        """Sign a point's transactions, and return the function that sends and measures them."""
        return partial(self._measure, point, *await self._prepare(number, point))

    async def _measure(
        self, point: Point, rate: float | None, planned: list[PlannedTransaction], dues: Sequence[float] | None
    ) -> PointResult:
        stage, validators = self.stage, self._validators
        seconds = point.warm_up_s + point.duration_s
        away = await self._take_one_away() if point.catch_up else None
        before_floor = await validators.floor(self._floor_s)
        before = await self._quiet_counters()
        line = FaultSchedule(validators, point.faults, point.warm_up_s)
        samples: list[Sample] = []
        window = Window(point.warm_up_s, seconds)
        relay_before = await validators.relay_cpu_s()
        with self._show.bar(f"{point.name}: {point.loop} loop, {seconds:g} s", len(planned)) as progress:
            meanwhile = [_sampling(validators, window, samples), line.run]
            loaded = await validators.run_load(self._shares(point, planned, dues), progress, meanwhile)
        relay_cpu_s = await validators.relay_cpu_s() - relay_before
        after = await self._quiet_counters()
        after_floor = await validators.floor(self._floor_s)
        catch_up = None if away is None else await self._catch_up(away)
        await line.repair()
        self._keep_raw(f"{stage.name}-n{self.n}-{point.name}", loaded.rows, samples, loaded.start)
        done = [planned[row.number].signatures for row in loaded.rows if row.is_done]
        result = PointResult(
            wanted_rate=rate,
            faults=line.notes,
            validators=validator_figures(
                before,
                after,
                samples,
                sum(done) / max(1, len(done)),
                mean_floor(before_floor, after_floor).verify_us,
            ),
            floor_before=before_floor,
            floor_after=after_floor,
            relay_cpu_s=relay_cpu_s,
            distance=validators.distance,
            rss_idle_bytes=self._rss_idle,
            catch_up=catch_up,
            lacks_native_code=not validators.has_native_code,
            **self._load_fields(point, planned, loaded),  # type: ignore[arg-type]
        )
        return self._finished(result, planned, loaded)

    async def _prepare(
        self, number: int, point: Point
    ) -> tuple[float | None, list[PlannedTransaction], Sequence[float] | None]:
        """Sign a point's transactions. Return them, and for an open loop its rate and their due times."""
        workload, zipf = point.workload or self.stage.workload, self.stage.zipf
        rate, seconds = offered_rate(self.stage, point, self._done), point.warm_up_s + point.duration_s
        dues = due_times(point, rate, self._seed, number)
        count = int(point.pool_tps * seconds) if dues is None else len(dues)
        await self._send_all(self._population.stock(workload, count, zipf), "granting what the load will end")
        return rate, self._sign(point, workload, count), dues

    def _load_fields(
        self, point: Point, planned: Sequence[PlannedTransaction], loaded: LoadResult
    ) -> dict[str, object]:
        """Return the fields of a PointResult that need nothing from the validators."""
        window, ran_dry = window_of(point, loaded.reports, loaded.rows)
        operations = {place: one.operations for place, one in enumerate(planned)}
        return {
            "client_cpu_cores": sum(report.cpu_s for report in loaded.reports) / loaded.elapsed_s,
            "client_lateness_p99_s": max(report.lateness_p99_s for report in loaded.reports),
            "clients_us_per_tx": clients_us_per_tx(loaded.reports, loaded.rows),
            "ran_dry": ran_dry,
            "proofs": point.proofs,
            "missing_proofs": sum(report.missing_proofs for report in loaded.reports),
            "executed_before": self._executed,
            **setup_fields(self.stage, self.n, point, planned),
            **client_figures(loaded.rows, window, point.loop == "open", operations),
        }

    def _finished(self, result: PointResult, planned: Sequence[PlannedTransaction], loaded: LoadResult) -> PointResult:
        """Note what later points need to know about this one, and report it."""
        sent = {row.number for row in loaded.rows if row.sent_s != NEVER}
        self._population.release_nonces(one for number, one in enumerate(planned) if number not in sent)
        self._done[result.point] = result.throughput
        self._executed += sum(row.is_done for row in loaded.rows)
        self._show.step(f"  {result.name}: {result.throughput:,.0f} tx/s, {result.succ} done, {result.fail} failed")
        for doubt in doubts_about(result):
            self._show.step(f"    note: {doubt}")
        return result

    def _sign(self, point: Point, workload: str, count: int) -> list[PlannedTransaction]:
        plan = self._population.plan(workload, count, self.stage.zipf, point.operations, point.payload_bytes)
        return self._collected(plan, count, f"{point.name}: signing")

    def _collected(self, plan: Iterator[PlannedTransaction], count: int, what: str) -> list[PlannedTransaction]:
        planned = []
        with self._show.bar(what, count) as progress:
            for one in plan:
                planned.append(one)
                if not len(planned) % 500:
                    progress(len(planned))
        return planned

    def _shares(
        self, point: Point, planned: Sequence[PlannedTransaction], dues: Sequence[float] | None
    ) -> list[tuple[ClientPlan, list[Due]]]:
        """Divide the load among the processes by whole sessions, so that only one process uses a sender's nonces."""
        clients = min(self.stage.clients, len(self._population.organisations))
        items: list[list[Due]] = [[] for _ in range(clients)]
        for number, one in enumerate(planned):
            items[one.session % clients].append((number, one, 0.0 if dues is None else dues[number]))
        return [
            (self._client_plan(index, clients, point, point.warm_up_s + point.duration_s, point.in_flight), mine)
            for index, mine in enumerate(items)
        ]

    def _client_plan(self, index: int, clients: int, point: Point, until_s: float, in_flight: int) -> ClientPlan:
        addresses = [(node.host, node.port, bytes(node.key)) for node in self._target.addresses()]
        sessions = []
        for number, organisation in enumerate(self._population.organisations):
            first = number % len(addresses)
            if number % clients == index:
                sessions.append(
                    SessionPlan(number, organisation.sender.key.seed, tuple(addresses[first:] + addresses[:first]))
                )
        return ClientPlan(
            index=index,
            is_open=point.loop == "open",
            in_flight=max(1, in_flight // clients),
            until_s=until_s,
            drain_s=point.drain_s,
            proofs=point.proofs,
            out=str(self._folder / "clients" / f"client-{index}.jsonl"),
            seed=self._seed + index,
            home=str(self._target.home),
            sessions=tuple(sessions),
        )

    # Around the load

    async def _send_all(self, planned: Sequence[PlannedTransaction], what: str) -> None:
        """Send transactions as fast as possible, without measuring. Raise Unavailable unless 99% succeed."""
        if not planned:
            return
        point = Point(name="unmeasured", drain_s=60.0)
        clients = min(self.stage.clients, len(self._population.organisations))
        shares: list[tuple[ClientPlan, list[Due]]] = []
        for index in range(clients):
            mine = [(number, one, 0.0) for number, one in enumerate(planned) if one.session % clients == index]
            shares.append((self._client_plan(index, clients, point, 600.0, STOCK_IN_FLIGHT), mine))
        with self._show.bar(what, len(planned)) as progress:
            loaded = await self._target.run_load(shares, progress)
        done = sum(row.is_done for row in loaded.rows)
        if done < 0.99 * len(planned):
            raise Unavailable(f"{what}: only {done} of {len(planned)} transactions succeeded")
        self._executed += done

    async def _quiet_counters(self) -> list[Counters | None]:
        """Return the counters once all running validators have refreshed them, have the same height and have flushed
        their state, or time out.

        The state is written every hundred blocks and when the chain goes idle. Waiting for that write charges its cost
        to the load that caused it.
        """
        earlier = [await self._validators.counters(seat) for seat in range(self.n)]
        for _ in range(QUIET_TRIES):
            seen = await self._validators.all_counters()
            alive = [one for one in seen if one is not None]
            is_quiet = len({one.height for one in alive}) <= 1 and not any(one.unflushed for one in alive)
            if is_quiet and not any(map(_is_stale, seen, earlier, strict=False)):
                break
        return seen

    async def _take_one_away(self) -> int:
        primary = await self._validators.primary()
        seat = next(seat for seat in range(self.n) if seat != primary or self.n == 1)
        await self._validators.stop_some([seat])
        return seat

    async def _catch_up(self, seat: int) -> CatchUp:
        """Start a validator and measure it from its first metrics until it has caught up. Raise Unavailable
        on timeout.
        """
        validators = self._validators
        others = [one for one in await validators.all_counters() if one is not None]
        wanted = max(one.height for one in others)
        await validators.launch([seat])
        first: Counters | None = None
        began = time.monotonic()
        while time.monotonic() - began < CATCH_UP_S_MAX:
            seen = await validators.counters(seat)
            if seen is not None and first is None:
                first, began = seen, time.monotonic()
            if seen is not None and first is not None and seen.height >= wanted:
                await trio.sleep(SETTLE_S)
                last = await validators.counters(seat) or seen
                return CatchUp(
                    last.executed - first.executed, time.monotonic() - began - SETTLE_S, last.cpu_s - first.cpu_s
                )
            await trio.sleep(0.1)
        raise Unavailable(f"validator {seat} did not reach height {wanted} within {CATCH_UP_S_MAX:g} s")

    def _keep_raw(self, name: str, rows: Sequence[Row], samples: Sequence[Sample], start: float) -> None:
        self._raw.mkdir(parents=True, exist_ok=True)
        with gzip.open(self._raw / f"{name}.jsonl.gz", "wt", compresslevel=3) as file:
            file.write(json.dumps({"columns": RAW_COLUMNS, "never": NEVER}) + "\n")
            file.writelines(json.dumps(row, separators=(",", ":")) + "\n" for row in rows)
        with (self._raw / f"{name}-samples.jsonl").open("w") as samples_file:
            for sample in samples:
                line = {"at_s": round(sample.at - start, 3), "validators": sample.usages}
                samples_file.write(msgspec.json.encode(line).decode() + "\n")


def _is_stale(seen: Counters | None, earlier: Counters | None) -> bool:
    """Tell whether a validator has not refreshed its counters since an earlier reading.

    It counts executed transactions at once, but most other things only when its event loop gets to it. A starved
    validator would thus seem to have executed a load without checking its signatures.
    """
    return seen is not None and earlier is not None and 0 < seen.engine_thread_s == earlier.engine_thread_s


def _sampling(
    validators: Validators, window: Window, samples: list[Sample]
) -> Callable[[float], Coroutine[None, None, None]]:
    async def run(start: float) -> None:
        await trio.sleep(max(0.0, start + window.start_s - time.monotonic()))
        while time.monotonic() < start + window.end_s:
            samples.append(await validators.sample())
            await trio.sleep(SAMPLE_S)
        samples.append(await validators.sample())

    return run
