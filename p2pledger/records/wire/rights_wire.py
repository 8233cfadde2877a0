"""Requests with which a patient or her proxy adds a note to her chart, or asks for a record to be corrected.

Vaults of 0.3.0 and earlier refuse them. Their contents are medical, and a portal server relays them, so they are
encrypted: requests to the custodian's box key, and replies to the caller's. Each needs the current key of the patient
or of her proxy, who must have the power to read, and for a note also the power to consent.
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16
from p2pledger.records.wire.privacy_wire import Message

SEALED_BYTES_MAX = 24 * 1024
"""Room for the longest texts, with four bytes for each character."""
CORRECTIONS_AT_ONCE = 20
DELETION_MARK = b"deletion"
"""Begins the id of a request to delete a record on the hospital's FHIR server, which the chain's erasures cannot name.

The request's text says the same, so that release 0.4.0 stores it and shows it to the privacy officer.
"""

CorrectionVerdict: TypeAlias = Literal["corrected", "annotated", "refused"]
"""`annotated`: the record stays as it is, and the patient's objection was added to the chart."""
_Sealed = Annotated[bytes, Meta(max_length=SEALED_BYTES_MAX)]
_Name = Annotated[str, Meta(max_length=300)]


class PatientNote(Record, frozen=True, tag=285):
    """What a patient wants the readers of her chart to know."""

    pid: Bytes16
    id: Bytes16
    """Random. A note that is sent again with the same id becomes a new version of the first."""
    text: Message
    is_sensitive: bool
    language: str
    proxy: Bytes16 | None = None
    """Who writes it for her, if anybody."""


class DisputedRecord(Record, frozen=True):
    """The record that a patient wants to have corrected, in her browser's words."""

    title: _Name
    name: _Name
    """`Type/id`, or the media type of a file."""
    stored: RecordRef | None
    """Its place in the vault. None for a record on the hospital's FHIR server."""


class CorrectionRequest(Record, frozen=True, tag=286):
    """What a patient finds wrong in a record."""

    pid: Bytes16
    id: Bytes16
    """Random, so that sending the request again changes nothing."""
    record: DisputedRecord
    text: Message
    proxy: Bytes16 | None = None
    """Who asks for her, if anybody."""

    @property
    def is_deletion(self) -> bool:
        """Whether she wants the record deleted. The verdict `corrected` then says that it was."""
        return self.id.startswith(DELETION_MARK)


class CorrectionAnswer(Record, frozen=True):
    """A privacy officer's answer to a request for a correction."""

    verdict: CorrectionVerdict
    text: Message
    officer: str
    time_ms: U64


class Correction(Record, frozen=True):
    """A request for a correction as the custodian stores it."""

    request: CorrectionRequest
    time_ms: U64
    answer: CorrectionAnswer | None = None


class AddNote(Record, frozen=True, tag=285):
    """Store a note as a record in a patient's chart. Reply: Done, or Failed(E_QUOTA) if it has too many."""

    sealed: _Sealed
    """A PatientNote."""


class RequestCorrection(Record, frozen=True, tag=286):
    """Send a request to the privacy officers. Reply: Done, or Failed(E_QUOTA) if too many are waiting."""

    sealed: _Sealed
    """A CorrectionRequest."""


class ListCorrections(Record, frozen=True, tag=287):
    """List a patient's requests for corrections with their answers, oldest first. Reply: CorrectionsReply.

    The patient also gets those of her proxies. A proxy gets only their own.
    """

    pid: Bytes16
    start: U64
    """How many to skip."""


class CorrectionsReply(Record, frozen=True, tag=287):
    """Some of a patient's requests for corrections."""

    sealed: bytes
    """A list of Correction."""
    total: U64


RightsRequest: TypeAlias = AddNote | RequestCorrection | ListCorrections
