"""Release records through one gate, which is their only way out of the gateway.

Sources differ in when they fetch, label and ask the chain, but every answer passes the gate's two steps:

1. `select` applies the token's scopes and the role's limits to what a source has listed, counts the results, cuts the
   page, and has the source open it.
2. `release` checks that a grant names each record of the answer, confirms leases, and writes the patient's log.

Only this module makes a `Released`, and response writers accept records in no other form. A source that forgets to
decide therefore fails the request, and no source can forget to log.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import InitVar, dataclass, replace
from typing import TypeVar

from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.search.paging import WHOLE, Result, Slice
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import Value
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.errors import RequestError

C = TypeVar("C", bound="Result | Unopened")
_KEY = object()


class NotGranted(AssertionError):
    """A record has reached the gate without a grant. This is a defect of the gateway, and nothing is sent."""


class Unopened(Value, frozen=True):
    """A result whose content a source has yet to fetch or decrypt."""

    key: str
    month: int | None = None
    """The month of its clinical date, such as 202611, if the source knows that without the content."""


class Opened(Value, frozen=True):
    """The records that a source has fetched or decrypted for one page, with their grants."""

    records: Sequence[GrantedRecord] = ()
    grants: Sequence[Grant] = ()
    """The grants for further charts that the reader has looked into, even if only to count."""


@dataclass(frozen=True, slots=True)
class Page:
    """One page of results, which the gate has selected but not yet released."""

    records: tuple[GrantedRecord, ...]
    total: int
    """The number of results on all pages that the reader may see."""
    order: tuple[str, ...]
    """The keys of the results on all pages, in order."""
    warnings: tuple[str, ...] = ()
    """The reasons why records may be missing. The reader is always told when a result is incomplete."""
    may_tell_total: bool = True
    """False if the total counts patients whose logs do not record this search."""
    is_merged: bool = False
    """Whether several sources were searched, so that the reader needs each record's Provenance."""
    spans_charts: bool = False
    """Whether the search names no patient, so that it covers charts for which the reader has no grant."""
    is_cut: bool = False
    """Whether further visible results follow those in `order`, so that `total` is too low."""

    @property
    def items(self) -> list[ExtractedResource]:
        """The contents of the records."""
        return [one.item for one in self.records]

    def with_warnings(self, warnings: Iterable[str]) -> "Page":
        """Return the page with further warnings."""
        merged = tuple(dict.fromkeys((*self.warnings, *warnings)))
        return self if merged == self.warnings else replace(self, warnings=merged)


@dataclass(frozen=True, slots=True)
class Released:
    """An answer that may be sent: each of its records has a grant, and is recorded in its patient's log."""

    matches: tuple[GrantedRecord, ...]
    included: tuple[GrantedRecord, ...]
    total: int | None
    """The number of results on all pages, or None if the reader must not be told."""
    warnings: tuple[str, ...]
    is_journalled: bool
    """Whether the chain has yet to decide one of the accesses on which the answer rests."""
    may_lack_sensitive: bool
    """Whether the reader's permission may leave out sensitive records. It does not say whether there are any."""
    document: bytes
    """Content that is not a stored record, such as a report on a patient's log."""
    key: InitVar[object]

    def __post_init__(self, key: object) -> None:
        assert key is _KEY, "only the gate releases an answer"


# Selecting


async def select(
    query: RecordQuery,
    results: Sequence[C],
    part: Slice,
    open_page: Callable[[Sequence[C], Sequence[C]], Awaitable[Opened]],
) -> Page:
    """Return a page of the results that the consents should allow, given in their order.

    `open_page` gets the results on the page, and all that are counted. It obtains the grants, and returns the records.
    """
    guest = query.guest
    counted = within_limits(query, results if guest is None else [one for one in results if guest.wants(one.key)])
    wanted = part.of(counted, _key)
    return _page(query, counted, wanted, await open_page(wanted, counted), part)


def select_granted(
    query: RecordQuery, records: Sequence[GrantedRecord], part: Slice = WHOLE, grants: Sequence[Grant] = ()
) -> Page:
    """Return a page of records that are already open. `grants` are those for further charts, as in `Opened`."""
    counted = within_limits(query, records)
    return _page(query, counted, part.of(counted, _key), Opened(counted, grants), part)


