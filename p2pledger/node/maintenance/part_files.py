"""Read and write files of length-prefixed records ("parts"): snapshots, archives and state handover files."""

from collections.abc import Iterator
from struct import Struct
from typing import BinaryIO, TypeVar

from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.errors import InvalidInput, ProofError

T = TypeVar("T")
PART_BYTES_MAX = 32 * 1024 * 1024
"""The size limit for one length-prefixed record. It is far above the size of a block with its transaction batches, or
of one height's receipts.
"""
_LENGTH = Struct(">I")


def write_part(target: BinaryIO, part: Record) -> int:
    """Write a record with its length prefix, and return the number of bytes written."""
    data = encode(part)
    return target.write(_LENGTH.pack(len(data)) + data)


def read_parts(source: BinaryIO, shape: Shape[T]) -> Iterator[tuple[bytes, T]]:
    """Yield (encoded bytes, value) for each part. Raises ProofError if the file is malformed or truncated."""
    while head := source.read(_LENGTH.size):
        size = _LENGTH.unpack(head)[0] if len(head) == _LENGTH.size else PART_BYTES_MAX + 1
        if size > PART_BYTES_MAX:
            raise ProofError(
                f"the file is damaged or of the wrong kind: it has a part of {size} bytes, and the limit is "
                f"{PART_BYTES_MAX}"
            )
        data = source.read(size)
        if len(data) != size:
            raise ProofError(f"the file is truncated: its last part has {len(data)} of {size} bytes")
        try:
            yield data, decode(shape, data, PART_BYTES_MAX)
        except InvalidInput as error:
            raise ProofError(f"the file is damaged or of the wrong kind: {error}") from error
