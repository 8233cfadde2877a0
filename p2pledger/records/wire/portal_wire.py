"""The messages with which a vault keeps what a patient's next device will need. Vaults of 0.2.0 refuse them."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.contracts import ActorOpening
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16, Signature

SPARE_KEYS_BYTES_MAX = 16 * 1024
"""Enough for the keys of more than 400 lost phones."""


class SignedName(Record, frozen=True):
    """A staff member's name, as their employer signed it for a did or for a personal group."""

    organisation: Bytes16
    handle: Bytes16
    name: Annotated[str, Meta(min_length=1, max_length=100)]
    signature: Signature


class ReaderNote(Record, frozen=True):
    """Whom a consent or a block names. The chain has only a commitment, against which the browser checks the note."""

    consent_id: Bytes16
    actor: ActorOpening
    name: SignedName | None
    device: Bytes16 | None = None
    """For a personal group without a signed name: an identity in the patient's access log that belongs to it."""


class KeepReaderNote(Record, frozen=True, tag=180):
    """Store whom one of the calling patient's consents names. Reply: Done, once it is durable."""

    pid: Bytes16
    note: ReaderNote


class ListReaderNotes(Record, frozen=True, tag=181):
    """List whom a patient's consents name, from her notes and her consent cards. Reply: ReaderNotesReply."""

    pid: Bytes16


class ReaderNotesReply(Record, frozen=True, tag=181):
    """Whom a patient's consents name, as far as the vault knows."""

    notes: tuple[ReaderNote, ...]


class ExchangeSpareKeys(Record, frozen=True, tag=182):
    """Deposit a patient's decryption keys for this custodian, and fetch her earlier ones. Reply: SpareKeysReply."""

    pid: Bytes16
    sealed: Annotated[bytes, Meta(max_length=SPARE_KEYS_BYTES_MAX)]
    """A list of box secrets, encrypted to the custodian."""


class SpareKeysReply(Record, frozen=True, tag=182):
    """A list of all the patient's box secrets that the vault has, encrypted to her current box key."""

    sealed: bytes


class CheckCard(Record, frozen=True, tag=183):
    """Ask whether the card of a consent has arrived. For gateways and partners. Reply: CardCheckReply."""

    pid: Bytes16
    consent_id: Bytes16


class CardCheckReply(Record, frozen=True, tag=183):
    """Whether the vault has the card, so that the consent can be used."""

    is_kept: bool


class SearchStaff(Record, frozen=True, tag=560):
    """Find the staff of this name, for a patient who wants to block one of them. Reply: StaffSearchReply.

    Fails with E_QUOTA after too many searches in one day. Release 0.4.0 and earlier refuse it with E_FORMAT.
    """

    pid: Bytes16
    name: Annotated[str, Meta(max_length=100)]


class FoundStaff(Record, frozen=True):
    """One person, whose role tells namesakes apart."""

    name: SignedName
    role: Role


class StaffSearchReply(Record, frozen=True, tag=560):
    """The matching staff of this organisation and of its partners."""

    people: tuple[FoundStaff, ...]


PortalRequest: TypeAlias = KeepReaderNote | ListReaderNotes | ExchangeSpareKeys | CheckCard | SearchStaff
PortalReply: TypeAlias = ReaderNotesReply | SpareKeysReply | CardCheckReply | StaffSearchReply
