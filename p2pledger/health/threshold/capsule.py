"""A record's key capsule: its content key, encrypted to the threshold key and bound to a label.

This is TDH2 (Shoup and Gennaro 1998), used for key encapsulation:

1. The writer chooses r and computes U = r·B, Ū = r·B̄ and S = r·X. B̄ is the second generator and X the threshold key.
2. K = H(S, label); wrapped = AEAD(K, content key, label).
3. e = H(label, wrapped, U, Ū, w·B, w·B̄) and z = w + e·r with a secret nonce w. The capsule is (U, Ū, e, z, wrapped).
4. Anybody can check e = H(label, wrapped, U, Ū, z·B − e·U, z·B̄ − e·Ū). This proves that the writer knew r, and made
   the capsule for this label and content.
5. S = x·U decrypts it.

Without step 4, an attacker could copy another record's U into a record of their own and have it decrypted there,
because S does not depend on the label. CALYPSO binds its write transactions to their policies for the same reason
(Kokoris-Kogias et al. 2021).
"""

from typing import Annotated, Literal

from msgspec import Meta

from p2pledger.health.threshold.encryption import decrypt_once, encrypt_once
from p2pledger.health.threshold.group import (
    SECOND_GENERATOR,
    Point,
    Random,
    Scalar,
    add,
    as_point_times,
    as_scalar,
    base_times,
    challenge,
    minus,
    multiply,
    random_scalar,
    secret_nonce,
    times,
)
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, wide_hash
from p2pledger.primitives.errors import ProofError
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, ChainId

CONTENT_KEY_BYTES = 32
WRAPPED_BYTES = CONTENT_KEY_BYTES + 16
CAPSULE_BYTES_MAX = 200


class Label(Record, frozen=True):
    """The record that a capsule is bound to. A validator derives the label from the chain before it
    releases a share.
    """

    purpose: Literal["record", "recovery", "probe"]
    """What the capsule protects. `recovery` is for a patient's escrowed keys; batch id and index are then zero.
    A `probe` protects nothing (see `health/key_release/probe.py`).
    """
    chain: ChainId
    custodian: Bytes16
    pid: Bytes16
    batch_id: Bytes16
    index: U64
    key_epoch: U64
    """Epoch of the threshold key, counted from 1 and unchanged by resharing. 0 for a one-time secret."""


class Capsule(Record, frozen=True):
    """An encrypted content key that the share holders can decrypt together."""

    u: Bytes32
    u_bar: Bytes32
    e: Bytes32
    z: Bytes32
    wrapped: Annotated[bytes, Meta(min_length=WRAPPED_BYTES, max_length=WRAPPED_BYTES)]


def seal_capsule(content_key: bytes, label: Label, joint_key: Point, random: Random) -> bytes:
    """Encrypt a content key. Anybody can verify the capsule against its label; nobody can alter or relabel it."""
    assert len(content_key) == CONTENT_KEY_BYTES, f"a content key of {len(content_key)} bytes"
    r = random_scalar(random)
    u, u_bar = base_times(r), times(r, SECOND_GENERATOR)
    wrapped = encrypt_once(_key(times(r, joint_key), label), content_key, encode(label))
    w = secret_nonce(r, encode((label, u, wrapped)), random)
    e = _challenge(label, wrapped, u, u_bar, base_times(w), times(w, SECOND_GENERATOR))
    return encode(Capsule(u, u_bar, e, add(w, multiply(e, r)), wrapped))


def check_capsule(data: bytes, label: Label) -> Point:
    """Verify that the capsule was made for this label by somebody who knew its secret, and return its point U.

    Raises InvalidInput if the bytes are not a capsule, and ProofError if it has another label or was altered.
    """
    capsule = decode(Capsule, data, CAPSULE_BYTES_MAX)
    e, z = as_scalar(capsule.e), as_scalar(capsule.z)
    (u, e_u), (u_bar, e_u_bar) = as_point_times(capsule.u, e), as_point_times(capsule.u_bar, e)
    first, second = minus(base_times(z), e_u), minus(times(z, SECOND_GENERATOR), e_u_bar)
    if _challenge(label, capsule.wrapped, u, u_bar, first, second) != e:
        raise ProofError(f"the capsule was not made for record {label.batch_id.hex()}/{label.index} with this label")
    return u


def open_capsule(data: bytes, label: Label, secret: Point) -> bytes:
    """Decrypt a capsule's content key with `secret`, the point x·U that the holders' shares combine to.

    Raises InvalidInput if the secret, label or capsule is wrong.
    """
    return decrypt_once(_key(secret, label), decode(Capsule, data, CAPSULE_BYTES_MAX).wrapped, encode(label))


def _key(secret: Point, label: Label) -> bytes:
    return wide_hash(Domain.CAPSULE_KEY, encode(label), key=secret)[:32]


def _challenge(label: Label, wrapped: bytes, u: Point, u_bar: Point, first: Point, second: Point) -> Scalar:
    return challenge(Domain.CAPSULE_PROOF, encode((label, wrapped, u, u_bar, first, second)))
