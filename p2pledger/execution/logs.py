"""Hash-chained logs whose heads are in the state, but whose lines are not (docs/protocol.md, "The line store").

A contract writes a line like any other state value, under the log's name and the line's number. At the end of the block
the ledger takes the lines out of the writes, and each node keeps them in its line store (`engine/lines`). Contracts
cannot read that store, so a node that lacks lines still computes the same results.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from p2pledger.primitives.codec import Value
from p2pledger.state.view import StateView


class LogEnd(Value, frozen=True):
    """The number and hash of a line, which together authenticate the log up to that line."""

    log: bytes
    """The log's name: the common prefix of its lines' keys."""
    count: int
    hash: bytes


class LogFormat(Protocol):
    """What the ledger needs to know about an application's logs."""

    prefixes: tuple[bytes, ...]
    """The one-byte prefixes of the keys of lines."""
    name_bytes: int
    """The length of a log's name, including its prefix."""

    def end(self, log: bytes, state: StateView) -> LogEnd:
        """Return the end of a log according to its head in the state. An unknown log has no lines."""

    def ends(self, state: StateView, start: bytes = b"") -> Iterator[LogEnd]:
        """Yield the ends of all logs that have lines, in a fixed order, beginning with the log `start`."""

    def hash(self, log: bytes, line: bytes) -> bytes:
        """Return the hash of a line, which may be unverified."""

    def previous(self, line: bytes) -> bytes:
        """Return the hash of the line before this one. Raises InvalidInput if this is not a line."""

    def time_ms(self, line: bytes) -> int:
        """Return the block time at which a line was written."""

    def pack(self, log: bytes, lines: Sequence[bytes], share: Callable[[bytes], bytes]) -> bytes:
        """Compress consecutive lines. `share` stores a value that many logs have in common, and returns a short id."""

    def unpack(self, log: bytes, first: int, data: bytes, shared: Callable[[bytes], bytes]) -> list[bytes]:
        """Restore packed lines, given the number of the first one. `shared` returns the value for a short id.

        A pack may come from a faulty peer. Raises InvalidInput, quickly, if it is malformed or larger than a chunk.
        """


def log_format_of(application: object) -> LogFormat | None:
    """Return an application's optional `line_store_format`. Without it, all writes stay in the state."""
    return getattr(application, "line_store_format", None)


def line_key(log: bytes, number: int) -> bytes:
    """Return the key of a line. Lines are numbered from 1."""
    return log + number.to_bytes(8, "big")


def split_line_key(key: bytes) -> tuple[bytes, int]:
    """Return the log's name and the line's number."""
    return key[:-8], int.from_bytes(key[-8:], "big")
