"""The messages with which a staff server finds a patient's chart at a custodian, and gets her emergency note.

Vault services up to release 0.3.0 refuse them with E_FORMAT.
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.purposes import Purpose
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.records.wire.summary_wire import Coverage

IDENTIFIERS_MAX = 8
TEXT_MAX = 512
_Text: TypeAlias = Annotated[str, Meta(max_length=TEXT_MAX)]


class SharedIdentity(Record, frozen=True):
    """What two hospitals compare to find out that they treat the same person."""

    identifiers: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=IDENTIFIERS_MAX)] = ()
    """Pairs of system and value, in the systems of the setting `vault.identifiers`."""
    birth_date: _Text = ""
    """Empty if it is unknown."""


class FindChart(Record, frozen=True, tag=255):
    """Find a patient's chart, if it is open to the calling reader. For gateways and partners. Reply: ChartFound."""

    organisation: Bytes16
    """The reader's organisation."""
    purpose: Purpose
    pid: Bytes16 | None
    """The patient's id at this custodian. If it is None, the custodian goes by `identity`. Otherwise it compares only
    the birth date, which release 0.4.0 ignores."""
    identity: SharedIdentity


class ChartFound(Record, frozen=True, tag=255):
    """Where a custodian keeps a patient's records. Only with the outcome `found` are the other fields set."""

    outcome: Literal["found", "none", "doubtful", "unsupported"]
    """`none`: the patient is unknown, or her chart is closed to the reader. `doubtful`: an open chart matches, but its
    birth date differs or another patient matches too. `unsupported`: the custodian shares none of these systems."""
    pid: Bytes16 | None = None
    is_in_vault: bool = False
    """Whether the vault has records or an emergency note of hers."""
    is_on_server: bool = False
    """Whether the custodian's gateway has enrolled her from its FHIR server."""
    coverage: tuple[tuple[_Text, Coverage], ...] = ()
    """The reader's coverage of each class of records."""
    identity: SharedIdentity = SharedIdentity()
    """Empty unless the reader may see her personal details."""


class ConfirmChart(Record, frozen=True, tag=383):
    """Like `FindChart` with a pid, but release 0.4.0 refuses it instead of ignoring the birth date.

    The outcome is `unsupported` if the custodian does not know her birth date.
    """

    question: FindChart


class GetBirthDate(Record, frozen=True, tag=384):
    """Get a patient's birth date, to have it compared elsewhere. For the own gateways. Reply: BirthDate.

    Release 0.4.0 refuses it.
    """

    pid: Bytes16


class BirthDate(Record, frozen=True, tag=384):
    """A patient's birth date, which is empty if it is unknown."""

    date: _Text


class GetIdentity(Record, frozen=True, tag=395):
    """Get what another member needs to find a patient. For the own gateways. Reply: IdentityReply.

    Release 0.4.0 refuses it.
    """

    pid: Bytes16
    systems: tuple[_Text, ...]
    """The identifier systems that the gateway shares with that member."""
    on_server: tuple[tuple[_Text, _Text], ...] | None = None
    """Her identifiers in those systems, if the gateway has just read her Patient resource from its FHIR server."""
    is_alone: bool = False
    """Whether to leave out the identifiers of the identities that are merged with her."""


class IdentityReply(Record, frozen=True, tag=395):
    """The identifiers by which a patient, or one who is merged with her, is found. Also her birth date."""

    identity: SharedIdentity
    merged: tuple[Bytes16, ...] = ()
    """The other identities whose identifiers it includes."""


class GetRegistration(Record, frozen=True, tag=396):
    """Get the details with which a patient was admitted. For the own gateways. Reply: RegistrationReply.

    Release 0.4.0 refuses it.
    """

    pid: Bytes16


class RegistrationReply(Record, frozen=True, tag=396):
    """A patient's numbers, name and birth date."""

    patient: bytes
    """A Patient resource in JSON, without an id. Empty if her chart may have a Patient record, or nothing is known."""


class KeepEmergencyNote(Record, frozen=True, tag=256):
    """Store the calling patient's emergency note in place of her earlier one. Reply: Done, once it is durable."""

    pid: Bytes16
    capsule: bytes
    """An `EmergencyCapsule` (`records/emergency.py`)."""


class ReadEmergencyNote(Record, frozen=True, tag=257):
    """Fetch the emergency note of the patient for whom the calling reader has broken the glass.

    For gateways and partners. Reply: EmergencyNote. Fails with E_ROLE unless the chain allows this access.
    """

    access_id: Bytes16


class EmergencyNote(Record, frozen=True, tag=257):
    """A patient's emergency note, and when she wrote it. The content is empty if she has left none."""

    content: bytes = b""
    made_ms: Millis = Millis(0)


class ListEmergencyNotes(Record, frozen=True, tag=491):
    """Find the emergency notes of a patient and of her duplicates. For the own gateways. Reply: EmergencyNotesReply.

    Release 0.4.0 refuses it.
    """

    pid: Bytes16


class EmergencyNotesReply(Record, frozen=True, tag=491):
    """The identities that have a note, starting with that of the newest note."""

    pids: tuple[Bytes16, ...]
    made_ms: tuple[Millis, ...] = ()
    """When each of these notes was written."""
    restored_ms: Millis = Millis(0)
    """A note from before this time may have been replaced by one that a restore has lost. 0 once that is accepted."""


class FindMerged(Record, frozen=True, tag=492):
    """Find which of some patients have a duplicate. For the own gateways. Reply: MergedReply.

    Release 0.4.0 refuses it.
    """

    system: _Text
    values: tuple[_Text, ...]


class MergedReply(Record, frozen=True, tag=492):
    """The identifiers of those patients who are merged with another identity."""

    values: tuple[_Text, ...]


DiscoveryRequest: TypeAlias = (
    FindChart
    | ConfirmChart
    | GetBirthDate
    | GetIdentity
    | GetRegistration
    | KeepEmergencyNote
    | ReadEmergencyNote
    | ListEmergencyNotes
    | FindMerged
)
DiscoveryReply: TypeAlias = (
    ChartFound | BirthDate | IdentityReply | RegistrationReply | EmergencyNote | EmergencyNotesReply | MergedReply
)
