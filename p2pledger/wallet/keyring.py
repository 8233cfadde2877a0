"""Wallets: one secret per person, from which their id and keys at each organisation are derived.

Keys, and the id under which the owner first registers, are derived with keyed BLAKE2b over (organisation, purpose).
Knowing a patient's pid and keys at one custodian therefore does not help to recognise them at another.

Rotation replaces the secret but keeps the ids, so the file also stores what can no longer be derived: the ids, the
former secrets (older records are encrypted to their box keys), and any box secrets recovered from a lost wallet. During
a rotation it also stores the next secret and the organisations that already have it. After a crash at any point, the
file has every key that the chain may know. A wallet restored from its backup phrase is completed from the chain (see
`identities.py`).
"""

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from pathlib import Path
from typing import Annotated

from msgspec import Meta

from p2pledger.client.encryption import Algorithm
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.health.vocabulary import IdentityKind
from p2pledger.home.files import create_private, make_private_folder, put_private, sync_folder
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32
from p2pledger.wallet.keyfiles import Ask, read_key, read_secret
from p2pledger.wallet.passphrase import Strength, seal
from p2pledger.wallet.phrase import phrase_of, secret_of

_FORMAT = "p2pledger/wallet/1"
_FILE_BYTES_MAX = 64 * 1024
FORMER_MAX = 64
"""How many former secrets a wallet keeps for decrypting old records: a lifetime of yearly rotations."""


class _Content(Record, frozen=True):
    """The contents of a wallet file, in their encoded order."""

    secret: Bytes32
    former: Annotated[tuple[Bytes32, ...], Meta(max_length=FORMER_MAX)]
    pending: Bytes32 | None
    moved: Annotated[tuple[Bytes16, ...], Meta(max_length=256)]
    ids: Annotated[tuple[tuple[Bytes16, Bytes16], ...], Meta(max_length=256)]
    recovered: Annotated[tuple[tuple[Bytes16, tuple[Bytes32, ...]], ...], Meta(max_length=256)]


@dataclass(frozen=True, slots=True)
class Custodian:
    """An organisation's secrets for keeping records."""

    organisation: bytes
    box: BoxKey
    handle_key: bytes
    algorithm: Algorithm = Algorithm.XCHACHA20_POLY1305
    """The cipher for new records and manifests. Both ciphers can be decrypted."""

    def __repr__(self) -> str:
        return f"Custodian({self.organisation.hex()})"

    @staticmethod
    def of_box_seed(organisation: bytes, box_seed: bytes) -> "Custodian":
        """Derive a custodian's secrets from the seed of the organisation's X25519 key."""
        handle_key = blake2b(b"handles", key=box_seed, digest_size=32, person=b"p2pl/vault/1").digest()
        return Custodian(organisation, BoxKey(box_seed), handle_key)

    def handle(self, pid: bytes, kind: str, name: str) -> bytes:
        """Derive the handle of one patient's class, label or compartment. It is stable, and looks random to others."""
        return self.derived(encode(("handle", pid, kind, name)))

    def derived(self, data: bytes) -> bytes:
        """Return a 16-byte keyed hash of `data` that only this custodian can compute."""
        return blake2b(data, key=self.handle_key, digest_size=16, person=b"p2pl/vault/1").digest()


@dataclass(frozen=True, slots=True)
class Patient:
    """A patient's pid and public box key at one custodian."""

    pid: bytes
    box: bytes


@dataclass(frozen=True, slots=True)
class PersonKeys:
    """A person's id, signing key and box key at one organisation."""

    organisation: bytes
    did: bytes
    """The person's id at this organisation. For a patient, this is the patient id."""
    signing: SigningKey
    box: BoxKey

    @property
    def account(self) -> AccountKey:
        return AccountKey(self.signing.public)

    @property
    def patient(self) -> Patient:
        """The patient id and the public box key to which the custodian encrypts this person's records."""
        return Patient(self.did, self.box.public)

    def registration(self, kind: IdentityKind, attestation_commit: bytes) -> IdentityRegister:
        """Build the operation that registers this id and its keys. The person sends it and the organisation cosigns."""
        return IdentityRegister(self.did, kind, self.account, self.box.public, self.organisation, attestation_commit)


Persona = PersonKeys
"""The name that release 0.3.0 documents."""


