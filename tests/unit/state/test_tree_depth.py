"""A state tree that becomes deeper: Python, native code and the simulator's checker agree, and proofs stay sound."""

from importlib.util import find_spec
from random import Random

import pytest

from p2pledger import USES_NATIVE
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import ProofError
from p2pledger.sim.checker.encoding import state_root
from p2pledger.state import tree
from p2pledger.state.buckets import bucket_hash, bucket_key, descend, rebuilt_hash
from p2pledger.state.tree import PythonNodes, StateProof, check_state_proof, inner_nodes
from p2pledger.state.tree_shape import BUCKETS, SHAPE_KEY, TreeShape
from tests.unit.state.test_tree import FULL, NEIGHBOURS, Tree

KEYS = [*NEIGHBOURS, *(b"key %d" % number for number in range(12))]
SHARED = tree.bucket_of(tree.key_hash(NEIGHBOURS[0]))


def at_depth(depth: int) -> dict[bytes, bytes]:
    return FULL | {SHAPE_KEY: TreeShape(depth, depth).to_bytes()}


@pytest.mark.slow
@pytest.mark.parametrize("depths", [(7, 8, 9), (8, 9), (9,)], ids=str)
def test_all_implementations_agree_at_every_step(depths: tuple[int, ...]) -> None:
    """Keys change meanwhile, and the nodes are sometimes loaded afresh, as after a restart."""
    random, state, stored = Random(len(depths)), dict(FULL), Tree(FULL)
    both = [PythonNodes(stored.records.get), inner_nodes(stored.records.get)]
    if USES_NATIVE and find_spec("p2pledger_native"):
        assert not isinstance(both[1], PythonNodes), "the native code failed its self-test; run 'make native'"
    for before, depth in zip((6, *depths), depths, strict=False):
        for done in (3, SHARED, SHARED + 1, SHARED + 1, BUCKETS, BUCKETS):
            changes = {key: random.choice([None, b"", random.randbytes(2)]) for key in random.sample(KEYS, 7)}
            changes[SHAPE_KEY] = TreeShape(before, depth, done).to_bytes()
            for nodes in both:
                nodes.note(changes)
            reference, fast = (nodes.settle(stored.records.get) for nodes in both)
            assert reference == fast
            stored.store(reference[1])
            state = {key: value for key, value in {**state, **changes}.items() if value is not None}
            assert reference[0] == stored.root == state_root(state)
            assert stored.records == Tree(state).records
            for key in KEYS:
                proof = decode(StateProof, encode(stored.prove(key)), 10_000)
                check_state_proof(proof, key, state.get(key), stored.root)
            if random.random() < 0.4:
                both = [PythonNodes(stored.records.get), inner_nodes(stored.records.get)]


@pytest.mark.parametrize("depth", [7, 8, 9])
def test_a_path_of_the_wrong_depth_cannot_hide_a_key(depth: int) -> None:
    stored, key = Tree(at_depth(depth)), NEIGHBOURS[0]
    proof = stored.prove(key)
    assert proof.depth == depth
    node = descend(stored.records.get, tree.key_hash(key))[-2][1:]
    as_pairs = tuple((node[at : at + 32], node[at + 32 : at + 64]) for at in range(0, 256, 64))
    for leaves in ((), as_pairs, proof.leaves):
        for path in (proof.path[7:], proof.path[:-7], proof.path, (tree.EMPTY[0],) * 7 + proof.path):
            with pytest.raises(ProofError):
                check_state_proof(StateProof(leaves, path), key, None, stored.root)


@pytest.mark.parametrize("own_depth", [6, 7, 8])
def test_replacing_parts_leaves_no_record_of_the_old_state(own_depth: int) -> None:
    own = Tree(at_depth(own_depth) | {NEIGHBOURS[3]: b"old", b"deleted": b"old"})
    wanted, shape = Tree(at_depth(8)), TreeShape(8, 8)
    nodes = PythonNodes(own.records.get)
    for part in {tree.part_of(tree.key_hash(key)) for key in (*at_depth(8), b"deleted")}:
        data = tree.part_pairs(wanted.records.get, part)
        records = tree.part_records([data[at : at + 64] for at in range(0, len(data), 64)], part)
        assert tree.part_hash(records, shape) == tree.part_hashes(wanted.records.get)[32 * part :][:32]
        own.store(nodes.replace(records, shape, own.records.get)[1])
    assert own.records | {tree.SHAPE_RECORD: shape.to_bytes()} == wanted.records


def test_an_audit_notices_damage_to_any_record_of_a_bucket() -> None:
    records, top = Tree(at_depth(8)).records, bucket_key(SHARED)
    assert rebuilt_hash(records.get, top) == bucket_hash(records[top])
    for key in (key for key in records if key.startswith(top)):
        for damaged in (b"", records[key][:-1] + bytes([records[key][-1] ^ 1])):
            assert rebuilt_hash((records | {key: damaged}).get, top) != bucket_hash(records[top])


@pytest.mark.parametrize("value", ["", "08", "060a00000001", "050600000001", "080700000001", "060800040001"])
def test_rows_with_a_malformed_shape_are_refused(value: str) -> None:
    with pytest.raises(ProofError, match="malformed"):
        Tree({SHAPE_KEY: bytes.fromhex(value)})


def test_one_proof_gives_the_rough_size_of_the_state() -> None:
    stored = Tree({b"%d" % number: b"" for number in range(5_000)})
    estimates = sorted(tree.estimate_keys(stored.prove(b"absent %d" % number)) for number in range(21))
    assert estimates[0] > 1_000
    assert estimates[10] < 10_000
