"""Have the organisation's own gateway enrol patients of its FHIR server, and follow their merge links."""

from dataclasses import dataclass
from urllib.parse import quote

import trio

from p2pledger.http.portal_wire import ENROL_TARGET, PortalRead, PortalStaff, SignedPortalRead
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.staff.errors import Outage
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId

SIGNED_FOR_MS = 5 * 60_000
_LINKS_S = 5.0
"""How long an emergency waits to learn of a merge that only the FHIR server knows."""
_NOBODY = PortalStaff("", "HOPERAT", None, None)
"""Enrolling shows nothing, so it is done in nobody's name."""


@dataclass(frozen=True, slots=True)
class GatewayEnrolment:
    """Signs these requests as the organisation. Both methods raise Outage."""

    gateway: PortalGateway
    chain: ChainId
    organisation: bytes
    account: SigningKey

    async def enrol(self, number: str, now_ms: int) -> None:
        """Enrol the server's patients who have this number."""
        target = ENROL_TARGET + quote(number, safe="")
        read = PortalRead(Bytes16(self.organisation), target, now_ms + SIGNED_FOR_MS, _NOBODY)
        signature = self.account.sign(read.to_sign(self.chain))
        await self.gateway.send(SignedPortalRead(read, AccountKey(self.account.public), signature))

    async def follow_links(self, pid: bytes, now_ms: int) -> None:
        """Look for a patient's merges, so that a duplicate's ban on emergency access holds."""
        with trio.move_on_after(_LINKS_S) as scope:
            await self.enrol(pid.hex(), now_ms)
        if scope.cancelled_caught:
            raise Outage("the FHIR gateway is too slow")
