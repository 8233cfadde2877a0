"""Nodes to talk to: real client ports in front of one chain in memory, some of them misbehaving."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import trio
from msgspec.structs import replace

from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import check_signatures, parse
from p2pledger.client.epochs import Epochs
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.links import Node
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.execution import keys as ledger_keys
from p2pledger.execution.execute import NOT_INDEXED
from p2pledger.execution.windows import EMPTY, UsedNumbers
from p2pledger.health import queries, state_keys
from p2pledger.health.consent.proxy_consents import as_seen_by
from p2pledger.health.records import integrity
from p2pledger.health.wire.api import (
    NODE,
    Accepted,
    AccountReply,
    AlertsReply,
    AwaitReceipt,
    BlockReply,
    CurrentReply,
    ErasuresReply,
    Failure,
    GetAccount,
    GetAlerts,
    GetBlock,
    GetConsents,
    GetCurrent,
    GetErasures,
    GetGuardians,
    GetLine,
    GetLog,
    GetNonceUse,
    GetOrganisations,
    GetReviews,
    GetState,
    GetStatus,
    GuardiansReply,
    NonceUseReply,
    OrganisationsReply,
    Outcomes,
    ReceiptReply,
    Refusal,
    Reply,
    Request,
    ReviewsReply,
    StatusReply,
    Submit,
    SubmitMany,
)
from p2pledger.health.wire.dry_run_api import CheckPolicies
from p2pledger.health.wire.feed_api import Cursor, FeedReply, Subscribe
from p2pledger.health.wire.patient_api import GetConsentState, GetMergedConsents
from p2pledger.network.certificates import make_certificate
from p2pledger.network.clients import ClientServer, Decided, Session
from p2pledger.network.epoch_api import GetPassages, PassagesReply
from p2pledger.network.status_api import ValidatorStatus
from p2pledger.node.client_port.feed import Feed
from p2pledger.node.client_port.merged_consents import bare_consents, consent_state, merged_consents
from p2pledger.node.client_port.policy_checks import check_policies, require_no_policies
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Height, Nonce
from tests.support.client.chain import Chain
from tests.support.ledger.ledger import key

QUICK = ClientTimeouts(silence_s=1.0, busy_first_s=0.01, busy_most_s=0.05, total_s=60.0)
WITH_ONE_NODE = ClientTimeouts(silence_s=5.0, busy_first_s=0.01, busy_most_s=0.05, total_s=60.0)
"""With no other node to ask, a busy machine's pause must not count as silence."""
Behaviour = Callable[["HonestNode", Request], Awaitable[Reply | None]]
"""Answers a request, or None to let the honest node answer."""


