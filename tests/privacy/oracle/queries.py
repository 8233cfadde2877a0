"""The requests of a case. Each stands for a whole conversation, such as a search with all its pages."""

from dataclasses import dataclass
from typing import Literal, TypeAlias

from tests.privacy.oracle.calls import Call
from tests.privacy.oracle.records import Link, Record

Parameters: TypeAlias = tuple[tuple[str, str], ...]
INCLUDES = {
    ("DiagnosticReport", "result"): "result",
    ("DiagnosticReport", "encounter"): "encounter",
    ("Observation", "hasMember"): "has-member",
    ("Observation", "derivedFrom"): "derived-from",
    ("Observation", "encounter"): "encounter",
    ("Observation", "basedOn"): "based-on",
    ("Observation", "specimen"): "specimen",
    ("Observation", "device"): "device",
    ("Composition", "encounter"): "encounter",
    ("Observation", "author"): "performer",
    ("Condition", "encounter"): "encounter",
    ("DocumentReference", "encounter"): "encounter",
    ("Encounter", "partOf"): "part-of",
    ("MedicationRequest", "medicationReference"): "medication",
    ("MedicationRequest", "encounter"): "encounter",
    ("Procedure", "reasonReference"): "reason-reference",
    ("Procedure", "location"): "location",
    ("Provenance", "target"): "target",
}
"""The search parameter of each reference that `_include` and `_revinclude` are asked to follow."""
PATIENT_FILTERS = ("patient", "subject", "patient:Patient", "subject:Patient", "actor")
"""The ways in which a list can name its patients, each as `ID` or `Patient/ID`."""


@dataclass(frozen=True, slots=True)
class Join:
    """A chain to a record that the results refer to, or `_has` of a record that refers to them."""

    source: str
    element: str
    """The type that has the reference, and its element."""
    other: str
    """The type of the record that is not the result."""
    is_reverse: bool
    filters: Parameters
    """What that record must match."""


@dataclass(frozen=True, slots=True)
class Search:
    type: str
    patient: str | None
    filters: Parameters = ()
    """Of `_id`, `identifier`, `encounter`, `target`, `code`, `category`, `date` (`geYEAR`), patients and names."""
    include: str | None = None
    """The element whose targets are included, or `*`."""
    revinclude: tuple[str, str] | None = None
    """The type and the element of the referring records that are included. The element may be `*`."""
    shape: Parameters = ()
    """`_count`, `_offset`, `_sort`, `_elements` and `_summary`."""
    names_patient_by: Literal["id", "identifier", "token"] = "id"
    method: str = "GET"
    all_pages: bool = True
    join: Join | None = None
    iterates: bool = False
    """Whether `include` applies to the included records too."""
    latest: int | None = None
    """If given, this is `$lastn` with that `max`."""
    on_list: Record | None = None
    """The List that `_list` names, whose members are the patients to find."""


@dataclass(frozen=True, slots=True)
class Everything:
    patient: str
    types: tuple[str, ...] = ()
    shape: Parameters = ()
    all_pages: bool = True
    method: str = "GET"


@dataclass(frozen=True, slots=True)
class Around:
    """The records around an Encounter, or those of a Composition's document."""

    name: str
    what: Literal["$everything", "$document"]
    method: str = "GET"


@dataclass(frozen=True, slots=True)
class Docref:
    patient: str
    method: str = "GET"


@dataclass(frozen=True, slots=True)
class NextPage:
    """The rest of a search that stopped after its first page, perhaps asked by somebody else or after a change."""

    of: Search | Everything


@dataclass(frozen=True, slots=True)
class Read:
    name: str
    version: int | None = None
    shape: Parameters = ()
    is_conditional: bool = False
    """Whether `If-None-Match` names the current version."""
    wants_content: bool = False
    """Whether a Binary is asked for in its own format."""
    meta_by: str | None = None
    """If given, only `$meta` is asked for, by this method."""


@dataclass(frozen=True, slots=True)
class History:
    name: str
    shape: Parameters = ()


@dataclass(frozen=True, slots=True)
class Summary:
    patient: str


@dataclass(frozen=True, slots=True)
class Pix:
    patient: str


@dataclass(frozen=True, slots=True)
class Export:
    level: Literal["patient", "listed", "group", "patients", "system"]
    patients: tuple[str, ...] = ()
    group: str | None = None
    types: tuple[str, ...] = ()
    method: str = "GET"
    downloads: bool = True
    deletes: bool = False


@dataclass(frozen=True, slots=True)
class Download:
    """The files of an earlier export, perhaps asked for by somebody else or after a change."""

    of: Export


