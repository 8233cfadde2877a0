"""Build a chain offline and write it into the validators' homes, so that a benchmark can start on a long chain.

Everything except consensus is real: signed transactions in signed batches, headers with their roots, commit
certificates from a quorum, the executor with the health contracts, and both LMDB stores of every validator. No
signature is verified, which is why two million transactions take minutes instead of an hour.

`python -m bench.history HOME...` runs this as a process that reads transactions from stdin while its parent signs them.
"""

import os
import shutil
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from itertools import islice
from pathlib import Path

import msgpack
import trio

from p2pledger.chain.batch import batch_id, parse_batch, seal
from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.chain.transaction import Transaction, parse
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate, Commit, statement
from p2pledger.engine.events import Archive, Now, Write
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.gossip import PooledBatch
from p2pledger.engine.ports import AppendBlock, LedgerWrite, PutBody
from p2pledger.engine.proposals import Selection, build
from p2pledger.engine.retention import LOOK_MS, Retention, RetentionEnforcer
from p2pledger.engine.timers import Timers
from p2pledger.home.home import Home
from p2pledger.node.application import rules_of
from p2pledger.node.maintenance.archiver import archive_at_once
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, P2PLedgerError, Unavailable
from p2pledger.primitives.ids import View

BLOCK = limits.BLOCK_TRANSACTIONS_TARGET
"""Transactions per block. It matches blocks under load, so the chain has a realistic number of blocks and
checkpoints.
"""

SYNC_TRANSACTIONS = BLOCK
"""Transactions between disk syncs. Small blocks are synced together, because no client is waiting for them."""

_VIEW = View(0)