def merge(pages: Sequence[Page], order: Sequence[str], part: Slice) -> Page:
    """Return a page of several sources' results in this order. Each source's page has its share of the records."""
    assert part.order is not None or {*order} == {key for page in pages for key in page.order}, "a result is uncounted"
    records = {one.key: one for page in pages for one in page.records}
    shown = tuple(records[key] for key in replace(part, order=order).keys if key in records)
    return Page(shown, len(order), tuple(order), is_merged=True)


def within_limits(query: RecordQuery, results: Sequence[C]) -> Sequence[C]:
    """Return the results that the token's scopes and the role's limits cover.

    The gate applies this to everything. A source calls it earlier only to save lookups.
    """
    scopes = query.caller.scopes
    return results if scopes.are_unlimited else [one for one in results if _is_covered(scopes, one)]


def is_within_limits(query: RecordQuery, item: ExtractedResource) -> bool:
    """Return whether the scopes and limits cover a record that is not sent itself, such as the document of a file."""
    return query.caller.scopes.show(item.resource)


def _is_covered(scopes: Scopes, result: Result | Unopened) -> bool:
    if not isinstance(result, Unopened):
        is_callers_own = isinstance(result, GrantedRecord) and result.grant.basis is Basis.AUTHOR
        return is_callers_own or scopes.show(result.item.resource)
    assert not scopes.has_conditions, "a source must open its records if the scopes depend on their content"
    assert result.month is not None or not scopes.role_limits.first_month, "a role's limit needs the record's month"
    return scopes.show_type(result.key.partition("/")[0]) and (result.month or 0) >= scopes.role_limits.first_month


def _page(query: RecordQuery, counted: Sequence[C], wanted: Sequence[C], opened: Opened, part: Slice) -> Page:
    query.trail.grants |= dict.fromkeys((*opened.grants, *(grant for one in opened.records for grant in one.grants)))
    granted = {one.key: one for one in within_limits(query, opened.records)}
    records = tuple(granted[one.key] for one in wanted if one.key in granted)
    total = len(counted) - (len(wanted) - len(records))
    return Page(records, total if part.order is None else len(part.order), tuple(map(_key, counted)))


def _key(result: Result | Unopened) -> str:
    return result.key


# Releasing


async def release(
    query: RecordQuery, entry: LogEntry, page: Page, included: Sequence[GrantedRecord] = (), document: bytes = b""
) -> Released:
    """Write an answer into the patients' logs, and return it in the form that response writers accept.

    Raise NotGranted for a record without a grant, DENIED if a lease was revoked while the answer was put together,
    and NOT_RECORDED or STORE_SWITCHED if the log cannot be written.
    """
    trail, records = query.trail, (*page.records, *included)
    for record in records:
        if any(grant not in trail.grants or record.name not in grant.names for grant in record.grants):
            raise NotGranted(f"no grant of this request names a record of the type {record.item.resource_type}")
    if len(within_limits(query, records)) < len(records):
        raise NotGranted("a record lies outside the token's scopes or the role's limits")
    if document and not trail.grants:
        raise NotGranted("this request has no grant for a document")
    for lease in {lease for grant in trail.grants for lease in grant.leases}:
        if lease.trust_s and not await lease.confirm() and lease.is_denied:
            raise RequestError(DENIED)
    # An answer that tells nothing must not depend on a grant that was only needed for a record which is then withheld.
    telling = trail.grants if document or (page.total and not records) else [x for one in records for x in one.grants]
    is_journalled = any(grant.basis is Basis.JOURNAL for grant in telling)
    is_limited = page.spans_charts or any(grant.may_leave_out_sensitive for grant in trail.grants)
    may_lack = is_limited and not query.caller.is_patient and query.named_purpose != "BTG"
    await trail.shown(entry, records)
    total = page.total if page.may_tell_total and not page.is_cut else None
    return Released(page.records, tuple(included), total, page.warnings, is_journalled, may_lack, document, _KEY)


async def release_document(query: RecordQuery, entry: LogEntry, grant: Grant, document: bytes) -> Released:
    """Release content that is not a stored record. Raise as `release` does."""
    return await release(query, entry, select_granted(query, (), grants=[grant]), document=document)
