"""The marks that an update leaves in a record, so that others go on inheriting its labels.

One is a former identifier, by which they may name it. The other notes that a visit has left a sensitive service or
ward: its earlier records keep that label, and the visit itself does not, so that the patient is on her new ward's list.
A program that does not know this mark finds a sensitivity code in it, and so hides the whole visit.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Any

from p2pledger.health.fhir.clinical_dates import clinical_date
from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.inheritance import VISITS
from p2pledger.health.fhir.resources import listed
from p2pledger.health.fhir.sensitivity import Label, coding_of, marks
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.errors import InvalidInput, Rejected

FORMER_LINK = "urn:p2pledger:former-link"
"""The extension that marks a former identifier, or keeps a reference whose element has no room for it."""
FORMER_CARE = "urn:p2pledger:former-care"
_ENDED = ("finished", "cancelled", "entered-in-error")
_MADE = ("authoredOn", "created", "recordedDate", "dateAsserted")
"""The elements that say when a record was made. An order's clinical date can be much later."""
_HISTORY = ("AllergyIntolerance", "Condition", "MedicationStatement")
"""The types whose clinical date is an onset, which can be years before any ward records it."""
_ZONES_MS = 14 * 3_600_000
"""How far from UTC a date without a time can be."""


@dataclass(frozen=True, slots=True)
class Transfer:
    """A visit's move out of a sensitive service or ward."""

    labels: frozenset[Label]
    time_ms: float

    def follows(self, resource: Resource) -> bool:
        """Return whether a record of the visit is from before the transfer, or is not known to be from after it."""
        meta = resource.get("meta")
        stored = self._side(next(iter(listed(meta, "lastUpdated")), None))
        if resource["resourceType"] in VISITS:
            end = next(iter(listed(resource.get("period"), "end")), None)
            return resource.get("status") in _ENDED and not transfers_of(resource) and self._side(end) <= 0
        is_new = stored > 0 and listed(meta, "versionId") == ["1"]
        dates = _made_on(resource) if is_new and resource["resourceType"] in _HISTORY else _dates(resource)
        dated = min(map(self._side, dates), default=0)
        return stored < 0 or dated < 0 or not (dated > 0 or is_new)

    def _side(self, date: object) -> int:
        """Return -1 for a date before the transfer, 1 for one after it, and 0 if that cannot be told."""
        try:
            start, end = instants(date, "date")
        except InvalidInput:
            return 0
        margin = 0 if "T" in str(date) else _ZONES_MS
        return 1 if start - margin > self.time_ms else -1 if end + margin <= self.time_ms else 0


def may_seem_later(stored: Resource, new: Resource) -> bool:
    """Return whether an update could make a record from before a transfer look like one from after it."""
    before, after = (_first_ms(_dates(one), -inf) for one in (stored, new))
    return after > min(before, _first_ms(listed(stored.get("meta"), "lastUpdated"), inf))


def _made_on(resource: Resource) -> list[object]:
    return [one for name in _MADE for one in listed(resource, name) if one]


def _dates(resource: Resource) -> list[object]:
    """Return the dates on which a record says that it was made, and its clinical date unless they outrank an onset.

    A Condition's onset always counts, because the label that it gets when it `may_seem_later` hides its whole visit.
    """
    found, kind = _made_on(resource), resource["resourceType"]
    if found and kind in _HISTORY and kind != "Condition":
        return found
    with suppress(Rejected):
        found.append(clinical_date(resource))
    return [*filter(None, found)]


def _first_ms(dates: Iterable[object], default: float) -> float:
    starts = list[float]()
    for date in dates:
        with suppress(InvalidInput):
            starts.append(instants(date, "date")[0])
    return min(starts, default=default)


def transfer_mark(labels: Iterable[Label], instant: str) -> dict[str, Any]:
    """Return the extension that notes a transfer."""
    parts = ({"url": "label", "valueCoding": coding_of(one)} for one in sorted(labels))
    return {"url": FORMER_CARE, "extension": [{"url": "until", "valueInstant": instant}, *parts]}


def transfer_marks(resource: Resource) -> list[Mapping[str, Any]]:
    """Return a visit's extensions that note transfers."""
    return _extensions(resource, FORMER_CARE) if resource["resourceType"] in VISITS else []


def transfers_of(resource: Resource) -> list[Transfer]:
    """Return a visit's transfers. One whose time is unreadable follows all records."""
    return [Transfer(frozenset(marks(one) or {"R"}), _until_ms(one)) for one in transfer_marks(resource)]


def _until_ms(mark: Mapping[str, Any]) -> float:
    return _first_ms((one.get("valueInstant") for one in _extensions(mark, "until")), inf)


def as_former(identifier: Any) -> Any:
    """Return an identifier that is kept only because other records may name the record by it."""
    if not isinstance(identifier, dict) or _is_former(identifier):
        return identifier
    extensions = [*listed(identifier, "extension"), {"url": FORMER_LINK, "valueBoolean": True}]
    return {**identifier, "use": "old", "extension": extensions}


def without_marks(resource: Resource) -> Resource:
    """Return a record without its former identifiers and its transfers, or the same object if it has none."""
    gone = {"identifier": [*filter(_is_former, listed(resource, "identifier"))], "extension": transfer_marks(resource)}
    rest = {name: [x for x in listed(resource, name) if x not in some] for name, some in gone.items() if some}
    return {name: one for name, one in {**resource, **rest}.items() if one or name not in rest} if rest else resource


def _is_former(identifier: Any) -> bool:
    return bool(_extensions(identifier, FORMER_LINK))


def _extensions(parent: object, url: str) -> list[Mapping[str, Any]]:
    return [one for one in listed(parent, "extension") if isinstance(one, dict) and one.get("url") == url]
