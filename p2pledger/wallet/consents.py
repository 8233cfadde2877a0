"""Build the operations for registration, credentials, consents and access requests, and read their results.

On the chain, a consent names its reader only by a salted commitment and its compartments only by handles. The consent
card reveals both. The patient keeps the card and gives a copy to the reader. The card is also the consent document: the
chain stores its commitment, so neither party can later present a different one.
"""

import json
import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, get_args

from p2pledger.chain.receipt import Executed
from p2pledger.client.time_display import moment
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import (
    AccessRequest,
    ActorOpening,
    ConsentGrant,
    ConsentRevoke,
    PolicyException,
    actor_commit,
    sign_pop,
)
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity.credentials import CredentialIssue, Group
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.health.records.commitments import FHIR_JSON, SALT_BYTES, RecordRef, commit, scope_commit
from p2pledger.health.registry import AnyEvent, decode_event
from p2pledger.health.vocabulary import ActorKind, BreakGlass, Capacity, IdentityKind, Months, RevokeReason, Role
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import ChainId, Millis
from p2pledger.primitives.json_text import read_json
from p2pledger.wallet.keyring import PersonKeys

_FORMAT = "p2pledger/consent-card/1"
CARD_CHARACTERS_MAX = 1024 * 1024
_FIELDS = frozenset(
    {"format", "salt", "consent", "pid", "custodian", "actor", "purposes", "compartments", "valid_from_ms"}
    | {"valid_to_ms"}
)
_DOCUMENT = frozenset({"document"})


# Identities and credentials


def register_identity(
    persona: PersonKeys, kind: IdentityKind, attestation_commit: bytes | None = None
) -> IdentityRegister:
    """Build the operation that registers a person's id and keys at one organisation.

    The person's key sends it and the organisation cosigns. `attestation_commit` commits to the organisation's record of
    the identity check. It defaults to random bytes.
    """
    return persona.registration(kind, attestation_commit or secrets.token_bytes(32))


def issue_credential(
    subject: bytes,
    role: Role,
    valid_from_ms: int,
    valid_to_ms: int,
    *,
    groups: Sequence[Group] = (),
    licence_commit: bytes | None = None,
) -> CredentialIssue:
    """Build the operation that gives a member of staff a role for a period. The organisation sends it."""
    licence = licence_commit or secrets.token_bytes(32)
    return CredentialIssue(subject, role, licence, Millis(valid_from_ms), Millis(valid_to_ms), tuple(groups))


# Consent


@dataclass(frozen=True, slots=True)
class Compartment:
    """A part of a chart: its handle on the chain, and its readable name if known."""

    handle: bytes
    name: str | None = None

    def __str__(self) -> str:
        return self.name or self.handle.hex()


