"""Have the organisation's own gateway enrol patients of its FHIR server, and follow their merge links."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TypeVar
from urllib.parse import quote

import trio

from p2pledger.custodian.patients.link_lookups import NOTE_WAIT_S, FoundLinks
from p2pledger.custodian.patients.link_preview import identifiers_of_group, preview_links
from p2pledger.custodian.service.database import Tables
from p2pledger.portal.gateway_client import PortalGateway, UnknownRequest
from p2pledger.portal.staff.errors import Outage
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId
from p2pledger.records.wire.judge_wire import ServerPatients
from p2pledger.service.http.client import RESPONSE_BYTES_MAX
from p2pledger.service.http.outgoing import Outgoing
from p2pledger.service.http.portal_wire import (
    ENROL_TARGET,
    LINKS_TARGET,
    ORGANISATION_ITSELF,
    PortalAnswer,
    PortalRead,
    SignedPortalRead,
)
from p2pledger.wallet.keyring import Custodian

T = TypeVar("T")
SIGNED_FOR_MS = 5 * 60_000


@dataclass(frozen=True, slots=True)
class GatewayEnrolment:
    """Signs these requests as the organisation."""

    chain: ChainId
    custodian: Custodian
    account: SigningKey
    tables: Tables

    async def enrol(self, gateway: PortalGateway, number: str, now_ms: int) -> None:
        """Enrol the server's patients who have this number, and record their links. Raises Outage."""
        await gateway.send(self._signed(ENROL_TARGET + quote(number, safe=""), now_ms))

    async def follow_links(
        self, servers: Sequence[Sequence[str]], outgoing: Outgoing, pid: bytes, now_ms: int, wait_s: float = NOTE_WAIT_S
    ) -> FoundLinks:
        """Look for a patient's merges on each FHIR server, so that a duplicate's restrictions hold.

        `servers` has the base URLs of each server's gateways, of which one has to answer. Each is asked both to have
        the links recorded and to report them, since recording can fail or hang. Raises StoreError or Unavailable.
        """
        identifiers = await self._read(partial(identifiers_of_group, self.tables, pid))
        question = self._signed(LINKS_TARGET + encode(identifiers).hex(), now_ms)
        failures = {base: "the FHIR gateway is too slow" for bases in servers for base in bases}
        found, finished = dict[str, ServerPatients](), set[str]()

        async def record(base: str) -> None:
            with suppress(Outage, ConfigError):
                await self.enrol(PortalGateway(base, outgoing), pid.hex(), now_ms)

        async def ask(base: str) -> None:
            async with trio.open_nursery() as both:
                both.start_soon(record, base)
                try:
                    found[base] = _patients_in(await PortalGateway(base, outgoing).send(question))
                except UnknownRequest, InvalidInput:
                    failures[base] = "the answer is not that of a current FHIR gateway"
                except (Outage, ConfigError) as error:
                    failures[base] = str(error)
            finished.add(base)
            if all(finished.intersection(bases, found) for bases in servers):
                limit.cancel()

        with trio.move_on_after(wait_s) as limit:
            async with trio.open_nursery() as nursery:
                for base in failures:
                    nursery.start_soon(ask, base)
        missing = (base for bases in servers if found.keys().isdisjoint(bases) for base in bases)
        linked = await self._read(partial(preview_links, self.tables, self.custodian, pid, [*found.values()]))
        return FoundLinks(linked, "; ".join(f"at {base}, {failures[base]}" for base in missing))

    async def _read(self, work: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(lambda: self.tables.read_despite_outage(work))

    def _signed(self, target: str, now_ms: int) -> SignedPortalRead:
        read = PortalRead(Bytes16(self.custodian.organisation), target, now_ms + SIGNED_FOR_MS, ORGANISATION_ITSELF)
        return SignedPortalRead(read, AccountKey(self.account.public), self.account.sign(read.to_sign(self.chain)))


def _patients_in(answer: bytes) -> ServerPatients:
    return decode(ServerPatients, decode(PortalAnswer, answer, RESPONSE_BYTES_MAX).body, RESPONSE_BYTES_MAX)
