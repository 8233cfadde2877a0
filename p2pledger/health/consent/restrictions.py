"""Restrictions and permissions as data: the operations of protocol version 4, and what the state keeps of them.

Each is one of the patient's consents, so it is listed, proven, counted and revoked like any other. What a
`ConsentGrant` has no fields for is stored beside it, as its `ConsentDetail`. `granting` has the contracts, and `rule`
the evaluation.
"""

from collections.abc import Iterable
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import Consent, ConsentGrant
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.policies.conditions import Condition
from p2pledger.health.vocabulary import ActorKind, Capacity, Handle, Months
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode_cached
from p2pledger.primitives.ids import Bytes16, Bytes32, Millis
from p2pledger.state.view import StateView, Values

RESTRICTION_MARK = Bytes32(b"p2pl/restriction/1".ljust(32, b"\0"))
"""The only actor and the document of the consent that lists a restriction. No opening matches it."""
READERS_MAX, PARTS_MAX = 16, 16
_Handles = Annotated[tuple[Handle, ...], Meta(max_length=64)]


class NamedReader(Record, frozen=True):
    """A person, organisation, role or group, named in public."""

    kind: ActorKind
    handle: Handle
    """A person's did, an organisation's id, `role_handle(role)`, or a group's handle."""


class ChartPart(Record, frozen=True):
    """The records that match all of these fields. A field that is left at its default matches every record."""

    compartments: _Handles | None = None
    labels: Annotated[tuple[Handle, ...], Meta(max_length=32)] | None = None
    """A record matches if it has any of these sensitive labels."""
    months: Months | None = None
    classes: _Handles | None = None
    records: _Handles = ()
    """A record matches if it is listed here, or if its author or encounter is listed below."""
    authors: _Handles = ()
    encounters: _Handles = ()


class Restrict(Record, frozen=True, tag=25):
    """Make a restriction, which denies what it describes whatever permission or default policy a request relies on.

    Sent by the patient, or by a proxy with the power to consent. `ConsentRevoke` lifts it. It never prevents breaking
    the glass. All members can see whom it names.

    Refused like `ConsentGrantIf`, and with:
    - E_UNKNOWN_ACTOR: there is no such staff member, organisation or role.
    - E_CONSENT_INCOMPLETE: a part has an empty list or period, and so matches nothing.
    - E_FORMAT: it has a condition, and also parts.
    - E_QUOTA: it has a condition, and so have four of the patient's other restrictions.
    """

    consent_id: Bytes16
    pid: Bytes16
    capacity: Capacity
    valid_from_ms: Millis
    valid_to_ms: Millis
    """End of the validity period, exclusive, in block time."""
    readers: Annotated[tuple[NamedReader, ...], Meta(max_length=READERS_MAX)] = ()
    """Whom it restricts. Empty: every reader. A person's did also stands for that person's other devices."""
    purposes: Annotated[tuple[Purpose, ...], Meta(max_length=64)] = ()
    """Empty: every purpose."""
    parts: Annotated[tuple[ChartPart, ...], Meta(max_length=PARTS_MAX)] = ()
    """The records that it closes. Empty: the whole chart."""
    against: Literal["everything", "default"] = "everything"
    """With `default` it only keeps the default policy from applying, and leaves her permissions as they are."""
    condition: Condition | None = None
    """If given, it denies only the requests that this template refuses."""
    made_with: Bytes16 | None = None
    """The permission that came from the same document. If it has the same condition, the two count as one."""


class PermissionGrant(Record, frozen=True, tag=26):
    """Grant a permission, which only adds to what other permissions and the default policy allow.

    Sent by the patient, or by a proxy with the power to consent. `ConsentRevoke` ends it.

    Refused like `ConsentGrantIf`, and with E_FORMAT (the terms deny something: that takes a `Restrict`) or E_NOT_FOUND
    (`sets_aside` has an id that is not one of the consents of this or a merged identity).
    """

    terms: ConsentGrant
    """Either a permitting base without exceptions, or a denying base whose exceptions list what is permitted."""
    sets_aside: Annotated[tuple[Bytes16, ...], Meta(max_length=64)] = ()
    """The restrictions that do not apply to what this permission allows."""
    condition: Condition | None = None


class DefaultRestore(Record, frozen=True, tag=27):
    """Let the default policy apply again, which a consent for all readers from before version 4 has replaced for good.

    Sent by the patient, or by a proxy with the power to consent. Refused with E_NOT_FOUND (no such consent), E_STATE
    (it does not replace the default policy for good), or like `ConsentGrant` if the sender may not consent.
    """

    consent_id: Bytes16
    capacity: Capacity


class DefaultRestored(Record, frozen=True, tag=27):
    """A consent from before protocol version 4 no longer replaces the default policy for good."""

    consent_id: Bytes16
    pid: Bytes16


class RestrictionDetail(Record, frozen=True, tag=1):
    """The state value that says what a restriction denies."""

    terms: Restrict
    """As it was sent, but with each record named by its first version."""
    groups: tuple[Handle, ...] = ()
    """The personal groups of the people whom it names."""


class PermissionDetail(Record, frozen=True, tag=2):
    """The state value that marks a consent as a pure permission."""

    sets_aside: tuple[Bytes16, ...] = ()


class DefaultKept(Record, frozen=True, tag=3):
    """The state value that marks a `ConsentGrant` for all readers as one that does not replace the default for good."""


ConsentDetail: TypeAlias = RestrictionDetail | PermissionDetail | DefaultKept
_DETAIL: Shape[ConsentDetail] = Shape(ConsentDetail)


def is_in_effect(state: Values) -> bool:
    """Return whether the chain decides by the rule of protocol version 4."""
    return state.get(state_keys.CONSENT_RULE) is not None


def decode_detail(data: bytes) -> ConsentDetail:
    """Decode the state value under `state_keys.consent_detail`. Raises InvalidInput."""
    detail: ConsentDetail = decode_cached(_DETAIL, data, limits.STATE_VALUE_BYTES_MAX)
    return detail


def encoded_details(pid: bytes, state: StateView) -> list[tuple[Bytes16, bytes]]:
    """Return the id and the encoded detail of each of a patient's consents that has one."""
    return [(Bytes16(key[-16:]), data) for key, data in state.scan(state_keys.consent_details(pid))]


def details_of(pid: bytes, state: StateView) -> dict[bytes, ConsentDetail]:
    """Return the details of a patient's consents, by consent id."""
    return {consent_id: decode_detail(data) for consent_id, data in encoded_details(pid, state)}


def details_for(pid: bytes, ids: Iterable[bytes], state: Values) -> dict[bytes, ConsentDetail]:
    """Return the details of some of a patient's consents, by consent id."""
    found = ((one, state.get(state_keys.consent_detail(pid, one))) for one in ids)
    return {one: decode_detail(data) for one, data in found if data is not None}


def only_denies(consent: Consent) -> bool:
    """Return whether a consent permits nothing, which is true of restrictions, blocks and objections."""
    return consent.terms.base == "deny" and not consent.terms.exceptions
