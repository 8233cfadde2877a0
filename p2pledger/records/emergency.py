"""Emergency summaries, which a hospital can open even while the chain is unavailable.

1. The patient signs a summary and encrypts it to one organisation's box key.
2. The organisation stores it, after checking the patient's key against the chain.
3. While there is no quorum, a member of staff can open it. A signed, numbered and hash-linked journal entry is made
   durable first, and only then is the summary decrypted.
4. When the quorum is back, `anchor` submits the entries in order. Each creates a line in the patient's access log, an
   alert and a pending review. While any entry is over a day old and not anchored, no summary can be opened.

The journal relies on the organisation's honesty: anybody with its box key could decrypt a summary by other means.
"""

import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from msgspec import Meta

from p2pledger.client.encryption import decrypt, encrypt, new_key, seal_to
from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.health import state_keys
from p2pledger.health.access.emergency import (
    ANCHOR_WITHIN_MS,
    EmergencyAnchor,
    OfflineOpening,
    opening_bytes,
    sign_opening,
)
from p2pledger.health.identity.directory import Identity
from p2pledger.health.records.commitments import SALT_BYTES, commit
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import BoxKey, Domain, sha256, signed_bytes, verify
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, ChainId, Millis, Signature
from p2pledger.storage.files import create_private, make_private_folder, put_private, read_private, sync_folder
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


class _Entry(Record, frozen=True):
    """A journal entry as the organisation stores it."""

    opening: OfflineOpening
    signature: Signature
    salt: Bytes32
    """The salt of the commitment to the reason."""
    reason: Annotated[str, Meta(max_length=4096)]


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
        raise InvalidInput(f"the emergency summary has {len(content)} bytes; it must have 1 to {SUMMARY_BYTES_MAX}")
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


