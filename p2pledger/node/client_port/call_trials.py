"""Try a contract's call without ordering it, for a key whose limit of refusals is running low (`TryCall`).

A trial leaves no trace on the chain, and its result says something about rows that the caller may not be allowed to
read. So only a member's staff and services get one, and only after half of their refusals are on the chain.
"""

from collections.abc import Callable

from p2pledger.engine.engine import Engine
from p2pledger.execution.contract import Call
from p2pledger.health import parameters
from p2pledger.health.access import quotas
from p2pledger.health.deployed.calls import call_action
from p2pledger.health.identity import directory
from p2pledger.health.wire.contract_api import TrialReply, TryCall
from p2pledger.node.client_port.bulk_reads import BulkReadHandler
from p2pledger.primitives.errors import Code, Declined, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Height, Millis, TransactionId


class CallTrialHandler:
    """Answers `TryCall`. Trials take turns with bulk reads, so that they cannot slow down consensus."""

    def __init__(self, engine: Engine, reads: BulkReadHandler, now_ms: Callable[[], int]) -> None:
        self._engine, self._reads, self._now_ms = engine, reads, now_ms

    async def answer(self, account: AccountKey, request: TryCall) -> TrialReply:
        """Raise Rejected if this key's calls would not be admitted, and Unavailable if our rows are too old."""
        state, time_ms = self._engine.executor.state, self._now_ms()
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
        code: int = Code.OK
        if person is not None and person.kind != "patient" and 2 * left <= chain.refusals_max + 1:
            code = await self._reads.paced(account, lambda: self._try(account, request))
        return TrialReply(request.id, code, calls_at_once(left, chain.refusals_max))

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


def calls_at_once(left: int, most: int) -> int:
    """Return how many calls a client may have in flight, given the refusals that its key has left.

    Calls that pass their trials can still refuse each other, for example if they all want the last bed. So a client
    risks only a third of what is left above the last quarter, and in the end sends one call at a time.
    """
    return max(1, (left - most // 4) // 3)
