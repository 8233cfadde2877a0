"""Remember the order of a search's results, so that later pages neither lose nor repeat a record.

Every page fetches the records that were on that page when they were listed, and has the consents decide about them
again. Only names are kept. A gateway that cannot find the order, as while its database is down, can still
continue as long as the results have the same fingerprint.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import sha256

from p2pledger.gateway.hints import Hints, HintTable
from p2pledger.service.http.errors import RequestError

PAGE_LINK_S = 900
"""How long after the first page the links to the others work."""
_ORDERS = HintTable("page orders", PAGE_LINK_S, texts_max=200_000, is_constant=True)
_CUT_ORDERS = replace(_ORDERS, name="cut page orders", texts_max=500_000)
"""These have a table of their own, because a gateway of release 0.4.0 would take one for the whole order."""


def fingerprint(order: Sequence[str], total: int) -> bytes:
    """Return a digest of the results. Another organisation's gateway reports only their number."""
    return sha256(repr(order or total).encode()).digest()[:16]


@dataclass(frozen=True, slots=True)
class PageOrders:
    """The result orders of the searches that are being paged through, by fingerprint."""

    hints: Hints = field(default_factory=Hints)
    table: HintTable = _ORDERS

    @property
    def cut(self) -> "PageOrders":
        """The orders of searches that were too long to list at once."""
        return PageOrders(self.hints, _CUT_ORDERS)

    async def get(self, key: bytes) -> Sequence[str] | None:
        """Return a remembered order, or None."""
        with suppress(RequestError):
            return (await self.hints.find(self.table, [(key.hex(),)])).get((key.hex(),))
        return None

    def keep(self, key: bytes, order: Sequence[str]) -> None:
        """Remember an order, unless it is empty or too long."""
        if order:
            self.hints.note(self.table, {(key.hex(),): tuple(order)})