class EmergencyStore:
    """An organisation's emergency summaries and its journal of openings, in a private directory.

    capsules/<pid>         each patient's newest capsule
    openings/<number>      one journal entry each, never modified
    anchored               how many entries are on the chain
    """

    def __init__(self, folder: Path, chain: ChainId, organisation: bytes, box: BoxKey) -> None:
        """Raises ConfigError if the directory is not private."""
        self._folder, self._chain, self._organisation, self._box = folder, chain, organisation, box
        for each in (folder, folder / "capsules", folder / "openings"):
            make_private_folder(each)

    def __repr__(self) -> str:
        return f"EmergencyShelf({self._folder})"

    # Storing

    async def keep(self, ledger: LedgerClient, data: bytes) -> EmergencyCapsule:
        """Store an encrypted emergency summary, after verifying the patient's key against the chain.

        It replaces the patient's older summary. Raises InvalidInput if the summary is for another organisation or
        chain, is older than the stored one, or cannot be decrypted. Raises ProofError if the chain has another key for
        the patient.
        """
        capsule = read_capsule(data)
        self._content(capsule)
        path = self._folder / "capsules" / capsule.pid.hex()
        if path.exists() and read_capsule(read_private(path, _FILE_BYTES_MAX)).made_ms > capsule.made_ms:
            raise InvalidInput(f"a newer capsule (emergency summary) of patient {capsule.pid.hex()} is already stored")
        height, value = await fresh_state(ledger, state_keys.identity(capsule.pid))
        identity = None if value is None else decode(Identity, value, limits.STATE_VALUE_BYTES_MAX)
        if identity is None or identity.kind != "patient" or identity.key != capsule.patient:
            raise ProofError(
                f"checkpoint {height}: {capsule.patient.hex()} is not the key of patient {capsule.pid.hex()}"
            )
        put_private(path, data)
        sync_folder(path.parent)
        return capsule

    def made_ms(self, pid: bytes) -> int | None:
        """Return when a patient wrote her emergency summary, or None if she has left none."""
        return self._capsule(pid).made_ms if (self._folder / "capsules" / pid.hex()).exists() else None

    def kept(self) -> list[EmergencyCapsule]:
        """Return all stored emergency summaries, still encrypted, ordered by patient id."""
        folder = self._folder / "capsules"
        names = sorted(path.name for path in folder.iterdir() if len(path.name) == 32)
        return [read_capsule(read_private(folder / name, _FILE_BYTES_MAX)) for name in names]

    # Opening

    def open(self, pid: bytes, reader: PersonKeys, reason: str, now_ms: int | None = None) -> OpenedSummary:
        """Write a durable journal entry for an emergency access, and then decrypt the patient's emergency summary.

        Raises Rejected(E_NOT_FOUND) if the patient has no summary, Rejected(E_OFFLINE_UNANCHORED) if an earlier entry
        is overdue for submission to the chain, InvalidInput if the reason is empty or the reader is from another
        organisation, or StoreError.
        """
        if reader.organisation != self._organisation:
            raise InvalidInput(f"reader {reader.did.hex()} is not from organisation {self._organisation.hex()}")
        prepared = self.prepare(pid, reader.account, reason, int(time.time() * 1000) if now_ms is None else now_ms)
        return self.open_signed(prepared, sign_opening(reader.signing, self._chain, prepared.opening))

    def prepare(self, pid: bytes, reader: AccountKey, reason: str, now_ms: int) -> PreparedOpening:
        """Build the journal entry that a reader must sign to open an emergency summary, without writing anything.

        Raises like `open`.
        """
        if not reason.strip():
            raise InvalidInput("an emergency opening needs a written reason")
        self._require_anchored(now_ms)
        capsule, entries, salt = self._capsule(pid), self._entries(), secrets.token_bytes(SALT_BYTES)
        opening = OfflineOpening(
            organisation=Bytes16(self._organisation),
            number=len(entries) + 1,
            previous=entries[-1].opening.hash if entries else Bytes32(bytes(32)),
            access_id=Bytes16(secrets.token_bytes(16)),
            pid=capsule.pid,
            capsule=capsule.hash,
            opened_ms=Millis(now_ms),
            reader=reader,
            reason_commit=Bytes32(commit(salt, "text/plain", reason.encode())),
        )
        return PreparedOpening(opening, salt, reason)

    def open_signed(self, prepared: PreparedOpening, signature: Signature) -> OpenedSummary:
        """Store a journal entry that the reader has signed, and then decrypt the emergency summary.

        Raises InvalidInput if the entry is out of sequence or wrongly signed.
        """
        opening, entries = prepared.opening, self._entries()
        capsule, previous = self._capsule(opening.pid), entries[-1].opening.hash if entries else bytes(32)
        follows = (opening.number, opening.previous, opening.capsule) == (len(entries) + 1, previous, capsule.hash)
        if not follows or not verify(opening.reader, opening_bytes(self._chain, opening), signature):
            raise InvalidInput(f"opening {opening.number} is not signed by its reader, or does not follow the last one")
        entry = _Entry(opening, signature, Bytes32(prepared.salt), prepared.reason)
        create_private(self._opening(opening.number), encode(entry))  # fails if another opening took this number
        return OpenedSummary(self._content(capsule), capsule.made_ms, opening)

    def content(self, pid: bytes) -> bytes:
        """Decrypt an emergency summary for an access that the chain allowed, which needs no journal entry.

        Raises Rejected(E_NOT_FOUND) if the patient has no summary.
        """
        return self._content(self._capsule(pid))

    def _capsule(self, pid: bytes) -> EmergencyCapsule:
        try:
            return read_capsule(read_private(self._folder / "capsules" / pid.hex(), _FILE_BYTES_MAX))
        except FileNotFoundError as error:
            raise Rejected(Code.E_NOT_FOUND, f"no emergency capsule of patient {pid.hex()}") from error

    def _content(self, capsule: EmergencyCapsule) -> bytes:
        if (capsule.chain, capsule.organisation) != (self._chain, self._organisation):
            raise InvalidInput(
                f"the capsule is for organisation {capsule.organisation.hex()} of chain {capsule.chain.hex()}"
            )
        data = decrypt(self._box.open(capsule.key), capsule.nonce, capsule.ciphertext, _context(capsule))
        summary = decode(_Summary, data, _FILE_BYTES_MAX)
        if not verify(capsule.patient, _signed_summary(capsule, summary.content), summary.signature):
            raise InvalidInput(f"the emergency summary of patient {capsule.pid.hex()} is not signed by the patient")
        return summary.content

    # Anchoring

    def openings(self) -> list[OfflineOpening]:
        """Return the journal of emergency openings in order. Raises InvalidInput if an entry is missing or altered."""
        return [entry.opening for entry in self._entries()]

    def unanchored(self) -> list[OfflineOpening]:
        """Return the journal entries of emergency openings that have not been submitted to the chain yet."""
        return self.openings()[self._anchored() :]

    async def anchor(self, ledger: LedgerClient, done: Callable[[OfflineOpening], None] = lambda _: None) -> int:
        """Submit the emergency openings that are not on the chain yet, oldest first, and return their number.

        The organisation sends them. This is safe to repeat after a crash: journal entries that the chain already has
        (E_DUP) are skipped. Raises the errors of `LedgerClient.submit`.
        """
        entries = self._entries()
        anchored = self._anchored()
        for entry in entries[anchored:]:
            try:
                await ledger.submit(EmergencyAnchor(entry.opening, entry.signature))
            except (Refused, Rejected) as error:
                if error.code is not Code.E_DUP:
                    raise
            put_private(self._folder / "anchored", str(entry.opening.number).encode())
            sync_folder(self._folder)
            done(entry.opening)
        return len(entries) - anchored

    def _require_anchored(self, now_ms: int) -> None:
        late = [one for one in self.unanchored() if now_ms - one.opened_ms > ANCHOR_WITHIN_MS]
        if late:
            raise Rejected(
                Code.E_OFFLINE_UNANCHORED,
                f"{counted(len(late), 'emergency opening is', 'emergency openings are')} "
                f"older than {ANCHOR_WITHIN_MS // 3_600_000} h, not anchored, "
                f"the first is number {late[0].number}; run: p2pledger access emergency anchor",
            )

    def _anchored(self) -> int:
        try:
            text = read_private(self._folder / "anchored", 32)
        except FileNotFoundError:
            return 0
        if not text.isdigit():
            raise InvalidInput(f"{self._folder / 'anchored'} holds {text!r}, not a number")
        return int(text)

    def _entries(self) -> list[_Entry]:
        numbers = sorted(int(path.name) for path in (self._folder / "openings").iterdir() if path.name.isdigit())
        entries = [self._entry(number) for number in numbers]
        previous = bytes(32)
        for place, entry in enumerate(entries, start=1):
            if (entry.opening.number, entry.opening.previous) != (place, previous):
                raise InvalidInput(f"the journal of openings is broken at number {place}: an entry is lost or altered")
            previous = entry.opening.hash
        return entries

    def _entry(self, number: int) -> _Entry:
        return decode(_Entry, read_private(self._opening(number), _FILE_BYTES_MAX), _FILE_BYTES_MAX)

    def _opening(self, number: int) -> Path:
        return self._folder / "openings" / f"{number:08d}"