@dataclass(frozen=True, slots=True)
class Wallet:
    """A person's secret and everything derived from it. Its `repr` reveals nothing."""

    secret: bytes = field(repr=False)
    former: tuple[bytes, ...] = field(default=(), repr=False)
    """The secrets that the wallet had before its key rotations, newest first."""
    pending: bytes | None = field(default=None, repr=False)
    """The next secret, while a rotation is in progress."""
    moved: frozenset[bytes] = field(default=frozenset(), repr=False)
    """The organisations at which a rotation in progress has already registered the new keys."""
    ids: Mapping[bytes, bytes] = field(default_factory=dict, repr=False)
    """The owner's id by organisation, for ids that cannot be derived from the current secret."""
    recovered: Mapping[bytes, tuple[bytes, ...]] = field(default_factory=dict, repr=False)
    """The box key secrets recovered from a lost wallet, or handed over by a claim, by organisation."""

    def __post_init__(self) -> None:
        assert len(self.secret) == 32, "a wallet's secret has 32 bytes"

    def __repr__(self) -> str:
        return "Wallet(…)"

    @staticmethod
    def create(path: Path, passphrase: str | None, strength: Strength = "moderate") -> "Wallet":
        """Generate a wallet and write it to a new file. Raises InvalidInput if the file exists."""
        wallet = Wallet(secrets.token_bytes(32))
        create_wallet(path, wallet, passphrase, strength)
        return wallet

    @staticmethod
    def load(path: Path, ask: Ask | None = None) -> "Wallet":
        """Read a wallet from a file. Raises ConfigError like `read_key`."""
        return open_wallet(path, ask).wallet

    @staticmethod
    def of_phrases(phrase: str, *former: str) -> "Wallet":
        """Restore a wallet from its backup phrase.

        Former phrases add the keys for older records. Raises InvalidInput.
        """
        found = [secret_of(text) for text in (phrase, *former)]
        if any(len(secret) != 32 for secret in found):
            raise InvalidInput("a wallet's backup phrase has 24 words")
        return Wallet(found[0], tuple(found[1:]))

    @property
    def phrase(self) -> str:
        """The 24 words that restore this wallet; secret."""
        return phrase_of(self.secret)

    def at(self, organisation: bytes) -> PersonKeys:
        """Return the owner's id and keys at an organisation.

        They are derived deterministically, and cannot be linked to the owner's ids and keys at other organisations.
        """
        secret = self.secret
        if self.pending is not None and organisation in self.moved:
            secret = self.pending
        return _persona(secret, organisation, self._id(organisation))

    def next_at(self, organisation: bytes) -> PersonKeys:
        """Return the id and keys that the owner will have at an organisation after the current key rotation."""
        assert self.pending is not None, "no rotation is under way"
        return _persona(self.pending, organisation, self._id(organisation))

    def former_boxes(self, organisation: bytes) -> list[BoxKey]:
        """Return the owner's earlier box keys at an organisation, newest first, for decrypting older records."""
        return [BoxKey(secret) for secret in self.box_secrets(organisation)[1:]]

    def box_secrets(self, organisation: bytes) -> tuple[bytes, ...]:
        """Return the secrets of all the owner's box keys at an organisation, starting with the current one."""
        known = (self.secret, *self.former)
        if self.pending is not None and organisation in self.moved:
            known = (self.pending, *known)
        derived = tuple(_derived(secret, organisation, "box") for secret in known)
        return derived + self.recovered.get(organisation, ())

    def guardian_keys(self, pid: bytes, salt: bytes) -> list[SigningKey]:
        """Return the keys that the owner may have used as guardian for this pid and salt, one per wallet secret.

        The guardian card says which one the patient registered. Rotating this wallet does not change that key.
        """
        known = (self.secret, *self.former) if self.pending is None else (self.secret, *self.former, self.pending)
        return [SigningKey(_derived(secret, pid + salt, "guardian")) for secret in known]

    def with_recovered(self, organisation: bytes, secrets_: Sequence[bytes]) -> "Wallet":
        """Return a copy that also has the box key secrets recovered from a lost wallet."""
        return replace(self, recovered={**self.recovered, organisation: tuple(secrets_)})

    def known_as(self, organisation: bytes, identifier: bytes) -> "Wallet":
        """Return a copy that records the owner's id at an organisation."""
        return replace(self, ids={**self.ids, organisation: identifier})

    # Rotating

    def rotating(self) -> "Wallet":
        """Begin a key rotation: return a copy with a new pending secret, or this wallet if it already has one.

        Raises InvalidInput if the wallet already keeps `FORMER_MAX` former secrets.
        """
        if self.pending is not None:
            return self
        if len(self.former) == FORMER_MAX:
            raise InvalidInput(f"a wallet keeps {FORMER_MAX} former secrets; make a new wallet and register again")
        return replace(self, pending=secrets.token_bytes(32), moved=frozenset())

    def moved_at(self, organisation: bytes) -> "Wallet":
        """Return a copy of the wallet which records that the rotation's new key is registered at an organisation."""
        assert self.pending is not None, "no rotation is under way"
        return replace(self, moved=self.moved | {organisation}).known_as(organisation, self._id(organisation))

    def rotated(self) -> "Wallet":
        """Return a copy with the rotation completed: the pending secret is current, and the old one is a
        former secret.
        """
        assert self.pending is not None, "no rotation is under way"
        return Wallet(self.pending, (self.secret, *self.former), None, frozenset(), self.ids, self.recovered)

    def _id(self, organisation: bytes) -> bytes:
        known = self.ids.get(organisation)
        return _derived(self.secret, organisation, "id")[:16] if known is None else known


