"""Plan the requests into which a server's traits turn one search. `client.py` sends them."""

import re
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from p2pledger.gateway.upstream.notices import BY_CATEGORY, incomplete_warning
from p2pledger.gateway.upstream.traits import USUAL_CATEGORIES, ServerTraits
from p2pledger.primitives.codec import Value

BY_LAST_UPDATED = ("_sort", "_lastUpdated")
"""With this order, a server that limits offsets pages by a cursor instead."""


class UpstreamSearch(Value, frozen=True):
    """One search as the server gets it, and those that must follow it to cover the other categories."""

    path: Sequence[str]
    parameters: Sequence[tuple[str, str]]
    categories: Sequence[str] = ()
    """The values of `category` that the gateway adds: this search's first, then one for each further search."""
    warnings: tuple[str, ...] = ()
    """What the choice of categories means for the result."""

    @property
    def names(self) -> set[str]:
        """The names of its parameters."""
        return {name for name, _ in self.parameters}

    @property
    def can_be_sorted(self) -> bool:
        """Whether it may have many results, in an order that nobody has asked for."""
        return len(self.path) == 1 and self.names.isdisjoint({"_sort", "_id", "_summary"})

    def sorted(self) -> "UpstreamSearch":
        """Return the same search in the order that has no limit on offsets."""
        return replace(self, parameters=[*self.parameters, BY_LAST_UPDATED])

    def following(self) -> "UpstreamSearch | None":
        """Return the search for the next category, if there is one."""
        return replace(self, categories=self.categories[1:]) if len(self.categories) > 1 else None

    def split(self) -> list["UpstreamSearch"]:
        """Return this search and those that must follow it, each without a successor."""
        return [replace(self, categories=[one]) for one in self.categories] or [self]

    def in_all_categories(self, traits: ServerTraits, seen: Collection[str]) -> "UpstreamSearch":
        """Add the server's categories, or else the usual ones. `seen` has further codes of observations."""
        kind = self.path[0]
        further = {re.sub(r"[\\,$|]", r"\\\g<0>", code) for code in seen if kind == "Observation"}
        if (required := traits.required_categories.get(kind)) is not None:
            further -= {code.rpartition("|")[2] for one in required for code in one.split(",")}
            return replace(self, categories=[*required, *sorted(further)], warnings=(BY_CATEGORY,))
        # Only for observations do the usual categories cover enough for a decision to rest on them.
        warning = BY_CATEGORY if kind == "Observation" else incomplete_warning(kind)
        return replace(self, categories=[",".join(sorted({*USUAL_CATEGORIES[kind], *further}))], warnings=(warning,))

    def one_category_at_a_time(self) -> "UpstreamSearch":
        """Split a list of categories, because Epic is reported not to find the records of every category in a list."""
        lists = [value for name, value in self.parameters if name == "category"]
        if len(lists) != 1 or "," not in lists[0]:
            return self
        others = [(name, value) for name, value in self.parameters if name != "category"]
        return replace(self, parameters=others, categories=[*dict.fromkeys(re.split(r"(?<!\\),", lists[0]))])
