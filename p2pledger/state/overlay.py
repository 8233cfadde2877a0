"""In-memory layers of changes above a state snapshot, so that blocks can execute without a disk write each.

The *active* layer receives the writes of each executed block. To flush it, the layer is *frozen*: readers still see it,
but it no longer changes while a writer thread stores it. Once that write is durable, the overlay is *thawed* onto a new
snapshot that includes the frozen layer. The overlay never closes a snapshot; whoever opened it must.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from p2pledger.state.memory import CachingView, Get, StateCache
from p2pledger.state.ordered import OrderedMap
from p2pledger.state.view import StateView, Writes

_ABSENT: Any = object()
"""Marks a key that is not in a layer. None in a layer means that the key was deleted."""


class Overlay(CachingView):
    """A StateView of `base` with changes on top. New changes go into the active layer."""

    __slots__ = ("_active", "_frozen", "base")

    def __init__(self, base: StateView) -> None:
        self.base = base
        self._active: OrderedMap[bytes | None] = OrderedMap()
        self._frozen: OrderedMap[bytes | None] | None = None
        super().__init__(StateCache(self.read))

    def __len__(self) -> int:
        """Return the number of keys changed in the active layer."""
        return len(self._active)

    @property
    def is_flushing(self) -> bool:
        """Whether a frozen layer of changes is being written to disk, and has not been released by `thaw` yet."""
        return self._frozen is not None

    @property
    def layers(self) -> list[OrderedMap[bytes | None]]:
        """The layers that have changes, the newest first. They are valid until the overlay changes."""
        return [layer for layer in (self._active, self._frozen) if layer]

    def apply(self, writes: Writes, memory: StateCache | None = None) -> None:
        """Add writes to the active layer.

        If they came from a `BlockDraft`, pass its cache as `memory`, whose derived values already reflect them.
        """
        self._active.update(writes)
        if memory is None:
            self.memory.note(writes)
        else:
            memory.read_by(self.read)
            self.recall(memory)

    def lend(self) -> StateCache:
        """Lend the read cache to a `BlockDraft`.

        The cache comes back through `apply`, or is lost if the draft is discarded.
        """
        memory = self.memory
        self.recall(StateCache(self.read))
        return memory

    def changes(self) -> Writes:
        """Return a copy of the active layer of changes."""
        return dict(self._active.values)

    def freeze(self) -> Writes:
        """Freeze the active layer of changes, start an empty one, and return the frozen changes for writing to disk."""
        assert self._frozen is None, "the layer frozen before is not flushed yet"
        self._frozen, self._active = self._active, OrderedMap()
        return self._frozen.as_dict()

    def thaw(self, new_base: StateView) -> None:
        """Drop the frozen layer and switch to `new_base`, which must contain that layer durably."""
        assert self._frozen is not None, "nothing is frozen"
        self.base = new_base
        self._frozen = None

    def read(self, key: bytes) -> bytes | None:
        """Read a key from the layers, bypassing the cache."""
        value: bytes | None = self._active.values.get(key, _ABSENT)
        if value is _ABSENT and self._frozen is not None:
            value = self._frozen.values.get(key, _ABSENT)
        return self.base.get(key) if value is _ABSENT else value

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Scan a prefix, as `StateView.scan` describes.

        The layers are read when this is called, so changes applied during the iteration are not seen.
        """
        changes = self._active.range(prefix, start)
        if self._frozen is not None:
            older = self._frozen.range(prefix, start)
            if older:
                changes = sorted({**dict(older), **dict(changes)}.items())
        below = self.base.scan(prefix, start)
        return merged(changes, below) if changes else below


class BlockDraft(CachingView):
    """The changes that one block makes on top of a fixed state. Writes are visible at once, and can be rolled back.

    The draft borrows an overlay's cache of derived values, which returns to the overlay with the writes
    (`Overlay.apply`). It does not cache plain reads: among many patients, few keys are read twice, and keeping them all
    costs more than reading those few again.
    """

    __slots__ = ("_base", "_layers", "_undo", "_written")

    def __init__(self, base: StateView) -> None:
        self._written: OrderedMap[bytes | None] = OrderedMap()
        self._base = base
        self._undo: list[tuple[bytes, bytes | None]] | None = None
        """The undo log of the current attempt: each changed key with the draft's previous entry for it."""
        self._layers = [self._written]
        """The changes above `_base`, the newest first. A draft reads an overlay's layers itself, in one function."""
        if isinstance(base, Overlay):
            self._base = base.base
            self._layers += base.layers
        layers = [layer.values for layer in self._layers]
        read = self._base.reader(layers) if hasattr(self._base, "reader") else layered(self._base.get, layers)
        super().__init__(base.lend() if isinstance(base, Overlay) else StateCache(read))
        self.get = read

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Scan a prefix, like `Overlay.scan`."""
        rows = self._base.scan(prefix, start)
        for layer in reversed(self._layers):
            if changes := layer.range(prefix, start):
                rows = merged(changes, rows)
        return rows

    def apply(self, writes: Writes) -> None:
        """Add writes to the draft."""
        if self._undo is not None:
            written = self._written.values
            self._undo += [(key, written.get(key, _ABSENT)) for key in writes]
        self._written.values.update(writes)
        self.memory.invalidate(writes)

    def withdraw(self, keys: Sequence[bytes]) -> None:
        """Take back the draft's changes to these keys."""
        for key in keys:
            self._written.discard(key)
        self.memory.drop(keys)

    def attempt(self) -> None:
        """Set a savepoint. End it with `keep` or `revert`."""
        assert self._undo is None, "one attempt at a time"
        self._undo = []

    def keep(self) -> None:
        """Keep the changes made since `attempt`."""
        self._undo = None

    def revert(self) -> None:
        """Roll back the changes made since `attempt`."""
        undo, self._undo = self._undo, None
        assert undo is not None, "there is no attempt"
        for key, written in reversed(undo):
            if written is _ABSENT:
                self._written.discard(key)
            else:
                self._written.put(key, written)
        self.memory.drop(key for key, _ in undo)

    @property
    def written(self) -> dict[bytes, bytes | None]:
        """The draft's own dict of changes, for reading until the next change."""
        return self._written.values

    def writes(self) -> dict[bytes, bytes | None]:
        """Return a copy of the draft's changes."""
        return self._written.as_dict()


def layered(below: Get, layers: Sequence[dict[bytes, bytes | None]]) -> Get:
    """Return a function that looks a key up in each layer in turn, and then with `below`."""

    def read(key: bytes) -> bytes | None:
        for layer in layers:
            if key in layer:
                return layer[key]
        return below(key)

    return read


def merged(
    changes: Iterable[tuple[bytes, bytes | None]], below: Iterator[tuple[bytes, bytes]]
) -> Iterator[tuple[bytes, bytes]]:
    """Merge changes into an ascending sequence of entries. A change replaces an equal key, and None deletes it."""
    entry = next(below, None)
    for key, value in changes:
        while entry is not None and entry[0] < key:
            yield entry
            entry = next(below, None)
        if entry is not None and entry[0] == key:
            entry = next(below, None)
        if value is not None:
            yield key, value
    if entry is not None:
        yield entry
        yield from below
