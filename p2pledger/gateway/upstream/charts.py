"""Fetch records from the upstream server and assign each to one patient's chart. No access is decided here.

Most records name their patient. A Provenance belongs to the records that it describes, and a Binary to the documents
that point to it; those have to be visible before it is. A record about several patients, or about none that can be
found, is in nobody's chart and is never shown.
"""

import json
from collections import OrderedDict, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.errors import NOT_FOUND, STRANGERS
from p2pledger.gateway.r4 import OVERLAY, finds
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.references import binaries_in, comma_lists, target_of
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream, UpstreamResult
from p2pledger.http.errors import RequestError

_BINARIES_MAX = 20_000
_Name = tuple[str, str]


@dataclass(frozen=True, slots=True)
class ChartRecord:
    """A record in one patient's chart."""

    item: ExtractedResource
    patient: str
    depends_on: tuple[ExtractedResource, ...] = ()
    """The records that a reader must be allowed to see as well."""


async def patient_records(
    upstream: Upstream,
    resource_types: Sequence[str],
    patient: str,
    parameters: Sequence[tuple[str, str]],
    fetched: UpstreamResult | None = None,
) -> tuple[list[ChartRecord], tuple[str, ...]]:
    """Return a patient's matching records, and warnings. Raises STRANGERS if the server returns somebody else's."""
    if tuple(resource_types) == ("Provenance",) and any(name == "target" for name, _ in parameters):
        # R4's `patient` parameter would find only those that have the Patient itself among their targets.
        # If the reader has named a patient as well, that stands for each of the patient's merged identities in turn.
        own = [(name, patient if name == "patient" else value) for name, value in parameters]
        found = await upstream.find(resource_types, own)
    else:
        found = fetched or await upstream.records_of(resource_types, patient, parameters)
        if any(patient not in upstream.owners(item) for item in found.items):
            raise RequestError(STRANGERS)
    if any(item.resource_type not in resource_types for item in found.items):
        raise RequestError(STRANGERS)
    return [one for one in await in_charts(upstream, found.items) if one.patient == patient], found.warnings


async def in_charts(upstream: Upstream, items: Sequence[ExtractedResource]) -> list[ChartRecord]:
    """Assign records to their patients, keeping their order, and leave out those that are in nobody's chart."""
    if all(item.resource_type != "Provenance" for item in items):  # Then each record names its patient itself.
        return [ChartRecord(item, min(owners)) for item in items if len(owners := upstream.owners(item)) == 1]
    targets = [_targets(upstream, item) for item in items]
    known = {_name(item): item for item in items if item.resource_type != "Provenance"}
    known |= await _fetched(upstream, {name for names in targets for name in names if name and name not in known})
    found = []
    for item, names in zip(items, targets, strict=True):
        described = tuple(known[name] for name in names if name in known)
        owners = upstream.owners(item).union(*map(upstream.owners, described))
        if len(owners) == 1 and len(described) == len(names):
            found.append(ChartRecord(item, next(iter(owners)), described))
    return found


def in_search_order(
    records: Sequence[ChartRecord], resource_types: Sequence[str], parameters: Sequence[tuple[str, str]]
) -> tuple[list[ChartRecord], tuple[str, ...]]:
    """Sort the results of several searches as one search would, and return them with a warning if that fails."""
    by_type = sorted(records, key=lambda one: resource_types.index(one.item.resource_type))
    try:
        search = LocalSearch.of(resource_types[0], [(name, value) for name, value in parameters if name == "_sort"])
    except RequestError:
        return by_type, ("The records of each merged Patient are sorted separately.",)
    return search.results(by_type, lambda one: one.item.resource), ()


def _name(item: ExtractedResource) -> _Name:
    return item.resource_type, str(item.resource.get("id"))


def _targets(upstream: Upstream, item: ExtractedResource) -> list[_Name | None]:
    """Return the chart records that a Provenance describes, with None for each that cannot be looked up."""
    found = list[_Name | None]()
    for value in values_at(item.resource, ["target"]) if item.resource_type == "Provenance" else ():
        name = target_of(value.get("reference") if isinstance(value, dict) else None, upstream.base)
        served = None if name is None or name[0] == "Provenance" else OVERLAY.types.get(name[0])
        if served is None or served.source != "directory":
            found.append(name if served is not None and served.source == "chart" else None)
    return found


