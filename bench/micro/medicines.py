"""Measure what many medicine packages cost a validator: bytes per package, and the time to check one.

    python -m bench.micro medicines --units 10000000

One validator runs in one process, without a network. Every package arrives in a signed transaction, which is checked,
executed and written to the real stores and the state tree. Checkpoints are far apart, to speed up loading. Then the
codes of random packages are checked as `medicine check` does, with the files in the page cache.
"""

import argparse
import random
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import cast

import trio

from bench.micro.blocks import Bench
from p2pledger.applications.medicines.client import PackageNames, Trader, check
from p2pledger.applications.medicines.epcis.gs1 import read_code
from p2pledger.chain.transaction import sign
from p2pledger.client.ledger import LedgerClient
from p2pledger.demo.cluster import Cluster
from p2pledger.health.medicines import stock
from p2pledger.health.medicines.contracts import ProductRegister, UnitsCommission
from p2pledger.home.home import load_node_keys
from p2pledger.home.layout import Layout
from p2pledger.node.genesis.profiles import BY_NAME
from p2pledger.node.storage.sizes import opened
from p2pledger.node.storage.state_store import LmdbStateSnapshot
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Millis, Nonce
from p2pledger.state import tree

NAMES, GTIN = PackageNames(b"n" * 32), "09504000054007"
CASE, LOT = 200, 100_000
"""Packages per case and per lot."""
CASES_PER_TRANSACTION, TRANSACTIONS_PER_BLOCK, BLOCKS_PER_CHECKPOINT = 10, 5, 100
HOUR_MS = 3_600_000


class StoredValues:
    """A replacement for a ledger client that reads values directly from the state."""

    def __init__(self, state: LmdbStateSnapshot) -> None:
        self._state = state

    async def current(self, key: bytes) -> bytes | None:
        return self._state.get(key)


class ProvenValues:
    """Like `StoredValues`, but it also builds and verifies a proof for each value."""

    def __init__(self, state: LmdbStateSnapshot) -> None:
        self._state, self._root = state, tree.root(state.tree)

    async def current(self, key: bytes) -> bytes | None:
        value = self._state.get(key)
        tree.check_state_proof(tree.prove(self._state.tree, key), key, value, self._root)
        return value


def operations(units: int, expires_ms: Millis) -> Iterator[Record]:
    """Yield the operations that register a product and its cases."""
    product = NAMES.product(GTIN)
    yield ProductRegister(product)
    for first in range(0, units, CASE):
        made = sorted(NAMES.unit(GTIN, str(serial)) for serial in range(first, min(units, first + CASE)))
        lot, case = NAMES.lot(GTIN, str(first // LOT)), NAMES.pack(str(first))
        yield UnitsCommission(product, lot, expires_ms, case, tuple(made))


def load(bench: Bench, maker: SigningKey, units: int) -> None:
    """Put this many packages on the chain, and flush them all into the state store's tables."""
    waiting = operations(units, Millis(bench.founding.header.time_ms + 24 * 365 * HOUR_MS))
    transactions = (
        sign(bench.founding.chain, maker, Nonce(nonce), Millis(bench.executor.last.time_ms + HOUR_MS), cases)
        for nonce, cases in enumerate(iter(lambda: list(islice(waiting, CASES_PER_TRANSACTION)), []), start=1)
    )
    while block := list(islice(transactions, TRANSACTIONS_PER_BLOCK)):
        assert {receipt.code for receipt in bench.run(block)} == {Code.OK}
    loaded = bench.executor.executed
    while bench.state.height() < loaded:
        bench.run([])
    bench.state.settle()


async def check_us(values: StoredValues | ProvenValues, trader: Trader, serials: Sequence[int], wanted: Code) -> str:
    """Check these serial numbers, and describe the CPU time from scanned text to verdict."""
    spent, now_ms = [], time.time_ns() // 1_000_000
    for serial in serials:
        began = time.thread_time()
        printed = read_code(f"(01){GTIN}(10){serial // LOT}(21){serial}")
        found = await check(cast(LedgerClient, values), NAMES, printed, trader, now_ms)
        spent.append(1e6 * (time.thread_time() - began))
        assert found.verdict is wanted, found
    return f"median {statistics.median(spent):.0f} us, 99 % within {statistics.quantiles(spent, n=100)[-1]:.0f} us"


def ask(state: LmdbStateSnapshot, trader: Trader, units: int, checks: int) -> None:
    """Print the time that package checks and a recall query take."""
    serials = random.Random(1).choices(range(units), k=checks)
    forged = [units + serial for serial in serials]
    print(f"a genuine package: {trio.run(check_us, StoredValues(state), trader, serials, Code.OK)}")
    print(f"a forged one: {trio.run(check_us, StoredValues(state), trader, forged, Code.E_UNKNOWN_UNIT)}")
    print(f"a genuine one, with state proofs: {trio.run(check_us, ProvenValues(state), trader, serials, Code.OK)}")
    began = time.thread_time()
    held = [count for _, _, count in stock.holders(NAMES.lot(GTIN, "0"), state)]
    print(f"tracing a lot of {sum(held):,} in {len(held)} cases: {1e3 * (time.thread_time() - began):.1f} ms")


def store_bytes(path: Path) -> tuple[int, int]:
    """Return the bytes in pages that a store's tables use, and in all pages that it has ever allocated."""
    with opened(path) as store, store.begin() as txn:
        tables = [txn.stat(store.open_db(name, txn=txn, create=False)) for name, _ in txn.cursor()]
        pages = sum(one["branch_pages"] + one["leaf_pages"] + one["overflow_pages"] for one in tables)
        return pages * store.stat()["psize"], (store.info()["last_pgno"] + 1) * store.stat()["psize"]


def main(arguments: Sequence[str]) -> None:
    """Load the packages, run the checks and print the results."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro medicines")
    parser.add_argument("--units", type=int, default=10_000_000)
    parser.add_argument("--checks", type=int, default=2_000)
    chosen = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory() as scratch:
        folder, members = Path(scratch), BY_NAME["drug"].members
        cluster = Cluster.create(folder / "homes", members, params={"checkpoint_interval": BLOCKS_PER_CHECKPOINT})
        maker = members[0][0]
        bench = Bench(folder, cluster.founding, load_node_keys(Layout(cluster.members[maker].home)).node)
        trader, began = Trader(cluster.wallet(maker)), time.process_time()
        load(bench, trader.wallet.account, chosen.units)
        print(
            f"{chosen.units:,} packages in cases of {CASE}: loaded in {time.process_time() - began:.0f} s of CPU time"
        )
        with bench.state.snapshot() as state:
            ask(state, trader, chosen.units, chosen.checks)
        bench.state.close()
        bench.ledger.close()
        for name in ("ledger", "state"):
            used, taken = (size / chosen.units for size in store_bytes(folder / name))
            print(f"{name} store: {used:.0f} bytes per package, {taken:.0f} with its free pages")
