"""The messages with which a gateway has its custodian service enrol patients, and learns what decides about them."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.contracts import ActorOpening
from p2pledger.health.deployed.catalogue import Outage
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16, Height

ENTRIES_MAX = 2_048
"""The most patients in one request."""
IDENTIFIERS_MAX = 64
"""The most identifiers that are taken from one Patient resource or admission."""
LINKS_MAX = 32
"""The most records that one Patient resource can be linked with."""
WAIT_MS_MAX = 8_000
"""The longest that a reply waits for the chain. A gateway waits 10 s for the reply."""
_Text = Annotated[str, Meta(max_length=512)]
NAME_MAX = 200
_Ids = Annotated[tuple[_Text, ...], Meta(max_length=LINKS_MAX)]


class PatientEntry(Record, frozen=True):
    """What enrolment needs to know of one Patient resource."""

    id: _Text
    identifiers: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=IDENTIFIERS_MAX)] = ()
    """Pairs of system and value."""
    replaces: _Ids = ()
    """The ids in its links of type `replaces`."""
    replaced_by: _Ids = ()
    """The ids in its links of type `replaced-by`."""


class DetailedEntry(PatientEntry, frozen=True):
    """A `PatientEntry`, with what shows that two records may be one person."""

    old: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=IDENTIFIERS_MAX)] = ()
    """The identifiers that are no longer in use."""
    linked: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=LINKS_MAX)] = ()
    """The identifiers by which its merge links name their Patients."""
    name: Annotated[str, Meta(max_length=NAME_MAX)] = ""
    born: Annotated[str, Meta(max_length=10)] = ""


def detailed_entry(entry: PatientEntry) -> DetailedEntry:
    """Return an entry in its longer form."""
    if isinstance(entry, DetailedEntry):
        return entry
    return DetailedEntry(entry.id, entry.identifiers, entry.replaces, entry.replaced_by)


def plain_entry(entry: PatientEntry) -> PatientEntry:
    """Return an entry in the form that every release knows."""
    return PatientEntry(entry.id, entry.identifiers, entry.replaces, entry.replaced_by)


class EnrolPatients(Record, frozen=True, tag=90):
    """Enrol the patients that are new, and follow changes to the others' identifiers and links. Reply: PatientsReply.

    The request is idempotent. The reply comes once everything is durable, even if the chain is unavailable.
    """

    system: _Text
    """The identifier system of the FHIR server's ids."""
    entries: Annotated[tuple[PatientEntry, ...], Meta(max_length=ENTRIES_MAX)]
    wait_ms: Annotated[int, Meta(ge=0, le=WAIT_MS_MAX)]
    """How long to wait for the chain. What it has not confirmed by then is sent later."""


class EnrolWithDetails(Record, frozen=True, tag=240):
    """Like `EnrolPatients`. Release 0.3.0 and earlier refuse this request with E_FORMAT."""

    system: _Text
    entries: Annotated[tuple[DetailedEntry, ...], Meta(max_length=ENTRIES_MAX)]
    wait_ms: Annotated[int, Meta(ge=0, le=WAIT_MS_MAX)]


class EnrolForRead(Record, frozen=True, tag=370):
    """Like `EnrolWithDetails`, before the first entry's chart is read. Reply: ReadEnrolment.

    If that patient is already enrolled, the reply comes even while the database accepts no writes. Release 0.4.0 and
    earlier refuse this request with E_FORMAT.
    """

    system: _Text
    entries: Annotated[tuple[DetailedEntry, ...], Meta(max_length=ENTRIES_MAX)]
    wait_ms: Annotated[int, Meta(ge=0, le=WAIT_MS_MAX)]


class EnrolInEmergency(Record, frozen=True, tag=210):
    """Find the identity under which to log that the glass is broken for a patient. Reply: PatientsReply.

    While enrolment is held after a restore, an unknown patient gets a provisional identity, which must be used for
    nothing else. Release 0.3.0 and earlier hold no enrolment, and refuse this request with E_FORMAT.
    """

    system: _Text
    entry: PatientEntry
    wait_ms: Annotated[int, Meta(ge=0, le=WAIT_MS_MAX)]


class ListWaitingPatients(Record, frozen=True, tag=91):
    """Ask which of these patients are enrolled at the organisation, but not on the chain yet. Reply: WaitingReply."""

    pids: Annotated[tuple[Bytes16, ...], Meta(max_length=ENTRIES_MAX)]


class ListHolders(Record, frozen=True, tag=481):
    """Ask which patients have an identifier. Reply: HoldersReply.

    Release 0.4.0 and earlier refuse this request with E_FORMAT.
    """

    system: _Text
    """Empty for any system."""
    value: _Text
    id_system: _Text
    """The identifier system of the gateway's FHIR ids."""


