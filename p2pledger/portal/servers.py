"""Describe the servers that a browser may reach: other members' portals, and vaults and gateways through us."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from starlette.routing import WebSocketRoute
from starlette.websockets import WebSocket

from p2pledger.client.links import Node
from p2pledger.moved import names_of
from p2pledger.network.budget import Rates
from p2pledger.network.transport import TLS_TO_VAULTS
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.websocket import BrowserRelay, RelayLimits

VAULT_LIMITS = RelayLimits(
    connections=16, per_visitor=2, rates=Rates(bytes_per_s=64 * 1024, frames_per_s=2, burst_s=10)
)
"""The relay's limits for vaults. A vault accepts 48 readers' sessions, and may answer one frame with megabytes."""
_HOST = r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?"
_ORIGIN = re.compile(rf"(https://{_HOST}|http://(localhost|127\.0\.0\.1))(:[0-9]{{1,5}})?")


@dataclass(frozen=True, slots=True)
class PortalServers:
    """The vaults, other members' portals and FHIR gateways that a portal server knows besides its nodes."""

    vaults: Sequence[Node] = ()
    servers: Mapping[bytes, str] = field(default_factory=dict)
    """The origins of other members' portals (see `origin_of`), by organisation id."""
    gateways: Mapping[bytes, PortalGateway] = field(default_factory=dict)
    """The FHIR gateways from which patients read their records, by the ids of their organisations."""

    def discovery_document(self) -> dict[str, object]:
        """Return the entries of `ledger.json` that tell the browser about these servers."""
        servers = {organisation.hex(): origin for organisation, origin in self.servers.items()}
        return {
            "vaults": [vault.key.hex() for vault in self.vaults],
            "servers": servers,
            "gateways": [organisation.hex() for organisation in self.gateways],
        }

    def sources(self) -> Iterable[str]:
        """Yield the HTTP and WebSocket origins that the content security policy allows in `connect-src`."""
        for origin in sorted(set(self.servers.values())):
            yield from (origin, origin.replace("http", "ws", 1))

    def vault_route(self, visitor: Callable[[WebSocket], str] | None) -> WebSocketRoute:
        """Return the WebSocket route to the vaults.

        It only limits each visitor's traffic; the vault authorises requests.
        """
        return BrowserRelay(self.vaults, VAULT_LIMITS, visitor, TLS_TO_VAULTS).route("/vault")


def origin_of(address: str) -> str:
    """Normalise a URL to an origin that is safe to put into the content security policy. Raises InvalidInput."""
    origin = address.lower().removesuffix("/")
    if not _ORIGIN.fullmatch(origin):
        raise InvalidInput(f"server {address[:100]!r} is not https://HOST or https://HOST:PORT, without a path")
    return origin


__getattr__ = names_of(__name__)
