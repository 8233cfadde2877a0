"""Gets the chain's decision on each access before the answer is sent, and journals accesses while there is no quorum.

For this organisation's own records, its own node is trusted; another node's answer needs a proof. Without a quorum, the
organisation's staff can read what its node's last state allows. The signed request is journalled first, and is
submitted as soon as the chain advances.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

import structlog
import trio
from cachetools import LRUCache, TTLCache
from msgspec import structs

from p2pledger.chain.transaction import Transaction, parse
from p2pledger.client.access_marks import outage_access_id
from p2pledger.client.bulk import UnprovenResult
from p2pledger.client.drafts import Draft
from p2pledger.client.ledger import LedgerClient, Outcome
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS
from p2pledger.gateway.disclosure.journal.store import Journal, JournalledReader
from p2pledger.gateway.disclosure.leases.lease import Lease
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.errors import NO_LEDGER
from p2pledger.gateway.precheck.chart import Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.contracts import AccessRequest, sign_pop
from p2pledger.http.errors import RequestError
from p2pledger.network.api import AccountReply, GetAccount
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId, Nonce
from p2pledger.wallet.consents import decision_of

_log = structlog.get_logger()
SIGNED_FOR_S = 23 * 3600.0
"""How long a signed access stays valid. The chain allows a day, but clocks differ."""
DENIAL_EVERY_MS = 10 * 60_000
"""In a merged chart, how often a reader's denial at one source is logged. The chain limits each reader's denials, and
one chart view makes a dozen searches, so logging all of them would soon shut the reader out of every chart.
"""
_DENIED_S, _DENIED_MAX = 60.0, 100_000
_DEFERRED_MAX = 1_024
_AFTER_REGISTRATION = 2
"""The first nonce that is free: the registration has number 1, and may still wait."""


@dataclass(frozen=True, slots=True)
class AccessOutcome:
    """What became of a reader's requests."""

    places: frozenset[int]
    """The records that may be shown."""
    is_journalled: bool = False
    """The chain has not decided yet."""
    access_ids: tuple[bytes, ...] = ()
    leases: tuple[Lease, ...] = ()
    """The leases among those accesses."""


