"""What is hidden with an excluded visit or record, by the table in docs/consents.md."""

from collections.abc import Callable, Mapping

from tests.privacy.oracle.records import Record

_PARTS = {
    "Observation": ("result", "hasMember"),
    "ServiceRequest": ("basedOn",),
    "Specimen": ("specimen",),
    "ImagingStudy": ("imagingStudy", "derivedFrom"),
    "Appointment": ("appointment",),
    "Media": ("media", "derivedFrom"),
    "Medication": ("medicationReference",),
    "DiagnosticReport": ("report",),
}
"""The types that can exist only for other records, with the elements by which those name them."""
_ORDERS = {
    "ServiceRequest": ("basedOn",),
    "MedicationRequest": ("request", "authorizingPrescription"),
    "Procedure": ("partOf",),
}
_SOURCES = _ORDERS | {"ServiceRequest": (), "Observation": ("derivedFrom",)}
"""The types that other records can exist for, with the elements by which those name them."""


def wholes(record: Record, current: Mapping[str, Record], is_hidden: Callable[[Record], bool]) -> list[Record]:
    """Return the hidden records that a record exists for, or none if it also serves a visible one."""
    found, reached = [], [record]
    for part in reached:
        users = [one for one in current.values() if one.links and _is_part_of(part, one)]
        users = users or _named(part, _SOURCES, current)
        if not users:
            return []
        found += filter(is_hidden, users)
        reached += (one for one in users if not is_hidden(one) and one not in reached)
    return found


def _is_part_of(part: Record, whole: Record) -> bool:
    if (part.type, whole.type) == ("Condition", "Encounter"):
        return part.name in whole.targets("reasonReference")
    return part.name in whole.targets("", *_PARTS.get(part.type, ()))


def orders(record: Record, current: Mapping[str, Record]) -> list[Record]:
    """Return the orders whose visit counts as that of a result, because it names none."""
    return [] if record.targets("encounter") else _named(record, _ORDERS, current)


def results(record: Record, current: Mapping[str, Record]) -> list[Record]:
    """Return all that a report or panel consists of. One with a visit of its own, or an unknown result, is more."""
    names = [] if record.targets("encounter") else record.targets(*_PARTS["Observation"])
    return [current[one] for one in names] if all(one in current for one in names) else []


def _named(record: Record, elements: Mapping[str, tuple[str, ...]], current: Mapping[str, Record]) -> list[Record]:
    found = ((one.element, current[one.target]) for one in record.links if one.target in current)
    return [target for element, target in found if element in elements.get(target.type, ())]
