"""Fetch records from the upstream server and assign them to charts, by the rules in `ownership`.

No access is decided here.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from p2pledger.client.concurrency import gather
from p2pledger.gateway.errors import NOT_FOUND, WRONG_PATIENT
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters, Result
from p2pledger.gateway.search.references import Name, comma_lists, name_of, short_searches
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream, UpstreamResult
from p2pledger.gateway.upstream.ownership import anchors, needs_no_patient, patients_of, reached
from p2pledger.health.fhir.clinical.alerts import is_directive
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import UNKNOWN
from p2pledger.primitives.codec import Value
from p2pledger.service.http.errors import TOO_MANY, Fault, RequestError

R = TypeVar("R", bound=Result)
_DEPTH_MAX = 3
"""How many references are followed from a record that names no patient."""
_SEARCHES_AT_ONCE = 4
_CANNOT_SORT = Fault(
    400, "not-supported", "So long a list can be sorted only by dates, codes, texts and references. Change _sort."
)


class ChartRecord(Value, frozen=True):
    """A record in one patient's chart."""

    item: ExtractedResource
    patient: str
    depends_on: tuple[ExtractedResource, ...] = ()
    """The records that a reader must be allowed to see as well."""
    is_shared: bool = False
    """Whether the record is also in other patients' charts, so that their consents must allow it too."""

    @property
    def key(self) -> str:
        return name_of(self.item)


@dataclass(frozen=True, slots=True)
class Placement:
    """Where some records belong. Each list keeps their order."""

    in_charts: list[ChartRecord] = field(default_factory=list)
    """A record about several patients is here once for each of them."""
    in_directory: list[ExtractedResource] = field(default_factory=list)
    unidentified: list[ExtractedResource] = field(default_factory=list)
    """The records that may be about a patient whom they do not identify. They are never shown."""
    unplaced: list[ExtractedResource] = field(default_factory=list)
    """The records whose patients could be told only from a record that the server refuses. They are not shown."""


async def search_chart(
    upstream: Upstream,
    resource_types: Sequence[str],
    patient: str,
    parameters: Parameters,
    fetched: UpstreamResult | None = None,
) -> UpstreamResult:
    """Search for a patient's records. Raise WRONG_PATIENT if the server returns another's."""
    if is_by_target(resource_types, parameters):
        # R4's `patient` parameter would find only those that have the Patient itself among their targets.
        # If the reader has named a patient as well, that stands for each of the patient's merged identities in turn.
        own = [(name, patient if name == "patient" else value) for name, value in parameters]
        found = await upstream.find(resource_types, own)
    else:
        found = fetched or await upstream.records_of(resource_types, patient, parameters)
        if any(patient not in upstream.owners(item) for item in found.items):
            raise RequestError(WRONG_PATIENT)
    if any(item.resource_type not in resource_types for item in found.items):
        raise RequestError(WRONG_PATIENT)
    # A Consent about privacy would tell the reader what is hidden.
    items = [item for item in found.items if item.resource_type != "Consent" or is_directive(item.resource)]
    return replace(found, items=items)


def is_by_target(resource_types: Sequence[str], parameters: Parameters) -> bool:
    """Return whether this is a search for the Provenance of certain records, which is not sent with a patient."""
    return tuple(resource_types) == ("Provenance",) and any(name == "target" for name, _ in parameters)


async def search_type(upstream: Upstream, resource_type: str, parameters: Parameters) -> UpstreamResult:
    """Search all records of a type, in several requests if the values are too long for one URL."""
    searches = short_searches(parameters)
    results = await gather([partial(upstream.find, (resource_type,), one) for one in searches], _SEARCHES_AT_ONCE)
    items = [*{name_of(item): item for one in results for item in one.items}.values()]
    if any(item.resource_type != resource_type for item in items):
        raise RequestError(WRONG_PATIENT)
    if len(items) > upstream.records_max:
        raise RequestError(TOO_MANY)
    found = UpstreamResult(items, tuple(dict.fromkeys(text for one in results for text in one.warnings)))
    if len(searches) == 1:
        return found
    try:
        order = LocalSearch.of(resource_type, [(name, value) for name, value in parameters if name == "_sort"])
    except RequestError as failure:
        raise RequestError(_CANNOT_SORT) from failure
    return replace(found, items=order.results(items, lambda one: one.resource))


async def in_charts(upstream: Upstream, items: Sequence[ExtractedResource]) -> list[ChartRecord]:
    """Return those of these records that are in exactly one patient's chart, in their order."""
    return [one for one in (await place(upstream, items)).in_charts if not one.is_shared]


