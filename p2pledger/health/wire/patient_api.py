"""Client protocol: get the consents of a patient's merged identities, and the patients of a proxy. See `api`."""

from typing import Annotated

from msgspec import Meta

from p2pledger.health.deployed.catalogue import Outage
from p2pledger.health.vocabulary import Power, ProxyKind
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16, Millis

APPOINTMENTS_MAX = 256
"""How many of a proxy's appointments, including ended ones, a node examines for one reply."""


class GetMergedConsents(Record, frozen=True, tag=86):
    """Get the latest state that decides about a patient, without a proof. Members only. Reply: MergedConsentsReply.

    An unknown patient gets a reply too. Nodes of release 0.2.0 and earlier end the session when they receive it. From
    protocol version 4 on, the reply has restrictions in a form that release 0.3.0 enforces (`consent/older_form.py`).
    """

    id: U64
    pid: Bytes16
    unconfirmed: Annotated[tuple[Bytes16, ...], Meta(max_length=limits.MERGED_PATIENTS_MAX)] = ()
    """Identities to include even if the chain has not merged them with this one."""


class IdentityState(Record, frozen=True):
    """The canonical state values of one identity."""

    pid: Bytes16
    status: bytes | None
    consents: tuple[bytes, ...]
    conditions: bytes | None = None


class MergedConsentsReply(Record, frozen=True, tag=87):
    """The state of a patient's identities, all at the same height."""

    id: U64
    identities: tuple[IdentityState, ...]
    """The requested identity first, then the others."""
    paper_policy: bytes | None
    """The state value of the consortium's policy on paper consents."""
    custodian: Bytes16 | None
    """The organisation that keeps the records of these identities, or None if the chain has none of them."""
    outage_rule: Outage | None = None
    """How the strictest consortium-wide policy treats an outage. None if there are no such policies."""


class GetConsentState(Record, frozen=True, tag=150):
    """Like `GetMergedConsents`, with what protocol version 4 adds. Reply: ConsentStateReply.

    Patients and their proxies may ask too. Nodes of release 0.3.0 and earlier end the session when they receive it.
    """

    id: U64
    pid: Bytes16
    unconfirmed: Annotated[tuple[Bytes16, ...], Meta(max_length=limits.MERGED_PATIENTS_MAX)] = ()
    """For members only."""


class ConsentStateReply(Record, frozen=True, tag=151):
    """Everything that decides about a patient, all at the same height."""

    id: U64
    consents: MergedConsentsReply
    details: tuple[tuple[Bytes16, bytes], ...]
    """The id and the state value of each `ConsentDetail` of these identities."""
    enforces_restrictions: bool
    is_deceased: bool
    withheld: U64 = 0
    """How many merged identities were left out, because this key may not see them."""
    is_limited: bool = False
    """Whether this key is a limited proxy's, and so sees only the consents of limited proxies."""


class GetAppointments(Record, frozen=True, tag=152):
    """List the patients for whom the caller is a proxy now, without a proof. Reply: AppointmentsReply.

    Nodes of release 0.3.0 and earlier end the session when they receive it.
    """

    id: U64
    start: Bytes16 | None
    """The `rest` of the reply before, or None for the first page."""


class Appointment(Record, frozen=True):
    """What a proxy may do for one patient."""

    pid: Bytes16
    custodian: Bytes16
    kind: ProxyKind
    powers: tuple[Power, ...]
    valid_to_ms: Millis
    is_limited: bool
    """Whether the powers leave out sensitive records."""


class AppointmentsReply(Record, frozen=True, tag=153):
    """One page of a proxy's appointments. A duplicate record that the caller has claimed is not among them."""

    id: U64
    appointments: tuple[Appointment, ...]
    rest: Bytes16 | None
    """Where the next page starts, or None after the last."""