class Decisions:
    """Of one gateway."""

    def __init__(self, ledgers: Ledgers, journal: Journal, own: Node | None) -> None:
        """`own`: whose word suffices; without one everything is proven."""
        self._ledgers, self._journal, self._own = ledgers, journal, own
        self._resumed: set[bytes] = set()
        """Accounts whose numbers begin after those that the journal has from an earlier life."""
        self._caught_up: set[bytes] = set()
        """Accounts about which our node was asked since the chain has last decided."""
        self._denied = TTLCache[object, bool](_DENIED_MAX, _DENIED_S, trio.current_time)
        """The denials that were logged within the last minute."""
        self._deferred = LRUCache[bytes, tuple[Requester, Request]](_DEFERRED_MAX)
        """The newest denials that went into the journal, by transaction: what it takes to sign them again."""
        self.sendable: set[bytes] = set()
        """Journalled transactions about patients whom the chain is known to have."""
        self.is_degraded = False
        """The chain did not decide in time, and journalled accesses still wait for it."""

    async def on(self, requester: Requester, requests: Sequence[Request], *, may_wait: bool = True) -> AccessOutcome:
        """Have the chain decide all these requests in one block. Raise NO_LEDGER or Rejected.

        With `may_wait`, journalling them is enough if there is no quorum. That is for records that this organisation
        holds unencrypted.
        """
        ledger = self._ledgers.of(requester.keys.signing)
        if self.is_degraded and may_wait:
            await self._catch_up(ledger)
        is_outage = self.is_degraded or requester.is_waiting or any(one.is_early for one in requests)
        if is_outage:
            requests = [await _without_quorum(one, requester) for one in requests]
            requests = [_shown_in_outage(one, requester, ledger) if one.should_allow else one for one in requests]
        signed = await self._signed(ledger, requester, requests)
        if not is_outage:
            outcomes = await self._send(ledger, signed)
            if any(isinstance(outcome, Rejected) and outcome.code is Code.E_NONCE for outcome in outcomes):
                self._collided(ledger)
                signed = await self._signed(ledger, requester, requests)
                outcomes = await self._send(ledger, signed)
            if not any(isinstance(outcome, Unavailable) for outcome in outcomes):
                self._caught_up.clear()
                return _outcome(requests, [self._is_allowed(outcome) for outcome in outcomes])
            self.is_degraded = True
            _log.warning("decisions_missing")
            requests = [await _without_quorum(one, requester) for one in requests]
        if not may_wait:
            raise RequestError(NO_LEDGER)
        await self._keep(requester, signed, requests)
        return _outcome(requests, [request.should_allow for request in requests], is_journalled=True)

    async def _send(self, ledger: LedgerClient, signed: Sequence[bytes]) -> list[Outcome]:
        """Submit transactions, and return outcomes that either come from our own node or are proven."""
        outcomes = await ledger.send_all(signed, prove=ledger.nodes[0] != self._own)
        for place, outcome in enumerate(outcomes):
            if isinstance(outcome, UnprovenResult) and outcome.node != self._own:  # Our node failed during this call.
                try:
                    outcomes[place] = await ledger.send(signed[place])
                except (Rejected, Unavailable) as error:
                    outcomes[place] = Unavailable(str(error))
        return outcomes

    async def _catch_up(self, ledger: LedgerClient) -> None:
        """Skip the nonces that other gateways have passed, since the chain would reject them from the journal."""
        if self._own is None or ledger.account in self._caught_up:
            return
        with suppress(*FAULTS):
            free = (await ledger.ask_one(self._own, GetAccount(0), AccountReply)).next_nonce
            while await ledger.next_nonce() < free:
                pass
        self._caught_up.add(ledger.account)

    async def later(self, requester: Requester, requests: Sequence[Request]) -> None:
        """Have denials written down after the answer, which looks like that about nothing: it must not wait for them.

        They are in the journal when this returns; without any node, which would say how to number them, they are not.
        Equal ones are written down once a minute: a program that follows all links of a chart would soon be shut out.
        """
        await self._defer(requester, [one for one in requests if self._is_new(requester, one.operation)])

    async def journal(self, requester: Requester, request: Request, nonce: Nonce | None = None) -> None:
        """Sign a request, by default with the next nonce, and journal it without waiting. Raises NO_LEDGER."""
        ledger = self._ledgers.of(requester.keys.signing)
        if nonce is None:
            await self._keep(requester, await self._signed(ledger, requester, [request]), [request])
        else:
            await self._keep(requester, [await _sign_with(nonce, ledger, requester, request)], [request])

    async def renumber(self, transaction: Transaction) -> bool:
        """Put a denial whose nonce another gateway has used into the journal again; whether it was one."""
        if transaction.id not in self._deferred:
            return False
        requester, request = self._deferred.pop(transaction.id)
        self._collided(self._ledgers.of(requester.keys.signing))
        await self._defer(requester, [request])
        return True

    def _collided(self, ledger: LedgerClient) -> None:
        """Handle a nonce that another gateway has already used or is far ahead of."""
        ledger.collided()
        self._resumed.discard(ledger.account)

    async def _defer(self, requester: Requester, denials: Sequence[Request]) -> None:
        try:
            signed = await self._signed(self._ledgers.of(requester.keys.signing), requester, denials)
            self._deferred.update((parse(data).id, (requester, one)) for data, one in zip(signed, denials, strict=True))
            await self._keep(requester, signed, denials)
        except RequestError:
            _log.warning("denials_not_logged", requests=len(denials))

    def _is_new(self, requester: Requester, operation: AccessRequest) -> bool:
        """Return whether no such denial was logged within the last minute, and note that this one is."""
        name = (requester.keys.account, requester.purpose, operation.pid, operation.compartments, operation.labels)
        is_new = name not in self._denied
        self._denied.setdefault(name, True)
        return is_new

    async def _keep(self, requester: Requester, signed: Sequence[bytes], requests: Sequence[Request]) -> None:
        try:
            if requester.caller is not None and signed:
                reader = JournalledReader(
                    requester.caller.issuer, requester.caller.subject, requester.caller.is_service
                )
                await trio.to_thread.run_sync(self._journal.keep_reader, requester.keys.account, reader)
            for data, request in zip(signed, requests, strict=True):
                await trio.to_thread.run_sync(partial(self._journal.keep, data, is_shown=request.should_allow))
                if not request.is_early:
                    self.sendable.add(parse(data).id)
        except InvalidInput as error:  # a full disk: what cannot be logged is not shown
            raise RequestError(NO_LEDGER) from error

    async def _signed(self, ledger: LedgerClient, requester: Requester, requests: Sequence[Request]) -> list[bytes]:
        """Raises NO_LEDGER where nobody says which numbers are free."""
        try:
            if ledger.account not in self._resumed:
                after = await trio.to_thread.run_sync(self._journal.nonce_after, ledger.account)
                while await ledger.next_nonce() < max(after, _AFTER_REGISTRATION):
                    pass
                self._resumed.add(ledger.account)
            return [await _sign(ledger, requester, request) for request in requests]
        except Unavailable as error:
            raise RequestError(NO_LEDGER) from error

    def _is_allowed(self, outcome: Outcome) -> bool:
        if isinstance(outcome, Rejected | Unavailable):
            raise outcome
        return outcome.code == Code.OK and decision_of(outcome.executed).is_allowed