class DescribePatient(Record, frozen=True, tag=94):
    """Fetch what `DescribeChart` does, and also the paper consents and merged identities. Reply: PatientReply."""

    pid: Bytes16


class DescribePatientOf(Record, frozen=True, tag=95):
    """Like `DescribePatient`, but find the patient by identifier. An unknown one causes the node the same work."""

    system: _Text
    value: _Text


class EnrolledPatient(Record, frozen=True):
    """The result for one `PatientEntry`."""

    pid: Bytes16 | None
    """None if the identifier table gives this id to a patient of another organisation, or enrolment is held."""
    is_new: bool = False
    is_waiting: bool = False
    """Whether the chain has yet to confirm the enrolment."""
    merged: tuple[str, ...] = ()
    """The FHIR ids of the patient's other records. For the first entry, they are checked against the chain."""
    problem: str = ""
    """What somebody should look into. It contains no personal data."""


class PatientsReply(Record, frozen=True, tag=92):
    """The results of `EnrolPatients`, in the order of its entries."""

    patients: tuple[EnrolledPatient, ...]


class UnrecordedChange(Record, frozen=True):
    """What a gateway must apply itself, because the database could not store a change to Patient resources."""

    inherited: tuple[tuple[Bytes16, Bytes16], ...]
    """Pairs of an identity, and another whose restrictions hold for it."""
    lacks_charts: bool
    """Whether `EnrolledPatient.merged` leaves out a duplicate that could not be enrolled."""


class ReadEnrolment(Record, frozen=True, tag=370):
    """The result of `EnrolForRead` for its first entry, if it had any."""

    patient: EnrolledPatient | None
    unrecorded: UnrecordedChange | None = None
    """None if everything is durable. Otherwise the gateway has to repeat the request later."""
    unnamed: tuple[tuple[str, str], ...] = ()
    """The record numbers of her merged identities that have no FHIR id yet. The gateway looks for their Patients."""
    is_incomplete: bool = False
    """Whether a restore has lost the name of one of her merged identities, or without an entry, of any patient."""


class WaitingReply(Record, frozen=True, tag=93):
    """The patients whose enrolment the chain has yet to confirm."""

    pids: tuple[Bytes16, ...]


class HoldersReply(Record, frozen=True, tag=481):
    """The patients who have an identifier. Merged identities count as one patient."""

    patients: tuple[tuple[str, ...], ...]
    """Each patient's ids, if she has any. That of the identity with the identifier comes first."""
    unnamed: tuple[tuple[str, str], ...] = ()
    """If there is one patient and she has no id yet: her other record numbers, by which to look for her Patient."""


class IdentityConsents(Record, frozen=True):
    """The consents of one identity."""

    pid: Bytes16
    consents: tuple[bytes, ...]
    """The encoded state values."""
    paper: tuple[Bytes16, ...]
    """The ids of those that the hospital recorded."""
    conditional: tuple[Bytes16, ...] = ()
    """The ids of those that have a condition."""
    outage_rule: Outage | None = None
    """How the strictest consortium-wide policy treats an outage. None if there are no such policies."""


class PatientReply(Record, frozen=True, tag=96):
    """Everything that decides about a patient's records."""

    own: IdentityConsents | None
    """None if this is not one of the organisation's patients."""
    cards: tuple[str, ...] = ()
    merged: tuple[tuple[Height, IdentityConsents], ...] = ()
    """The consents of each merged identity, with the height of the merge."""
    paper_only_for: Bytes16 | None = None
    """The custodian, if paper consents open records only to its staff."""
    is_waiting: bool = False
    """Whether the chain has yet to confirm the patient's enrolment."""


class DescribeConsents(Record, frozen=True, tag=202):
    """Like its question, but with what protocol version 4 adds. Reply: ConsentsDescription.

    Release 0.3.0 and earlier refuse it with E_FORMAT. The question alone gets restrictions in the form that those
    releases enforce.
    """

    question: DescribePatient | DescribePatientOf


class ConsentsDescription(Record, frozen=True, tag=203):
    """The reply to DescribeConsents."""

    patient: PatientReply
    details: tuple[tuple[Bytes16, bytes], ...] = ()
    """The id and the state value of each `ConsentDetail`."""
    enforces_restrictions: bool = False
    is_deceased: bool = False
    merged_names: tuple[ActorOpening, ...] = ()
    """The names on the consent cards of merged identities, which tell whom those have excluded."""


EnrolmentRequest: TypeAlias = (
    EnrolPatients
    | EnrolWithDetails
    | EnrolForRead
    | EnrolInEmergency
    | ListWaitingPatients
    | ListHolders
    | DescribePatient
    | DescribePatientOf
    | DescribeConsents
)
EnrolmentReply: TypeAlias = (
    PatientsReply | ReadEnrolment | WaitingReply | HoldersReply | PatientReply | ConsentsDescription
)
