"""Narrow `$lastn` to a recent period, where older observations cannot change its answer.

That holds only if all matches share a coding, and so form one group. Otherwise an observation of any age could be the
only one of its code, or join two groups by having a coding of each. The server's order only suggests where the period
begins, so the answer is the same at a server that sorts differently or not at all.
"""

from contextlib import suppress
from datetime import date, timedelta
from functools import partial
from math import inf

from p2pledger.gateway.search.references import any_of
from p2pledger.gateway.upstream.client import ResultPage
from p2pledger.gateway.upstream.scans import Scan
from p2pledger.health.fhir.search.latest import codes_of, time_of
from p2pledger.service.http.errors import RequestError

_ZONE_MARGIN = timedelta(days=2)
"""The server may read a day in any time zone, both in a search and in a record."""


async def recent_part(scan: Scan, count: int, *, is_only_source: bool) -> tuple[Scan, float]:
    """Return a scan for about `count` of the latest matches, and the time from which it has all.

    If the search cannot be narrowed, that is the given scan, and minus infinity.
    """
    can_search = partial(scan.upstream.traits.can_search, scan.kind)
    code = next((value for name, value in scan.filters if name == "code" and "," not in value), None)
    if code is None or not (can_search("code") and can_search("date")) or count >= scan.upstream.traits.page_size:
        return scan, -inf
    with suppress(RequestError):  # The whole scan needs none of these searches, and reports its own failure.
        page = await scan.first([("_sort", "-date")] if can_search("_sort") else (), count)
        times = sorted((time for one in page.items if (time := time_of(one.resource)) > 0), reverse=True)[:count]
        if times and await _is_one_group(scan, code, page, is_only_source=is_only_source):
            first_day = date(1970, 1, 1) + (timedelta(milliseconds=times[-1]) - _ZONE_MARGIN)
            recent = scan.narrowed("date", f"ge{first_day}")
            if (await recent.first(size=0)).items:  # A server may refuse a date, or a second one, or find nothing.
                return recent, times[-1]
    return scan, -inf


async def _is_one_group(scan: Scan, code: str, sample: ResultPage, *, is_only_source: bool) -> bool:
    """Return whether all matches share a coding. A code without a system could also occur in a second system."""
    codings = ({one.removeprefix("code ") for one in codes_of(item.resource)} for item in sample.items)
    shared = set.intersection(*codings)
    if "|" in code:
        return code in shared
    token = min((one for one in shared if one.endswith(f"|{code}")), default=None)
    if token is None or not is_only_source:
        return False
    others = await scan.narrowed("code:not", any_of([token])).first(size=0)
    return not (others.items or others.warnings or others.next_url or others.search.following())
