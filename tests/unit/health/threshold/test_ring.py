"""A member signs as one of some, and only a second signature in the same context is seen."""

import random
from itertools import permutations

import pytest
from msgspec.structs import replace

from p2pledger.health.threshold.group import base_times
from p2pledger.health.threshold.ring import RingSignature, check_ring, ring_sign, secret_scalar
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, ProofError

KEYS = [SigningKey(bytes([i]) * 32) for i in range(1, 6)]
RING = [key.public for key in KEYS]
RANDOM = random.Random(7).randbytes


def signed(key: SigningKey, context: bytes = b"June", message: bytes = b"hello") -> RingSignature:
    return ring_sign(key, RING, context, message, RANDOM)


@pytest.mark.parametrize("key", KEYS)
def test_each_can_sign(key: SigningKey) -> None:
    """Wherever its key stands, and as long as all the others are who they were."""
    signature = signed(key)
    check_ring(signature, RING, b"June", b"hello")
    for keys in ([*RING[:-1], SigningKey(bytes(32)).public], RING[::-1], RING[:-1]):
        with pytest.raises(ProofError):
            check_ring(signature, keys, b"June", b"hello")


def test_two_keys_are_enough() -> None:
    """The smallest ring, in both orders."""
    for pair in permutations(KEYS[:2]):
        keys = [key.public for key in pair]
        check_ring(ring_sign(pair[0], keys, b"", b"", RANDOM), keys, b"", b"")


def test_a_tag_is_one_for_each_key_and_context() -> None:
    """Whatever is signed; so who signs twice in a context is seen, and across contexts is not."""
    tags = {(key.public, context): signed(key, context).tag for key in KEYS for context in (b"June", b"July")}
    assert len(set(tags.values())) == 2 * len(KEYS)
    assert signed(KEYS[0], message=b"another").tag == tags[KEYS[0].public, b"June"]


def test_nothing_can_be_changed() -> None:
    """Neither message nor context, nor any part of the signature; a tag of one's own choice least of all."""
    signature = signed(KEYS[2])
    changed = [
        replace(signature, tag=signed(KEYS[3]).tag),
        replace(signature, start=signature.answers[0]),
        *(replace(signature, answers=_with(signature.answers, i)) for i in range(len(KEYS))),
    ]
    for one in changed:
        with pytest.raises(ProofError):
            check_ring(one, RING, b"June", b"hello")
    for context, message in ((b"July", b"hello"), (b"June", b"hallo")):
        with pytest.raises(ProofError):
            check_ring(signature, RING, context, message)


def _with(answers: tuple[bytes, ...], place: int) -> tuple[bytes, ...]:
    return (*answers[:place], answers[place - 1], *answers[place + 1 :])


def test_a_stranger_cannot_sign() -> None:
    """Nor can a key that is no point be among those who may."""
    with pytest.raises(InvalidInput):
        signed(SigningKey(bytes(32)))
    with pytest.raises(InvalidInput):
        check_ring(signed(KEYS[0]), [*RING[:-1], bytes(32)], b"June", b"hello")


def test_the_secret_is_that_of_the_key() -> None:
    """The same number that Ed25519 itself makes of a seed."""
    assert [base_times(secret_scalar(key)) for key in KEYS] == RING
