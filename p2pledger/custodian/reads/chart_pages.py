"""Cut the records that a reader may see into pages, newest first.

Windows count only the records that the reader may see, so that paging reveals nothing about the others.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from p2pledger.custodian.reads.chart_priorities import PRIORITY_CLASSES
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.fhir.dates import instants
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wire.custodian_wire import AllowedPart, AllowedRecord, PageReply, SummaryPageReply, WindowContent
from p2pledger.records.wire.summary_wire import NAMES_MAX, Coverage, RecordWindow
from p2pledger.service.role_limits import RoleLimits

_WEAKEST_FIRST: tuple[Coverage, ...] = ("none", "limited", "full")


def page_of(
    parts: Sequence[AllowedPart],
    windows: Sequence[RecordWindow],
    purpose: Purpose,
    coverage: Mapping[str, Coverage],
    priorities: Mapping[str, Collection[RecordRef]] | None = None,
) -> PageReply:
    """Select the records in `windows`, and group them into access requests.

    `coverage` is by resource class. `priorities` has the records of the windows that name no class, such as `ALERT`.
    """
    newest_first = sorted((one for part in parts for one in part.records), key=_recency, reverse=True)
    contents, chosen, priorities = list[WindowContent](), set[RecordRef](), priorities or {}
    for window in windows:
        named = {ref for name in window.classes for ref in priorities.get(name, ())}
        matches = [one.ref for one in newest_first if one.ref in named or _is_in(window, one)][window.skip :]
        refs = tuple(matches[: _count_to_take(window, purpose, len(chosen))])
        levels = [coverage.get(name, "limited") for name in classes_in(window)]
        weakest = min(levels or _WEAKEST_FIRST, key=_WEAKEST_FIRST.index)
        contents.append(WindowContent(refs, len(matches) > len(refs), weakest))
        chosen.update(refs)

    requests = list[AllowedPart]()
    size = limits.BREAK_GLASS_RECORDS_MAX if purpose == "BTG" else max(len(chosen), 1)
    for part in parts:
        records = tuple(one for one in part.records if one.ref in chosen)
        requests += [replace(part, records=records[start : start + size]) for start in range(0, len(records), size)]
    return PageReply(tuple(requests), tuple(contents))


def classes_in(window: RecordWindow) -> list[str]:
    """Return the classes that a window's records can have."""
    return [one for name in window.classes for one in PRIORITY_CLASSES.get(name, (name,))]


def _count_to_take(window: RecordWindow, purpose: Purpose, taken: int) -> int:
    """Return how many records to take. In an emergency, inessential records only fill up the last access request."""
    if purpose != "BTG" or window.is_essential:
        return window.count
    most = limits.BREAK_GLASS_RECORDS_MAX
    return min(window.count, -taken % most if taken else most)


def _is_in(window: RecordWindow, record: AllowedRecord) -> bool:
    return (
        record.resource_class in window.classes
        and (not window.types or record.resource_type in window.types)
        and window.resource_id in (None, record.resource_id)
        # A file that is filed with its document is opened from there, and is no entry of its own.
        and (bool(window.types) or record.resource_type != "Binary" or record.resource_class == "other")
    )


def _recency(record: AllowedRecord) -> tuple[float, bytes, int]:
    return _start_ms(record.clinical_date), record.ref.batch_id, record.ref.index


def _start_ms(date: str | None) -> float:
    """Return when a date begins. The texts of times in different zones do not sort as the times do."""
    with suppress(InvalidInput):
        return instants(date, "date")[0]
    return -math.inf


def windows_within(role: RoleLimits, windows: Sequence[RecordWindow]) -> tuple[RecordWindow, ...]:
    """Narrow windows to the types that a role may read, so that pages are counted without the others."""
    narrowed = ((one, tuple(filter(role.allows_type, one.types or sorted(role.types)))) for one in windows)
    return tuple(replace(one, types=types) if 0 < len(types) <= NAMES_MAX else one for one, types in narrowed)


def page_within(role: RoleLimits, page: PageReply) -> PageReply:
    """Leave out what a role may not read. Another member's vault does not know our limits."""
    if not (role.types or role.first_month):
        return page
    kept = {one.ref for part in page.parts for one in part.records if role.allows(one.resource_type, one.month)}
    parts = (replace(part, records=tuple(one for one in part.records if one.ref in kept)) for part in page.parts)
    windows = list[WindowContent]()
    for window in page.windows:
        refs = tuple(one for one in window.records if one in kept)
        has_more = window.has_more and (bool(refs) or not window.records)
        windows.append(WindowContent(refs, has_more, "limited" if refs and window.coverage != "none" else "none"))
    if isinstance(page, SummaryPageReply):
        page = replace(page, origins=tuple(one for one in page.origins if one.ref in kept))
    return replace(page, parts=tuple(one for one in parts if one.records), windows=tuple(windows))
