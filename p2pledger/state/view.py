"""The read-only interface through which contracts and queries see the ordered key-value state."""

from collections.abc import Iterator, Mapping
from typing import Protocol, TypeAlias

Writes: TypeAlias = Mapping[bytes, bytes | None]
"""A mapping from keys to their new values, where None deletes the key."""


class Values(Protocol):
    """A state that supports lookups by key, but not scans."""

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, or None."""


class StateView(Protocol):
    """A consistent snapshot of the state."""

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, or None."""

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) for every key that begins with `prefix`, from `prefix + start` on, in ascending order."""


class _Nothing:
    def get(self, key: bytes) -> bytes | None:
        return None

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        return iter(())


NOTHING: StateView = _Nothing()
"""The empty state that precedes the genesis."""
