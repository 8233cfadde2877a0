"""Thin old blocks: pack their headers, and choose the few certificates that must stay.

Every header can still be read, byte for byte, because state sync, snapshots and archives link each header to the one
before it, in all releases. But most of a header repeats its neighbours or follows from them, so a pack is little more
than the hashes that are new in each block. A certificate proves all blocks below it, so one in 64 is enough (P21).
"""

import zlib
from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import BlockHash, Height

_NO_PARENT = BlockHash(bytes(32))


class _Pack(Record, frozen=True):
    """Consecutive headers, before compression."""

    first: Header
    rest: tuple[Header, ...]
    """The other headers, each relative to the one before it, with zeros for the parent and the height."""
    last: BlockHash
    """The hash of the last header, which covers all the others."""


def kept_certificates(records: Sequence[CommittedRecord]) -> list[CommittedRecord]:
    """Return the blocks of a run that keep their certificates.

    They are the first and last certified ones, so that no gap between two runs grows; those that end an epoch (P18);
    and enough others that no gap grows beyond what a sync reply can span.
    """
    certified = [record for record in records if record.certificate is not None]
    kept = certified[:1]
    for record, following in pairwise(certified[1:]):
        is_needed = following.header.height - kept[-1].header.height > limits.SYNC_RANGE_BLOCKS_MAX
        if is_needed or record.header.next_validators_hash is not None:
            kept.append(record)
    return kept + certified[1:][-1:]


def pack_headers(headers: Sequence[Header]) -> bytes:
    """Pack consecutive headers. Raise UnusableStore unless they can be unpacked again, as they must be linked."""
    rest = [_relative(header, parent, _NO_PARENT, 0) for parent, header in pairwise(headers)]
    packed = zlib.compress(encode(_Pack(headers[0], tuple(rest), headers[-1].hash)))
    unpack_headers(packed, headers[-1].height)
    return packed


@lru_cache(8)
def unpack_headers(packed: bytes, last: int) -> Sequence[Header]:
    """Return the headers of the pack that ends at height `last`. Raise UnusableStore if it is damaged."""
    try:
        data = zlib.decompress(packed)
        pack = decode(_Pack, data, len(data))
    except (zlib.error, InvalidInput) as error:
        raise UnusableStore(f"the packed headers up to block {last} are damaged: {error}") from error
    headers = [pack.first]
    for header in pack.rest:
        parent = headers[-1]
        headers.append(_relative(header, parent, parent.hash, parent.height + 1))
    if (headers[-1].height, headers[-1].hash) != (last, pack.last):
        raise UnusableStore(f"the packed headers up to block {last} are damaged: they do not link up to that block")
    return headers


def _relative(header: Header, before: Header, parent: BlockHash, height: int) -> Header:
    """Set a header's parent and height, and XOR its counters with the previous header's. XOR is its own inverse."""
    return replace(
        header,
        parent=parent,
        height=Height(height),
        time_ms=header.time_ms ^ before.time_ms,
        executed_height=header.executed_height ^ before.executed_height,
    )
