"""Measure the cost of checkpoints while a state store grows.

The store is filled with random data shaped like the minimal workload, two new keys per transaction. Contracts, receipts
and consensus are left out, so a run takes only minutes. Each output line covers one full cycle of the write buffer
(`storage/write_buffer.py`), because one checkpoint also writes rows buffered by others. It shows bytes written and CPU
microseconds per transaction. `held` is the process's memory without the memory map; LMDB keeps the memory that it has
once used for dirty pages. The last line shows the cost of a restart after a crash and of a clean shutdown.
"""

import argparse
import random
import tempfile
import time
from pathlib import Path

from p2pledger.engine.ports import StateFlush
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.node.storage.write_buffer import TURN
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Bytes32, ChainId, Height
from p2pledger.state.tree import inner_nodes
from p2pledger.state.view import Writes

PATIENTS = 1_000
VALUE_BYTES = 175
"""The stored size of a record batch with one compartment."""


class GrowingStore:
    """A state store and its tree."""

    def __init__(self, folder: Path) -> None:
        self._chance = random.Random(1)
        self._patients = [self._chance.randbytes(16) for _ in range(PATIENTS)]
        self._store = LmdbStateStore(folder, ChainId(Bytes32(bytes(32))), 16 << 30)
        self._store.flush(StateFlush(Height(0), {b"\x10": b""}, (), (), {}, ()))
        self._snapshot = self._store.snapshot()
        self._nodes = inner_nodes(self._snapshot.tree)
        self.transactions = 0

    def turn(self) -> str:
        """Run enough checkpoints for every buffered row to reach its table, and describe the cost per transaction."""
        first, written, tree_s, store_s = self.transactions, _written(), 0.0, 0.0
        for _ in range(TURN):
            height, writes = Height(self._store.height() + 1), self._writes()
            began = time.thread_time()
            self._nodes.note(writes)
            _, records = self._nodes.settle(self._snapshot.tree)
            settled = time.thread_time()
            self._store.flush(StateFlush(height, writes, (), (), records, ()))
            tree_s, store_s = tree_s + settled - began, store_s + time.thread_time() - settled
            self._snapshot.close()
            self._snapshot = self._store.snapshot()
        added = self.transactions - first
        return (
            f"{self.transactions:10,} transactions: {(_written() - written) / added:6,.0f} bytes, "
            f"tree {1e6 * tree_s / added:5.1f}, flush {1e6 * store_s / added:5.1f} us per transaction, "
            f"held {_held_mib()} MiB"
        )

    def end(self) -> str:
        """Read the log as after a crash, drain it as at shutdown, and describe how long each took."""
        began = time.monotonic()
        self._snapshot.logged()
        read = time.monotonic()
        self._snapshot.close()
        self._store.settle()
        return f"reading the log took {read - began:.1f} s, and draining it took {time.monotonic() - read:.1f} s"

    def _writes(self) -> Writes:
        writes = {}
        for _ in range(limits.CHECKPOINT_TRANSACTIONS):
            batch = self._chance.randbytes(16)
            writes[b"\x20" + batch] = self._chance.randbytes(VALUE_BYTES)
            writes[b"\x21" + self._chance.choice(self._patients) + batch] = b""
        self.transactions += limits.CHECKPOINT_TRANSACTIONS
        return writes


def _written() -> int:
    """Return the bytes that this process has passed to write calls."""
    return int(dict(line.split(": ") for line in Path("/proc/self/io").read_text().splitlines())["wchar"])


def _held_mib() -> int:
    fields = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    return int(fields["RssAnon"].split()[0]) // 1024


def main() -> None:
    """Fill a store, and print the cost of each cycle of the write buffer."""
    parser = argparse.ArgumentParser(prog="python -m bench.growth", description=__doc__)
    parser.add_argument("--transactions", type=int, default=1_000_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        filled = GrowingStore(Path(name) / "state")
        while filled.transactions < arguments.transactions:
            print(filled.turn(), flush=True)
        print(filled.end())


if __name__ == "__main__":
    main()
