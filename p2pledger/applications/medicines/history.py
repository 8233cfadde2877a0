"""Follow a package through captured events, including the events of each case and pallet that it was in."""

from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from functools import cache

from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.events import AggregationEvent, Event, when
from p2pledger.applications.medicines.epcis.gs1 import Gs1Code
from p2pledger.applications.medicines.epcis.identifiers import thing
from p2pledger.applications.medicines.meaning import ends_tracking
from p2pledger.primitives.errors import InvalidInput

_EARLIEST, _LATEST = datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)


def known_as(printed: Gs1Code) -> str | None:
    """Return the name of a package or pack: its SSCC, or its GTIN and serial number. Return None if it has neither."""
    if printed.sscc is not None:
        return printed.sscc
    return None if printed.serial is None else f"{printed.gtin} {printed.serial}"


def named_as(uri: str) -> str | None:
    """Return the name that `known_as` gives to an identifier in an event, or None if it is not a package or pack."""
    try:
        return known_as(thing(uri))
    except InvalidInput:
        return None


def package_history(name: str, about: Callable[[str], Iterable[Event]]) -> list[Event]:
    """Return the history of a package or pack in time order. `about` returns the events that mention a name.

    Events that were declared errors are listed with their declarations, but they do not put anything into a pack.
    """
    events_of = cache(lambda one: sorted(about(one), key=when))
    found: list[Event] = []
    waiting, seen = [(name, _EARLIEST, _LATEST)], set[tuple[str, datetime]]()
    while waiting:
        one, since, until = waiting.pop()
        events = [event for event in events_of(one) if since <= when(event) <= until]
        found += [event for event in events if event not in found]
        valid = _without_errors(events)
        for at, event in enumerate(valid):
            pack = _pack_of(event, one)
            if pack is not None and (pack, when(event)) not in seen:
                seen.add((pack, when(event)))
                left = [when(later) for later in valid[at + 1 :] if _has_left(later, one, pack)]
                emptied = [when(later) for later in _without_errors(events_of(pack)) if _empties(later, pack)]
                ends = [*left, *(time for time in emptied if time > when(event)), until]
                waiting.append((pack, when(event), min(ends)))
    return sorted(found, key=when)


def _without_errors(events: list[Event]) -> list[Event]:
    declared = {event_id(event) for event in events if event.error_declaration is not None}
    return [event for event in events if event_id(event) not in declared] if declared else events


def _pack_of(event: Event, name: str) -> str | None:
    """Return the pack that this event says a package or pack is in."""
    if not isinstance(event, AggregationEvent) or event.action == "DELETE" or event.parent_id is None:
        return None
    pack = named_as(event.parent_id)
    return None if pack == name else pack


def _has_left(event: Event, name: str, pack: str) -> bool:
    if isinstance(event, AggregationEvent) and event.parent_id is not None:
        around = named_as(event.parent_id)
        return around != name and (event.action == "DELETE" or around != pack)
    return ends_tracking(event)


def _empties(event: Event, pack: str) -> bool:
    if not isinstance(event, AggregationEvent) or event.action != "DELETE":
        return False
    return not event.child_epcs and not event.child_quantity_list and named_as(event.parent_id or "") == pack
