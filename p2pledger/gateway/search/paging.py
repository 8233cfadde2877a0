"""Describe which part of a search's results a request wants."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias, TypeVar

from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.health.fhir.spans import ExtractedResource

T = TypeVar("T")
R = TypeVar("R", bound="Result")
Parameters: TypeAlias = Sequence[tuple[str, str]]
"""The names and values of search parameters."""
PAGE, PAGE_MAX = 50, 200
"""The default and the largest number of results on one page."""
COUNTED_MAX = 100_000
"""The most results that a search can ask to have counted. A source may have a lower limit."""


class Result(Protocol):
    """A record that a search has found."""

    @property
    def key(self) -> str:
        """The key that identifies the record among the results. It begins with the record's type and a slash."""

    @property
    def item(self) -> ExtractedResource:
        """The record's content."""


@dataclass(frozen=True, slots=True)
class Slice:
    """Selects one page out of the results that a reader may see."""

    start: int = 0
    count: int | None = None
    order: Sequence[str] | None = None
    """The keys of all results when the first page was served, if this is a later page and they are still known."""
    ranking: Ranking | None = None
    """In a merged chart, the order that all sources use. A source records the ranks of its results in it."""
    enough: int | None = None
    """If more results of one type than this are visible, a source may list only the first ones (`Page.is_cut`)."""
    listed: frozenset[str] = frozenset()
    """The keys that a source has listed before it cut its results. It now lists those that follow."""
    latest: int | None = None
    """For `$lastn`: a source may leave out an observation if so many later ones with the same codes are visible."""
    only_counts: bool = False
    """Whether only the total will be shown, so that a source need not open the records."""

    @property
    def keys(self) -> Sequence[str]:
        """The keys of the results that belong on this page according to `order`."""
        return (self.order or ())[self._range]

    @property
    def _range(self) -> slice:
        return slice(self.start, None if self.count is None else self.start + self.count)

    def of(self, found: Sequence[T], key: Callable[[T], str]) -> Sequence[T]:
        """Return the results on this page. Those that have gone since the first page are skipped."""
        if self.order is None:
            return found[self._range]
        by_key = {key(one): one for one in found}
        return [by_key[one] for one in self.keys if one in by_key]

    def ranked(self, found: Sequence[R]) -> Sequence[R]:
        """Return the results in the order of a merged chart, or else as they are."""
        ranking = self.ranking
        if ranking is None:
            return found
        return ranking.sorted(found, lambda one: one.key, lambda one: ranking.rank(one.item.resource))


WHOLE = Slice()