class HonestNode:
    """Takes a transaction in, runs it at once in a block of its own, and proves what it says."""

    def __init__(self, chain: Chain) -> None:
        self.chain = chain
        self.submitted: list[bytes] = []
        self.unindexed: dict[tuple[bytes, int], Executed] = {}
        """Receipts of registrations that were refused, and so have used no nonce."""
        self._highest: dict[bytes, int] = {}
        self.open = 0
        self.open_most = 0
        self.page_bytes = 2**30
        """Of log lines in one reply."""
        self.page_passages = 64
        self.passages_asked = 0
        self._grown = trio.Event()
        chain.on_block.append(self._on_block)
        self.feed = Feed(
            chain, chain.tip, chain.sealed, lambda executed: chain.evidence(executed).proof, self.next_block
        )

    def _on_block(self) -> None:
        grown, self._grown = self._grown, trio.Event()
        grown.set()

    async def next_block(self) -> None:
        await self._grown.wait()

    async def next_page(self, session: Session, request: Subscribe, place: Cursor) -> FeedReply:
        """As a node's server."""
        return await self.feed.next_page(session.account, request, place)

    async def answer(self, session: Session, request: Request) -> Reply:
        self.open += 1
        self.open_most = max(self.open, self.open_most)
        try:
            return await self._answer(session, request)
        finally:
            self.open -= 1

    async def _answer(self, session: Session, request: Request) -> Reply:
        chain = self.chain
        match request:
            case Submit():
                return self.take_in(request)
            case AwaitReceipt():
                place = request.account, request.nonce
                executed = chain.receipts.get(place) or self.unindexed.get(place)
                if executed is None:
                    return Failure(request.id, Code.E_BUSY, "no receipt yet")
                return ReceiptReply(request.id, executed, chain.evidence(executed))
            case GetAccount():
                next_nonce = Nonce(self.nonces(session.account).highest + 1)
                _, identity = queries.identity_of(session.account, chain.state)
                return AccountReply(request.id, session.role, next_nonce, identity)
            case GetNonceUse():
                executed, window = chain.receipts.get((session.account, request.nonce)), self.nonces(session.account)
                used_by = executed and executed.receipt.transaction
                is_open = request.nonce > window.highest or window.use(request.nonce) is not None
                return NonceUseReply(request.id, used_by, chain.bodies.get(used_by), is_open, chain.now_ms, 0)
            case GetLog():
                if not queries.may_see_patient(session.account, request.pid, chain.state):
                    raise Rejected(Code.E_ROLE, "not your log")
                page = chain.log_reply(request.pid, request.first, self.page_bytes, request.first_release)
                return replace(page, id=request.id)
            case GetLine():
                return replace(chain.line_reply(request.pid, request.sequence), id=request.id)
            case GetOrganisations():
                known = queries.organisations(chain.state)
                return OrganisationsReply(request.id, tuple((one.id, one.name, one.kind) for one in known))
            case CheckPolicies():
                return await check_policies(session.account, request, lambda: chain.state, chain.now_ms)
            case GetConsents():
                require_no_policies(session.account, request.pid, chain.state)
                return bare_consents(session.account, request, chain.now_ms, chain.state)
            case GetConsentState():
                return consent_state(session.account, request, chain.now_ms, chain.state)
            case GetMergedConsents():
                return merged_consents(session.account, request, chain.now_ms, chain.state)
            case GetErasures():
                is_own = request.pid is not None and queries.may_see_patient(session.account, request.pid, chain.state)
                if not is_own and not queries.may_see_all(session.account, chain.state):
                    raise Rejected(Code.E_ROLE, "not your records")
                return ErasuresReply(request.id, queries.erasures(request.pid, chain.state))
            case GetAlerts():
                return AlertsReply(request.id, integrity.alerts_of(request.pid, chain.state))
            case GetGuardians():
                if not queries.may_see_guardians(session.account, request.pid, request.salt, chain.state):
                    raise Rejected(Code.E_ROLE, "not your guardians")
                guarded = queries.guardianship(request.pid, request.recovery, chain.state)
                if guarded is None:
                    raise Rejected(Code.E_NOT_FOUND, "nobody guards it")
                return GuardiansReply(request.id, *guarded)
            case GetReviews():
                return ReviewsReply(request.id, queries.pending_reviews(chain.state))
            case GetState():
                if not queries.may_read_state(session.account, request.key, chain.state):
                    raise Rejected(Code.E_ROLE, "not about you")
                return replace(chain.state_reply(request.key), id=request.id)
            case GetCurrent() if request.key[:1] == state_keys.CONDITIONS and queries.may_see_consents(
                session.account, request.key[1:], chain.now_ms, chain.state
            ):
                seen = as_seen_by(session.account, [request.key[1:]], chain.now_ms, chain.state)
                return CurrentReply(request.id, seen.get(request.key))
            case GetCurrent():
                if not queries.may_read_state(session.account, request.key, chain.state):
                    raise Rejected(Code.E_ROLE, "not about you")
                return CurrentReply(request.id, chain.state.get(request.key))
            case GetBlock():
                header = chain.headers[(request.height or chain.height) - 1]
                return BlockReply(
                    request.id, header, chain.certificate(header), (), len(chain.receipts_at(header.height))
                )
            case GetStatus():
                return status_of(chain, request.id)
            case GetPassages():
                self.passages_asked += 1
                return PassagesReply(request.id, tuple(chain.passages[request.first :][: self.page_passages]))
        raise Rejected(Code.E_FORMAT, f"{type(request).__name__} is not served here")

    def take_in(self, request: Submit) -> Reply:
        transaction = parse(request.transaction)
        check_signatures(transaction)
        self.submitted.append(request.transaction)
        if self.nonces(transaction.body.sender).is_used(transaction.body.nonce):
            raise Rejected(Code.E_NONCE, f"nonce {transaction.body.nonce} was used")
        effects = self.chain.run(request.transaction)
        if effects.receipt_keys == [NOT_INDEXED]:
            self.unindexed[transaction.body.sender, transaction.body.nonce] = effects.receipts[0]
        self.chain.tick()
        return Accepted(request.id, transaction.id)

    def take(self, session: Session, request: Request, decided: Decided) -> bool:
        """What a node's client port answers without a task: here SubmitMany alone, in two replies."""
        if not isinstance(request, SubmitMany):
            return False
        # A node admits a whole request before it executes any of it.
        senders = {parse(data).body.sender for data in request.transactions}
        self._highest = {sender: self.nonces(sender).highest for sender in senders}
        outcomes = [self.outcome(place, data) for place, data in enumerate(request.transactions)]
        self._highest = {}
        self.chain.tick()
        half = len(outcomes) // 2
        for some, is_last in ((outcomes[:half], False), (outcomes[half:], True)):
            receipts = tuple((place, one) for place, one in some if isinstance(one, Executed))
            refusals = tuple(Refusal(place, one.code, one.detail) for place, one in some if isinstance(one, Rejected))
            decided(Outcomes(request.id, receipts, refusals, is_last))
        return True

    def outcome(self, place: int, data: bytes) -> tuple[int, Executed | Rejected]:
        transaction = parse(data)
        self.submitted.append(data)
        sender, nonce = transaction.body.sender, transaction.body.nonce
        if not self.nonces(sender).is_used(nonce):
            is_ahead = nonce > self._highest.get(sender, nonce) + limits.NONCE_WINDOW
            if (is_ahead or self.nonces(sender).use(nonce) is None) and (sender, nonce) not in self.chain.receipts:
                return place, Rejected(Code.E_NONCE, f"nonce {nonce} is outside the window")
            self.chain.run(data)
        executed = self.chain.receipts[sender, nonce]
        if executed.receipt.transaction == transaction.id:
            return place, executed
        return place, Rejected(Code.E_NONCE, f"nonce {nonce} was used")

    def nonces(self, account: AccountKey) -> UsedNumbers:
        number = ledger_keys.account_number(account, self.chain.state)
        return EMPTY if number is None else ledger_keys.window_at(ledger_keys.nonces(number), self.chain.state)