@dataclass(frozen=True, slots=True)
class ConsentCard:
    """The readable form of a consent. The patient keeps it, and the reader needs it to request access."""

    consent_id: bytes
    pid: bytes
    custodian: bytes
    actor: ActorOpening | None
    """The reader whom the consent names, or None for any reader with a credential."""
    purposes: tuple[Purpose, ...]
    compartments: tuple[Compartment, ...]
    """The compartments covered. Empty means the whole chart."""
    valid_from_ms: int
    valid_to_ms: int
    """The expiry time (exclusive)."""
    salt: bytes
    """The salt of the on-chain commitment to this consent card, or to its FHIR Consent if it has one."""
    document: str | None = None
    """The exact text of the FHIR Consent, if the consent was granted from one."""

    @property
    def handles(self) -> tuple[bytes, ...]:
        return tuple(compartment.handle for compartment in self.compartments)

    @property
    def commitment(self) -> bytes:
        """The commitment that the chain stores for this consent card, or for its FHIR Consent if it has one."""
        if self.document is not None:
            return commit(self.salt, FHIR_JSON, self.document.encode())
        return commit(self.salt, "application/json", self.dump().encode())

    def dump(self) -> str:
        """Serialise the consent card as canonical JSON."""
        document: dict[str, Any] = {
            "format": _FORMAT,
            "consent": self.consent_id.hex(),
            "pid": self.pid.hex(),
            "custodian": self.custodian.hex(),
            "actor": None if self.actor is None else _opened(self.actor),
            "purposes": list(self.purposes),
            "compartments": [{"handle": one.handle.hex(), "name": one.name} for one in self.compartments],
            "valid_from_ms": self.valid_from_ms,
            "valid_to_ms": self.valid_to_ms,
            "salt": self.salt.hex(),
        }
        if self.document is not None:
            document["document"] = self.document
        return json.dumps(document, indent=1) + "\n"

    @staticmethod
    def load(text: str) -> "ConsentCard":
        """Parse a consent card from its JSON text. Raises InvalidInput, naming the invalid field."""
        if len(text) > CARD_CHARACTERS_MAX:
            raise InvalidInput(f"consent card of {len(text)} characters, the limit is {CARD_CHARACTERS_MAX}")
        parts = read_json(text, "a consent card")
        if not isinstance(parts, dict) or parts.get("format") != _FORMAT:
            shown = parts.get("format") if isinstance(parts, dict) else type(parts).__name__
            raise InvalidInput(f"not a consent card: format {shown!r}, this version reads {_FORMAT!r}")
        if set(parts) - _DOCUMENT != _FIELDS:
            raise InvalidInput(
                f"not a consent card: missing or unknown fields {', '.join(sorted(set(parts) - _DOCUMENT ^ _FIELDS))}"
            )
        return ConsentCard(
            consent_id=_bytes(parts, "consent", 16),
            pid=_bytes(parts, "pid", 16),
            custodian=_bytes(parts, "custodian", 16),
            actor=None if parts["actor"] is None and "document" in parts else _actor(parts["actor"]),
            purposes=tuple(_chosen("purpose", purpose, get_args(Purpose)) for purpose in _list(parts, "purposes")),
            compartments=tuple(_compartment(one) for one in _list(parts, "compartments")),
            valid_from_ms=_time(parts, "valid_from_ms"),
            valid_to_ms=_time(parts, "valid_to_ms"),
            salt=_bytes(parts, "salt", SALT_BYTES),
            document=_text(parts, "document") if "document" in parts else None,
        )

    def check(self, terms: ConsentGrant) -> None:
        """Raise Rejected(E_COMMIT_MISMATCH) unless this consent card matches the consent on the chain."""
        if terms.doc_commit != self.commitment or (self.document is not None and not self._agrees(terms)):
            raise Rejected(
                Code.E_COMMIT_MISMATCH,
                f"this card is not the document of consent {terms.consent_id.hex()} ({terms.doc_commit.hex()})",
            )

    def _agrees(self, terms: ConsentGrant) -> bool:
        """Return whether the card's other fields match the grant. The document's commitment does not cover them."""
        parts = (terms.actor_commits, terms.btg_commits, *(one.actor_commits for one in terms.exceptions))
        is_meant = self.actor is None or any(actor_commit(self.actor) in commits for commits in parts)
        own = (self.consent_id, self.pid, self.purposes, self.handles, self.valid_from_ms, self.valid_to_ms)
        granted = (terms.consent_id, terms.pid, terms.purposes, terms.compartments or ())
        return is_meant and own == (*granted, terms.valid_from_ms, terms.valid_to_ms)


@dataclass(frozen=True, slots=True)
class RepresentedPatient:
    """A patient for whom a proxy or legal guardian gives consent."""

    did: bytes
    organisation: bytes


@dataclass(frozen=True, slots=True)
class Scope:
    """The limits of a consent other than its compartments. A field left at its default sets no limit."""

    classes: tuple[bytes, ...] = ()
    labels: tuple[bytes, ...] | None = None
    """The sensitive labels that are permitted: None for all, empty for none."""
    months: Months | None = None
    records: tuple[bytes, ...] = ()
    """The handles of the records covered. A record is also covered if it matches `authors` or `encounters`."""
    authors: tuple[bytes, ...] = ()
    encounters: tuple[bytes, ...] = ()
    denied_labels: tuple[bytes, ...] = ()
    """The sensitive labels that are excluded."""


EVERYTHING = Scope()


def _opened(actor: ActorOpening) -> dict[str, str]:
    return {"kind": actor.kind, "handle": actor.handle.hex(), "salt": actor.salt.hex()}


