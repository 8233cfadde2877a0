"""Ed25519 (RFC 8032) and SHA-256, always with the purpose in the signed bytes.

Which signatures hold is in `signatures`. Keys are made elsewhere: this part has no randomness.
"""

from collections.abc import Callable
from enum import Enum
from hashlib import blake2b
from hashlib import sha256 as _sha256
from typing import Protocol, TypeAlias

from nacl.bindings import (
    crypto_box_seal_open,
    crypto_core_ed25519_is_valid_point,
    crypto_scalarmult_base,
    crypto_sign,
    crypto_sign_seed_keypair,
)
from nacl.exceptions import CryptoError

from p2pledger.primitives import signatures
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, Signature


class Domain(Enum):
    """What a signature or a hash is for; no bytes signed for one purpose are valid for another."""

    GENESIS = b"p2pl/genesis/1"
    CARD = b"p2pl/card/1"
    BLOCK = b"p2pl/block/1"
    CHARTER = b"p2pl/charter/1"
    LAST_BLOCK = b"p2pl/last-block/1"
    PRE_PREPARE = b"p2pl/pre-prepare/1"
    PREPARE = b"p2pl/prepare/1"
    COMMIT = b"p2pl/commit/1"
    VIEW_CHANGE = b"p2pl/view-change/1"
    NEW_VIEW = b"p2pl/new-view/1"
    BATCH = b"p2pl/batch/1"
    RELAY = b"p2pl/relay/1"
    CLIENT_HELLO = b"p2pl/client-hello/1"
    ACCESS_POP = b"p2pl/access-pop/1"
    IDENTITY_POP = b"p2pl/identity-pop/1"
    LOG_LINE = b"p2pl/log-line/1"
    RELEASE_LINE = b"p2pl/release-line/1"
    ACTOR = b"p2pl/actor/1"
    CREDENTIAL = b"p2pl/credential/1"
    RECORD_COMMITMENT = b"p2pl/c1"
    RECORD_HANDLE = b"p2pl/record-handle/1"
    EXPLAINED_LABEL = b"p2pl/explained-label/1"
    STATE_KEY = b"p2pl/state-key/1"
    GENERATOR = b"p2pl/generator/1"
    SECRET_NONCE = b"p2pl/secret-nonce/1"
    SEALED = b"p2pl/sealed/1"
    DLEQ = b"p2pl/dleq/1"
    CAPSULE_KEY = b"p2pl/capsule-key/1"
    CAPSULE_PROOF = b"p2pl/capsule-proof/1"
    CEREMONY = b"p2pl/ceremony/1"
    CEREMONY_SEED = b"p2pl/ceremony-seed/1"
    JOINT_KEY = b"p2pl/joint-key/1"
    ERASE_ORDER = b"p2pl/erase-order/1"
    GUARDIAN = b"p2pl/guardian/1"
    GUARDIAN_APPROVAL = b"p2pl/guardian-approval/1"
    OFFLINE_OPENING = b"p2pl/offline-opening/1"
    STAFF_NAME = b"p2pl/staff-name/1"
    NOTICE_WISH = b"p2pl/notice-wish/1"
    EMERGENCY_CAPSULE = b"p2pl/emergency-capsule/1"
    CLOSING = b"p2pl/closing/1"
    SPARE = b"p2pl/spare/1"
    VITALS = b"p2pl/vitals/1"
    USAGE = b"p2pl/usage/1"
    TRIAL = b"p2pl/trial/1"
    RING = b"p2pl/ring/1"
    RING_TAG = b"p2pl/ring-tag/1"
    HOUSE_QUESTION = b"p2pl/house-question/1"
    OBSERVER_PASS = b"p2pl/observer-pass/1"

    __hash__ = object.__hash__  # members are one of a kind; the default hashes their names, and slowly


_PREFIXES: dict[Domain, bytes] = {domain: bytes([len(domain.value)]) + domain.value for domain in Domain}
"""The purpose as it stands before what is hashed or signed, its length first."""


def sha256(data: bytes) -> bytes:
    """SHA-256 of `data`, 32 bytes."""
    return _sha256(data).digest()


def hash_prefix(domain: Domain) -> bytes:
    """What `tagged_hash` puts before the data: for loops over so many keys that a call for each would cost too much."""
    return _PREFIXES[domain]


def tagged_hash(domain: Domain, data: bytes) -> bytes:
    """SHA-256 over the purpose, its length and `data`."""
    return _sha256(_PREFIXES[domain] + data).digest()


def wide_hash(domain: Domain, data: bytes, key: bytes = b"") -> bytes:
    """64 bytes of BLAKE2b over the purpose, its length and `data`: enough to be reduced to a uniform scalar.

    `key`: up to 64 secret bytes; with it, who does not know them cannot compute the hash.
    """
    return blake2b(_PREFIXES[domain] + data, digest_size=64, key=key).digest()


def signed_bytes(domain: Domain, chain: ChainId, message: bytes) -> bytes:
    """The exact bytes that an agreement signature covers: purpose ‖ chain ‖ message."""
    return _PREFIXES[domain] + chain + message


class Ed25519Signer(Protocol):
    """Whatever signs with one Ed25519 key: the key itself, or what holds it."""

    @property
    def public(self) -> bytes:
        """The key's public half."""

    def sign(self, message: bytes) -> Signature:
        """The 64-byte detached signature over `message`; equal for equal input."""


class SigningKey:
    """An Ed25519 key pair made from a 32-byte seed; its text form never shows the secret."""

    __slots__ = ("_secret", "public")

    def __init__(self, seed: bytes) -> None:
        assert len(seed) == 32, "an Ed25519 seed has 32 bytes"
        self.public, self._secret = crypto_sign_seed_keypair(seed)

    def __repr__(self) -> str:
        return f"SigningKey(public={self.public.hex()})"

    def sign(self, message: bytes) -> Signature:
        """The 64-byte detached signature over `message`; equal for equal input."""
        return Signature(crypto_sign(message, self._secret)[:64])

    @property
    def seed(self) -> bytes:
        """The 32 secret bytes, for the one who stores them."""
        return self._secret[:32]


Verifier: TypeAlias = Callable[[bytes, bytes, bytes], bool]
"""`verify`, or what stands in for it in a simulation: (public key, message, signature) -> whether it is good."""

verify: Verifier = signatures.verify


def is_public_key(public: bytes) -> bool:
    """Whether `public` is a canonical point of the prime-order group, as keys of members must be."""
    return len(public) == 32 and bool(crypto_core_ed25519_is_valid_point(public))


class BoxKey:
    """An X25519 key pair; its text form never shows the secret."""

    __slots__ = ("public", "seed")

    def __init__(self, seed: bytes) -> None:
        assert len(seed) == 32, "an X25519 secret has 32 bytes"
        self.seed = seed
        self.public: bytes = crypto_scalarmult_base(seed)

    def __repr__(self) -> str:
        return f"BoxKey(public={self.public.hex()})"

    def open(self, sealed: bytes) -> bytes:
        """What was sealed to this key; raises InvalidInput where it was sealed to another or changed since."""
        try:
            opened: bytes = crypto_box_seal_open(sealed, self.public, self.seed)
        except (CryptoError, ValueError, TypeError) as error:
            raise InvalidInput(f"{len(sealed)} bytes are not sealed to key {self.public.hex()}") from error
        return opened
