"""Remember the order of a search's results, so that later pages neither lose nor repeat a record.

Every page runs the search and the consent decision again, and then picks the records that were on that page when the
search began. Only names are kept. A gateway that has forgotten the order, or never knew it, can still continue as long
as the results have the same fingerprint.
"""

from collections.abc import Sequence
from hashlib import sha256

from cachetools import LRUCache

_NAMES_MAX = 200_000
"""About 20 MB in all. The searches that were used least recently are forgotten first."""


def fingerprint(order: Sequence[str], total: int) -> bytes:
    """Return a digest of the results. Another organisation's gateway reports only their number."""
    return sha256(repr(order or total).encode()).digest()[:16]


class PageOrders:
    """The result orders of the searches that are being paged through, by fingerprint."""

    def __init__(self) -> None:
        self._orders = LRUCache[bytes, Sequence[str]](_NAMES_MAX, len)

    def get(self, key: bytes) -> Sequence[str] | None:
        """Return a remembered order, or None."""
        return self._orders.get(key)

    def keep(self, key: bytes, order: Sequence[str]) -> None:
        """Remember an order, unless it is empty or too long."""
        if 0 < len(order) <= self._orders.maxsize:
            self._orders[key] = order