def grant_consent(
    patient: PersonKeys | RepresentedPatient,
    reader: bytes,
    compartments: Sequence[Compartment],
    purposes: Sequence[Purpose],
    valid_from_ms: int,
    valid_to_ms: int,
    *,
    kind: ActorKind = "person",
    scope: Scope = EVERYTHING,
    capacity: Capacity = "patient",
    max_uses: int = 0,
    btg: BreakGlass = "policy",
    evidence: bytes = b"signed with the patient's own key",
) -> tuple[ConsentGrant, ConsentCard]:
    """Build a consent for one reader, and return the operation with the consent card to give to that reader.

    The patient's key sends the operation. A proxy or legal guardian passes their `capacity` and a `RepresentedPatient`
    patient. Depending on `kind`, `reader` is a did, an organisation's id, `role_handle(role)` or a group's handle.
    Empty `compartments` means the whole chart. The chain stores a commitment to `evidence` (how the consent was
    obtained), salted with the card's salt.

    If the scope excludes something, pass the result to `consent_client.grant_operations`. Sent as it is, the exclusion
    holds on the chain only against a reader who shows the card.

    Raises InvalidInput if `purposes` is empty or has duplicates, or if the period is empty.
    """
    if not purposes or len(set(purposes)) != len(purposes):
        raise InvalidInput(f"purposes {', '.join(purposes) or '(none)'}: give at least one, and no duplicates")
    if valid_to_ms <= valid_from_ms:
        raise InvalidInput(f"a consent from {moment(valid_from_ms)} to {moment(valid_to_ms)} is never valid")
    opening = ActorOpening(secrets.token_bytes(SALT_BYTES), kind, reader)
    card = ConsentCard(
        consent_id=secrets.token_bytes(16),
        pid=patient.did,
        custodian=patient.organisation,
        actor=opening,
        purposes=tuple(purposes),
        compartments=tuple(sorted(compartments, key=lambda compartment: compartment.handle)),
        valid_from_ms=valid_from_ms,
        valid_to_ms=valid_to_ms,
        salt=secrets.token_bytes(SALT_BYTES),
    )
    grant = ConsentGrant(
        consent_id=card.consent_id,
        pid=card.pid,
        capacity=capacity,
        base="permit",
        actor_commits=(actor_commit(opening),),
        purposes=card.purposes,
        compartments=card.handles or None,
        months=scope.months,
        valid_from_ms=Millis(valid_from_ms),
        valid_to_ms=Millis(valid_to_ms),
        max_uses=max_uses,
        exceptions=(PolicyException(labels=scope.denied_labels),) if scope.denied_labels else (),
        btg=btg,
        doc_commit=card.commitment,
        evidence_commit=commit(card.salt, "application/octet-stream", evidence),
        labels=scope.labels,
        classes=scope.classes or None,
        records=scope.records,
        authors=scope.authors,
        encounters=scope.encounters,
    )
    return grant, card


def revoke_consent(consent_id: bytes, reason: RevokeReason = "withdrawn") -> ConsentRevoke:
    """Build the operation that revokes a consent. The patient's key sends it."""
    return ConsentRevoke(consent_id, reason)


# Access


