"""Emergency summaries, which a hospital can open even while the chain is unavailable.

1. The patient signs a summary and encrypts it to one organisation's box key.
2. The organisation stores it, after checking the patient's key against the chain.
3. While there is no quorum, a member of staff can open it. A signed, numbered and hash-linked journal entry is made
   durable first, and only then is the summary decrypted.
4. When the quorum is back, `anchor` submits the entries in order. Each creates a line in the patient's access log, an
   alert and a pending review. While any entry is over a day old and not anchored, `doctor` fails.

The journal relies on the organisation's honesty: anybody with its box key could decrypt a summary by other means.
This module has the formats, and `custodian/emergency/` has the store and the journal.
"""

from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from p2pledger.client.encryption import decrypt, encrypt, new_key, seal_to
from p2pledger.health.access.emergency import OfflineOpening
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import BoxKey, Domain, sha256, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, ChainId, Millis, Signature
from p2pledger.wallet.keyring import PersonKeys

SUMMARY_BYTES_MAX = 256 * 1024
_FILE_BYTES_MAX = 2 * SUMMARY_BYTES_MAX


class EmergencyCapsule(Record, frozen=True):
    """An encrypted emergency summary. Its patient and date are public; only the organisation can read its content."""

    chain: ChainId
    pid: Bytes16
    organisation: Bytes16
    made_ms: Millis
    patient: AccountKey
    """The patient's key, which signed the summary."""
    key: bytes
    """The content key, encrypted to the organisation's box key."""
    nonce: Annotated[bytes, Meta(min_length=24, max_length=24)]
    ciphertext: bytes

    @property
    def hash(self) -> Bytes32:
        """The hash by which an entry in the journal of emergency openings refers to this encrypted summary."""
        return Bytes32(sha256(encode(self)))


class _Summary(Record, frozen=True):
    """The plaintext of a capsule."""

    content: Annotated[bytes, Meta(max_length=SUMMARY_BYTES_MAX)]
    signature: Signature


def _signed_summary(capsule: EmergencyCapsule, content: bytes) -> bytes:
    about = encode((capsule.pid, capsule.organisation, capsule.made_ms, content))
    return signed_bytes(Domain.EMERGENCY_CAPSULE, capsule.chain, about)


def _context(capsule: EmergencyCapsule) -> bytes:
    return encode((capsule.chain, capsule.pid, capsule.organisation, capsule.made_ms, capsule.patient, capsule.key))


def seal_summary(
    patient: PersonKeys, organisation: bytes, chain: ChainId, box: bytes, content: bytes, made_ms: int
) -> bytes:
    """Sign an emergency summary and encrypt it to an organisation's `box` key.

    Raises InvalidInput if the summary is empty or too long.
    """
    if not 0 < len(content) <= SUMMARY_BYTES_MAX:
        raise InvalidInput(f"the emergency note has {len(content)} bytes; it must have 1 to {SUMMARY_BYTES_MAX}")
    key = new_key()
    blank = EmergencyCapsule(
        chain,
        Bytes16(patient.did),
        Bytes16(organisation),
        Millis(made_ms),
        patient.account,
        seal_to(box, key),
        bytes(24),
        b"",
    )
    signature = patient.signing.sign(_signed_summary(blank, content))
    nonce, ciphertext = encrypt(key, encode(_Summary(content, signature)), _context(blank))
    made = EmergencyCapsule(
        blank.chain, blank.pid, blank.organisation, blank.made_ms, blank.patient, blank.key, nonce, ciphertext
    )
    return encode(made)


def read_capsule(data: bytes) -> EmergencyCapsule:
    """Parse an encrypted emergency summary without decrypting it. Raises InvalidInput."""
    return decode(EmergencyCapsule, data, _FILE_BYTES_MAX)


def open_capsule(capsule: EmergencyCapsule, box: BoxKey) -> bytes:
    """Decrypt an emergency summary, and check the patient's signature. Raises InvalidInput."""
    data = decrypt(box.open(capsule.key), capsule.nonce, capsule.ciphertext, _context(capsule))
    summary = decode(_Summary, data, _FILE_BYTES_MAX)
    if not verify(capsule.patient, _signed_summary(capsule, summary.content), summary.signature):
        raise InvalidInput(f"the emergency note of patient {capsule.pid.hex()} is not signed by the patient")
    return summary.content


@dataclass(frozen=True, slots=True)
class PreparedOpening:
    """A journal entry that the reader must sign before an emergency summary is decrypted."""

    opening: OfflineOpening
    salt: bytes
    reason: str


@dataclass(frozen=True, slots=True)
class OpenedSummary:
    """A decrypted emergency summary, with the journal entry that records who opened it."""

    content: bytes
    made_ms: int
    entry: OfflineOpening


__getattr__ = names_of(__name__)
