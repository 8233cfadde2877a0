"""Detect Bundles that are only some pages of a search or history, so that they are not mistaken for the whole."""

from collections import Counter
from collections.abc import Iterator, Sequence

from p2pledger.health.fhir.spans import BundleEnd


def missing_pages(bundles: Sequence[tuple[str, BundleEnd]]) -> Iterator[str]:
    """Yield a message for each Bundle whose links or total show that another page is missing.

    Each Bundle comes with the name of its file. The Bundle's type is ignored, because servers page histories and the
    results of operations too.
    """
    present = {_link(end, "self") for _, end in bundles}
    followed = {_link(end, "next") for _, end in bundles} - {None}
    matches = _matches_by_total([end for _, end in bundles])
    for name, end in bundles:
        own, following, total = _link(end, "self"), _link(end, "next"), _total(end)
        has_previous = bool(_link(end, "previous") or _link(end, "prev"))
        if following is not None and (following not in present or following == own):
            yield f"{name} is one page of a search, and the next page is not among these files"
        elif total is not None and matches[total] < total:
            yield f"{name} is one page of a search: {matches[total]} of its {total} results are here"
        elif total is None and has_previous and own not in followed:
            yield f"{name} is one page of a search, and the previous page is not among these files"


def _matches_by_total(bundles: Sequence[BundleEnd]) -> Counter[int | None]:
    """Add up the matches of pages that state the same total. A page that was saved twice counts once."""
    distinct = {_link(end, "self") or number: end for number, end in enumerate(bundles)}
    matches: Counter[int | None] = Counter()
    for end in distinct.values():
        matches[_total(end)] += end.matches
    return matches


def _link(end: BundleEnd, relation: str) -> str | None:
    url = end.link(relation)
    return url if isinstance(url, str) and url else None


def _total(end: BundleEnd) -> int | None:
    """Return the stated number of results. Some tools write it as a string."""
    total = str(end.head.get("total"))
    return int(total) if total.isdecimal() and len(total) < 20 else None
