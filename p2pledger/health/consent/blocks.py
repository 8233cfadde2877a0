"""Blocks, with which a patient shuts out one person or organisation, whatever her consents or the default policy allow.

An ordinary denying consent cannot do that: it names its reader with a secret salt, and so applies only if the reader
chooses to present that salt. A block is stored as a denying consent whose salt is public, so anybody who decides a
request can test whether it names the reader. Being a consent, it is listed, proven and revoked like any other.

Blocks never prevent breaking the glass.
"""

from collections.abc import Iterable
from typing import Literal

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import ActorOpening, Consent, ConsentGrant, actor_commit
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.enrolment import claims
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.personal_groups import personal_among
from p2pledger.health.vocabulary import ActorKind, Capacity, Handle
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16, Bytes32, Millis
from p2pledger.state.view import StateView

BLOCK_MARK = Bytes32(b"p2pl/block-reader/1".ljust(32, b"\0"))
"""A block's public salt. It also takes the place of the commitments to a document, which a block does not have."""
_ACTORS_MAX = 64


class ReaderBlock(Record, frozen=True, tag=85):
    """Deny every request of one person or organisation, except in an emergency. `ConsentRevoke` lifts the block.

    Sent by the patient, or by a proxy with the power to consent. All members can see whom it names.

    Refused with E_UNKNOWN_ACTOR (there is no such staff member or organisation), or like `ConsentGrant`.
    """

    consent_id: Bytes16
    pid: Bytes16
    capacity: Capacity
    kind: Literal["person", "organisation", "group"]
    handle: Handle
    """A did, an organisation's id or a group's handle. A did also blocks the person's other devices."""
    valid_to_ms: Millis


def block(operation: ReaderBlock, call: Call, state: StateView) -> Outcome:
    """Execute `ReaderBlock`; see that class for the refusal codes."""
    terms = ConsentGrant(
        consent_id=operation.consent_id,
        pid=operation.pid,
        capacity=operation.capacity,
        base="deny",
        actor_commits=_blocked_actors(operation, state),
        purposes=(),
        compartments=None,
        months=None,
        valid_from_ms=Millis(0),  # A gateway whose clock is behind must not take it for a future block.
        valid_to_ms=operation.valid_to_ms,
        max_uses=0,
        exceptions=(),
        btg="policy",
        doc_commit=BLOCK_MARK,
        evidence_commit=BLOCK_MARK,
    )
    stored = claims.grant(terms, call, state)
    return Outcome({**stored.writes, state_keys.has_blocks(operation.pid): b""}, stored.events)


def _blocked_actors(operation: ReaderBlock, state: StateView) -> tuple[Bytes32, ...]:
    groups = require_reader(operation.kind, operation.handle, state)
    return (public_commit(operation.kind, operation.handle), *(public_commit("group", one) for one in groups))[
        :_ACTORS_MAX
    ]


def require_reader(kind: ActorKind, handle: bytes, state: StateView) -> tuple[Handle, ...]:
    """Refuse an unknown organisation or staff member (E_UNKNOWN_ACTOR), and return a person's personal groups."""
    if kind == "organisation" and directory.organisation_of(handle, state) is None:
        raise Refused(Code.E_UNKNOWN_ACTOR)
    if kind != "person":
        return ()
    person = directory.identity_of(handle, state)
    if person is None or person.kind == "patient":
        raise Refused(Code.E_UNKNOWN_ACTOR)
    groups = (group.handle for held in credentials.credentials_of(person.did, state) for group in held.groups)
    return personal_among(groups, person.organisation)


def public_commit(kind: ActorKind, handle: bytes) -> Bytes32:
    """Return the commitment to an actor that anybody can compute."""
    return actor_commit(ActorOpening(BLOCK_MARK, kind, handle))


def is_block(consent: Consent) -> bool:
    """Return whether a stored consent is a block."""
    return consent.terms.base == "deny" and consent.terms.doc_commit == BLOCK_MARK


def has_blocks(pid: bytes, state: StateView) -> bool:
    """Return whether a patient has ever blocked anybody. If not, a decision need not load all her consents."""
    return state.get(state_keys.has_blocks(pid)) is not None


def blocking(consents: Iterable[Consent], reader: Reader, time_ms: int) -> Consent | None:
    """Return the first block in force that names the reader, their organisation or one of their groups."""
    in_force = [one for one in consents if is_block(one) and one.is_in_force(time_ms)]
    if not in_force:
        return None
    own = {public_commit("person", reader.did), public_commit("organisation", reader.organisation)}
    own.update(public_commit("group", group) for group in reader.groups)
    return next((one for one in in_force if not own.isdisjoint(one.terms.actor_commits)), None)


CONTRACTS: Contracts = {ReaderBlock: block}