@dataclass(frozen=True, slots=True)
class Create:
    record: Record
    unless: str | None = None
    """The record whose number `If-None-Exist` names."""
    prefer: str | None = None
    in_transaction: bool = False
    is_by_put: bool = False
    """Whether it is a conditional update, by the record's own new number."""
    refers_by_search: bool = False
    """Whether it names its target in a conditional reference."""
    file: Record | None = None
    """The Binary that is submitted in the same transaction."""
    sent_id: str | None = None
    """The id of another record, which the body has and the server must not get."""


@dataclass(frozen=True, slots=True)
class Update:
    """Store the next version of a record, or delete the record."""

    record: Record
    prefer: str | None = None
    in_transaction: bool = False
    how: Literal["put", "put without version", "put by etag", "json patch", "fhirpath patch", "delete"] = "put"
    """A plain put names the version in `If-Match` and in the body, and one by ETag only in the header."""
    flaw: Literal["no label", "old version", "other patient"] | None = None
    """A feed sends no labels, which must then be kept. The other flaws must be refused."""
    is_conditional: bool = False
    """Whether it names the record by its number, and not by its id."""
    new_links: tuple[Link, ...] = ()
    """References that no earlier version has. Only a put adds them, or a label."""
    new_label: str | None = None
    sent: Record | None = None
    """What a put or JSON patch makes of the record instead. Whatever protected the record must still hold."""


@dataclass(frozen=True, slots=True)
class Transaction:
    """Several writes, of which all or none are stored. Each is judged as if it had got this answer alone."""

    writes: tuple[Create | Update, ...]


Mishap = Literal[
    "refuses",
    "fails",
    "fails after storing",
    "sends a sign-in page",
    "refuses the last entry",
    "only queues",
    "reports an error with 200",
]


@dataclass(frozen=True, slots=True)
class Message:
    """A write that is judged by what is stored. That is then undone, so the state stays the same.

    A vault cannot undo a create, so nothing searches its charts afterwards.
    """

    method: str
    target: str
    record: Record
    action: Literal["c", "u", "d"]
    edits: str = "{}"
    """In JSON: a patch, or the elements that replace the record's own. Null removes one."""
    touches: tuple[str, ...] = ()
    """The records that the writer must be allowed to read, unless it is a source."""
    reads: bool = False
    """Whether even a source must be."""
    headers: Parameters = ()
    prefer: str | None = "minimal"
    flaw: str = ""
    """Why it must be refused, whoever sends it."""
    keeps: tuple[str, ...] = ()
    """Texts that the stored version must have, although they were not sent."""
    source_keeps: tuple[str, ...] = ()
    """The same for a source. The name of a record must also stay if that is hidden from any other writer."""
    is_repeat: bool = False
    times: int = 1
    """How often it is sent at the same moment."""
    entries: int = 1
    """How often one transaction has it."""
    beside: Record | None = None
    """A record that is created in the same transaction."""
    mishap: Mishap | None = None
    """What the upstream server does instead of confirming the write."""
    is_last: bool = False
    """Whether the record `beside` it comes first."""
    bundle: str = "{}"
    """In JSON: the elements that replace those of its transaction."""
    lacks: tuple[str, ...] = ()
    """Texts that the stored version must not have, because they would hide more than was hidden."""
    warns: bool = False
    """Whether the answer must say that the record has a label which is not understood."""


@dataclass(frozen=True, slots=True)
class Open:
    """Read one chart from the vault without a gateway, by the requests that one of these programs sends."""

    patient: str
    way: Literal["console", "carer", "record get"]


@dataclass(frozen=True, slots=True)
class Ledger:
    """Read a patient's access log or consents."""

    what: Literal["AuditEvent", "Consent", "$accounting"]
    patient: str


@dataclass(frozen=True, slots=True)
class ReadConsent:
    number: int


@dataclass(frozen=True, slots=True)
class Propose:
    """Post a Consent that permits everything, fetch its draft, and change and delete it. Nobody ever signs it."""

    patient: str


@dataclass(frozen=True, slots=True)
class Subscribe:
    what: Literal["AuditEvent", "Consent"]
    patient: str


@dataclass(frozen=True, slots=True)
class Subscriptions:
    """List one's subscriptions, and read the newest that anybody has made."""

    method: str = "GET"
    deletes: bool = False


@dataclass(frozen=True, slots=True)
class Plain:
    """A request of which no record is expected: for a discovery document, or one that the manual says is refused."""

    method: str
    path: str


Query: TypeAlias = (
    Search | Everything | Docref | NextPage | Read | History | Summary | Pix | Export | Download | Create | Update
    | Ledger | ReadConsent | Propose | Subscribe | Subscriptions | Plain | Around | Transaction | Open | Message
    | Call
)  # fmt: skip
