"""Remember where to look for a record whose id does not say whose it is.

A location only tells a source what to fetch. Whether the record may be shown is decided afresh on every read.
"""

from dataclasses import dataclass

from cachetools import LRUCache

from p2pledger.gateway.disclosure.query import RecordQuery

_LOCATIONS_MAX = 200_000


@dataclass(frozen=True, slots=True)
class Location:
    """Where a record was last seen."""

    patient: str
    referrer: str = ""
    """The `Type/id` of the patient's record that referred to it, for a file or a directory record."""


class Locator:
    """Caches the locations of the records in each reader's results, by reader and `Type/id`."""

    def __init__(self) -> None:
        self._locations = LRUCache[tuple[str, str], Location](_LOCATIONS_MAX)

    def note(self, query: RecordQuery, name: str, location: Location) -> None:
        """Remember a record's location for the caller."""
        self._locations[query.caller.subject, name] = location

    def find(self, query: RecordQuery, name: str) -> Location | None:
        """Return where the caller has seen a record, if that is still known."""
        return self._locations.get((query.caller.subject, name))
