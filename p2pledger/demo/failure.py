"""Demo step 10: kill the primary while hundreds of transactions are in flight."""

from contextlib import AsyncExitStack

import trio

from p2pledger.client.ledger import Receipt, open_ledger
from p2pledger.client.plurals import counted
from p2pledger.demo.load import Load, quantile_ms
from p2pledger.demo.narrator import DemoFailed
from p2pledger.demo.participants import AGENCY, A, B, DemoStage
from p2pledger.demo.store_inspection import freeze_if_prepared, open_stopped_node

IN_FLIGHT = 500
EACH = 1_000
KILLS_MAX = 10


async def kill_the_primary(stage: DemoStage) -> int:
    """Kill the primary in the middle of a block, check that nothing is lost, and return the number of view changes."""
    narrator, cluster = stage.narrator, stage.cluster
    narrator.step(10, "The primary, the node that proposes blocks, is killed under load")
    acknowledged: list[Receipt] = []
    for _ in range(KILLS_MAX):
        load = _load(stage)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(load.run)
            await load.enough.wait()
            status = await stage.clients[AGENCY].status()
            survivor = next(name for name in cluster.names if name != status.primary)
            while await _pending(stage, survivor) < IN_FLIGHT and not load.is_done:
                await trio.sleep(0.005)
            home, pid = cluster.homes[status.primary], cluster.pids()[status.primary]
            while not (load.is_done or freeze_if_prepared(home, pid)):
                await trio.sleep(0.001)
            cluster.kill(status.primary)
            in_flight = await _pending(stage, survivor)
            with open_stopped_node(cluster.homes[status.primary]) as remains:
                prepared, tip = remains.prepared(), remains.tip
            if in_flight >= IN_FLIGHT and prepared:
                break
            await cluster.start(status.primary)
            await cluster.wait_ready(status.primary)
        acknowledged += load.receipts
        stage.transactions += len(load.receipts)
    else:
        raise DemoFailed(
            f"could not kill the primary in the middle of a block with {IN_FLIGHT} transactions in flight, in "
            f"{KILLS_MAX} attempts. This depends on timing, so run the demo again"
        )
    acknowledged += load.receipts
    stage.transactions += len(load.receipts)
    stage.load_latencies_s += load.latencies_s
    narrator.check(
        f"{status.primary}, the current primary, was killed with SIGKILL",
        in_flight >= IN_FLIGHT,
        f"{survivor} still had {counted(in_flight, 'pending transaction')}",
    )
    narrator.check(
        "it died in the middle of consensus, having voted for blocks that it had not committed",
        bool(prepared),
        f"heights {prepared}; last committed: {tip}",
    )
    after = await stage.clients[AGENCY].status()
    narrator.check(
        "the other three chose a new primary and carried on", after.view > status.view, f"now in view {after.view}"
    )
    narrator.check(
        "no transaction was lost: each has a verified receipt",
        len(load.receipts) == EACH * len(load.clients),
        f"{len(load.receipts)} transactions, latency p50 {quantile_ms(load.latencies_s, 0.5):.0f} ms, p99 "
        f"{quantile_ms(load.latencies_s, 0.99):.0f} ms including the failure",
    )
    await cluster.start(status.primary)
    await cluster.wait_ready(status.primary)
    height = (await stage.clients[AGENCY].status()).height
    async with AsyncExitStack() as stack:
        address = [cluster.address(status.primary)]
        own = await stack.enter_async_context(
            open_ledger(cluster.founding, address, stage.organisations[status.primary].account)
        )
        with trio.fail_after(60):
            while (await own.status()).height < height:
                await trio.sleep(0.05)
    narrator.check(f"{status.primary} restarted and caught up with the others", True, f"height {height}")
    stage.receipts = acknowledged
    return int(after.view_changes)


async def _pending(stage: DemoStage, name: str) -> int:
    """Return the number of pending transactions that a node holds, not counting those still in our clients."""
    return int((await stage.clients[name].status(stage.cluster.address(name))).pending_transactions)


def _load(stage: DemoStage) -> Load:
    custodians = [
        (stage.clients[name], stage.patient[name].did, stage.organisations[name].organisation) for name in (A, B)
    ]
    return Load(custodians, EACH, IN_FLIGHT)
