"""Define the sections of an International Patient Summary, and select the records that belong in each.

The clinical rules are in `fhir/clinical/`. Searching for the records is left to `summary.py`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, TypeAlias

from p2pledger.gateway.search.references import target_of
from p2pledger.health.fhir.clinical.alerts import alert_kind
from p2pledger.health.fhir.clinical.elements import objects, text, texts
from p2pledger.health.fhir.clinical.medicines import MedicineRecord, reconcile, unmatched_stops
from p2pledger.health.fhir.clinical.results import latest_places, replaced_places, result_facts
from p2pledger.health.fhir.clinical.status import is_current, is_invalid, is_overdue
from p2pledger.health.fhir.spans import Resource

Search: TypeAlias = Literal[
    "essential", "devices", "drugs", "orders", "directives", "procedures", "results", "reports", "documents"
]
"""The searches that `summary.py` makes."""
_PRODUCTS = ("Medication", "Device")
NEWEST_MAX = 50
"""How many procedures are listed, and how many results and vital signs besides the latest of each test."""
REPLACED = "replaced by a later report"
OVERDUE = "the course or the supply should have ended"
DISAGREEMENT = "RECORDS DISAGREE: another one stops or pauses this drug"
STOP = "listed because another record has this drug as current"
UNMATCHED_STOP = "listed because a current drug may be this one under another name"


@dataclass(frozen=True, slots=True, eq=False)
class SummaryRecord:
    """A record that the reader may see."""

    name: str
    """Its `Type/id`, or that of the report or document that contains it."""
    resource: Resource
    hospital: str


@dataclass(frozen=True, slots=True)
class SummaryRow:
    """A record in a section."""

    record: SummaryRecord
    product: Resource | None = None
    """The Medication or Device that it refers to."""
    remarks: tuple[str, ...] = ()
    """What other records, or the passing of time, say about it."""


@dataclass(frozen=True, slots=True)
class SummaryChart:
    """The records from which a summary is selected."""

    records: Sequence[SummaryRecord]
    """Newest first."""
    now_ms: int
    products: Mapping[str, Resource] = field(default_factory=dict)
    """The medications and devices that the records refer to, by `Type/id`."""
    base: str | None = None
    """The base URL of the records' absolute references."""

    def of_types(self, *types: str) -> list[SummaryRecord]:
        """Return the records of these types."""
        return [one for one in self.records if one.resource["resourceType"] in types]

    def product_of(self, resource: Resource) -> Resource | None:
        """Return the medication or device that a record refers to, if it is in the record or on its own server."""
        address = product_reference(resource)
        if address.startswith("#"):
            products = (one for one in objects(resource, "contained") if text(one, "resourceType") in _PRODUCTS)
            return next((one for one in products if one.get("id") == address[1:]), None)
        target = product_target(resource, self.base)
        return None if target is None else self.products.get("/".join(target))


@dataclass(frozen=True, slots=True)
class Section:
    """One section of the summary."""

    title: str
    code: str
    """Its LOINC code."""
    types: tuple[str, ...]
    searches: tuple[Search, ...]
    select: Callable[[SummaryChart, Sequence[SummaryRecord]], Iterable[SummaryRow]]

    def rows(self, chart: SummaryChart) -> list[SummaryRow]:
        """Return the rows of this section."""
        return list(self.select(chart, chart.of_types(*self.types)))


def product_target(resource: Resource, base: str | None) -> tuple[str, str] | None:
    """Return the type and id of a record's medication or device, unless that is on another server."""
    kind = "Device" if resource["resourceType"] == "DeviceUseStatement" else "Medication"
    address = product_reference(resource)
    target = (kind, address.removeprefix("urn:uuid:")) if address.startswith("urn:uuid:") else target_of(address, base)
    return target if target is not None and target[0] == kind else None


def product_reference(resource: Resource) -> str:
    """Return the address of a record's medication or device."""
    is_device = resource["resourceType"] == "DeviceUseStatement"
    return text(resource, "device.reference" if is_device else "medicationReference.reference")


def _valid(_: SummaryChart, records: Sequence[SummaryRecord]) -> Iterable[SummaryRow]:
    return (SummaryRow(one) for one in records if not is_invalid(one.resource))


def _current(chart: SummaryChart, records: Sequence[SummaryRecord]) -> Iterable[SummaryRow]:
    current = (one for one in records if is_current(one.resource, chart.now_ms))
    return (SummaryRow(one, chart.product_of(one.resource)) for one in current)


def _alerts(chart: SummaryChart, records: Sequence[SummaryRecord]) -> Iterable[SummaryRow]:
    uses = (one.resource for one in chart.of_types("DeviceUseStatement") if is_current(one.resource, chart.now_ms))
    listed = [chart.product_of(one) for one in uses]
    return _current(chart, [one for one in records if alert_kind(one.resource) and one.resource not in listed])


