"""The messages for what a gateway's judge needs beside the chain's state. Services of 0.4.0 refuse them.

The service answers them without a node, except about a proxy who is another member's patient.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.contracts import ActorOpening
from p2pledger.health.identity.credentials import Group
from p2pledger.health.identity.directory import Identity
from p2pledger.health.vocabulary import Role
from p2pledger.health.wire.copy_api import FeedPass
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Millis
from p2pledger.records.wire.enrolment_wire import ENTRIES_MAX, DescribePatient, DescribePatientOf, DetailedEntry


class DescribeCopy(Record, frozen=True, tag=360):
    """Ask how far the service's copy of the state has got, and for a pass to the nodes' feed. Reply: CopyReply."""


class GetChartNames(Record, frozen=True, tag=361):
    """Ask what only the custodian knows about a patient's consents. Reply: ChartNames."""

    patient: DescribePatient | DescribePatientOf


class GetListedReader(Record, frozen=True, tag=362):
    """Ask what the staff list gives a person. Reply: ListedReader. Fails with E_ROLE if it gives nothing."""

    subject: str


class FindProxy(Record, frozen=True, tag=363):
    """Ask who has this key, if it may read for one of the custodian's patients as a proxy. Reply: ProxyFound."""

    pid: Bytes16
    account: AccountKey


class ServerPatients(Record, frozen=True):
    """Some Patient resources of one FHIR server."""

    system: str
    """The identifier system of the server's ids."""
    entries: Annotated[tuple[DetailedEntry, ...], Meta(max_length=ENTRIES_MAX)]


class PreviewLinks(Record, frozen=True, tag=364):
    """Ask whose restrictions would hold for a patient if these Patients were enrolled. Reply: LinksPreview."""

    pid: Bytes16
    found: ServerPatients


class CopyStatus(Record, frozen=True):
    """How recent a copy of the state is."""

    changed: U64 = 0
    """The last height at which a row may have changed."""
    age_ms: U64 | None = None
    """The time since a node confirmed that, or None if the copy cannot be used."""


class CopyReply(Record, frozen=True, tag=360):
    """The status of the service's copy, and the gateway's pass."""

    status: CopyStatus
    feed_pass: FeedPass


class ChartNames(Record, frozen=True, tag=361):
    """The names that go with a patient's consents. They permit nothing by themselves."""

    pid: Bytes16 | None
    """None if the custodian has no patient with this identifier."""
    cards: tuple[str, ...]
    unconfirmed: tuple[Bytes16, ...]
    """The identities whose restrictions hold for this one, even if the chain has not merged them."""
    merged_names: tuple[ActorOpening, ...]
    """The names on the consent cards of her other identities."""
    is_waiting: bool
    """Whether the chain may have yet to confirm her enrolment."""
    status: CopyStatus
    ever_merged: tuple[Bytes16, ...] = ()
    """The identities that are or once were merged with this one. Its records may belong to what those hide."""


class ListedReader(Record, frozen=True, tag=362):
    """What the staff list gives a person, and what the hospital has yet to send to the chain for that."""

    role: Role
    groups: tuple[Group, ...]
    until_ms: Millis | None
    is_pending: bool
    """Whether the person has yet to be registered, resumed, or given this role and these groups."""
    earlier_role: Role | None = None
    """The role that this one replaces."""
    is_returning: bool = False
    """Whether the person is suspended only because they had left the list."""
    did: Bytes16 | None = None
    """The identity with which the person last signed in."""


class ProxyFound(Record, frozen=True, tag=363):
    """The proxy, who may be enrolled at any member."""

    identity: Identity | None
    """None if the key is not such a proxy's, or is frozen as stolen."""


class LinksPreview(Record, frozen=True, tag=364):
    """What `ChartNames.unconfirmed` would be. Nothing has been stored."""

    unconfirmed: tuple[Bytes16, ...]


JudgeRequest: TypeAlias = DescribeCopy | GetChartNames | GetListedReader | FindProxy | PreviewLinks
JudgeAnswer: TypeAlias = CopyReply | ChartNames | ListedReader | ProxyFound | LinksPreview
