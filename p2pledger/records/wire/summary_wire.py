"""The messages with which the portal reads a chart in pages. Vault services up to release 0.2.0 refuse them."""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32

WINDOW_RECORDS_MAX = 1_024
"""The most records in one window. A browser decrypts a few dozen records per second."""
WINDOWS_MAX = 16
NAMES_MAX = 32
"""The most classes, and the most types, in one window."""

Coverage: TypeAlias = Literal["full", "limited", "none"]
"""How much of a class of records a reader's permissions cover.

Only with `full` does an empty list mean that nothing is recorded. `limited` covers ordinary records, but perhaps not
sensitive or excluded ones. With `none`, the reader may see at most particular records or periods.
"""
_Names: TypeAlias = Annotated[tuple[Annotated[str, Meta(max_length=64)], ...], Meta(max_length=NAMES_MAX)]


class RecordWindow(Record, frozen=True):
    """A range of the records of some classes, counted from the newest one that the reader may see."""

    classes: _Names
    types: _Names
    """The FHIR resource types to include. Empty means all types of these classes."""
    skip: U64
    count: Annotated[int, Meta(ge=1, le=WINDOW_RECORDS_MAX)]
    resource_id: Annotated[str, Meta(max_length=512)] | None = None
    """If set, the window has only the record with this FHIR id."""
    is_essential: bool = False
    """Whether to fill the window even if an emergency then needs a further access, with its own review."""


Windows: TypeAlias = Annotated[tuple[RecordWindow, ...], Meta(max_length=WINDOWS_MAX)]


class ListPage(Record, frozen=True, tag=170):
    """List the records in these windows that the calling reader would be allowed now. Reply: PageReply."""

    organisation: Bytes16
    """The reader's organisation."""
    pid: Bytes16
    purpose: Purpose
    windows: Windows


ALERT, LATEST = "alert", "latest"
"""The two names that a window of `ListSummaryPage` can have in place of classes. An older vault finds no such records.

`alert` selects alerts, advance directives, implants and records of pregnancy, and `latest` the latest values of each
test, however old they are.
"""


class ListSummaryPage(ListPage, frozen=True, tag=250):
    """Like `ListPage`, but with the windows `ALERT` and `LATEST`. Reply: SummaryPageReply.

    Release 0.3.0 refuses the request with E_FORMAT.
    """

    may_defer: bool = False
    """Whether these two windows may come back short, with `has_more`, if filling them would keep the others waiting."""


class RecordOrigin(Record, frozen=True):
    """What a reader needs in order to resolve a record's references, and references to it."""

    ref: RecordRef
    server: str
    """The FHIR server that the record came from, as in `fhir.identity.source_of`. Empty if that is unknown."""
    name: str | None
    """Its FHIR id, or the substitute under which the vault knows it."""
    links: tuple[tuple[str, str], ...]
    """For each `urn:` reference that only its Bundle could resolve: the reference, and its target's `Type/name`."""


class ListPriorities(Record, frozen=True, tag=251):
    """Ask which of a patient's own records to load first. Reply: PrioritiesReply. Release 0.3.0 refuses the request."""

    pid: Bytes16


class PrioritiesReply(Record, frozen=True, tag=251):
    """The records of the windows `ALERT` and `LATEST`."""

    alerts: tuple[RecordRef, ...]
    latest: tuple[RecordRef, ...]


CANDIDATES_MAX = 16
"""The most colleagues in one `FindCosigners`. Policies see only their roles, so one for each role is enough."""


class FindCosigners(Record, frozen=True, tag=223):
    """Ask whether policies close records to the calling reader, and whose signature would help. Reply: CosignersReply.

    The reply depends on no record of the patient. Release 0.3.0 refuses the request with E_FORMAT.
    """

    organisation: Bytes16
    """The reader's organisation."""
    pid: Bytes16
    purpose: Purpose
    candidates: Annotated[tuple[AccountKey, ...], Meta(max_length=CANDIDATES_MAX)]


class CosignersReply(Record, frozen=True, tag=223):
    """What policies close to a reader alone, although the patient's consents allow it."""

    closed: Literal["nothing", "sensitive", "ordinary"]
    """`sensitive`: only sensitive records. `ordinary`: others too. If a candidate helps, this is what they open."""
    helpful: tuple[AccountKey, ...] = ()
    """The candidates whose signature would open some of those records."""


class IdentifyPatient(Record, frozen=True, tag=171):
    """Find the organisation's patient who has this key, and may use it now. Reply: PatientKeyReply.

    Fails with E_ROLE, E_SUSPENDED, E_DECEASED or E_FROZEN.
    """

    account: AccountKey


class PatientKeyReply(Record, frozen=True, tag=171):
    """A patient's id, and the key to which records for that patient are encrypted."""

    pid: Bytes16
    box: Bytes32
