"""Keep the work of a FHIRPath Patch linear in the size of the patch and its record.

A list that `where()` searches by equality is indexed once for all operations. Any other search counts against a limit.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Any

_STEPS_MIN = 500_000


class TooMuchWork(Exception):
    """A patch has used up its steps."""


@dataclass(slots=True)
class _IndexedList:
    items: list[Any]
    """Held so that no other list can get its `id`."""
    ranks: dict[int, int | Fraction]
    """By its id, a number for each item that rises along the list. Unlike a position, no other change moves it."""
    written: list[Any]
    """The first items, followed by each one that was added or changed since."""
    indexes: dict[str, tuple[int, dict[Hashable, set[int]]]] = field(default_factory=dict)
    """For each path: how much of `written` is indexed, and the ids of the items that have had each value there."""


class PatchWork:
    """The indexes and the steps of one patch."""

    def __init__(self, size: int) -> None:
        self.steps, self._steps_max = 0, _STEPS_MIN + size
        self._lists: dict[int, _IndexedList] = {}

    def spend(self, steps: int) -> None:
        """Count visits to elements. Raises TooMuchWork."""
        self.steps += steps
        if self.steps > self._steps_max:
            raise TooMuchWork

    def is_indexed(self, items: object) -> bool:
        """Return whether this is a list of objects, which must from now on be changed only by `splice`."""
        if id(items) not in self._lists and isinstance(items, list) and all(isinstance(one, dict) for one in items):
            self.spend(len(items))
            self._lists[id(items)] = _IndexedList(items, {id(one): at for at, one in enumerate(items)}, [*items])
        return id(items) in self._lists

    def holders(self, items: list[Any], path: str, value_of: Callable[[Any], Hashable], wanted: Hashable) -> set[int]:
        """Return the ids of at least those items that have a value at a path."""
        known = self._lists[id(items)]
        done, index = known.indexes.get(path, (0, defaultdict[Hashable, set[int]](set)))
        for item in known.written[done:]:
            index[value_of(item)].add(id(item))
        known.indexes[path] = len(known.written), index
        return index[wanted]

    def places(self, items: list[Any], wanted: set[int]) -> list[int]:
        """Return the positions of those of these ids that are still in the list."""
        ranks = self._lists[id(items)].ranks
        self.spend(len(wanted))
        return sorted(
            bisect_left(items, ranks[one], key=lambda item: ranks[id(item)]) for one in wanted if one in ranks
        )

    def splice(self, items: list[Any], part: slice, new: list[Any]) -> None:
        """Replace a part of an indexed list."""
        known = self._lists[id(items)]
        for one in items[part]:
            del known.ranks[id(one)]
        del items[part]
        for place, one in enumerate(new, part.start):
            below = known.ranks[id(items[place - 1])] if place else -1
            above = known.ranks[id(items[place])] if place < len(items) else below + 2
            known.ranks[id(one)] = Fraction(below + above, 2)
            items.insert(place, one)
        known.written += new

    def note_change(self, items: object, item: object) -> None:
        """Have an item indexed again, because something inside it has changed."""
        if id(items) in self._lists:
            self._lists[id(items)].written.append(item)
