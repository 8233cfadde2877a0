"""A gateway's pass keeps its signed bytes, because services and nodes of different releases exchange it."""

import msgpack

from p2pledger.health.wire.copy_api import FeedPass


def test_the_signed_bytes_have_not_changed():
    chain, gateway, until_ms = bytes(range(32)), bytes(range(32, 64)), 1_800_000_000_000
    expected = b"\x10p2pl/feed-pass/1" + chain + msgpack.packb([gateway, until_ms])
    assert FeedPass.to_sign(chain, gateway, until_ms) == expected
