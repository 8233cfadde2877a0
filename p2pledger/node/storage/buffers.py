"""The interface between the state store and its write buffer, which exists in Python and in the Rust extension.

Both buffers write the same log entries and move the same rows, so a store can be opened with either at any time.
`write_buffer.py` explains the buffering, and `buffer_choice.py` picks the implementation.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol, TypeAlias

from p2pledger.state.memory import Get

MARKS = STATE_ROW, TREE_ROW, LINE_ROW = b"s:", b"t", b"l"
"""The key prefixes of each table's buffered rows. A key's first bytes choose its shard (`write_buffer.SHARD`)."""
Changes: TypeAlias = dict[bytes, bytes | None]
Evicted: TypeAlias = tuple[list[tuple[bytes, bytes]], list[bytes]]
"""The rows to put into a table and the keys to delete from it, each in ascending order."""
Slice: TypeAlias = tuple[list[tuple[bytes, bytes | None]], bytes | None]
"""Some buffered rows in ascending order, and the `start` of the next slice if there may be more."""


class StoredTable(NamedTuple):
    """An LMDB table in one transaction, in a form that the Rust extension can read without running Python code."""

    get: Callable[[bytes, None, Any], bytes | None]
    table: Any
    convert_error: Callable[[Exception], Exception]


class BufferVersion(Protocol):
    """The buffer as one log entry left it. Any thread may read it."""

    def reader(self, mark: bytes, table: StoredTable, layers: Sequence[Changes], /) -> Get:
        """Return a function that looks a key up in each of `layers`, then in the buffer, and then in the table."""

    def slice(self, mark: bytes, prefix: bytes, start: bytes, /) -> Slice | None:
        """Return the first rows under a prefix, from `prefix + start` on, or None if this version is closed."""

    def close(self) -> None:
        """Let the buffer forget this version. End the transaction first, so that the readers fail from then on."""


class Buffer(Protocol):
    """A write buffer. Only one thread may change it."""

    @property
    def size(self) -> int:
        """The memory used, in bytes."""

    def is_due(self, room: int, /) -> bool:
        """Return whether more rows must be moved to the tables before the next flush."""

    def __contains__(self, key: bytes, /) -> bool:
        """Return whether a key, with its mark, has a buffered row or deletion."""

    def replay(self, rows: Changes, patches: dict[bytes, bytes], left: list[bytes], /) -> None:
        """Apply a `StateLogEntry`. The buffer must have no readers yet."""

    def write(
        self, number: int, changes: Sequence[Changes], room: int, tree: StoredTable, /
    ) -> tuple[bytes, Sequence[Evicted], bool]:
        """Buffer the changes to each table in `MARKS` as log entry `number`, and take out the rows that are due.

        Return the encoded entry, the rows for each table, and whether they complete a pass over all shards.
        """

    def open(self, number: int, /) -> BufferVersion | None:
        """Return the version of a log entry, or None if the buffer does not have it. It has at least the last two."""


BufferFactory: TypeAlias = Callable[[int], Buffer]
"""Creates an empty buffer, which becomes the version of this log entry once the log has been replayed into it."""
