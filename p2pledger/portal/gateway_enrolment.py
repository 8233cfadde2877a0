"""Have the organisation's own gateway enrol patients of its FHIR server, and follow their merge links."""

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import quote

import trio

from p2pledger.http.outgoing import Outgoing
from p2pledger.http.portal_wire import ENROL_TARGET, PortalAnswer, PortalRead, PortalStaff, SignedPortalRead
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.staff.errors import Outage
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId

SIGNED_FOR_MS = 5 * 60_000
_LINKS_S = 5.0
"""How long an emergency waits to learn of a merge that only the FHIR server knows."""
_NOBODY = PortalStaff("", "HOPERAT", None, None)
"""Enrolling shows nothing, so it is done in nobody's name."""


@dataclass(frozen=True, slots=True)
class GatewayEnrolment:
    """Signs these requests as the organisation. Both methods raise Outage."""

    chain: ChainId
    organisation: bytes
    account: SigningKey

    async def enrol(self, gateway: PortalGateway, number: str, now_ms: int) -> bool:
        """Enrol the server's patients who have this number, and return whether the gateway has done so."""
        target = ENROL_TARGET + quote(number, safe="")
        read = PortalRead(Bytes16(self.organisation), target, now_ms + SIGNED_FOR_MS, _NOBODY)
        signature = self.account.sign(read.to_sign(self.chain))
        answer = await gateway.send(SignedPortalRead(read, AccountKey(self.account.public), signature))
        return answer == encode(PortalAnswer(204, b""))

    async def follow_links(self, servers: Sequence[Sequence[str]], outgoing: Outgoing, pid: bytes, now_ms: int) -> None:
        """Look for a patient's merges on each FHIR server, so that a duplicate's ban on emergency access holds.

        `servers` has the base URLs of each server's gateways, of which one has to answer.
        """
        failures = {base: "the FHIR gateway is too slow" for bases in servers for base in bases}

        def unanswered() -> list[str]:
            return [base for bases in servers if failures.keys() >= {*bases} for base in bases]

        async def ask(base: str) -> None:
            try:
                if not await self.enrol(PortalGateway(base, outgoing), pid.hex(), now_ms):
                    raise Outage("the answer is not that of a current FHIR gateway")
                del failures[base]
            except (Outage, ConfigError) as error:
                failures[base] = str(error)
            if not unanswered():
                limit.cancel()

        with trio.move_on_after(_LINKS_S) as limit:
            async with trio.open_nursery() as nursery:
                for base in failures:
                    nursery.start_soon(ask, base)
        if missing := unanswered():
            raise Outage("; ".join(f"at {base}, {failures[base]}" for base in missing))
