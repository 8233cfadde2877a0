"""Try a contract's call without ordering it, for a key whose limit of refusals is running low (`TryCall`).

A trial leaves no trace on the chain, and its result says something about rows that the caller may not be allowed to
read. So only a member's staff and services get one, and only after half of their refusals are on the chain.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable

from p2pledger.engine.engine import Engine
from p2pledger.execution.contract import Call
from p2pledger.health import parameters
from p2pledger.health.access import quotas
from p2pledger.health.deployed.calls import call_action
from p2pledger.health.identity import directory
from p2pledger.health.wire.contract_api import TrialReply, TryCall
from p2pledger.network.port import Session
from p2pledger.node.client_port.bulk_reads import BulkReadHandler
from p2pledger.primitives.errors import Code, Declined, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Height, Millis, TransactionId

_CALLING_MS = 10_000
"""How long after its last trial a connection is taken to have calls in flight."""


class CallTrialHandler:
    """Answers `TryCall`. Trials take turns with bulk reads, so that they cannot slow down consensus."""

    def __init__(self, engine: Engine, reads: BulkReadHandler, now_ms: Callable[[], int]) -> None:
        self._engine, self._reads, self._now_ms = engine, reads, now_ms
        self._asked_ms = OrderedDict[tuple[AccountKey, Session], int]()
        """When each connection last asked about a key's call, the earliest first."""
        self._connections = Counter[AccountKey]()
        """How many of those each key has."""

    async def answer(self, session: Session, request: TryCall) -> TrialReply:
        """Raise Rejected if this key's calls would not be admitted, and Unavailable if our rows are too old."""
        account, state, time_ms = session.account, self._engine.executor.state, self._now_ms()
        chain, person = parameters.of(state), directory.identity_by_key(account, state)
        if person is not None and not directory.may_act(account, state):
            raise Rejected(Code.E_SUSPENDED, "this key or its organisation is suspended, so the call was not sent")
        left = chain.refusals_max - quotas.refusals_of(account, time_ms, state).count
        if left <= 0:
            wait_s = (chain.refusals_window_ms - time_ms % chain.refusals_window_ms) // 1000 + 1
            raise Rejected(
                Code.E_QUOTA,
                f"this key has reached its limit of {chain.refusals_max} denied accesses and failed transactions, so "
                f"the call was not sent; try again in {wait_s} s",
            )
        self._note(session, time_ms)
        code: int = Code.OK
        if person is not None and person.kind != "patient" and 2 * left <= chain.refusals_max + 1:
            code = await self._reads.paced(account, lambda: self._try(account, request))
        return TrialReply(request.id, code, calls_at_once(left, chain.refusals_max, self._connections[account]))

    def _note(self, session: Session, time_ms: int) -> None:
        """Count a connection among its key's, and forget those that have stopped calling."""
        key = session.account, session.connection
        self._connections[session.account] += self._asked_ms.pop(key, None) is None
        self._asked_ms[key] = time_ms
        while next(iter(self._asked_ms.values())) < time_ms - _CALLING_MS:
            (account, _), _ = self._asked_ms.popitem(last=False)
            self._connections[account] -= 1
            if not self._connections[account]:
                del self._connections[account]

    def _try(self, account: AccountKey, request: TryCall) -> int:
        engine, height = self._engine, self._engine.executor.executed
        if height < request.at_least or not engine.is_at_tip:
            raise Unavailable("this node is catching up")
        call = Call(engine.chain, Height(height + 1), Millis(self._now_ms()), TransactionId(bytes(32)), account, ())
        try:
            call_action(request.call, call, engine.executor.state)
        except Refused as refusal:
            return Code.E_CONTRACT + refusal.reason if isinstance(refusal, Declined) else refusal.code
        return Code.OK


def calls_at_once(left: int, most: int, connections: int) -> int:
    """Return how many calls one of a key's connections may have in flight, given the refusals that the key has left.

    Calls that pass their trials can still refuse each other, for example if they all want the last bed. So a key
    risks only a third of what is left above the last quarter, and in the end each connection sends one call at a time.
    """
    return max(1, (left - most // 4) // (3 * max(connections, 1)))
