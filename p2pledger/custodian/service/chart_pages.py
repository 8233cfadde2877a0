"""Cut the records that a reader may see into pages, newest first.

Windows count only the records that the reader may see, so that paging reveals nothing about the others.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from p2pledger.health.consent.purposes import Purpose
from p2pledger.primitives import limits
from p2pledger.vault.custodian_wire import AllowedPart, AllowedRecord, PageReply, WindowContent
from p2pledger.vault.summary_wire import Coverage, RecordWindow

_WEAKEST_FIRST: tuple[Coverage, ...] = ("none", "limited", "full")


def page_of(
    parts: Sequence[AllowedPart], windows: Sequence[RecordWindow], purpose: Purpose, coverage: Mapping[str, Coverage]
) -> PageReply:
    """Select the records in `windows`, and group them into access requests. `coverage` is by resource class."""
    newest_first = sorted((one for part in parts for one in part.records), key=_recency, reverse=True)
    contents, taken = list[WindowContent](), 0
    for window in windows:
        matches = [one.ref for one in newest_first if _is_in(window, one)][window.skip :]
        refs = tuple(matches[: _count_to_take(window, purpose, taken)])
        levels = [coverage.get(name, "limited") for name in window.classes]
        weakest = min(levels or _WEAKEST_FIRST, key=_WEAKEST_FIRST.index)
        contents.append(WindowContent(refs, len(matches) > len(refs), weakest))
        taken += len(refs)

    chosen, requests = {ref for one in contents for ref in one.records}, list[AllowedPart]()
    size = limits.BREAK_GLASS_RECORDS_MAX if purpose == "BTG" else max(taken, 1)
    for part in parts:
        records = tuple(one for one in part.records if one.ref in chosen)
        requests += [replace(part, records=records[start : start + size]) for start in range(0, len(records), size)]
    return PageReply(tuple(requests), tuple(contents))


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
        and (bool(window.types) or (record.resource_class, record.resource_type) != ("document", "Binary"))
    )


def _recency(record: AllowedRecord) -> tuple[str, bytes, int]:
    return record.clinical_date or "", record.ref.batch_id, record.ref.index
