"""Files of parts, one after the other, each a record with its length before it: snapshots, inheritances, archives."""

from collections.abc import Iterator
from struct import Struct
from typing import BinaryIO, TypeVar

from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.errors import InvalidInput, ProofError

T = TypeVar("T")
PART_BYTES_MAX = 32 * 1024 * 1024
"""A block with its bodies, or a height's receipts, is smaller by far."""
_LENGTH = Struct(">I")


def write_part(target: BinaryIO, part: Record) -> int:
    """With its length before it; the bytes written."""
    data = encode(part)
    return target.write(_LENGTH.pack(len(data)) + data)


def read_parts(source: BinaryIO, shape: Shape[T]) -> Iterator[tuple[bytes, T]]:
    """(bytes, value) of the parts of a file; raises ProofError where it is none, or is cut short."""
    while head := source.read(_LENGTH.size):
        size = _LENGTH.unpack(head)[0] if len(head) == _LENGTH.size else PART_BYTES_MAX + 1
        if size > PART_BYTES_MAX:
            raise ProofError(f"damaged, or no file of this kind: a part of {size} bytes, the limit is {PART_BYTES_MAX}")
        data = source.read(size)
        if len(data) != size:
            raise ProofError(f"the file was cut short: {len(data)} bytes of a part of {size}")
        try:
            yield data, decode(shape, data, PART_BYTES_MAX)
        except InvalidInput as error:
            raise ProofError(f"damaged, or no file of this kind: {error}") from error
