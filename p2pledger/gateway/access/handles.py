"""What a consent would call a record of the server behind: the same handles that records in a vault have.

A consent names parts of a chart by handles that only their custodian can compute, so the house's office is asked for
those that are not known yet. Records are judged by what came and not by what was asked for.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import TypeAlias

import trio

from p2pledger.custodian.ingest.exclusions import excluded, excluded_months
from p2pledger.custodian.ingest.labelling import Judges
from p2pledger.custodian.ingest.seal import compartment_name
from p2pledger.fhir.clinical_dates import months_of
from p2pledger.fhir.compartments import class_of
from p2pledger.fhir.origins import Origins
from p2pledger.fhir.sensitivity import plain, restricted
from p2pledger.fhir.spans import Extracted
from p2pledger.gateway.access.chart_labels import Sensitive
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.records.commitments import AUTHORS_MAX, RecordRef
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.crypto import sha256
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.manifest import LASTING, copies_name, encounter_name
from p2pledger.vault.custodian_wire import HANDLE_NAME_MAX, HandleKind

_CHARTS_MAX = 1_024
_QUICK_BYTES = 16 * 1024
"""So few records are not worth the way to a thread and back."""
Names: TypeAlias = tuple[HandleKind, str]
_SOMETHING: Names = ("class", "other")
"""Asked for where nothing is missing: the office must not be asked more often because a record is there and hidden."""
MakeHandles: TypeAlias = Callable[[bytes, Sequence[Names]], Awaitable[Sequence[bytes]]]
"""Of a pid and names: the handles in their order."""


class Marking:
    """How one house tells records apart."""

    def __init__(self, organisation: bytes, judges: Judges, make: MakeHandles) -> None:
        self._organisation, self.judges, self._make = organisation, judges, make
        self._charts: OrderedDict[bytes, dict[Names, bytes]] = OrderedDict()
        """The handles of patients' records, which never change."""

    async def index(
        self, pid: bytes, items: Sequence[Extracted], consents: Sequence[Consent], known: Sensitive
    ) -> ChartIndex:
        """Each record with its handles, in order; `known` are the chart's sensitive records.

        Raises Rejected for a date that is none, and what asking the office raises.
        """
        earlier = [(*name, labels) for name, labels in known.items()]
        label = partial(self.judges.label, items, lambda: earlier)
        is_quick = self.judges.program is None and sum(len(item.data) for item in items) <= _QUICK_BYTES
        judged = label() if is_quick else await trio.to_thread.run_sync(label)
        labels = [_with(own, item, known) for item, own in zip(items, judged.labels, strict=True)]
        handles = self._handles(pid)
        marks = _Marks(handles, set(), excluded(consents), excluded_months(consents), Origins.of(items))
        entries = marks.entries(items, labels, self._organisation)
        names = sorted(marks.missing) or [_SOMETHING]
        handles.update(zip(names, await self._make(pid, names), strict=True))
        if marks.missing:
            entries = marks.entries(items, labels, self._organisation)
        return ChartIndex(pid, self._organisation, entries)

    async def of_type(self, pid: bytes, resource_type: str) -> ChartIndex:
        """An ordinary record of a type, as if there were one: for the line of a request that finds nothing."""
        item = Extracted(0, resource_type.encode(), {"resourceType": resource_type})
        return await self.index(pid, [item], (), {})

    def _handles(self, pid: bytes) -> dict[Names, bytes]:
        found = self._charts.setdefault(pid, {})
        self._charts.move_to_end(pid)
        if len(self._charts) > _CHARTS_MAX:
            self._charts.popitem(last=False)
        return found


def _with(labels: Sequence[str], item: Extracted, known: Sensitive) -> Sequence[str]:
    """What the record itself shows, and what the rest of the chart says of it."""
    there = known.get((item.resource_type, str(item.resource.get("id"))), ())
    return restricted({*plain(labels), *there})


@dataclass(frozen=True, slots=True)
class _Marks:
    handles: dict[Names, bytes]
    missing: set[Names]
    """What was needed and is not among the handles: then no entry counts."""
    excluded: Collection[bytes]
    excluded_months: Collection[Months]
    origins: Origins

    def of(self, kind: HandleKind, name: str) -> bytes:
        if len(name) > HANDLE_NAME_MAX:
            name = sha256(name.encode()).hex()  # a name that no consent has
        found = self.handles.get((kind, name))
        if found is None:
            self.missing.add((kind, name))
        return found or bytes(16)

    def entries(
        self, items: Sequence[Extracted], labels: Sequence[Sequence[str]], organisation: bytes
    ) -> tuple[IndexEntry, ...]:
        """In their order; whatever is missing is collected at once."""
        return tuple(self.entry(item, own, organisation) for item, own in zip(items, labels, strict=True))

    def entry(self, item: Extracted, labels: Sequence[str], organisation: bytes) -> IndexEntry:
        resource = item.resource
        resource_class = class_of(resource)
        now = datetime.now(UTC)
        first, last = months_of(resource) or (now.year * 100 + now.month,) * 2
        authors = {self.of("author", name) for name in self.origins.authors(resource, AUTHORS_MAX)}
        compartment = self.of("compartment", compartment_name(resource_class, labels))
        return IndexEntry(
            ref=RecordRef(sha256(item.data)[:16], 0),
            resource_class=resource_class,
            class_handle=self.of("class", resource_class),
            compartments=(compartment, *self._further(item, first, last)),
            labels=tuple(sorted(self.of("label", label) for label in labels if label != "N")),
            authors=tuple(sorted(authors)) or (organisation,),
            encounter=self.of("encounter", encounter_name(self.origins.encounter(resource))),
            month=first,
        )

    def _further(self, item: Extracted, first: int, last: int) -> Iterator[bytes]:
        """Of what a consent excludes by name, and of what lasted into a time that it excludes."""
        if self.excluded:
            name = copies_name(f"{item.resource_type}/{item.resource.get('id') or ''}")
            copies = self.of("author", name)
            if copies in self.excluded:
                yield copies
        if any(first < start <= last for start, _ in self.excluded_months):
            yield self.of("author", LASTING)