def with_access_id(request: Request, access_id: bytes, requester: Requester, chain: ChainId) -> Request:
    """Return the same request under another id, with this reader's proof of possession."""
    old = request.operation
    pop = sign_pop(requester.keys.signing, chain, old.reader_eph_x25519, access_id, old.scope_commit)
    slip = None if request.slip is None else replace(request.slip, access_id=access_id)
    return replace(request, operation=structs.replace(old, access_id=access_id, pop=pop), slip=slip)


async def _without_quorum(request: Request, requester: Requester) -> Request:
    """Have the node judge exactly this request if policies apply. Raise NO_LEDGER if one of them needs the chain."""
    if request.governed_by is None or not request.should_allow:
        return request
    (check,) = await request.governed_by.check(requester, [request.operation])
    if check.needs_quorum:
        raise RequestError(NO_LEDGER)
    return replace(request, should_allow=check.code == Code.OK)


def _shown_in_outage(request: Request, requester: Requester, ledger: LedgerClient) -> Request:
    """Make a request say that its records are shown now, so that the log has this whatever the chain decides."""
    access_id = outage_access_id(request.operation.access_id, ledger.time.now_ms())
    return with_access_id(request, access_id, requester, ledger.founding.chain)


async def _sign(ledger: LedgerClient, requester: Requester, request: Request) -> bytes:
    """Sign a request with the reader's next nonce."""
    if requester.colleague is None:
        return await ledger.sign(request.operation)
    return await _sign_with(await ledger.next_nonce(), ledger, requester, request)


async def _sign_with(nonce: Nonce, ledger: LedgerClient, requester: Requester, request: Request) -> bytes:
    """Sign a request with this nonce, and have the colleague cosign it if there is one."""
    cosigners = [] if requester.colleague is None else [await requester.colleague.account()]
    draft = Draft.new(ledger.founding.chain, ledger.account, nonce, ledger.expiry(), [request.operation], cosigners)
    draft = draft.signed(requester.keys.signing)
    return (
        (draft if requester.colleague is None else await requester.colleague.sign(draft, request.slip))
        .transaction()
        .data
    )


def _outcome(requests: Sequence[Request], allowed: Sequence[bool], *, is_journalled: bool = False) -> AccessOutcome:
    shown = [request for request, is_allowed in zip(requests, allowed, strict=True) if is_allowed]
    places = frozenset[int]().union(*(one.places for one in shown))
    return AccessOutcome(places, is_journalled, tuple(one.operation.access_id for one in shown))
