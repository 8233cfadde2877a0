"""A client declares what it can read, and a `Fork` gives each of two undeclared releases its own reply."""

import pytest

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.health.wire.api import CurrentReply, Failure, Reply
from p2pledger.network.client_version import declared_version, declaring_nonce
from p2pledger.network.fork import PROBE, TLS_RECORD_BYTES, Fork
from p2pledger.network.frame import FrameDecoder
from p2pledger.primitives.codec import Shape, decode
from p2pledger.primitives.errors import Code

REPLY = Shape(Reply)


def by_record(fork: Fork) -> list[list[Reply]]:
    """Return the replies that each TLS record completes, without the records that complete none."""
    data, decoder = fork.frames(), FrameDecoder(2**20)
    records = (decoder.feed(data[at : at + TLS_RECORD_BYTES]) for at in range(0, len(data), TLS_RECORD_BYTES))
    return [[decode(REPLY, body, 2**20) for body in bodies] for bodies in records if bodies]


def test_a_nonce_declares_the_version_and_keeps_its_length() -> None:
    random = bytes(range(32))
    nonce = declaring_nonce(random)
    assert (declared_version(nonce), len(nonce), nonce[8:]) == (PROTOCOL_VERSION, 32, random[8:])
    assert declared_version(declaring_nonce(random, 300)) == 300
    assert declared_version(random) is declared_version(declaring_nonce(random, 0)) is None


@pytest.mark.parametrize("newer_bytes", [0, 9_000, TLS_RECORD_BYTES - 36])
def test_one_record_completes_all_three_replies_whatever_their_sizes(newer_bytes: int) -> None:
    """Otherwise a client of release 0.3.0 would act on the reply for 0.2.0."""
    newer = CurrentReply(7, bytes(newer_bytes))
    for size in (0, 8_000, 3 * TLS_RECORD_BYTES, *range(TLS_RECORD_BYTES - 16, TLS_RECORD_BYTES - 6)):
        older = CurrentReply(7, bytes(size))
        assert by_record(Fork(7, older, newer)) == [[older, PROBE, newer]]


def test_a_newer_reply_that_is_too_long_for_a_record_is_asked_for_again() -> None:
    older = Failure(7, Code.E_UNKNOWN_KIND, "upgrade")
    ((first, probe, last),) = by_record(Fork(7, older, CurrentReply(7, bytes(TLS_RECORD_BYTES))))
    assert (first, probe, last.id, last.code) == (older, PROBE, 7, Code.E_BUSY)
