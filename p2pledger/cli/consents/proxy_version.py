"""Refuse the commands about proxies that the protocol version of a chain does not have."""

from typing import TYPE_CHECKING

from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient


async def require_version_four(ledger: "LedgerClient") -> None:
    """Raise InvalidInput unless the chain can limit proxies."""
    from p2pledger.client.fresh import has_operation
    from p2pledger.health.consent.proxy_limits import ProxyLimit

    if not await has_operation(ledger, ProxyLimit):
        raise InvalidInput(
            "limiting proxies needs protocol version 4, and this chain has an earlier one. Its members can upgrade it "
            "with 'p2pledger chain upgrade propose'"
        )
