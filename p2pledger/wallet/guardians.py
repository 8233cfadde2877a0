"""The files that a patient and their guardians exchange to set up and carry out a key recovery.

    patient    invite   -> Invitation, one for each guardian           a salt for each of the patient's custodians
    guardian   accept   -> Acceptance                                  a separate key for each pid
    patient    set      -> GuardianSet at each custodian, and a GuardianCard for each guardian
    new wallet request  -> RecoveryRequest, from any guardian's card   the keys that the guardians are asked to approve
    guardian   approve  -> GuardianApproval                            signatures over those keys
    new wallet start, finalize, open

No file contains a secret that can decrypt or sign. The guardian card has the old box keys in a capsule. Decrypting it
takes the validators' shares, which they release only to the recovered patient's new key.
"""

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Literal, TypeVar

import msgspec
from msgspec import Meta, Struct

from p2pledger.client.encryption import decrypt, encrypt
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.health.identity.guardian_state import (
    Approval,
    Freeze,
    GuardianSet,
    RecoveryStart,
    Unfreeze,
    approve,
    freeze_bytes,
    guardian_commit,
    recovery_bytes,
    sorted_commits,
    unfreeze_bytes,
)
from p2pledger.health.key_release.recovery_release import RecoverRequest, RecoveryOpening, recovery_label
from p2pledger.health.threshold.capsule import CAPSULE_BYTES_MAX
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.health.threshold.key_release import AccessContext, OpenedKey
from p2pledger.health.threshold.long_term import LongTerm
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Shape, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, sha256, signed_bytes, tagged_hash, verify
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Bytes64, ChainId, Millis
from p2pledger.primitives.json_text import read_json, read_members
from p2pledger.wallet.keyring import PersonKeys, Wallet

_TEXT_BYTES_MAX = 1024 * 1024
_SECRETS_MAX = 256
_BOXES: Shape[tuple[Bytes32, ...]] = Shape(tuple[Bytes32, ...])
F = TypeVar("F", bound="_File")
P = TypeVar("P")
Places = Annotated[tuple[P, ...], Meta(min_length=1, max_length=256)]


class _File(Struct, frozen=True, forbid_unknown_fields=True, tag_field="format"):
    """A file that people exchange: JSON, with bytes in base64."""

    chain: ChainId

    def dump(self) -> str:
        """Serialise as canonical JSON."""
        return msgspec.json.format(msgspec.json.encode(self), indent=1).decode() + "\n"


def load(kind: type[F], text: str, chain: ChainId) -> F:
    """Parse an invitation, guardian card or other recovery file of type `kind`, and check that it is for this chain.

    Raises InvalidInput.
    """
    name = str(kind.__struct_config__.tag)
    if len(text) > _TEXT_BYTES_MAX:
        raise InvalidInput(f"{name} of {len(text)} characters, the limit is {_TEXT_BYTES_MAX}")
    read_json(text, f"a {name}")  # rejects duplicate keys, which msgspec would accept
    found = read_members(kind, text.encode(), f"a {name}")
    if found.chain != chain:
        raise InvalidInput(f"this {name} is for chain {found.chain.hex()}, not for chain {chain.hex()}")
    return found


# Inviting guardians


class InvitedPlace(Struct, frozen=True, forbid_unknown_fields=True):
    """One custodian, and the patient's id there, for which a guardian is invited."""

    organisation: Bytes16
    pid: Bytes16
    salt: Bytes32
    """A random salt that hides on the chain who the guardian is, and that they also guard other patient ids."""


class Invitation(_File, frozen=True, tag="p2pledger/guardian-invitation/1"):
    """A patient's invitation to one guardian."""

    places: Places[InvitedPlace]


class AcceptedPlace(InvitedPlace, frozen=True, forbid_unknown_fields=True):
    """One patient id from an invitation, with the key that the guardian will use for that id."""

    guardian: AccountKey
    proof: Bytes64
    """A signature that proves possession of the guardian's key."""


class Acceptance(_File, frozen=True, tag="p2pledger/guardian-acceptance/1"):
    """A guardian's reply to an invitation."""

    places: Places[AcceptedPlace]


def invite(personas: Sequence[PersonKeys], chain: ChainId) -> Invitation:
    """Create an invitation for one guardian, covering all of these identities of the patient (one per custodian)."""
    places = [InvitedPlace(one.organisation, one.did, secrets.token_bytes(32)) for one in personas]
    return Invitation(chain, tuple(places))


