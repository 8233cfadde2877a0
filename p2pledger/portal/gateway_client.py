"""Send the portal's signed reads to a FHIR gateway (`gateway/api/portal_access.py`), and relay patients' reads."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

import trio
from starlette.requests import HTTPConnection, Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from p2pledger.health.consent.proxies import READING
from p2pledger.portal.notices.rate_limit import WindowRateLimiter
from p2pledger.portal.staff.errors import Outage
from p2pledger.portal.staff.sign_in import is_secure_url
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable
from p2pledger.service.http import client as http
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.federation_wire import CHART_PATH, OCTETS, REQUEST_BYTES_MAX, AskChart
from p2pledger.service.http.outgoing import NO_SETTINGS, Outgoing
from p2pledger.service.http.portal_wire import (
    PORTAL_PATH,
    PORTAL_REQUEST_BYTES_MAX,
    CosignedPortalRead,
    SignedPortalRead,
    portal_body,
)

READS_PER_MINUTE = 240
"""The limit per visitor. Opening a chart takes about twenty reads."""
CANNOT_COSIGN = "is too old to take a second signature. Ask for an upgrade, or in an emergency break the glass"
_SIGNATURE_BYTES = 64
_RELAYED_MAX = 16
_TIMEOUT_S = 90.0
_PROBE_S = 30.0
_NO_GATEWAY = Fault(503, "transient", "The gateway does not answer.")
_HEADERS = {"cache-control": "no-store", "access-control-allow-origin": "*"}
"""Other members' portals may read the responses, which are encrypted to the patient who signed the request."""


class UnknownRequest(Outage):
    """The gateway cannot decode a request, because it runs an earlier release."""


@dataclass(frozen=True, slots=True)
class PortalGateway:
    """A client that sends signed reads to one organisation's FHIR gateway."""

    base: str
    outgoing: Outgoing = NO_SETTINGS

    def __post_init__(self) -> None:
        if not is_secure_url(self.base):
            raise ConfigError(f"the gateway {self.base!r} must be an https URL; http is allowed only for localhost")

    async def send(self, signed: SignedPortalRead) -> bytes:
        """Return the gateway's encoded answer. Raises Unavailable if it is down or refuses the signature."""
        status, body = await self.post(PORTAL_PATH, {}, encode(signed))
        if status == 400 and isinstance(signed.read, CosignedPortalRead):
            raise UnknownRequest(f"the FHIR gateway {CANNOT_COSIGN}")
        if status != 200:
            failure = UnknownRequest if status == 400 else Outage
            raise failure(f"the FHIR gateway answered with status {status}: {body[:200].decode(errors='replace')}")
        return body

    async def is_answering(self) -> bool:
        """Return whether the gateway is there. It refuses this empty request, whereas a proxy without it fails."""
        with trio.move_on_after(_PROBE_S), suppress(Outage):
            return (await self.post(PORTAL_PATH, {}, b""))[0] < 500
        return False

    async def post(self, path: str, headers: dict[str, str], data: bytes) -> tuple[int, bytes]:
        """Send a request to a path below the gateway's base, and return the status and body. Raises Unavailable."""
        try:
            async with http.client(_TIMEOUT_S, outgoing=self.outgoing) as client:
                return await http.post(client, self.base.rstrip("/") + path, headers, data, _NO_GATEWAY)
        except RequestError as error:
            raise Outage("the FHIR gateway does not answer; tell your operator") from error


async def _for_proxy(gateways: Mapping[bytes, PortalGateway], signed: bytes) -> tuple[int, bytes, str]:
    """Pass on a step of `http/federation_wire.py`, and return the status, the body and the gateway's URL."""
    search = decode(AskChart, signed[_SIGNATURE_BYTES:], REQUEST_BYTES_MAX).search
    if search.purpose not in READING or search.custodian not in gateways:
        raise InvalidInput("this portal relays only proxies' reads, to the gateways in --gateway")
    headers = {"Content-Type": OCTETS, "Authorization": f"Reader {search.reader.hex()}"}
    gateway = gateways[search.custodian]
    return *await gateway.post(CHART_PATH, headers, signed), gateway.base.rstrip("/")


def patients_route(gateways: Mapping[bytes, PortalGateway], visitor: Callable[[HTTPConnection], str]) -> Route:
    """Return the route that relays the reads of patients, and with `?proxy` of their proxies, to the gateways."""
    rate, relayed = WindowRateLimiter(READS_PER_MINUTE, 60), trio.Semaphore(_RELAYED_MAX)

    async def relay(request: Request) -> Response:
        if not rate.take(visitor(request), trio.current_time()):
            return PlainTextResponse("too many requests; wait a minute", 429, _HEADERS)
        try:
            if "proxy" in request.query_params:
                data = await portal_body(request, REQUEST_BYTES_MAX)
                async with relayed:
                    return Response(encode(await _for_proxy(gateways, data)), headers=_HEADERS)
            signed = decode(SignedPortalRead, await portal_body(request), PORTAL_REQUEST_BYTES_MAX)
            if signed.read.staff is not None or signed.read.organisation not in gateways:
                raise InvalidInput("this portal relays only patients' reads, to the gateways in --gateway")
            async with relayed:
                return Response(await gateways[signed.read.organisation].send(signed), headers=_HEADERS)
        except (InvalidInput, Unavailable) as error:
            return PlainTextResponse(str(error), 400 if isinstance(error, InvalidInput) else 503, _HEADERS)

    return Route("/gateway", relay, methods=["POST"])
