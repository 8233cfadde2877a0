"""What must hold of a decoder whatever bytes it gets.

It gives a value or refuses, in its own error type, soon and with little memory. What it gives can be written again. Of
bytes that are signed or hashed, no value has two.
"""

import re
import resource
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, TypeAlias

from p2pledger.primitives.errors import InvalidInput

Syntax: TypeAlias = Literal["msgpack", "json", "text", "bytes"]
"""What the bytes are made of, for whoever changes them with some sense."""
INPUT_BYTES_MAX = 64 * 1024
SECONDS_MAX = 2.0
"""Of processor time, so a busy machine does not count; what is sound takes milliseconds."""
MEMORY_BYTES_MAX = 256 * 1024 * 1024
"""More than the process has already."""
_PACKAGE = "p2pledger/"
_VALUES = re.compile(r"0x[0-9a-f]+|[0-9a-f]{8,}|\d+|'[^']*'|\"[^\"]*\"|`[^`]*`")

Place: TypeAlias = tuple[object, ...]
"""Where, and by which words, an input was refused; empty: it was not."""


@dataclass(frozen=True)
class Decoder:
    """Something that reads what others have written."""

    name: str
    read: Callable[[bytes], Any]
    samples: Callable[[], Sequence[bytes]] = field(repr=False)
    """Some that it takes; others are made of them."""
    syntax: Syntax = "msgpack"
    refusal: type[Exception] | tuple[type[Exception], ...] = InvalidInput
    write: Callable[[Any], bytes] | None = None
    is_exact: bool = False
    """Its bytes are signed or hashed, so a value has one spelling."""
    runs: int = 4_000
    """How many inputs the short search tries."""


class Unsound(AssertionError):
    """A decoder has done what it must not."""

    def __init__(self, decoder: Decoder, data: bytes, what: str) -> None:
        shown = repr(data if len(data) <= 300 else data[:300] + b"...")
        super().__init__(f"{decoder.name} {what}; {len(data)} bytes: {shown}")
        self.data = data


def judge(decoder: Decoder, data: bytes) -> Place:
    """Where it refuses these bytes. Raises Unsound."""
    began, place = time.process_time(), ()
    try:
        value = decoder.read(data)
        _check_spelling(decoder, data, value)
    except Unsound:
        raise
    except decoder.refusal as error:
        place = place_of(error)
    except Exception as error:
        raise Unsound(decoder, data, f"raises {type(error).__name__}: {str(error)[:200]}") from error
    spent = time.process_time() - began
    if spent > SECONDS_MAX:
        raise Unsound(decoder, data, f"takes {spent:.1f} s")
    return place


def _check_spelling(decoder: Decoder, data: bytes, value: Any) -> None:
    if decoder.write is None:
        return
    try:
        written = decoder.write(value)
        again = data if written == data else decoder.read(written)
    except Exception as error:
        raise Unsound(decoder, data, f"takes what cannot be written and read: {type(error).__name__}") from error
    if written != data and (decoder.is_exact or again != value):
        raise Unsound(decoder, data, f"takes a value that is written as {written[:300]!r}")


def place_of(error: BaseException) -> Place:
    """Also of the error behind it, which may have come from further inside."""
    found: list[object] = []
    cause: BaseException | None = error
    while cause is not None:
        trace = cause.__traceback__
        while trace is not None:
            code = trace.tb_frame.f_code
            if _PACKAGE in code.co_filename:
                found.append((Path(code.co_filename).stem, trace.tb_lineno))
            trace = trace.tb_next
        found.append(_VALUES.sub("", str(cause))[:100])
        cause = cause.__cause__
    return tuple(found)


@contextmanager
def little_memory() -> Iterator[None]:
    """Inside the block a MemoryError ends what takes too much."""
    used = next(
        int(line.split()[1]) * 1024 for line in Path("/proc/self/status").read_text().splitlines() if "VmData" in line
    )
    before = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (used + MEMORY_BYTES_MAX, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, before)
