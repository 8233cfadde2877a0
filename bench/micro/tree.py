"""Measure proof sizes, disk space and hashing time of the state tree, by number of keys and depth.

Keys are spread evenly, so only 256 of the 262,144 buckets are filled, as densely as in a state of that size. The real
tree code then deepens them in a real store, step by step as blocks do. Sizes are therefore those of a full state, but
times are CPU time with all pages cached.
"""

import argparse
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from itertools import count, islice
from pathlib import Path
from random import Random
from statistics import mean
from typing import NamedTuple

from p2pledger.engine.ports import StateFlush
from p2pledger.execution.tree_depth import step_for
from p2pledger.node.storage.sizes import table_sizes
from p2pledger.node.storage.state_store import TREE, LmdbStateStore
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import ChainId, Height
from p2pledger.state import tree
from p2pledger.state.buckets import bucket_of
from p2pledger.state.tree_shape import BUCKETS, DEPTH_MAX, DEPTH_MIN, SHAPE_KEY, TreeShape
from p2pledger.state.view import Writes

FILLED = 256


class Costs(NamedTuple):
    """The costs of a tree of one size and depth. Times include storing the changed records."""

    proof_bytes: float
    disk_bytes_per_key: float
    change_us: float
    step_ms: float
    """The time that one block spends on deepening the tree from depth 6."""


def sample_keys(number: int) -> list[bytes]:
    """Find state keys that fall into the filled buckets."""
    keys = (b"key %d" % serial for serial in count())
    return list(islice((key for key in keys if bucket_of(tree.key_hash(key)) < FILLED), number))


def _filled(pairs: int) -> Writes:
    random, unused_bits = Random(1), (BUCKETS // FILLED).bit_length() - 1
    made = sorted(random.getrandbits(512 - unused_bits).to_bytes(64, "big") for _ in range(pairs))
    return tree.PythonNodes(lambda key: None).replace(tree.part_records(made, 0))[1]


def _timed(store: LmdbStateStore, nodes: tree.InnerNodes, changes: Writes) -> float:
    began_s = time.process_time()
    nodes.note(changes)
    with store.snapshot() as snapshot:
        _, records = nodes.settle(snapshot.tree)
    store.flush(StateFlush(Height(store.height() + 1), changes, (), (), records, ()))
    return time.process_time() - began_s


def measure(folder: Path, keys: int, depth: int, samples: Sequence[bytes]) -> Costs:
    """Fill a tree of depth 6, deepen it, and then write and prove the sample keys."""
    pairs, step = keys * FILLED // BUCKETS, step_for(keys)
    with closing(LmdbStateStore(folder, ChainId(bytes(32)))) as store:
        store.install([StateFlush(Height(1), {}, (), (), _filled(pairs), ())], Height(0))
        with store.snapshot() as snapshot:
            nodes = tree.inner_nodes(snapshot.tree)
            nodes.learn(snapshot.tree)
        shapes = [TreeShape(DEPTH_MIN, depth, done) for done in range(step, FILLED + step, step) if depth > DEPTH_MIN]
        steps_s = [_timed(store, nodes, {SHAPE_KEY: shape.to_bytes()}) for shape in shapes]
        store.settle()
        change_s = _timed(store, nodes, dict.fromkeys(samples, b"value"))
        with store.snapshot() as snapshot:
            proofs = [tree.prove(snapshot.tree, key) for key in samples]
            for key, proof in zip(samples, proofs, strict=True):
                tree.check_state_proof(proof, key, b"value", tree.root(snapshot.tree))
    disk = next(size.bytes for size in table_sizes(folder) if size.part == TREE)
    proof_bytes = mean(len(encode(proof)) for proof in proofs)
    return Costs(proof_bytes, disk / pairs, 1e6 * change_s / len(samples), 1e3 * mean(steps_s or [0]))


def main(given: Sequence[str] | None = None) -> None:
    """Parse the arguments, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro tree", description=__doc__)
    parser.add_argument("--millions", type=int, nargs="+", default=[10, 100, 1_000], help="sizes of the state, in keys")
    sizes = parser.parse_args(given).millions
    if not all(1 <= millions <= 10_000 for millions in sizes):
        parser.error("--millions takes numbers from 1 to 10000")
    samples = sample_keys(100)
    print("million keys  depth  bytes/proof  disk bytes/key  µs/changed key  ms/deepening block")
    for millions in sizes:
        for depth in range(DEPTH_MIN, DEPTH_MAX + 1):
            with tempfile.TemporaryDirectory() as folder:
                proof, disk, change, step = measure(Path(folder), millions * 10**6, depth, samples)
            print(f"{millions:12,}  {depth:5}  {proof:11,.0f}  {disk:14.0f}  {change:14.0f}  {step:18.1f}", flush=True)
