"""Keep reaching a custodian while one of its vault services is down.

A request goes first to the custodian's own services, which share their state and can answer anything. If none of them
answers, a reader's request goes to the custodian's failover replica (`custodian/failover/failover.py`).
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import structlog
import trio

from p2pledger.gateway.time_limits import RECORD_S, fail_after_limit, wait_while_busy
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, P2PLedgerError, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId
from p2pledger.records.vault_service import is_damage
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.custodian_wire import ListChanged, ListCosigned
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.records.wire.search_wire import AskListProgress, FilterRecords, ListProgressReply, SearchRequest
from p2pledger.records.wire.wire import Answer, AskStandIn, Question, ReaderQuestion

R = TypeVar("R", bound=Answer)
NEXT_SERVICE_S = 1.0
"""How long to wait for one service before the next one is asked as well. A slow answer still counts if it is first."""
_SKIP_CUSTODIAN_S = 10.0
"""After the custodian has failed to answer, requests go straight to its failover replica for this long."""
_log = structlog.get_logger()


@dataclass(slots=True)
class Failover:
    """The failover replica of one custodian."""

    custodian: bytes
    replica: VaultAddress
    timeout_s: float
    """How long to wait for the custodian's own answer, unless it is listing a long chart."""
    silent_until_s: float = float("-inf")
    """Until this time, requests skip the custodian and go straight to the replica."""
    served_s: float = float("-inf")
    """When the failover replica last answered."""


class FailoverLinks(VaultConnectionPool):
    """Connections to custodians, some of which have several vault services or a failover replica."""

    def __init__(self, nursery: trio.Nursery, chain: ChainId, account: SigningKey) -> None:
        super().__init__(nursery, chain, account)
        self.failovers: dict[VaultAddress, Failover] = {}
        self._services: dict[VaultAddress, list[VaultAddress]] = {}
        """All services of a custodian by its configured first address. The one that answered last comes first."""

    def add_services(self, address: VaultAddress, others: Sequence[VaultAddress]) -> None:
        """Name further services that can answer the requests for this address."""
        self._services[address] = [address, *others]

    async def ask(self, address: VaultAddress, request: Question, kind: type[R], reader: SigningKey | None = None) -> R:
        """Send a request. A custodian's refusal is final. If its failover replica fails too, wait for the custodian."""
        failover = self.failovers.get(address)
        if failover is not None and isinstance(request, SearchRequest):
            # A replica can decrypt nothing. The caller goes on without the answer, and fetches from the replica.
            if failover.silent_until_s <= trio.current_time():
                searched = len(request.wanted) if isinstance(request, FilterRecords) else 0
                with trio.move_on_after(failover.timeout_s + searched * RECORD_S):
                    return await self._ask_custodian(address, request, kind, reader)
            raise Unavailable(f"{address} does not answer in time")
        if not isinstance(request, ReaderQuestion):
            return await self._ask_custodian(address, request, kind, reader)
        ask_custodian = partial(self._ask_custodian, address, reader=reader)
        if failover is None:
            return await _patiently(ask_custodian, request, kind)
        if failover.silent_until_s <= trio.current_time():
            try:
                with fail_after_limit(failover.timeout_s):
                    return await _patiently(ask_custodian, request, kind)
            except (Unavailable, PeerFault, trio.TooSlowError) as error:
                if not is_damage(error):  # A custodian that has lost one file still serves all others.
                    failover.silent_until_s = trio.current_time() + _SKIP_CUSTODIAN_S
                    _log.warning("vault_silent", vault=address.name)
        try:
            found = await _patiently(partial(self._ask_replica, failover, reader=reader), request, kind)
        except (Unavailable, PeerFault, Rejected) as error:
            if isinstance(error, Rejected) and error.code is not Code.E_FORMAT:  # An older vault replies E_FORMAT.
                raise
            _log.warning("stand_in_failed", reason=str(error))
            return await _patiently(ask_custodian, request, kind)
        failover.served_s = trio.current_time()
        return found

    async def _ask_replica(
        self, failover: Failover, request: ReaderQuestion, kind: type[R], reader: SigningKey | None
    ) -> R:
        return await super().ask(failover.replica, AskStandIn(failover.custodian, request), kind, reader)

    async def _ask_custodian(
        self, address: VaultAddress, request: Question, kind: type[R], reader: SigningKey | None
    ) -> R:
        """Return the first answer of any of the custodian's services. Requests are idempotent, so two may get one."""
        services, ask_one = self._services.get(address, [address]), super().ask
        if len(services) == 1:
            return await ask_one(address, request, kind, reader)
        answers, failures = list[tuple[VaultAddress, R | P2PLedgerError]](), list[Exception]()

        async def ask(service: VaultAddress, failed: trio.Event) -> None:
            try:
                answers.append((service, await ask_one(service, request, kind, reader)))
            except (Unavailable, PeerFault) as error:
                failures.append(error)
                failed.set()
                return
            except P2PLedgerError as error:
                answers.append((service, error))
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for service in tuple(services):
                failed = trio.Event()
                nursery.start_soon(ask, service, failed)
                with trio.move_on_after(NEXT_SERVICE_S):
                    await failed.wait()
        if not answers:
            raise Unavailable(f"no vault service of {address.name} answers: {'; '.join(map(str, failures))}")
        service, answer = answers[0]
        if service != services[0]:
            _log.warning("vault_service_switched", vault=address.name, port=service.port)
            services.sort(key=lambda one: one != service)
        if isinstance(answer, P2PLedgerError):
            raise answer
        return answer


async def _patiently(ask: Callable[[ReaderQuestion, Any], Awaitable[Any]], request: ReaderQuestion, kind: type[R]) -> R:
    """Send a reader's request. If it is for a list, allow the time that the same vault needs for a long chart."""
    listing = request.question if isinstance(request, ListCosigned) else request
    send: Callable[[], Awaitable[R]] = partial(ask, request, kind)
    if not isinstance(listing, ListChanged):
        return await send()
    progress = AskListProgress(listing.question.pid)

    async def needs_time() -> bool:
        reply: ListProgressReply = await ask(progress, ListProgressReply)
        return reply.needs_time

    return await wait_while_busy(send, needs_time)
