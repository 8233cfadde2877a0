"""Search another member's chart together with the duplicates that it has merged with it.

A guest's signature opens one identity, so the other gateway only names the duplicates. Each is then searched, decided
and logged by itself. The key of a duplicate's result ends with its pid, so that a later page knows whom to ask.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from p2pledger.client.concurrency import gather
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.search.paging import Slice
from p2pledger.gateway.sources.source import MERGED_NOT_COVERED
from p2pledger.health.fhir.search.ranking import Rank, Ranking
from p2pledger.service.http.errors import RequestError

CLOSED_DUPLICATE = "The patient has a merged chart there that is closed to you, so its records are not included."
_NOT_SEARCHED = "The patient has a merged chart there that could not be searched, so its records are not included."
_AT_ONCE = 4


@dataclass(frozen=True, slots=True)
class IdentityPage:
    """A page of one identity's results."""

    page: Page
    duplicates: Sequence[bytes] = ()
    """The identities that are merged with this one, and open to the reader."""


def key_for(duplicate: bytes | None, name: str) -> str:
    """Return the key of a duplicate's result `Type/id`, or with None that of the patient's own."""
    return name if duplicate is None else f"{name}/{duplicate.hex()}"


def duplicate_of(key: str) -> bytes | None:
    """Return the pid of the duplicate that has the result with this key, or None for the patient's own."""
    return next(map(bytes.fromhex, key.split("/")[2:]), None)


@dataclass(frozen=True, slots=True)
class RemoteChart:
    """One search of a patient's identities at another member. Its methods raise RequestError."""

    pid: bytes
    search_identity: Callable[[bytes, Slice], Awaitable[IdentityPage | None]]
    """Returns None if the reader may see nothing of that identity."""
    ranking: Ranking | None
    """The order in which to merge the identities' results, or None if only their server can sort them."""
    is_alone: bool
    """Whether the token names one patient. A merge must not widen it, so the duplicates are left out."""

    async def search(self, part: Slice) -> Page | None:
        """Return a page of all identities' results, or None if the patient's own chart is closed."""
        if any(map(duplicate_of, part.keys)):
            return await (self._own_share(part) if self.is_alone else self._later_page(part))
        own = await self.search_identity(self.pid, replace(part, listed=frozenset(_keys_of(None, part.listed))))
        if own is None or not own.duplicates or part.order is not None:
            return None if own is None else own.page
        if self.is_alone or self.ranking is None:
            return own.page.with_warnings([MERGED_NOT_COVERED if self.is_alone else _NOT_SEARCHED])
        return await self._first_page(own, self.ranking, part)

    async def _first_page(self, own: IdentityPage, ranking: Ranking, part: Slice) -> Page | None:
        """Rank the results of all identities. Any of them could fill the page, so each sends that many."""
        ranks: dict[str, Rank] = {} if part.ranking is None else part.ranking.ranks
        top, warnings = replace(part, start=0, count=None if part.count is None else part.start + part.count), []

        async def search(duplicate: bytes | None) -> Page | None:
            ranked, listed = replace(ranking, ranks={}), frozenset(_keys_of(duplicate, part.listed))
            try:
                found = await self.search_identity(duplicate or self.pid, replace(top, ranking=ranked, listed=listed))
            except RequestError:
                if duplicate is None:
                    raise
                warnings.append(_NOT_SEARCHED)
                return None
            if found is None:
                warnings.append(CLOSED_DUPLICATE)
                return None
            ranks.update((key_for(duplicate, key), rank) for key, rank in ranked.ranks.items())
            return _with_keys(duplicate, found.page)

        first = own.page if part.ranking is not None and not part.start else await search(None)
        if first is None:
            return None
        pages = [first, *filter(None, await gather([partial(search, one) for one in own.duplicates], _AT_ONCE))]
        order = ranking.merged([key for one in pages for key in one.order if key not in part.listed], ranks.__getitem__)
        # Past the last result that an identity has listed, its further ones would be out of order.
        ends = [order.index(one.order[-1]) + 1 for one in pages if one.is_cut]
        page = _merged(pages, replace(part, order=order[: min(ends, default=None)]))
        return replace(page.with_warnings(warnings), is_cut=bool(ends))

    async def _own_share(self, part: Slice) -> Page | None:
        """Fetch the patient's own results on a page whose link was made for a token that covers her duplicates too."""
        own = await self.search_identity(self.pid, Slice(order=_keys_of(None, part.keys), ranking=part.ranking))
        return None if own is None else own.page.with_warnings([MERGED_NOT_COVERED])

    async def _later_page(self, part: Slice) -> Page | None:
        """Fetch each identity's share of a page. That of a duplicate is skipped if the merge was undone meanwhile."""

        async def search(duplicate: bytes | None) -> Page | None:
            ranking = None if part.ranking is None else replace(part.ranking, ranks={})
            share = Slice(order=_keys_of(duplicate, part.keys), ranking=ranking)
            found = await self.search_identity(duplicate or self.pid, share)
            if found is None:
                return None
            if part.ranking is not None and ranking is not None:
                part.ranking.ranks.update((key_for(duplicate, key), rank) for key, rank in ranking.ranks.items())
            if duplicate is not None and self.pid not in found.duplicates:
                return replace(found.page, records=(), order=())
            return _with_keys(duplicate, found.page)

        steps = [partial(search, one) for one in dict.fromkeys(map(duplicate_of, part.keys))]
        if not (pages := [*filter(None, await gather(steps, _AT_ONCE))]):
            return None
        return replace(_merged(pages, part), order=tuple(key for one in pages for key in one.order))


def _keys_of(duplicate: bytes | None, keys: Iterable[str]) -> list[str]:
    """Return one identity's results among these, by the keys that the other gateway knows."""
    return [key.removesuffix(key_for(duplicate, "")) for key in keys if duplicate_of(key) == duplicate]


def _with_keys(duplicate: bytes | None, page: Page) -> Page:
    records = tuple(replace(one, key=key_for(duplicate, one.key)) for one in page.records)
    return replace(page, records=records, order=tuple(key_for(duplicate, key) for key in page.order))


def _merged(pages: Sequence[Page], part: Slice) -> Page:
    page = replace(gate.merge(pages, part.order or (), part), is_merged=False)  # All have the same custodian.
    return page.with_warnings(text for one in pages for text in one.warnings)