def status_of(chain: Chain, number: int) -> StatusReply:
    cards = chain.founding.genesis.cards
    validators = chain.founding.validators
    peers = tuple(ValidatorStatus(card.name, card.node, True, Height(chain.height)) for card in cards[1:])
    return StatusReply(
        id=number,
        chain=chain.chain,
        version="0",
        node=cards[0].node,
        is_ready=True,
        epoch=len(chain.passages),
        view=0,
        is_active=True,
        height=Height(chain.height),
        executed=Height(chain.height),
        block_time_ms=chain.now_ms,
        primary=cards[0].name,
        n=validators.n,
        f=chain.founding.tolerated_faults,
        q=validators.q,
        pending_transactions=0,
        view_changes=0,
        equivocations=(),
        peers=peers,
    )


class MisbehavingNode(HonestNode):
    """Does what `behaviour` says where it says something."""

    def __init__(self, chain: Chain, behaviour: Behaviour) -> None:
        super().__init__(chain)
        self.behaviour = behaviour

    async def _answer(self, session: Session, request: Request) -> Reply:
        reply = await self.behaviour(self, request)
        return await super()._answer(session, request) if reply is None else reply


@asynccontextmanager
async def client_of(
    chain: Chain,
    nodes: Sequence[HonestNode],
    account: SigningKey,
    patience: ClientTimeouts | None = None,
    epochs: Epochs | None = None,
) -> AsyncIterator[LedgerClient]:
    """A client that prefers the first node; every node behind a port of its own."""
    patience = patience or (QUICK if len(nodes) > 1 else WITH_ONE_NODE)
    async with trio.open_nursery() as nursery:
        places = []
        for number, node in enumerate(nodes):
            own = key(f"port {number}")
            server = ClientServer(
                own,
                make_certificate(own),
                chain.chain,
                node.answer,
                lambda account: queries.role_of(account, chain.state),
                taker=node.take,
                feeder=node.next_page,
                dialect=NODE,
            )
            port = await nursery.start(server.serve, "127.0.0.1", 0)
            places.append(Node("127.0.0.1", port, server.node))
        opened = open_ledger(chain.founding, places, account, patience, lambda: chain.now_ms / 1000, epochs=epochs)
        async with opened as client:
            yield client
        nursery.cancel_scope.cancel()
