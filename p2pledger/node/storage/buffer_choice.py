"""Use the Rust extension's write buffer if it is installed and passes a self-test, and otherwise the one in Python."""

from functools import cache
from typing import NamedTuple

from p2pledger import USES_NATIVE
from p2pledger.node.storage import write_buffer
from p2pledger.node.storage.buffers import MARKS, STATE_ROW, Buffer, BufferFactory, Changes, StoredTable
from p2pledger.node.storage.patches import CELL, PATCHED_MIN
from p2pledger.node.storage.python_buffer import PythonBuffer


class Pace(NamedTuple):
    """The constants of `write_buffer.py` that the extension needs."""

    turn: int
    small_flushes: int
    leaving_max: int
    slice: int


def native_buffer(number: int) -> Buffer:
    """Create the extension's buffer. Raises ImportError or AttributeError if there is none."""
    import p2pledger_native

    pace = Pace(write_buffer.TURN, write_buffer.SMALL_FLUSHES, write_buffer.LEAVING_MAX, write_buffer.SLICE)
    buffer: Buffer = p2pledger_native.WriteBuffer(number, pace)
    return buffer


@cache
def fastest_buffer() -> BufferFactory:
    """Choose the buffer. An extension that was built from other sources may lack it, or behave differently."""
    try:
        return native_buffer if USES_NATIVE and _sample(native_buffer) == _sample(PythonBuffer) else PythonBuffer
    except ImportError, AttributeError, TypeError, ValueError:
        return PythonBuffer


def _sample(factory: BufferFactory) -> list[object]:
    """Replay, overwrite, patch, delete and evict a few rows, and return all that a store would see of that."""
    table = StoredTable(lambda *_: bytes(PATCHED_MIN), None, lambda error: error)
    buffer, seen = factory(1), list[object]()
    buffer.replay({STATE_ROW + key: b"old" for key in (b"a", b"b", b"z")}, {}, [STATE_ROW + b"b"])
    changes: Changes = {b"y": None, b"z": bytes(PATCHED_MIN) + b"n" * CELL}
    for number, room in ((2, 10**6), (3, 0)):
        version = buffer.open(number - 1)
        seen += [buffer.write(number, [changes] * len(MARKS), room, table), buffer.size, buffer.is_due(room)]
        if version is not None:
            seen += [version.reader(mark, table, ())(key) for mark in MARKS for key in (b"b", *changes)]
            seen += [STATE_ROW + b"z" in buffer, version.slice(STATE_ROW, b"z", b"")]
            version.close()
    return seen
