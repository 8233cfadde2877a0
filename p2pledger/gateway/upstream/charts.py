"""Fetch records from the upstream server and assign each to one patient's chart. No access is decided here.

Most records name their patient. A Provenance belongs to the records that it describes, which have to be visible before
it is. A record about several patients, or about none that can be found, is in nobody's chart and is never shown.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import TypeVar

from p2pledger.fhir.clinical.alerts import is_directive
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.errors import NOT_FOUND, WRONG_PATIENT
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters, Result
from p2pledger.gateway.search.references import comma_lists, name_of, target_of
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream, UpstreamResult
from p2pledger.http.errors import RequestError

R = TypeVar("R", bound=Result)
Name = tuple[str, str]
"""A record's type and id."""


@dataclass(frozen=True, slots=True)
class ChartRecord:
    """A record in one patient's chart."""

    item: ExtractedResource
    patient: str
    depends_on: tuple[ExtractedResource, ...] = ()
    """The records that a reader must be allowed to see as well."""

    @property
    def key(self) -> str:
        return name_of(self.item)


async def patient_records(
    upstream: Upstream,
    resource_types: Sequence[str],
    patient: str,
    parameters: Sequence[tuple[str, str]],
    fetched: UpstreamResult | None = None,
) -> tuple[list[ChartRecord], tuple[str, ...]]:
    """Return a patient's matching records, and warnings. Raises WRONG_PATIENT if the server returns another's."""
    if tuple(resource_types) == ("Provenance",) and any(name == "target" for name, _ in parameters):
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
    return [one for one in await in_charts(upstream, items) if one.patient == patient], found.warnings


async def in_charts(upstream: Upstream, items: Sequence[ExtractedResource]) -> list[ChartRecord]:
    """Assign records to their patients, keeping their order, and leave out those that are in nobody's chart."""
    if all(item.resource_type != "Provenance" for item in items):  # Then each record names its patient itself.
        return [ChartRecord(item, min(owners)) for item in items if len(owners := upstream.owners(item)) == 1]
    targets = [_targets(upstream, item) for item in items]
    known = {_name(item): item for item in items if item.resource_type != "Provenance"}
    known |= await fetch_by_id(upstream, {name for names in targets for name in names if name and name not in known})
    found = []
    for item, names in zip(items, targets, strict=True):
        described = tuple(known[name] for name in names if name in known)
        owners = upstream.owners(item).union(*map(upstream.owners, described))
        if len(owners) == 1 and len(described) == len(names):
            found.append(ChartRecord(item, next(iter(owners)), described))
    return found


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


def _targets(upstream: Upstream, item: ExtractedResource) -> list[Name | None]:
    """Return the chart records that a Provenance describes, with None for each that cannot be looked up."""
    found = list[Name | None]()
    for value in values_at(item.resource, ["target"]) if item.resource_type == "Provenance" else ():
        name = target_of(value.get("reference") if isinstance(value, dict) else None, upstream.base)
        served = None if name is None or name[0] == "Provenance" else OVERLAY.types.get(name[0])
        if served is None or served.source != "directory":
            found.append(name if served is not None and served.source == "chart" else None)
    return found


async def fetch_by_id(upstream: Upstream, names: Collection[Name]) -> dict[Name, ExtractedResource]:
    """Return those of these records that the server has and lets the gateway read."""
    ids, found = defaultdict[str, list[str]](list), dict[Name, ExtractedResource]()
    for resource_type, identifier in sorted(names):
        ids[resource_type].append(identifier)
    for resource_type, wanted in ids.items():
        for some in comma_lists(wanted):
            try:
                found |= {_name(one): one for one in await _with_ids(upstream, resource_type, some)}
            except RequestError as failure:
                if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM, SEARCH_REFUSED):
                    raise
    return found


async def _with_ids(upstream: Upstream, resource_type: str, ids: str) -> list[ExtractedResource]:
    """Search for a comma-separated list of ids, or read each record if the server cannot search by id."""
    try:
        return (await upstream.find((resource_type,), [("_id", ids)])).items
    except RequestError as failure:
        if failure.fault is not SEARCH_REFUSED:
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