def request_access(
    reader: PersonKeys,
    chain: ChainId,
    *,
    pid: bytes,
    compartments: Sequence[bytes],
    purpose: Purpose,
    not_after_ms: int,
    card: ConsentCard | None = None,
    records: Sequence[RecordRef] = (),
    n_records: int | None = None,
    scope_salt: bytes | None = None,
    labels: Sequence[bytes] = (),
    months: Months | None = None,
    named: Scope = EVERYTHING,
    ephemeral: BoxKey | None = None,
    reason: bytes | None = None,
    access_id: bytes | None = None,
) -> AccessRequest:
    """Build an access request. The reader's key sends it, as the only operation of its transaction.

    With a `card`, the chain evaluates that consent; otherwise it tries all of the patient's consents. To read the
    records afterwards, pass and keep `ephemeral` and `scope_salt`. If omitted, they are generated and discarded.

    `reason` is the written reason for breaking the glass. The chain stores a commitment to it, salted with
    `scope_salt`. `named` declares the classes, records, authors and encounters requested, which is necessary if the
    consent is limited by them.

    Raises InvalidInput if the card is for another patient, or if `compartments` is empty.
    """
    if card is not None and card.pid != pid:
        raise InvalidInput(f"the consent card is about pid {card.pid.hex()}, but the request is for {pid.hex()}")
    if not compartments:
        raise InvalidInput("an access request must name at least one compartment")
    salt = scope_salt or secrets.token_bytes(SALT_BYTES)
    key = ephemeral or BoxKey(secrets.token_bytes(32))
    access_id, scope = access_id or secrets.token_bytes(16), scope_commit(salt, records)
    return AccessRequest(
        access_id=access_id,
        organisation=reader.organisation,
        pid=pid,
        basis=None if card is None else card.consent_id,
        purpose=purpose,
        actor_opening=None if card is None else card.actor,
        scope_commit=scope,
        n_records=n_records or len(records) or 1,
        compartments=tuple(sorted(set(compartments))),
        labels=tuple(sorted(set(labels))),
        months=months,
        reader_eph_x25519=key.public,
        pop=sign_pop(reader.signing, chain, key.public, access_id, scope),
        not_after_ms=Millis(not_after_ms),
        reason_commit=None if reason is None else commit(salt, "text/plain", reason),
        classes=tuple(sorted(set(named.classes))),
        records=tuple(sorted(set(named.records))),
        authors=tuple(sorted(set(named.authors))),
        encounters=tuple(sorted(set(named.encounters))),
    )


# Results


def events_of(executed: Executed) -> list[AnyEvent]:
    """Decode a transaction's events, in order. Raises InvalidInput if they were pruned."""
    if executed.events is None:
        raise InvalidInput(f"the events of transaction {executed.receipt.transaction.hex()} were pruned")
    return [decode_event(data) for data in executed.events]


def decision_of(executed: Executed) -> AccessDecided:
    """Return the chain's decision on the access request in an executed transaction.

    Raise InvalidInput if the transaction failed, or contained no access request.
    """
    decided = next((event for event in events_of(executed) if isinstance(event, AccessDecided)), None)
    if decided is None:
        raise InvalidInput(f"transaction {executed.receipt.transaction.hex()} contains no access decision")
    return decided


# Reading a card, field by field


def _bytes(parts: dict[str, Any], name: str, length: int) -> bytes:
    text = parts.get(name)
    if not isinstance(text, str) or not re.fullmatch(rf"[0-9a-f]{{{2 * length}}}", text):
        raise InvalidInput(f"consent card: {name} {text!r} is not {2 * length} hexadecimal digits")
    return bytes.fromhex(text)


def _text(parts: dict[str, Any], name: str) -> str:
    value = parts[name]
    if not isinstance(value, str):
        raise InvalidInput(f"consent card: {name} is not a string")
    return value


def _time(parts: dict[str, Any], name: str) -> int:
    value = parts[name]
    if type(value) is not int or not 0 <= value < 2**63:
        raise InvalidInput(f"consent card: {name} {value!r} is not a time in milliseconds")
    return value


def _list(parts: dict[str, Any], name: str) -> list[Any]:
    value = parts[name]
    if not isinstance(value, list):
        raise InvalidInput(f"consent card: {name} is not a list")
    return value


def _chosen(what: str, value: object, allowed: Sequence[Any]) -> Any:
    if value not in allowed:
        raise InvalidInput(f"consent card: {what} {value!r} is not known")
    return value


def _actor(value: object) -> ActorOpening:
    if not isinstance(value, dict):
        raise InvalidInput(f"consent card: actor {value!r} must have a kind, a handle and a salt")
    kind: ActorKind = _chosen("kind of actor", value.get("kind"), get_args(ActorKind))
    return ActorOpening(_bytes(value, "salt", SALT_BYTES), kind, _bytes(value, "handle", 16))


def _compartment(value: object) -> Compartment:
    if not isinstance(value, dict) or not isinstance(value.get("name"), str | None):
        raise InvalidInput(f"consent card: compartment {value!r} must have a handle and a name")
    return Compartment(_bytes(value, "handle", 16), value.get("name"))
