"""Encode scalars so that the bytes sort as the values do, for the keys of indexes and ordered tables.

No encoding is the beginning of another one of the same types, so encodings can be joined and taken apart again.
"""

from collections.abc import Sequence
from typing import Any

from p2pledger.contracts.limits import INT_MIN, WORD_MAX
from p2pledger.contracts.values import BOOL, BYTE_LENGTHS, CODE, CODE_MAX, INT, STR, Type

_BYTES_MAX = {INT.name: 8, BOOL.name: 1, STR.name: WORD_MAX + 1, CODE.name: CODE_MAX + 1, **BYTE_LENGTHS}


def sorted_size(kinds: Sequence[Type]) -> int:
    """Return the most bytes that `pack` gives for values of these types."""
    return sum(_BYTES_MAX[kind.name] for kind in kinds)


def pack(values: Sequence[Any]) -> bytes:
    """Encode scalars. Text is printable ASCII, so a zero byte can end it."""
    return b"".join([_packed(value) for value in values])


def _packed(value: bool | int | str | bytes) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode() + b"\0"
    return bytes((value,)) if isinstance(value, bool) else (value - INT_MIN).to_bytes(8, "big")


def unpack(data: bytes, kinds: Sequence[Type]) -> tuple[Any, ...]:
    """Decode what `pack` has made of values of these types."""
    values: list[Any] = []
    for kind in kinds:
        name = kind.name
        if name in (STR.name, CODE.name):
            text, _, data = data.partition(b"\0")
            values.append(text.decode())
            continue
        part, data = data[: _BYTES_MAX[name]], data[_BYTES_MAX[name] :]
        if name == INT.name:
            values.append(int.from_bytes(part, "big") + INT_MIN)
        else:
            values.append(part == b"\1" if name == BOOL.name else part)
    return tuple(values)
