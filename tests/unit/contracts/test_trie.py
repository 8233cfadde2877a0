"""The tree behind an ordered table: it agrees with a sorted list, and does no more work than the checker charges."""

from itertools import islice
from random import Random

import pytest

from p2pledger.contracts import trie


class Counted:
    def __init__(self):
        self.nodes, self.reads, self.writes = {}, 0, 0

    def read(self, key):
        self.reads += 1
        return self.nodes.get(key)

    def write(self, key, value):
        self.writes += 1
        if value is None:
            del self.nodes[key]
        else:
            self.nodes[key] = value

    def change(self, operation, member):
        self.reads = self.writes = 0
        operation(self, b"root", member)
        assert self.reads <= len(member) + 2 and self.writes <= trie.WRITES_MAX

    def first(self, count, length):
        self.reads = 0
        found = list(islice(trie.members(self.read, b"root"), count))
        assert self.reads <= length + 2 * count
        return found


@pytest.mark.parametrize(("alphabet", "length"), [(b"\0\1", 6), (b"\0a\xff", 4), (bytes(range(256)), 2)], ids=str)
def test_any_sequence_of_changes_agrees_with_a_sorted_list(alphabet, length):
    random, store, model = Random(length), Counted(), set()
    for _ in range(400):
        member = bytes(random.choices(alphabet, k=length))
        if model and random.random() < 0.2:
            member = random.choice(sorted(model))
        store.change(trie.remove if member in model else trie.add, member)
        model ^= {member}
        assert store.first(5, length) == sorted(model)[:5]
        after = bytes(random.choices(alphabet, k=random.randrange(length + 2)))
        assert list(islice(trie.members(store.read, b"root", after), 3)) == sorted(x for x in model if x > after)[:3]
    fresh = Counted()
    for member in sorted(model):
        fresh.change(trie.add, member)
    assert fresh.nodes == store.nodes, "nothing remains of what was removed"
    for member in model:
        store.change(trie.remove, member)
    assert store.nodes == {}


def test_the_deepest_tree_stays_within_the_bounds():
    store, deepest = Counted(), bytes(24)
    for at in range(24):
        store.change(trie.add, deepest[:at] + b"\1" + deepest[at + 1 :])
    store.change(trie.add, deepest)
    assert store.first(1, 24) == [deepest] and store.reads == 25
    store.change(trie.remove, deepest)
    assert store.reads == 26
