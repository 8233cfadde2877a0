"""Keep a contract's ordinary refusals, such as "no free bed", from using up a key's limit of refusals.

The chain counts declined calls together with denied accesses, and turns a person's or a service's key away at the
limit. So we ask a node before we sign a call. Once the limit runs low, the node tries the call, and one that would be
refused is never sent. A trial only saves refusals: if no node answers it, the call is sent.
"""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from math import inf

import trio

from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.contracts.program import Program
from p2pledger.health import state_keys
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.wire.api import AccountReply, CurrentReply, GetAccount, GetCurrent
from p2pledger.health.wire.contract_api import TrialReply, TryCall
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import Height


class CallTrials:
    """Decides when one account's calls are sent, and whether they are sent at all."""

    def __init__(self, asker: Asker, timeout_s: float) -> None:
        self._asker, self._timeout_s = asker, timeout_s
        self._in_flight = trio.CapacityLimiter(1)
        self._past_trial = 0
        """How many of the calls in flight have finished their trials."""
        self._height = Height(0)
        self._decided_at_s = -inf
        self._is_organisation = False
        self._capable: set[Node] = set()
        """The nodes that are known to answer `TryCall`."""

    def note_receipt(self, height: Height) -> None:
        """Make later trials see the effects of this block."""
        self._height = max(self._height, height)

    @asynccontextmanager
    async def turn(self, call: ContractCall, program: Program) -> AsyncIterator[int]:
        """Wait for a call's turn. Yield OK if it is to be sent now, or else the code with which it would be refused.

        Raises Rejected if the nodes would not admit the call, and Unavailable if the calls before it get no answer.
        """
        code = await self._take_turn(call, program)
        self._past_trial += 1
        try:
            yield code
            self._decided_at_s = trio.current_time()
        finally:
            self._past_trial -= 1
            self._in_flight.release()

    async def _take_turn(self, call: ContractCall, program: Program) -> int:
        """Acquire a place among the calls in flight, and return the result of the call's trial.

        The place was granted by an earlier reply, perhaps before the key's other connections began to call. If the
        trial's own reply leaves no room for the call, it waits again.
        """
        while True:
            await self._acquire()
            with ExitStack() as place:
                place.callback(self._in_flight.release)
                code: int = Code.OK
                with trio.move_on_after(self._timeout_s / 2):
                    code = await self._try(call, program)
                if code != Code.OK or self._past_trial < self._in_flight.total_tokens:
                    place.pop_all()
                    return code

    async def _acquire(self) -> None:
        since_s = trio.current_time()
        while (deadline := max(since_s, self._decided_at_s) + self._timeout_s) > trio.current_time():
            with trio.move_on_at(deadline):
                return await self._in_flight.acquire()
        raise Unavailable(f"the call was not sent, because earlier ones have had no receipt for {self._timeout_s:g} s")

    async def _try(self, call: ContractCall, program: Program) -> int:
        """Return the refusal on which f + 1 nodes agree, or all that answer. One node's OK is enough to send."""
        if self._is_organisation:
            return Code.OK
        refusals, errors = Counter[int](), self._asker.objections()
        async for node in self._asker.in_turn():
            try:
                reply = await self._ask(node, call)
            except FAULTS as error:
                self._capable.discard(node)
                errors.add(node, error)
                if errors.refusal is not None and errors.refusal.code in (Code.E_QUOTA, Code.E_SUSPENDED):
                    raise errors.refusal from None
                continue
            if reply is None and refusals:
                continue
            self._in_flight.total_tokens = inf if reply is None else reply.at_once
            if reply is None or not Code.OK < reply.code < Code.E_CONTRACT + len(program.reasons):
                return Code.OK
            refusals[reply.code] += 1
            if refusals[reply.code] > self._asker.epochs.faulty_max:
                return reply.code
        return next(iter(refusals)) if len(refusals) == 1 else Code.OK

    async def _ask(self, node: Node, call: ContractCall) -> TrialReply | None:
        """Return a node's reply, or None if it is too old to ask or this key has no limit."""
        asker = self._asker
        if node not in self._capable:
            if (await asker.ask_one(node, GetAccount(0), AccountReply)).role == "organisation":
                self._is_organisation = True
                return None
            try:
                await asker.ask_one(node, GetCurrent(0, state_keys.refusals(asker.account)), CurrentReply)
            except Rejected:
                return None
            self._capable.add(node)
        return await asker.ask_one(node, TryCall(0, call, self._height), TrialReply)