async def _fetched(upstream: Upstream, names: Collection[_Name]) -> dict[_Name, ExtractedResource]:
    """Return those of these records that the server has and lets the gateway read."""
    ids, found = defaultdict[str, list[str]](list), dict[_Name, ExtractedResource]()
    for resource_type, identifier in sorted(names):
        ids[resource_type].append(identifier)
    for resource_type, wanted in ids.items():
        for some in comma_lists(wanted):
            try:
                found |= {_name(one): one for one in (await upstream.find((resource_type,), [("_id", some)])).items}
            except RequestError as failure:
                if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM, SEARCH_REFUSED):
                    raise
    return found


class BinaryDocuments:
    """Finds the documents that point to a Binary, which itself often names neither a document nor a patient."""

    def __init__(self) -> None:
        self._seen: OrderedDict[str, set[_Name]] = OrderedDict()
        """The records that were seen pointing to each Binary. These are only hints: each is fetched again."""

    def note(self, upstream: Upstream, items: Sequence[ExtractedResource]) -> None:
        """Remember the Binary resources that these records point to."""
        for item in items:
            for binary in binaries_in(item.resource, upstream.base) if b"Binary" in item.data else ():
                self._seen.setdefault(binary, set()).add(_name(item))
                self._seen.move_to_end(binary)
        while len(self._seen) > _BINARIES_MAX:
            self._seen.popitem(last=False)

    async def of(self, upstream: Upstream, binary: ExtractedResource) -> list[ExtractedResource]:
        """Return the records that must all be visible, each with the Binary's own security labels added.

        Returns none if no document points to the Binary, if the server refuses one that did, or if the Binary's
        `securityContext` contradicts them.
        """
        identifier, context = str(binary.resource.get("id")), binary.resource.get("securityContext")
        governing = target_of(context.get("reference"), upstream.base) if isinstance(context, dict) else None
        if context is not None and (governing is None or governing[0] not in OVERLAY.chart_types):
            return []
        patient = governing[1] if governing is not None and governing[0] == "Patient" else None
        required = {governing} if governing is not None and patient is None else set()
        hints = self._seen.get(identifier, set()) | required
        known = await _fetched(upstream, hints)
        for name in sorted(hints - known.keys()):  # A search also omits what it may not show, so only a read can tell.
            try:
                known[name] = await upstream.read(*name)
            except RequestError as failure:
                if failure.fault is FORBIDDEN_UPSTREAM:
                    return []
                if failure.fault is not NOT_FOUND:
                    raise
        owner = patient or min((one for item in known.values() for one in upstream.owners(item)), default=None)
        known |= {_name(item): item for item in await _searched(upstream, identifier, owner)}
        documents = {name for name, item in known.items() if identifier in binaries_in(item.resource, upstream.base)}
        if not documents or not required <= known.keys():
            return []
        items = [known[name] for name in sorted(documents | required)]
        if patient is not None and any(upstream.owners(item) != {patient} for item in items):
            return []
        labels = [*values_at(binary.resource, ["meta", "security"])]
        return [_labelled(item, labels) for item in items] if labels else items


async def _searched(upstream: Upstream, binary: str, patient: str | None) -> list[ExtractedResource]:
    """Return DocumentReferences that may point to a Binary: by its URL if the server can, or else by patient."""
    if finds(await upstream.stated(), "DocumentReference", "location"):
        urls = f"Binary/{binary},{upstream.base}/Binary/{binary}"
        try:
            return await upstream.search(("DocumentReference",), [("location", urls)])
        except RequestError as failure:
            if failure.fault is not SEARCH_REFUSED:  # Some servers only search within one patient's records.
                raise
    return [] if patient is None else await upstream.search(("DocumentReference",), [("patient", patient)])


def _labelled(item: ExtractedResource, labels: list[object]) -> ExtractedResource:
    meta = next((one for one in values_at(item.resource, ["meta"]) if isinstance(one, dict)), {})
    resource = {**item.resource, "meta": {**meta, "security": [*values_at(meta, ["security"]), *labels]}}
    return replace(item, data=json.dumps(resource).encode(), resource=resource)
