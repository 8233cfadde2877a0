"""Measure the disk space that an archived block leaves in the ledger store, before and after thinning.

Simulated validators commit the chain, so headers and certificates are real. The blocks are copied into a store on disk,
archived and thinned. Sizes are whole LMDB pages of the tables that hold blocks.
"""

import argparse
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from p2pledger.chain.genesis import Parameters
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.ports import AppendBlock, LedgerWrite, LetGo, Thin
from p2pledger.engine.retention import PACK_HEIGHTS
from p2pledger.node.storage.block_tables import OLD_CERTIFIED, OLD_HEADERS
from p2pledger.node.storage.ledger import BLOCKS, LmdbLedgerStore
from p2pledger.node.storage.sizes import table_sizes
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.sim.world import World

PAUSES_MS = {"busy": 40, "quiet": 60_000}
"""The time between two transactions. The quiet chain consists almost entirely of heartbeats, one a second."""


def committed(validators: int, blocks: int, pause_ms: int) -> list[CommittedRecord]:
    """Run a consortium, and return its first blocks."""
    world = World(1, n=validators, parameters=Parameters(heartbeat_ms=1_000))
    while min(world.heights()) < blocks:
        world.submit(world.random.randrange(validators))
        world.run_until(world.now + pause_ms)
    return [record for height in range(1, blocks + 1) if (record := world.nodes[0].ledger.block(Height(height)))]


def measure(folder: Path, records: Sequence[CommittedRecord]) -> tuple[float, float, float]:
    """Return the bytes per block before and after thinning, and the milliseconds of CPU time per pack."""
    first = records[0].header

    def bytes_after(writes: Sequence[LedgerWrite]) -> float:
        with closing(LmdbLedgerStore(folder, first.chain, NodeId(bytes(32)), first.parent)) as store:
            for write in writes:
                store.apply([write])
        tables = [size for size in table_sizes(folder) if size.part in (BLOCKS, OLD_HEADERS, OLD_CERTIFIED)]
        return sum(size.bytes for size in tables) / len(records)

    before = bytes_after([LetGo(Height(len(records))), *map(AppendBlock, records)])
    packs, began_s = range(PACK_HEIGHTS, len(records), PACK_HEIGHTS), time.process_time()
    after = bytes_after([Thin(Height(upto)) for upto in packs])
    return before, after, 1e3 * (time.process_time() - began_s) / len(packs)


def main(given: Sequence[str] | None = None) -> None:
    """Parse the arguments, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro headers", description=__doc__)
    parser.add_argument("--validators", type=int, default=4)
    parser.add_argument("--packs", type=int, default=8, help=f"the chain's length, in packs of {PACK_HEIGHTS} blocks")
    arguments = parser.parse_args(given)
    if min(arguments.validators, arguments.packs) < 1:
        parser.error("--validators and --packs must be at least 1")
    print("chain  batches/block  bytes/block  thinned  ms/pack")
    for name, pause_ms in PAUSES_MS.items():
        records = committed(arguments.validators, arguments.packs * PACK_HEIGHTS + 1, pause_ms)
        batches = sum(len(record.header.batches) for record in records) / len(records)
        with tempfile.TemporaryDirectory() as folder:
            before, after, pack_ms = measure(Path(folder), records)
        print(f"{name:5}  {batches:13.2f}  {before:11.0f}  {after:7.0f}  {pack_ms:7.1f}", flush=True)
