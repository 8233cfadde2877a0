"""Measure a validator's work on blocks, in one process and without a network.

This separates costs that the cluster benchmark cannot separate on a busy machine: the CPU time to check batches,
execute blocks, flush state, and replay a stored ledger. Each is shown per transaction, in microseconds and in signature
verifications.
"""

import argparse
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

from bench.floor import loop
from bench.population import PlannedTransaction, Population
from bench.scenario import Workload
from p2pledger.chain.batch import batch_id, seal
from p2pledger.chain.block import PROTOCOL_VERSION, Header, transaction_root, unsettled_after
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.receipt import ChainReceipt
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.demo.cluster import Cluster
from p2pledger.engine.events import BatchVerified, VerifyBatch
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.ports import AppendBlock, LedgerWrite, PutBody
from p2pledger.engine.signature_checks import SignatureChecker
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.home.home import load_node_keys
from p2pledger.home.layout import Layout
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Height, Millis, NodeId
from p2pledger.wallet.keyring import OrganisationWallet

T = TypeVar("T")

ORGANISATIONS = 16
PATIENTS = 100
BATCH = 200
BLOCK = 200


class PhaseTimer:
    """A timer that adds up this thread's CPU seconds by phase."""

    def __init__(self) -> None:
        self.seconds: dict[str, float] = {}

    def __call__(self, phase: str, work: Callable[[], T]) -> T:
        began_s = time.thread_time()
        result = work()
        self.seconds[phase] = self.seconds.get(phase, 0.0) + time.thread_time() - began_s
        return result


class Bench:
    """One validator's stores and executor, fed with blocks directly."""

    def __init__(self, folder: Path, founding: VerifiedGenesis, origin: SigningKey) -> None:
        self.founding = founding
        self.spent = PhaseTimer()
        self._origin = origin
        self.transactions = 0
        self._sequence = 0
        self._folder = folder
        node = founding.genesis.cards[0].node
        self.ledger = LmdbLedgerStore(folder / "ledger", founding.chain, node, founding.header.hash, 8 << 30)
        self.state = self.new_state("state")
        self.executor = Executor(EpochConfigs(founding), KNOWN, self.ledger, self.state)
        self._checker = SignatureChecker(EpochConfigs(founding), KNOWN)

    def new_state(self, name: str) -> LmdbStateStore:
        """Create a state store at height 0."""
        state = LmdbStateStore(self._folder / name, self.founding.chain, 8 << 30)
        state.flush(genesis_flush(KNOWN, self.founding))
        return state

    def run(self, transactions: Sequence[bytes]) -> list[ChainReceipt]:
        """Batch, check, execute, append and flush these transactions as one block."""
        self.transactions += len(transactions)
        batches = []
        for start in range(0, len(transactions), BATCH):
            self._sequence += 1
            chosen = transactions[start : start + BATCH]
            batches.append(seal(self.founding.chain, self._origin, self._sequence, chosen))
        bodies = []
        for data in batches:
            found = self.spent("check", partial(self._checker.batch, VerifyBatch(NodeId(self._origin.public), data)))
            assert isinstance(found, BatchVerified)
            bodies.append((found.batch, found.transactions))
        header = self._header([batch_id(data) for data in batches], [t.id for _, ts in bodies for t in ts])
        writes: list[LedgerWrite] = [PutBody(batch_id(data), data) for data in batches]
        effects = self.spent("apply", lambda: self.executor.apply(header, bodies))
        self.spent("append", lambda: self.ledger.apply([*writes, AppendBlock(CommittedRecord(header, None))]))
        flush = self.executor.take_flush()
        if flush is not None:
            self.spent("flush", lambda: self.state.flush(flush))
            self.executor.flushed(flush.height)
        return [done.receipt for done in effects.receipts]

    def _header(self, batches: list[bytes], ids: list[bytes]) -> Header:
        last, executor = self.executor.last, self.executor
        effects, states = executor.roots_between(last.executed_height, executor.executed)
        return Header(
            version=self.founding.genesis.version,
            chain=self.founding.chain,
            epoch=last.epoch,
            height=Height(last.height + 1),
            parent=last.hash,
            time_ms=Millis(last.time_ms + 100),
            validators_hash=self.founding.validators.hash,
            next_validators_hash=None,
            parameters_hash=self.founding.parameters.hash,
            batches=tuple(batches),  # type: ignore[arg-type]
            transaction_root=transaction_root(ids),  # type: ignore[arg-type]
            unsettled=unsettled_after(last, self.founding.parameters.checkpoint_interval) + len(ids),
            executed_height=executor.executed,
            effects_roots=effects,
            state_roots=states,
        )

    def replay(self) -> float:
        """Execute the stored ledger again from the genesis, and return the CPU seconds used."""
        executor = Executor(EpochConfigs(self.founding), KNOWN, self.ledger, self.new_state("again"))
        began_s = time.thread_time()
        executor.recover(self.ledger.tip())
        spent_s = time.thread_time() - began_s
        assert executor.effects_roots == self.executor.effects_roots
        return spent_s