class History:
    """A context manager that writes a chain into homes whose nodes have never run. The nodes can start after it exits.

    The homes must belong to one consortium and include at least a quorum of its members.
    """

    def __init__(self, homes: Sequence[Path], block: int = BLOCK, now_ms: Callable[[], int] | None = None) -> None:
        """Load the homes. `block` is the number of transactions per block, and `now_ms` replaces the wall clock."""
        self._block = block
        self._now_ms = now_ms or (lambda: time.time_ns() // 1_000_000)
        self._writes: list[LedgerWrite] = []
        """The writes of blocks that are not yet in the ledger stores."""
        self._unsynced = 0
        self._homes = [Home.load(home, {}) for home in homes]
        self._founding = self._homes[0].founding
        self._stack = ExitStack()
        self._sequence = 0
        self.written = 0
        """The number of transactions on the chain."""
        self._letting_go: RetentionEnforcer | None = None
        self._timers = Timers(Now(0, 0))
        """A fake clock, advanced at each flush so that the retention check is due."""

    def __enter__(self) -> "History":
        founding = self._founding
        with self._stack as stack:
            self._ledgers = []
            for home in self._homes:
                home.data.mkdir(mode=0o700, exist_ok=True)
                ledger = LmdbLedgerStore(
                    home.ledger, founding.chain, home.node, founding.header.hash, home.config.node.map_gib << 30
                )
                stack.callback(ledger.close)
                self._ledgers.append(ledger)
            first = self._homes[0]
            self._state = LmdbStateStore(first.state, founding.chain, first.config.node.map_gib << 30)
            stack.callback(self._state.close)
            rules = rules_of(first)
            self._state.flush(genesis_flush(rules, founding))
            self._executor = Executor(EpochConfigs(founding), rules, self._ledgers[0], self._state)
            stack.callback(self._executor.close)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        with self._stack:
            if error is None:
                self._append([])  # The first empty block is a checkpoint, so nodes start without replaying blocks.
                for home, ledger in zip(self._homes, self._ledgers, strict=True):
                    SignFloor(home.layout.sign_floor).adopt(ledger.identity, ledger.tip())
        if error is None:
            for home in self._homes[1:]:
                shutil.copytree(self._homes[0].state, home.state, ignore=shutil.ignore_patterns("lock.mdb"))

    @property
    def executor(self) -> Executor:
        return self._executor

    @property
    def state(self) -> LmdbStateStore:
        return self._state

    def block_bytes(self) -> int:
        """Return the disk space of one member's transactions and receipts."""
        return self._ledgers[0].batch_bytes() + self._state.receipt_bytes()

    def idle(self) -> None:
        """Append an empty block. After a block with transactions, that is a checkpoint."""
        self._append([])

    def keep(self, retention: Retention) -> None:
        """Archive old blocks from now on, as a node with this retention policy would. The archives go to the first
        home.
        """
        self._letting_go = RetentionEnforcer(self._executor, self._ledgers[0], self._timers, lambda: None)
        self._letting_go.retention = retention

    def extend(self, transactions: Iterable[bytes]) -> Iterator[int]:
        """Append these transactions to the chain in order, yielding the total written after each block.

        Raise Unavailable if a contract rejects one.
        """
        items = iter(transactions)
        while block := list(islice(items, self._block)):
            self._append(block)
            yield self.written

    def _sync(self) -> None:
        for ledger in self._ledgers:
            ledger.apply(self._writes)
        self._writes, self._unsynced = [], 0

    def _append(self, transactions: list[bytes]) -> None:
        size = limits.BATCH_SEAL_TRANSACTIONS
        chosen = Selection([self._batch(transactions[at : at + size]) for at in range(0, len(transactions), size)])
        executor = self._executor
        header = build(executor.last, chosen, executor, first_epoch_config(self._founding), self._now_ms())
        record = CommittedRecord(header, self._certificate(header))
        self._writes += [PutBody(pooled.id, pooled.data) for pooled in chosen.batches]
        self._writes.append(AppendBlock(record))
        self._unsynced += len(transactions)
        if self._unsynced >= SYNC_TRANSACTIONS or not transactions:
            self._sync()
        effects = executor.apply(header, [(pooled.batch, pooled.transactions) for pooled in chosen.batches])
        refused = [done.receipt for done in effects.receipts if done.receipt.code != Code.OK]
        if self._founding.application:  # A user's workload may send operations that its contracts refuse.
            refused = [receipt for receipt in refused if receipt.code == Code.E_INTERNAL]
        if refused or len(effects.receipts) != len(transactions):
            codes = sorted({receipt.code for receipt in refused})
            raise Unavailable(f"block {header.height}: {len(refused)} of {len(transactions)} refused, codes {codes}")
        flush = executor.take_flush()
        if flush is not None:
            self._sync()
            self._state.flush(flush)
            executor.flushed(flush.height)
            self._let_go()
        self.written += len(transactions)

    def _let_go(self) -> None:
        """Run all archiving steps that are due."""
        home, letting_go = self._homes[0], self._letting_go
        self._timers.now = Now(self._timers.monotonic_ms + LOOK_MS, 0)
        effects = deque([] if letting_go is None else letting_go.due())
        while effects and letting_go is not None:
            effect = effects.popleft()
            if isinstance(effect, Archive):
                effects += letting_go.done(
                    archive_at_once(self._founding, self._ledgers[0], self._state, effect, home.archives)
                )
                effects += letting_go.due()
            elif isinstance(effect, Write):
                self._writes.append(effect.write)
                self._sync()

    def _batch(self, transactions: list[bytes]) -> PooledBatch:
        """Build a transaction batch. The validators' nodes take turns as its origin."""
        turn, origin = divmod(self._sequence, len(self._homes))
        self._sequence += 1
        data = seal(self._founding.chain, self._homes[origin].keys.node, turn + 1, transactions)
        parsed: list[Transaction] = [parse(one) for one in transactions]
        return PooledBatch(batch_id(data), parse_batch(data), parsed, data, 0)

    def _certificate(self, header: Header) -> Certificate:
        """Build a commit certificate for a header from the homes' consensus keys."""
        founding = self._founding
        place = header.epoch, _VIEW, header.height
        signatures = {}
        for home in self._homes:
            vote = Commit(header.epoch, _VIEW, header.height, header.hash, home.validator)
            signatures[home.validator] = home.keys.consensus.sign(statement(founding.chain, vote))
        return build_certificate("commit", place, header.hash, signatures, founding.validators)


async def write_history(
    homes: Sequence[Path], transactions: Iterable[bytes], progress: Callable[[int], None] = lambda done: None
) -> int:
    """Have a subprocess append transactions to the chain in all homes while we generate them. Return their number.

    Raise Unavailable if the subprocess fails. It never outlives this call.
    """
    command = [sys.executable, "-m", "bench.history", *map(str, homes)]
    pipe = subprocess.PIPE
    process = await trio.lowlevel.open_process(command, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True)
    assert process.stdin is not None and process.stdout is not None and process.stderr is not None
    written, words = 0, b""

    async def listen(stream: trio.abc.ReceiveStream) -> None:
        nonlocal written
        rest = b""
        async for data in stream:
            *lines, rest = (rest + bytes(data)).split(b"\n")
            if lines:
                written = int(lines[-1])
                progress(written)

    async def keep(stream: trio.abc.ReceiveStream) -> None:
        nonlocal words
        async for data in stream:
            words = (words + bytes(data))[-2_000:]

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listen, process.stdout)
            nursery.start_soon(keep, process.stderr)
            with suppress(trio.BrokenResourceError):  # If the process died, its stderr says why.
                items = iter(transactions)
                while block := list(islice(items, BLOCK)):
                    await process.stdin.send_all(b"".join(map(msgpack.packb, block)))
            await process.stdin.aclose()
            await process.wait()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise Unavailable(f"building the chain failed (status {process.returncode}):\n{words.decode(errors='replace')}")
    return written


def main() -> int:
    """Append the transactions from stdin, and print the total on the chain after each block."""
    with History([Path(home) for home in sys.argv[1:]]) as history:
        unpacker = msgpack.Unpacker(sys.stdin.buffer, read_size=1 << 16)
        for written in history.extend(unpacker):
            print(written, flush=True)
    os.sync()  # Otherwise gigabytes of pending writes would disturb the measurement.
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (P2PLedgerError, OSError) as error:
        print(error, file=sys.stderr)
        sys.exit(1)