@dataclass(frozen=True, slots=True)
class WalletFile:
    """A wallet with its path and passphrase, for callers that modify it."""

    path: Path
    wallet: Wallet
    passphrase: str | None = field(repr=False)

    def keep(self, wallet: Wallet, strength: Strength = "moderate") -> "WalletFile":
        """Atomically and durably replace the file's wallet. Raises StoreError."""
        put_private(self.path, _text(wallet, self.passphrase, strength))
        sync_folder(self.path.parent)
        return replace(self, wallet=wallet)


def create_wallet(path: Path, wallet: Wallet, passphrase: str | None, strength: Strength = "moderate") -> None:
    """Write a wallet to a new file, encrypted unless `passphrase` is None. Raises InvalidInput if the file exists."""
    make_private_folder(path.parent)
    create_private(path, _text(wallet, passphrase, strength))


def open_wallet(path: Path, ask: Ask | None = None) -> WalletFile:
    """Open a wallet file for modification. Raises ConfigError like `read_key`."""
    payload, passphrase = read_secret(path, _FILE_BYTES_MAX, _FORMAT, ask)
    try:
        content = decode(_Content, payload, _FILE_BYTES_MAX)
    except InvalidInput as error:
        raise ConfigError(f"{path} is not a wallet: {error}; to use a member's keys, pass --home") from error
    wallet = Wallet(
        content.secret,
        content.former,
        content.pending,
        frozenset(content.moved),
        dict(content.ids),
        dict(content.recovered),
    )
    return WalletFile(path, wallet, passphrase)


def _text(wallet: Wallet, passphrase: str | None, strength: Strength) -> bytes:
    ids, moved = tuple(sorted(wallet.ids.items())), tuple(sorted(wallet.moved))
    recovered = tuple(sorted(wallet.recovered.items()))
    content = _Content(wallet.secret, wallet.former, wallet.pending, moved, ids, recovered)
    payload = encode(content)
    return payload.hex().encode() + b"\n" if passphrase is None else seal(payload, passphrase, strength, _FORMAT)


def _persona(secret: bytes, organisation: bytes, identifier: bytes) -> PersonKeys:
    return PersonKeys(
        organisation,
        identifier,
        SigningKey(_derived(secret, organisation, "sign")),
        BoxKey(_derived(secret, organisation, "box")),
    )


def _derived(secret: bytes, organisation: bytes, purpose: str) -> bytes:
    data = encode((organisation, purpose))
    return blake2b(data, key=secret, digest_size=32, person=b"p2pl/wallet/1").digest()


@dataclass(frozen=True, slots=True)
class OrganisationWallet:
    """An organisation's keys: its account signing key and its custodian secrets."""

    organisation: bytes
    account: SigningKey
    custodian: Custodian

    @staticmethod
    def of_seeds(organisation: bytes, account_seed: bytes, box_seed: bytes) -> "OrganisationWallet":
        """Build the wallet from a member's account seed and box seed."""
        return OrganisationWallet(organisation, SigningKey(account_seed), Custodian.of_box_seed(organisation, box_seed))

    @staticmethod
    def load(organisation: bytes, keys: Path, ask: Ask | None = None) -> "OrganisationWallet":
        """Load an organisation's keys from `keys` in its home directory. Raises ConfigError like `read_key`."""
        return OrganisationWallet.of_seeds(
            organisation, read_key(keys / "account.key", ask), read_key(keys / "box.key", ask)
        )
