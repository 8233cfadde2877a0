"""A reader's request and its result, in a form that does not depend on where the records are stored."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeVar, get_args

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.trail import Trail
from p2pledger.gateway.people.member_directory import Practitioner
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.search.ranking import Ranking
from p2pledger.health.consent.evaluator import CLINICAL_ROLES
from p2pledger.health.consent.purposes import Purpose
from p2pledger.http.auth.tokens import Bearer
from p2pledger.http.errors import Fault, RequestError

T = TypeVar("T")
_PURPOSES: dict[str, Purpose] = {purpose: purpose for purpose in get_args(Purpose)}
_NO_PURPOSE = Fault(400, "invalid", "The purpose of use is missing, unknown or not allowed. Set Purpose-Of-Use.")


@dataclass(frozen=True, slots=True)
class RecordQuery:
    """One request by an authenticated caller."""

    caller: Bearer
    purpose: str | None
    """The value of the `Purpose-Of-Use` header."""
    now_ms: int
    reason: str | None = None
    """The reason given for breaking the glass."""
    may_wait: bool = True
    """Whether records may be sent before the chain has decided, with the access kept in the journal."""
    trail: Trail = field(default_factory=Trail, compare=False)
    """Records what the request shows or writes."""
    may_lease: bool = False
    """Whether the request only reads. A write always gets a decision and a log entry of its own."""

    @property
    def named_purpose(self) -> str | None:
        """The purpose in the token, or else the one in the header."""
        return self.caller.purpose or self.purpose

    def ends_ms(self, for_ms: int) -> int:
        """Return when an access ends. It never outlives the token."""
        return min(self.now_ms + for_ms, int(self.caller.ends_s * 1000))

    def is_about(self, patient: str) -> bool:
        """Return whether the token allows requests about this patient."""
        return self.caller.patient in (None, patient)

    def as_requester(self, member: Practitioner, for_ms: int) -> Requester:
        """Return who asks the chain and why. Raises RequestError for a purpose that is unknown or not allowed."""
        role_limits, is_clinical = self.caller.scopes.role_limits, not CLINICAL_ROLES.isdisjoint(member.reader.roles)
        unsaid = role_limits.purposes[0] if role_limits.purposes else "TREAT" if is_clinical else ""
        purpose = _PURPOSES.get(self.named_purpose or unsaid)
        if purpose is None or purpose == "BTG" or not role_limits.serves(purpose):
            raise RequestError(_NO_PURPOSE)
        ends_ms, waits = self.ends_ms(for_ms), member.is_waiting
        return Requester(
            member.keys, member.reader, purpose, ends_ms, role_limits=role_limits, is_waiting=waits, caller=self.caller
        )


def name_of(item: ExtractedResource) -> str:
    """Return a record's `Type/id`."""
    return f"{item.resource_type}/{item.resource.get('id')}"


@dataclass(frozen=True, slots=True)
class Slice:
    """One page of the results that a reader may see."""

    start: int = 0
    count: int | None = None
    order: Sequence[str] | None = None
    """The names of all results when the first page was served, if this is a later page and they are still known."""
    ranking: Ranking | None = None
    """In a merged chart, the order that all sources use. A source records the ranks of its results in it."""

    def ranked(
        self, items: Sequence[ExtractedResource], name: Callable[[ExtractedResource], str] = name_of
    ) -> Sequence[ExtractedResource]:
        """Return the results in the order of a merged chart, or else as they are."""
        ranking = self.ranking
        return items if ranking is None else ranking.sorted(items, name, lambda item: ranking.rank(item.resource))

    @property
    def names(self) -> Sequence[str]:
        """The records that belong on this page according to `order`."""
        return (self.order or ())[self._range]

    @property
    def _range(self) -> slice:
        return slice(self.start, None if self.count is None else self.start + self.count)

    def of(self, found: Sequence[T], name: Callable[[T], str]) -> Sequence[T]:
        """Return the results on this page. Those that have gone since the first page are skipped."""
        if self.order is None:
            return found[self._range]
        by_name = {name(one): one for one in found}
        return [by_name[one] for one in self.names if one in by_name]

    def page(self, items: Sequence[ExtractedResource], name: Callable[[ExtractedResource], str] = name_of) -> "Visible":
        """Return this page of records that need no further decision."""
        return Visible(tuple(self.of(items, name)), len(items), order=tuple(map(name, items)))


WHOLE = Slice()


@dataclass(frozen=True, slots=True)
class Visible:
    """The records that may be sent to the reader."""

    items: tuple[ExtractedResource, ...]
    total: int
    """The number of results on all pages that the reader may see."""
    is_journalled: bool = False
    provenance: tuple[ExtractedResource, ...] = ()
    """A Provenance for each item, where records can come from several custodians."""
    remarks: tuple[ExtractedResource, ...] = ()
    """OperationOutcomes that say what is missing, so that a result is never silently partial."""
    order: tuple[str, ...] = ()
    """The names of the results on all pages, each beginning with `Type/`. Empty if the source does not tell."""
    patients: tuple[str, ...] = ()
    """The patient of each item, in a search across charts."""
    may_tell_total: bool = True
    """False if the total counts patients whose logs do not have this search."""
    names: tuple[str, ...] = ()
    """The name of each item in `order`, unless that is its `Type/id`."""
    referenced: tuple[ExtractedResource, ...] = ()
    """The directory records that another member has sent with the items."""
    is_merged: bool = False
    """Whether several sources were searched, so that the reader needs `provenance`."""


class RecordReading(Protocol):
    """A source of records: the upstream server, vaults, or another organisation. All methods raise RequestError."""

    async def read(self, query: RecordQuery, *path: str) -> Visible:
        """Return a resource, or one version of it."""

    async def history(self, query: RecordQuery, *path: str) -> Visible:
        """Return all versions of a resource."""

    async def named(self, query: RecordQuery, identifier: str) -> str | None:
        """Return the id of the patient with this identifier, or None. The reader must not be told which it was."""

    async def search(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
    ) -> Visible:
        """Search one patient's records."""

    async def across_charts(
        self, query: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Search the records of whichever patients match."""

    async def shared(
        self, query: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Search the directory, whose records belong to no patient."""
