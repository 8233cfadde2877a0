"""The permission under which a record may leave the gateway. Sources obtain grants, and the gate checks them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

from p2pledger.gateway.disclosure.leases.lease import Lease
from p2pledger.gateway.files.binary import BinaryFile
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import name_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.records.wire.details_wire import TEXT_MAX

NAME_MAX = 256
"""FHIR's ids and versions are far shorter. The limit keeps a full access detail within one message."""


class Basis(Enum):
    """Why records may be shown."""

    DECISION = auto()
    """The chain has allowed this access, or the lease that covers it."""
    JOURNAL = auto()
    """The chain cannot decide just now. The signed access is on disk, and is submitted later."""
    OWN_CHART = auto()
    """The token is the patient's own."""
    OTHER_CUSTODIAN = auto()
    """The chain has allowed the access to another organisation's records, and that organisation keeps their log."""
    LEDGER = auto()
    """These are a patient's consents or log entries, and the caller is that patient."""
    AUDIT = auto()
    """The same for a member of staff. Her log records that they have looked, without listing its own entries."""
    PUBLIC = auto()
    """These directory records have no patient and no security label."""
    AUTHOR = auto()
    """The caller has written this, as with a subscription."""
    EXPORTED = auto()
    """These records were logged when their export was written, and the consents still allow them."""


_LOGGED = (Basis.DECISION, Basis.JOURNAL, Basis.OWN_CHART, Basis.AUDIT)
_BY_CONSENT = (Basis.DECISION, Basis.JOURNAL, Basis.OTHER_CUSTODIAN, Basis.EXPORTED)


@dataclass(frozen=True, slots=True, eq=False)
class Grant:
    """The permission to show certain records. A grant that names none records that the reader searched a chart."""

    basis: Basis
    pid: bytes | None = None
    """The chart's patient. None if there is no patient, or if the patient is not on the ledger and so has no log."""
    purpose: str = ""
    access_ids: tuple[bytes, ...] = ()
    leases: tuple[Lease, ...] = ()
    """The leases among those accesses, which the gate confirms once more."""
    names: frozenset[str] = frozenset()
    """The names of the granted records, in the form that `logged_name` returns."""
    covers_sensitive: bool = False
    """Whether the consents are known to open all of the chart's sensitive records. It depends on no record."""
    may_name_others: bool = False
    """Whether the request is not about this patient alone, so that its text is not shown to her."""

    def __post_init__(self) -> None:
        if self.basis in (Basis.DECISION, Basis.JOURNAL):
            assert self.pid is not None and (self.access_ids or not self.names), "records need an access on the chain"

    @property
    def is_logged_here(self) -> bool:
        """Whether the gateway writes an access detail into the patient's log."""
        return self.basis in _LOGGED and self.pid is not None

    @property
    def may_leave_out_sensitive(self) -> bool:
        """Whether the chart may have sensitive records that the consents do not open to this reader."""
        return self.basis in _BY_CONSENT and not self.covers_sensitive

    def for_records(
        self, items: Sequence[ExtractedResource], patient: str | None = None, keys: Sequence[str] = ()
    ) -> list["GrantedRecord"]:
        """Return these records under a grant like this one that names exactly them. Keys default to `Type/id`."""
        names = [logged_name(item) for item in items]
        grant, rows = replace(self, names=frozenset(names)), zip(keys or map(name_of, items), items, names, strict=True)
        return [GrantedRecord(key, item, grant, name, patient) for key, item, name in rows]

    def for_file(self, file: BinaryFile, patient: str | None) -> "GrantedRecord":
        """Return a Binary with its content, under a grant like this one that names it."""
        return replace(self.for_records([file.item], patient)[0], file=file)


@dataclass(frozen=True, slots=True)
class GrantedRecord:
    """A record together with the grant under which it was opened."""

    key: str
    """The key that identifies the record among the results of a search."""
    item: ExtractedResource
    """The record's content. In a merged chart, it has our ids in place of its custodian's."""
    grant: Grant
    name: str
    """The record's name in the grant and in the patient's log."""
    patient: str | None = None
    """Our id for the patient whose chart contains the record."""
    provenance: ExtractedResource | None = None
    """A Provenance that names its custodian, if the source can have several."""
    proof: bytes = b""
    """In an export from a vault: the proof that the custodian committed to the record."""
    file: BinaryFile | None = None
    """For a Binary: its content, which `item` lacks."""
    referenced: tuple[ExtractedResource, ...] = ()
    """The directory records that another member has sent with it."""
    referrer: str = ""
    """For a directory record that is shown because another record refers to it: the `Type/id` of that record."""
    other_grants: tuple[Grant, ...] = ()
    """For a record about several patients: the grants in the charts of all but the first."""

    @property
    def grants(self) -> tuple[Grant, ...]:
        """The grant for each patient whom the record is about."""
        return self.grant, *self.other_grants

    def attach(self, item: ExtractedResource) -> "GrantedRecord":
        """Return a directory record that this record refers to, under this record's grant."""
        assert self.grant.basis is not Basis.PUBLIC, "only a patient's record can open a labelled one"
        return replace(self.grant.for_records([item], self.patient)[0], referrer=name_of(self.item))


def logged_name(item: ExtractedResource) -> str:
    """Return a record's `Type/id` with its version, as the patient's log names it."""
    return item.derived(_versioned_name)


def versioned(name: str, version: object) -> str:
    """Return `Type/id` with the version, if there is one."""
    return f"{name}/_history/{version}" if isinstance(version, str) and version else name


def truncate(text: str, length_max: int = TEXT_MAX) -> str:
    """Truncate untrusted text and replace invalid Unicode, so that an access detail can hold it."""
    text = text.encode(errors="replace").decode()
    return text if len(text) <= length_max else f"{text[: length_max - 1]}…"


def _versioned_name(item: ExtractedResource) -> str:
    return truncate(versioned(name_of(item), next(values_at(item.resource, ["meta", "versionId"]), None)), NAME_MAX)