async def place(upstream: Upstream, items: Sequence[ExtractedResource]) -> Placement:
    """Assign records to charts or to the directory, after fetching what those without a patient refer to.

    A record that depends on a missing one is left out, so that it looks like one that depends on a hidden record.
    """
    (known, refused), found = await _fetch_anchors(upstream, items), Placement()
    for item in items:
        if len(owners := upstream.owners(item)) == 1 and UNKNOWN not in owners and not anchors(upstream, item):
            found.in_charts.append(ChartRecord(item, next(iter(owners))))  # Nearly every record names its patient.
            continue
        others, patients = reached(upstream, item, known), patients_of(upstream, item)
        if others:
            patients = patients.union(*(patients_of(upstream, one) for one in others))
        if None in anchors(upstream, item) or patients_of(upstream, item) == {UNKNOWN}:
            found.unidentified.append(item)
        elif not refused.isdisjoint(anchors(upstream, item)):
            found.unplaced.append(item)
        elif others is not None and not patients:
            (found.in_directory if needs_no_patient(upstream, item) else found.unidentified).append(item)
        elif others is not None:
            for patient in sorted(patients):
                needed = tuple(one for one in others if patient in (patients_of(upstream, one) or {patient}))
                found.in_charts.append(ChartRecord(item, patient, needed, len(patients) > 1))
    return found


async def _fetch_anchors(
    upstream: Upstream, items: Sequence[ExtractedResource]
) -> tuple[dict[Name, ExtractedResource], set[Name]]:
    """Return the anchors that were found, and the names of those that the server refuses or that depend on such."""
    wanted = {name for item in items for name in anchors(upstream, item) if name}
    known, refused = {_name(item): item for item in items} if wanted else {}, set[Name]()
    for _ in range(_DEPTH_MAX if wanted else 0):
        new = await fetch_by_id(upstream, wanted - known.keys(), refused)
        known |= new
        wanted = {name for item in new.values() for name in anchors(upstream, item) if name}
    refused -= known.keys()
    for _ in range(_DEPTH_MAX if refused else 0):
        refused |= {name for name, item in known.items() if not refused.isdisjoint(anchors(upstream, item))}
    return known, refused


def in_search_order(
    records: Sequence[R], resource_types: Sequence[str], parameters: Parameters
) -> tuple[list[R], tuple[str, ...]]:
    """Sort the results of several searches as one search would, and return them with a warning if that fails."""
    by_type = sorted(records, key=lambda one: resource_types.index(one.item.resource_type))
    try:
        search = LocalSearch.of(resource_types[0], [(name, value) for name, value in parameters if name == "_sort"])
    except RequestError:
        return by_type, ("The records of each merged Patient are sorted separately.",)
    return search.results(by_type, lambda one: one.item.resource), ()


def _name(item: ExtractedResource) -> Name:
    return item.resource_type, str(item.resource.get("id"))


async def fetch_by_id(
    upstream: Upstream, names: Collection[Name], refused: set[Name] | None = None
) -> dict[Name, ExtractedResource]:
    """Return those of these records that the server has and lets the gateway read. Add any it refuses to `refused`."""
    ids, found = defaultdict[str, list[str]](list), dict[Name, ExtractedResource]()
    for resource_type, identifier in sorted(names):
        ids[resource_type].append(identifier)
    for resource_type, wanted in ids.items():
        for some in comma_lists(wanted):
            try:
                with upstream.sharing_time():
                    found |= {_name(one): one for one in await _with_ids(upstream, resource_type, some)}
            except RequestError as failure:
                if upstream.try_to_skip(resource_type, failure):
                    break
                if failure.fault not in (FORBIDDEN_UPSTREAM, SEARCH_REFUSED):
                    raise
                if refused is not None:
                    refused.update((resource_type, one) for one in some.split(","))
    return found


async def _with_ids(upstream: Upstream, resource_type: str, ids: str) -> list[ExtractedResource]:
    """Search for a comma-separated list of ids, or read each record if the server cannot search by id."""
    try:
        return await upstream.search((resource_type,), [("_id", ids)])
    except RequestError as failure:
        if failure.fault not in (SEARCH_REFUSED, NOT_FOUND):
            raise
    return (await upstream.read_each(resource_type, ids.split(","))).items


async def read_if_exists(upstream: Upstream, name: str) -> list[ExtractedResource]:
    """Fetch the record `Type/id`. Return it in a list, which is empty if the server no longer has it."""
    try:
        item = await upstream.read(*name.split("/"))
    except RequestError as failure:
        if failure.fault is not NOT_FOUND:
            raise
        return []
    return [item] if name_of(item) == name else []