def _other_alerts(chart: SummaryChart, records: Sequence[SummaryRecord]) -> Iterable[SummaryRow]:
    """Select the alerts of the types that no section of the IPS accepts."""
    observations = _latest([one for one in records if _is_observed(one, "directive")])
    others = [one for one in records if one.resource["resourceType"] != "Observation"]
    return (*_observations(observations), *_alerts(chart, others))


def _pregnancy(_: SummaryChart, records: Sequence[SummaryRecord]) -> Iterable[SummaryRow]:
    return _observations(_latest([one for one in records if _is_observed(one, "pregnancy")]))


def _medicines(chart: SummaryChart, records: Sequence[SummaryRecord]) -> Iterable[SummaryRow]:
    by_medicine = {MedicineRecord(one.resource, one.hospital, chart.product_of(one.resource)): one for one in records}
    for row in reconcile([*by_medicine], chart.now_ms):
        halting = [one for one in row if not is_current(one.resource, chart.now_ms) or _is_withheld(one.resource)]
        for one in row:
            remarks = {
                OVERDUE: is_overdue(one.resource, chart.now_ms),
                DISAGREEMENT: bool(halting) and one not in halting,
                STOP: not is_current(one.resource, chart.now_ms),
            }
            yield SummaryRow(by_medicine[one], one.medication, tuple(filter(remarks.get, remarks)))
    for one in unmatched_stops([*by_medicine], chart.now_ms):
        yield SummaryRow(by_medicine[one], one.medication, (UNMATCHED_STOP,))


def _is_withheld(order: Resource) -> bool:
    return order.get("status") == "on-hold" or order.get("doNotPerform") is True


def _measurements(_: SummaryChart, records: Sequence[SummaryRecord], *, are_vital: bool) -> Iterable[SummaryRow]:
    """Select the latest values of each test, and the newest earlier ones."""
    valid = [one for one in records if not is_invalid(one.resource) and not alert_kind(one.resource)]
    own = [one for one in valid if ("vital-signs" in _categories(one)) == are_vital]
    newest = [one for one in own if are_vital or "laboratory" in _categories(one)][:NEWEST_MAX]
    chosen = {*_latest(own), *newest}
    return _observations([one for one in own if one in chosen])


def _observations(records: Sequence[SummaryRecord]) -> list[SummaryRow]:
    replaced = replaced_places([one.resource for one in records])
    return [SummaryRow(one, remarks=(REPLACED,) if place in replaced else ()) for place, one in enumerate(records)]


def _latest(records: Sequence[SummaryRecord]) -> list[SummaryRecord]:
    return [records[place] for place in latest_places([result_facts(one.resource) for one in records])]


def _categories(record: SummaryRecord) -> list[str]:
    return texts(record.resource, "category.coding.code")


def _is_observed(record: SummaryRecord, kind: str) -> bool:
    return record.resource["resourceType"] == "Observation" and alert_kind(record.resource) == kind


_OTHER_ALERTS = ("ServiceRequest", "MedicationRequest", "Condition", "Device", "Observation")
_QUOTING: tuple[Search, ...] = ("essential", "documents")
_WITH_DRUGS: tuple[Search, ...] = (*_QUOTING, "drugs")
SECTIONS = (
    Section("Allergies and intolerances", "48765-2", ("AllergyIntolerance",), _QUOTING, _valid),
    Section("Advance directives", "42348-3", ("Consent", "DocumentReference"), ("essential", "directives"), _alerts),
    Section("Alerts", "104605-1", ("Flag",), ("essential",), _current),
    Section("Other warnings", "75310-3", _OTHER_ALERTS, ("essential", "orders", "results"), _other_alerts),
    Section("Medical devices", "46264-8", ("DeviceUseStatement",), ("essential", "devices"), _current),
    Section("Pregnancy", "10162-6", ("Observation",), ("results",), _pregnancy),
    Section("Current medication", "10160-0", ("MedicationStatement", "MedicationRequest"), _WITH_DRUGS, _medicines),
    Section("Active problems", "11450-4", ("Condition",), _QUOTING, _current),
    Section("Results", "30954-2", ("Observation",), ("results", "reports"), partial(_measurements, are_vital=False)),
    Section("Vital signs", "8716-3", ("Observation",), ("results",), partial(_measurements, are_vital=True)),
    Section("Immunizations", "11369-6", ("Immunization",), ("essential",), _valid),
    Section("Procedures", "47519-4", ("Procedure",), ("procedures",), _valid),
)
"""What can kill comes first."""
