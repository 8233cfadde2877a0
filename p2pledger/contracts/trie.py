"""A sorted set of byte strings, kept in the state as a radix tree, with which an ordered table finds its first keys.

A scan of the state would also pass over deleted and buffered keys, whose number differs between nodes and has no bound.
The tree needs only reads by key, and its shape depends only on the set's members, so every node does the same work:

- Adding or removing a member of at most L bytes reads at most L + 2 nodes and writes at most `WRITES_MAX`.
- Finding the first n members reads at most L + 2n nodes, because every inner node has at least two children.

A node is stored under `root` followed by its *name*: the bytes that lead to it, up to the one at which its parent
branches. Its value has the further bytes that all members below it share (after their length), and then the next byte
of each child, ascending. A leaf has no children. No member may be the beginning of another.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import Protocol

WRITES_MAX = 3
CHILDREN_MAX = 256


class Store(Protocol):
    """Where the nodes are kept."""

    def read(self, key: bytes) -> bytes | None: ...

    def write(self, key: bytes, value: bytes | None) -> None: ...


def _node(shared: bytes, children: bytes = b"") -> bytes:
    return bytes((len(shared),)) + shared + children


def _parts(node: bytes | None) -> tuple[bytes, bytes]:
    assert node is not None, "every child of a node is stored"
    return node[1 : 1 + node[0]], node[1 + node[0] :]


def add(store: Store, root: bytes, member: bytes) -> None:
    """Add a byte string that is not in the set."""
    at, node = 0, store.read(root)
    if node is None:
        store.write(root, _node(member))
        return
    while True:
        shared, children = _parts(node)
        if not member.startswith(shared, at):
            same = next(index for index, byte in enumerate(shared) if byte != member[at + index])
            fork = at + same
            store.write(root + member[:fork] + shared[same : same + 1], _node(shared[same + 1 :], children))
            shared, children = shared[:same], shared[same : same + 1]
            break
        fork = at + len(shared)
        if member[fork] not in children:
            break
        at = fork + 1
        node = store.read(root + member[:at])
    place = bisect_left(children, member[fork])
    store.write(root + member[:at], _node(shared, children[:place] + member[fork : fork + 1] + children[place:]))
    store.write(root + member[: fork + 1], _node(member[fork + 1 :]))


def remove(store: Store, root: bytes, member: bytes) -> None:
    """Remove a byte string that is in the set."""
    at, parent = 0, None
    shared, children = _parts(store.read(root))
    while children:
        parent = at, shared, children
        at += len(shared) + 1
        shared, children = _parts(store.read(root + member[:at]))
    store.write(root + member[:at], None)
    if parent is None:
        return
    parent_at, shared, children = parent
    children = children.replace(member[at - 1 : at], b"")
    if len(children) == 1:  # The parent no longer branches, so it takes the place of its last child.
        last = root + member[: at - 1] + children
        below, grandchildren = _parts(store.read(last))
        shared, children = shared + children + below, grandchildren
        store.write(last, None)
    store.write(root + member[:parent_at], _node(shared, children))


def members(read: Callable[[bytes], bytes | None], root: bytes, after: bytes = b"") -> Iterator[bytes]:
    """Yield the members above `after` in ascending order. Nodes are read only when the next member is asked for."""
    name, node = b"", read(root)
    if node is None:
        return
    unvisited: list[tuple[bytes, bytes]] = []
    while True:
        shared, children = _parts(node)
        path = name + shared
        if not children:
            if path > after:
                yield path
        elif path >= after[: len(path)]:
            if len(after) > len(path) and after.startswith(path):
                children = children[bisect_left(children, after[len(path)]) :]
            if children:
                unvisited.append((path, children))
        if not unvisited:
            return
        path, children = unvisited.pop()
        if len(children) > 1:
            unvisited.append((path, children[1:]))
        name = path + children[:1]
        node = read(root + name)