def prepare(folder: Path, rules: int = PROTOCOL_VERSION) -> tuple[Bench, Population]:
    """Create a chain and register its people."""
    cluster = Cluster.create(folder / "consortium", 4, name="Micro", rules=rules)
    founders: list[OrganisationWallet] = [cluster.wallet(name) for name in cluster.names]
    origin = load_node_keys(Layout(cluster.members[cluster.names[0]].home)).node
    bench = Bench(folder, cluster.founding, origin)
    population = Population(cluster.founding, founders, ORGANISATIONS, PATIENTS, 1, cluster.founding.header.time_ms)
    for planned in population.registrations():
        run_all(bench, [planned])
    return bench, population


def measure(workload: Workload, operations: int, transactions: int) -> None:
    """Print the microseconds per transaction for each phase."""
    with tempfile.TemporaryDirectory() as name:
        bench, population = prepare(Path(name))
        stock = population.stock(workload, transactions, 0.0)
        planned: list[PlannedTransaction] = list(population.plan(workload, transactions, 0.0, operations))
        run_all(bench, stock)
        bench.spent.seconds.clear()
        entered = bench.transactions
        before = loop(0.5)
        codes = run_all(bench, planned)
        replayed_s = bench.replay()
        after = loop(0.5)
    verify_us = 1e6 * (before[1] + after[1]) / (before[0] + after[0])
    lines = {name: 1e6 * spent_s / transactions for name, spent_s in bench.spent.seconds.items()}
    lines["replay"] = 1e6 * replayed_s / (entered + transactions)
    print(f"{workload} x{operations}: {transactions} transactions, receipts by code {dict(codes)}")
    print(f"  {'verify':8} {verify_us:8.1f} us; `replay` covers the whole ledger")
    for phase, spent_us in lines.items():
        print(f"  {phase:8} {spent_us:8.1f} us/tx {spent_us / verify_us:6.2f} verifications")


def run_all(bench: Bench, planned: Sequence[PlannedTransaction]) -> Counter[int]:
    """Run these transactions in blocks, and count their receipts by code."""
    codes: Counter[int] = Counter()
    for start in range(0, len(planned), BLOCK):
        codes.update(receipt.code for receipt in bench.run([one.data for one in planned[start : start + BLOCK]]))
    return codes


def main(given: Sequence[str] | None = None) -> None:
    """Parse the arguments and run the benchmark."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro", description=__doc__)
    parser.add_argument("workload", nargs="?", default="minimal", choices=("minimal", "ten", "health"))
    parser.add_argument("--transactions", type=int, default=20_000)
    arguments = parser.parse_args(given)
    workload: Workload = "health" if arguments.workload == "health" else "minimal"
    measure(workload, 10 if arguments.workload == "ten" else 1, arguments.transactions)
