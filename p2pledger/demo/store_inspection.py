"""Inspect a node's vote journal, blocks and state without changing them."""

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from hashlib import sha256
from pathlib import Path
from struct import Struct

import lmdb

from p2pledger.chain.batch import parse_batch
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import parse
from p2pledger.consensus.journal import BlockRecord, JournalRecord, LockRecord, ViewRecord, VoteRecord
from p2pledger.consensus.messages import Commit
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.node.application import rules_of
from p2pledger.node.home.ledger import open_ledger
from p2pledger.node.storage.ledger import BLOCKS, JOURNAL, LmdbLedgerStore, last_height
from p2pledger.node.storage.memory import MemoryStateStore
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.node.storage.write_ahead_log import reading_with_log
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import BlockHash, Height, View
from p2pledger.primitives.merkle import root_of_hashes
from p2pledger.state.view import StateView


class StoppedNodeStores:
    """The stores of a stopped node. All roots come from executing its blocks, not from the block headers."""

    def __init__(self, home: Home, ledger: LmdbLedgerStore, state: LmdbStateStore, executor: Executor) -> None:
        self.home = home
        self._roots: dict[int, bytes] = {}
        """State roots of checkpoints that the node had executed but not flushed yet."""
        self._ledger = ledger
        self._state = state
        self._executor = executor

    def execute_rest(self) -> None:
        """Execute the blocks that the state store does not reflect yet, as a restart would, but only in memory."""
        for height in range(self._state.height() + 1, self.tip + 1):
            _execute(self._executor, self._ledger, Height(height))
            if self._executor.checkpoint == height:
                self._roots[height] = self._executor.state_roots[Height(height)]

    @property
    def tip(self) -> Height:
        """The last committed height."""
        return self._ledger.tip()

    @property
    def journal(self) -> list[JournalRecord]:
        """The vote journal's records above the committed height."""
        return self._ledger.journal()

    @property
    def view(self) -> View:
        """The view that the node was in."""
        return max((record.view for record in self.journal if isinstance(record, ViewRecord)), default=View(0))

    def prepared(self) -> list[Height]:
        """Return the uncommitted heights whose block was prepared: the node signed a COMMIT or locked a certificate."""
        heights: set[Height] = set()
        for record in self.journal:
            match record:
                case VoteRecord(message=Commit(height=height)):
                    heights.add(height)
                case LockRecord(certificate=certificate):
                    heights.add(certificate.height)
                case _:
                    pass
        return sorted(height for height in heights if height > self.tip)

    def proposed(self) -> list[Height]:
        """Return the uncommitted heights for which the journal holds an accepted block, prepared or not."""
        heights = {record.header.height for record in self.journal if isinstance(record, BlockRecord)}
        return sorted(height for height in heights if height > self.tip)

    def block_hash(self, height: int) -> BlockHash:
        """Return the hash of a committed block. Raises StoreError if there is none."""
        return self._ledger.committed_hash(Height(height))

    def receipts(self, height: int) -> list[Executed]:
        """Return the receipts of all transactions at a committed height, in order."""
        return self._executor.receipts_at(Height(height))

    def effects_root(self, height: int) -> bytes:
        """Return the Merkle root of a height's receipts and writes."""
        return root_of_hashes(self._executor.effects_leaves(Height(height)))

    def state_root(self, height: int) -> bytes | None:
        """Return the state root at a height, or None if the height is not a checkpoint."""
        known = self._roots.get(height)
        if known is not None:
            return known
        with self._state.snapshot() as snapshot:
            return snapshot.tree(b"r" + height.to_bytes(8, "big"))

    def last_checkpoint(self, upto: int | None = None) -> Height:
        """Return the highest height up to `upto` that has a state root, or 0 if there is none."""
        for height in range(self.tip if upto is None else min(upto, self.tip), 0, -1):
            if self.state_root(height) is not None:
                return Height(height)
        return Height(0)

    def states(self) -> Iterator[tuple[Height, StateView]]:
        """Execute the whole chain again in memory, and yield the state after each block."""
        founding, rules, store = self.home.founding, rules_of(self.home), MemoryStateStore()
        store.flush(genesis_flush(rules, founding))
        executor = Executor(load_epoch_configs(founding, self._ledger), rules, self._ledger, store)
        try:
            for header in executor.replay(self.tip):
                yield header.height, executor.with_lines(executor.state)
        finally:
            executor.close()

    def state_digest(self) -> bytes:
        """Return the SHA-256 of all keys and values in the latest state. Nodes at the same height must agree on it."""
        digest = sha256()
        for key, value in self._executor.state.scan(b""):
            digest.update(len(key).to_bytes(4, "big") + key + len(value).to_bytes(4, "big") + value)
        return digest.digest()


@contextmanager
def open_stopped_node(home: Path) -> Iterator[StoppedNodeStores]:
    """Open a stopped node's stores. Raises ConfigError if it is running, and StoreError or Divergence on damage."""
    loaded = Home.load(home, {})
    founding = loaded.founding
    map_size = loaded.config.node.map_gib << 30
    with ExitStack() as stack:
        stack.enter_context(exclusive_lock(loaded.layout.lock))
        ledger = open_ledger(loaded, may_create=False)
        stack.callback(ledger.close)
        state = LmdbStateStore(loaded.state, founding.chain, map_size)
        stack.callback(state.close)
        executor = Executor(load_epoch_configs(founding, ledger), rules_of(loaded), ledger, state)
        stack.callback(executor.close)
        executor.recover(state.height())
        remains = StoppedNodeStores(loaded, ledger, state, executor)
        remains.execute_rest()
        yield remains


def freeze_if_prepared(home: Path, pid: int) -> bool:
    """Freeze a node, which is our child process, if its journal has a prepared but uncommitted height.

    That state lasts less time than reading the journal takes, so the node is frozen first and resumed otherwise.
    """
    os.kill(pid, signal.SIGSTOP)
    is_prepared = False
    try:
        os.waitpid(pid, os.WUNTRACED)
        is_prepared = _is_prepared(home)
    finally:
        if not is_prepared:
            os.kill(pid, signal.SIGCONT)
    return is_prepared


def _is_prepared(home: Path) -> bool:
    vote = Struct(">cBQQQ")
    # Without locking, because the frozen node may hold the lock.
    with lmdb.open(str(home / "data" / "ledger"), readonly=True, lock=False, max_dbs=8) as environment:
        journal, blocks = (environment.open_db(name.encode(), create=False) for name in (JOURNAL, BLOCKS))
        with reading_with_log(environment) as (txn, logged):
            tip = last_height(txn, blocks, logged)
            votes = [vote.unpack(key) for key in logged.table(txn, JOURNAL, journal) if len(key) == vote.size]
    return any(mark == b"s" and kind == 3 and at > tip for mark, kind, _, _, at in votes)


def _execute(executor: Executor, ledger: LmdbLedgerStore, height: Height) -> None:
    record = ledger.block(height)
    if record is None:
        raise StoreError(f"block {height} is missing from the ledger, whose latest block is {ledger.tip()}")
    bodies = []
    for key in record.header.batches:
        data = ledger.body(key)
        if data is None:
            raise StoreError(f"ledger lacks the body of committed batch {key.hex()}")
        batch = parse_batch(data)
        bodies.append((batch, [parse(item) for item in batch.transactions]))
    executor.apply(record.header, bodies)