def accept(invitation: Invitation, guardian: Wallet) -> Acceptance:
    """Accept an invitation to be a patient's guardian.

    The guardian's key for each patient id is derived from the wallet, so nothing else needs storing.
    """
    places = []
    for place in invitation.places:
        key = guardian.guardian_keys(place.pid, place.salt)[0]
        proof = key.sign(_promise(invitation.chain, place.pid, place.salt))
        places.append(AcceptedPlace(place.organisation, place.pid, place.salt, AccountKey(key.public), proof))
    return Acceptance(invitation.chain, tuple(places))


def _promise(chain: ChainId, pid: bytes, salt: bytes) -> bytes:
    return signed_bytes(Domain.GUARDIAN_APPROVAL, chain, encode(("guard", pid, salt)))


# Appointing guardians


class Escrow(Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's box key secrets at one custodian, encrypted so that they can be recovered if the wallet is lost."""

    key_epoch: U64
    capsule: Annotated[bytes, Meta(max_length=CAPSULE_BYTES_MAX)]
    """The key that decrypts `sealed`, itself encrypted to the validators' threshold key."""
    sealed: Annotated[bytes, Meta(max_length=64 * _SECRETS_MAX)]


class GuardedPlace(Struct, frozen=True, forbid_unknown_fields=True):
    """The part of a guardian card that concerns the patient's id at one custodian."""

    organisation: Bytes16
    pid: Bytes16
    salt: Bytes32 | None
    """The salt of the guardian's commitment. None on the backup copy of the card, which belongs to no guardian."""
    guardian: AccountKey | None
    escrow: Escrow | None
    """The patient's encrypted box keys. If None, a recovery gives new keys but cannot decrypt old records."""


class GuardianCard(_File, frozen=True, tag="p2pledger/guardian-card/1"):
    """The file that a guardian keeps. It is useless on its own, so losing or leaking it does no harm."""

    threshold: U64
    guardians: U64
    delay_ms: U64
    places: Places[GuardedPlace]

    def place(self, pid: bytes) -> GuardedPlace:
        """Return this guardian card's entry for a patient id. Raises InvalidInput if there is none."""
        for place in self.places:
            if place.pid == pid:
                return place
        raise InvalidInput(f"this guardian card is not about pid {pid.hex()}")


@dataclass(frozen=True, slots=True)
class GuardianAppointment:
    """The operation that appoints guardians at one custodian, with the matching entries for their cards."""

    persona: PersonKeys
    operation: GuardianSet
    places: tuple[GuardedPlace, ...]
    """The guardian card entry for each guardian, in the order of the guardians' acceptances."""


def escrow_box_keys(persona: PersonKeys, boxes: Sequence[bytes], chain: ChainId, active: ActiveKey) -> Escrow:
    """Encrypt box key secrets so that only the validators' shares, released after a recovery, can decrypt them."""
    key = secrets.token_bytes(32)
    label = recovery_label(persona.did, persona.organisation, chain, active.key.key_epoch)
    capsule = LongTerm(active.key).wrap(key, label, secrets.token_bytes)
    nonce, ciphertext = encrypt(key, encode(tuple(boxes)), sha256(capsule))
    return Escrow(active.key.key_epoch, capsule, nonce + ciphertext)


def name_guardians(
    persona: PersonKeys, acceptances: Sequence[Acceptance], threshold: int, delay_ms: int, escrow: Escrow | None
) -> GuardianAppointment:
    """Build the operation that appoints these guardians at one custodian.

    Raises InvalidInput if an acceptance does not cover this pid or has an invalid proof, if a guardian appears twice,
    or if the threshold or the number of guardians is out of range.
    """
    places = [_accepted(persona, acceptance) for acceptance in acceptances]
    if len({place.guardian for place in places}) < len(places):
        raise InvalidInput("two acceptances are from the same guardian; give each guardian's only once")
    if not 2 <= threshold <= len(places) <= limits.GUARDIANS_MAX:
        raise InvalidInput(
            f"{threshold} of {counted(len(places), 'guardian')}: the threshold must be from 2 to the number of "
            f"guardians, of whom there can be at most {limits.GUARDIANS_MAX}"
        )
    operation = GuardianSet(
        persona.did,
        threshold,
        sorted_commits([guardian_commit(place.pid, place.salt, place.guardian) for place in places]),
        delay_ms,
        None if escrow is None else sha256(escrow.capsule),
        0 if escrow is None else escrow.key_epoch,
    )
    kept = tuple(GuardedPlace(one.organisation, one.pid, one.salt, one.guardian, escrow) for one in places)
    return GuardianAppointment(persona, operation, kept)


def _accepted(persona: PersonKeys, acceptance: Acceptance) -> AcceptedPlace:
    place = next((one for one in acceptance.places if one.organisation == persona.organisation), None)
    if place is None or place.pid != persona.did:
        raise InvalidInput(f"an acceptance is not about pid {persona.did.hex()}; invite this guardian there, too")
    if not verify(place.guardian, _promise(acceptance.chain, place.pid, place.salt), place.proof):
        raise InvalidInput(f"key {place.guardian.hex()} of an acceptance is not proven to be the guardian's")
    return place


def cards_of(named: Sequence[GuardianAppointment], chain: ChainId) -> tuple[list[GuardianCard], GuardianCard]:
    """Return a guardian card for each acceptance, in order, and a backup copy for the custodians and the patient."""
    terms = named[0].operation

    def card(places: Sequence[GuardedPlace]) -> GuardianCard:
        return GuardianCard(chain, terms.threshold, len(terms.guardians), terms.delay_ms, tuple(places))

    cards = [card([one.places[number] for one in named]) for number in range(len(named[0].places))]
    spare = [msgspec.structs.replace(one.places[0], salt=None, guardian=None) for one in named]
    return cards, card(spare)


# Requesting a recovery


class RequestedPlace(Struct, frozen=True, forbid_unknown_fields=True):
    """The new keys that a recovery request proposes for the patient's id at one custodian."""

    organisation: Bytes16
    pid: Bytes16
    recovery: Bytes16
    key: AccountKey
    box: Bytes32


class RecoveryRequest(_File, frozen=True, tag="p2pledger/recovery-request/1"):
    """A request for the guardians' approval. They must confirm the patient's identity in person or by voice."""

    not_after_ms: Millis
    places: Places[RequestedPlace]

    @property
    def word(self) -> str:
        """A short fingerprint of the new keys, which patient and guardian compare by voice."""
        return sha256(encode(tuple((place.pid, place.key, place.box) for place in self.places)))[:8].hex(" ", 2)


def recovery_id(pid: bytes, key: bytes) -> bytes:
    """Derive the id of a recovery to this key, so that a wallet can find it again without storing anything."""
    return tagged_hash(Domain.GUARDIAN, encode(("recovery", pid, key)))[:16]


def ask(card: GuardianCard, wallet: Wallet, not_after_ms: int) -> tuple[RecoveryRequest, Wallet]:
    """Create a recovery request for all patient ids on a guardian card.

    Return the request together with the new wallet, updated to use those ids.
    """
    places = []
    for place in card.places:
        wallet = wallet.known_as(place.organisation, place.pid)
        new = wallet.at(place.organisation)
        identifier = recovery_id(place.pid, new.account)
        places.append(RequestedPlace(place.organisation, place.pid, identifier, new.account, new.box.public))
    return RecoveryRequest(card.chain, Millis(not_after_ms), tuple(places)), wallet


# Guardians approve


class ApprovedPlace(Struct, frozen=True, forbid_unknown_fields=True):
    """A guardian's signature of approval for the patient's id at one custodian."""

    pid: Bytes16
    salt: Bytes32
    guardian: AccountKey
    signature: Bytes64


class GuardianApproval(_File, frozen=True, tag="p2pledger/guardian-approval/1"):
    """One guardian's approval of a recovery or a freeze, for all patient ids on their guardian card."""

    kind: Literal["recover", "freeze", "unfreeze"]
    until_ms: Millis
    """When the freeze ends or, for a recovery, when the request expires."""
    places: Places[ApprovedPlace]


def approve_request(request: RecoveryRequest, card: GuardianCard, guardian: Wallet) -> GuardianApproval:
    """Sign the new keys in a recovery request as a guardian.

    Raises InvalidInput if the guardian card does not cover every patient id in the request.
    """
    places = []
    for asked in request.places:
        data = recovery_bytes(request.chain, asked.pid, asked.recovery, asked.key, asked.box, request.not_after_ms)
        places.append(_signed(card.place(asked.pid), guardian, data))
    return GuardianApproval(request.chain, "recover", request.not_after_ms, tuple(places))


def approve_freeze(card: GuardianCard, guardian: Wallet, until_ms: int, *, is_end: bool = False) -> GuardianApproval:
    """Approve freezing a patient's key until `until_ms` or, with `is_end`, approve lifting that freeze."""
    data = unfreeze_bytes if is_end else freeze_bytes
    places = [_signed(place, guardian, data(card.chain, place.pid, until_ms)) for place in card.places]
    return GuardianApproval(card.chain, "unfreeze" if is_end else "freeze", Millis(until_ms), tuple(places))


def guardian_key(place: GuardedPlace, guardian: Wallet) -> SigningKey:
    """Return the guardian's key for a card entry. Raises InvalidInput if the card does not belong to this wallet."""
    if place.salt is None or place.guardian is None:
        raise InvalidInput("this card is a backup copy; approve with a guardian's own card")
    for key in guardian.guardian_keys(place.pid, place.salt):
        if key.public == place.guardian:
            return key
    raise InvalidInput(
        f"this wallet is not the guardian of pid {place.pid.hex()} on this card; use the wallet that accepted, or "
        "restore it with its former phrases"
    )


def _signed(place: GuardedPlace, guardian: Wallet, data: bytes) -> ApprovedPlace:
    key = guardian_key(place, guardian)
    assert place.salt is not None, "a guardian's own card"
    given = approve(key, place.salt, data)
    return ApprovedPlace(place.pid, given.salt, given.guardian, given.signature)


def approvals_for(pid: bytes, files: Sequence[GuardianApproval]) -> tuple[Approval, ...]:
    """Collect the guardians' approvals for one patient id, at most one per guardian."""
    found: dict[bytes, Approval] = {}
    for file in files:
        for place in file.places:
            if place.pid == pid:
                found[place.guardian] = Approval(place.salt, place.guardian, place.signature)
    return tuple(found.values())


def start_recovery(
    place: RequestedPlace, request: RecoveryRequest, files: Sequence[GuardianApproval], *, is_beyond_veto: bool = False
) -> RecoveryStart:
    """Build the operation that starts a recovery. The new key sends it.

    Raises InvalidInput if no approval covers this pid, or if an approval is for another request.
    """
    _require_same("recover", request.not_after_ms, files)
    return RecoveryStart(
        place.pid,
        place.recovery,
        place.key,
        place.box,
        request.not_after_ms,
        _required_approvals(place.pid, files),
        is_beyond_veto,
    )


def freezing(pid: bytes, files: Sequence[GuardianApproval]) -> Freeze | Unfreeze:
    """Build the operation that freezes or unfreezes a patient's key.

    Raises InvalidInput unless all approvals are for the same freeze.
    """
    first = files[0]
    _require_same(first.kind, first.until_ms, files)
    if first.kind == "recover":
        raise InvalidInput("these approvals are for a recovery, not a freeze; use: p2pledger wallet recovery start")
    operation = Freeze if first.kind == "freeze" else Unfreeze
    return operation(Bytes16(pid), first.until_ms, _required_approvals(pid, files))


def _require_same(kind: str, until_ms: int, files: Sequence[GuardianApproval]) -> None:
    for file in files:
        if (file.kind, file.until_ms) != (kind, until_ms):
            raise InvalidInput(
                f"one approval is to {file.kind}, until {moment(file.until_ms)}; "
                f"this is to {kind}, until {moment(until_ms)}"
            )


def _required_approvals(pid: bytes, files: Sequence[GuardianApproval]) -> tuple[Approval, ...]:
    found = approvals_for(pid, files)
    if not found:
        raise InvalidInput(f"no guardian has approved anything about pid {pid.hex()}")
    return found


# Recovering the old box keys


def open_request(place: GuardedPlace, wallet: Wallet) -> RecoverRequest:
    """Build the request for the validators' key shares that decrypt a patient's escrowed box keys.

    Raises Rejected(E_CAPSULE) if no box keys were escrowed.
    """
    if place.escrow is None:
        raise Rejected(Code.E_CAPSULE, f"no box keys of pid {place.pid.hex()} were saved: old records cannot be read")
    identifier = recovery_id(place.pid, wallet.at(place.organisation).account)
    return RecoverRequest(Bytes16(identifier), (RecoveryOpening(place.escrow.capsule, place.escrow.key_epoch),))


def open_boxes(
    place: GuardedPlace, wallet: Wallet, chain: ChainId, active: ActiveKey, shares: Mapping[int, bytes]
) -> tuple[tuple[bytes, ...], OpenedKey]:
    """Decrypt a patient's escrowed box keys with the validators' key shares.

    Return the old box key secrets, and the `OpenedKey`, which lists any invalid shares. Raises TooFewShares if too many
    shares are missing or invalid, and InvalidInput or ProofError if the guardian card was altered.
    """
    assert place.escrow is not None, "there was something to ask for"
    release = LongTerm(active.key)
    label = recovery_label(place.pid, place.organisation, chain, place.escrow.key_epoch)
    reader = BoxSecret(wallet.box_secrets(place.organisation)[0])
    identifier = recovery_id(place.pid, wallet.at(place.organisation).account)
    opened = release.open(
        place.escrow.capsule, label, AccessContext(Bytes16(identifier), reader.public), reader, shares
    )
    nonce, ciphertext = place.escrow.sealed[:24], place.escrow.sealed[24:]
    data = decrypt(opened.content_key, nonce, ciphertext, sha256(place.escrow.capsule))
    return decode(_BOXES, data, 64 * _SECRETS_MAX), opened
