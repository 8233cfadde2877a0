"""Give clients of earlier releases what they can read, or else tell them to upgrade.

Every reply of the health application passes through here on its way out. `Session.program.reads` says which protocol
version the client knows (`network/client_version.py`). A client that has declared none is of release 0.3.0, unless the
chain was founded with version 1 or 2: then it may also be of 0.2.0. Such a client gets a reply that 0.2.0 cannot read
as a `Fork`, from which each release takes its own part. `released_subscribers.py` does the same for the feed.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from itertools import takewhile

import trio
from msgspec.structs import replace

from p2pledger.chain.receipt import Executed
from p2pledger.engine.engine import Engine
from p2pledger.health import queries, state_keys
from p2pledger.health.event_versions import EVENT_TAGS, events_for
from p2pledger.health.wire import api
from p2pledger.health.wire.bulk_read_api import AffairsQuery
from p2pledger.health.wire.patient_api import MergedConsentsReply
from p2pledger.network.client_version import UNDECLARED_MAX
from p2pledger.network.epoch_api import PassagesReply
from p2pledger.network.fork import Fork
from p2pledger.network.port import Session
from p2pledger.node.client_port import second_release, third_release
from p2pledger.node.client_port.merged_consents import bare_consents
from p2pledger.node.client_port.policy_checks import require_no_objections
from p2pledger.node.client_port.receipts import remember
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey

CHART_S = 30.0
"""How long a request for a patient's consents counts as part of opening a chart. It covers a reconnection."""


@dataclass(eq=False)
class ReleasedClients:
    """Adapts the replies of `handle` to the program that asks."""

    engine: Engine
    handle: Callable[[Session, api.Query], Awaitable[api.Reply]]
    _looked_up: OrderedDict[tuple[AccountKey, int | None, bytes], float] = field(default_factory=OrderedDict)
    """When a program last read a patient's identity, by (account, declared version, pid)."""

    async def answer(self, session: Session, request: api.Query) -> Record:
        """Answer one request. Raises what `handle` raises."""
        self._note(session, request)
        if isinstance(request, api.GetConsents):
            return await self._consents(session, request)
        if isinstance(request, api.GetState | api.GetCurrent) and session.program.reads <= third_release.VERSION:
            third_release.require_known_language(request.key, self.engine.executor.state)
        reply = await self.handle(session, request)
        if isinstance(reply, api.BlockReply):
            reply = _block_for(session.program.reads, reply)
        elif isinstance(reply, MergedConsentsReply) and self._must_ask(session, [one.pid for one in reply.identities]):
            reply = replace(reply, outage_rule="deny")
        if not second_release.may_be(session, self.engine.founding):
            return reply
        match reply:
            case PassagesReply():
                return _split_at_new_form(reply)
            case api.BlockReply():
                return _by_release(session, _block_for(second_release.VERSION, reply), reply)
        reason = second_release.obstacle(request, reply, self.engine)
        if reason is None:
            return reply
        refusal = second_release.refusal(reason)
        # Any other code would tell a sender that its transaction is not on the chain.
        code = Code.E_BUSY if isinstance(reply, api.ReceiptReply) else refusal.code
        return _by_release(session, api.Failure(request.id, code, refusal.detail), reply)

    def _note(self, session: Session, request: api.Query) -> None:
        """Learn what a request shows about its program."""
        program, state = session.program, self.engine.executor.state
        if isinstance(request, AffairsQuery) and not program.is_known:
            # Only the portal sends these, before it reads a log. It cannot take a Fork, and shows no node's words.
            program.inferred = UNDECLARED_MAX
        elif isinstance(request, api.GetCurrent) and request.key[:1] == state_keys.IDENTITY:
            asker = (session.account, program.declared, request.key[1:])
            if second_release.can_join(self.engine.founding) and queries.may_see_all(session.account, state):
                self._looked_up.pop(asker, None)
                remember(self._looked_up, asker, trio.current_time())

    async def _consents(self, session: Session, request: api.GetConsents) -> Record:
        """Give bare consents to the commands of release 0.2.0, but not to a gateway for which they are not enough.

        Such a gateway shows records on their strength during an outage. Its vault service asks with the same key as the
        commands do, but always reads the patient's identity first, which no command of that release does.
        """
        state = self.engine.executor.state
        looked_up_s = self._looked_up.get((session.account, session.program.declared, request.pid))
        if looked_up_s is not None and trio.current_time() - looked_up_s < CHART_S:
            require_no_objections(request.pid, state)
            return await self._bare_consents(session, request)
        try:
            return await self._bare_consents(session, request)
        except Rejected as error:
            if error.code is not Code.E_POLICY or not second_release.may_be(session, self.engine.founding):
                raise
            bare = bare_consents(session.account, request, self.engine.executor.last.time_ms, state)
            return _by_release(session, bare, api.Failure(request.id, error.code, error.detail))

    async def _bare_consents(self, session: Session, request: api.GetConsents) -> api.Reply:
        """Answer as usual, or raise Rejected(E_POLICY), at which release 0.3.0 asks for the merged consents."""
        reply = await self.handle(session, request)
        if queries.may_see_all(session.account, self.engine.executor.state) and self._must_ask(session, [request.pid]):
            raise Rejected(Code.E_POLICY, "this patient has a restriction that this program would ignore; upgrade it")
        return reply

    def _must_ask(self, session: Session, pids: Iterable[bytes]) -> bool:
        """Return whether the client's gateways have to leave every decision about these identities to a node."""
        state = self.engine.executor.state
        is_old = session.program.reads <= third_release.VERSION
        return is_old and any(third_release.would_miss_a_restriction(pid, state) for pid in pids)


def _by_release(session: Session, older: api.Reply, newer: api.Reply) -> Record:
    """Return the reply to a client that may be of release 0.2.0."""
    if session.program.is_known or older == newer:
        return older
    session.program.inferred = UNDECLARED_MAX  # A connection of release 0.2.0 does not survive the fork.
    return Fork(older.id, older, newer)


def _block_for(version: int, reply: api.BlockReply) -> api.BlockReply:
    if version not in EVENT_TAGS:
        return reply
    receipts = (Executed(one.receipt, one.events and events_for(version, one.events)) for one in reply.receipts)
    return replace(reply, receipts=tuple(receipts))


def _split_at_new_form(reply: PassagesReply) -> PassagesReply:
    """End a page before the first proof that release 0.2.0 cannot decode. Clients ask on until a page is empty."""
    readable = tuple(takewhile(lambda one: second_release.reads_parameters(one.charter.parameters), reply.passages))
    return replace(reply, passages=readable or reply.passages)
