"""Accept transactions from clients: check them, pass them to the engine and, for bulk requests, return receipts.

A bulk request needs no task, closure, event or frame per transaction. It is screened in one pass, its signatures are
checked in groups, each group is one event for the engine, and all its receipts from one block go out in one frame.
Every transaction in the request gets exactly one outcome: a durable receipt or a refusal. A transaction's index in its
request is called its place.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import filterfalse
from typing import TYPE_CHECKING

from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction, parse, parse_each
from p2pledger.engine.engine import Engine
from p2pledger.network import ledger_api
from p2pledger.network.clients import STRANGER, Decided, Session
from p2pledger.node.client_port.forwarding import HandIn
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.driver import Answered, Driver
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.verifier import Submission, groups
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, Rejected

if TYPE_CHECKING:
    pass

SUBMISSIONS_MAX = 4_000
"""With this many unverified transactions queued, the node answers E_BUSY."""
URGENT_EXTRA = 2 * limits.URGENT_PER_LANE_MAX
"""Urgent transactions may exceed that, and the limits below, by this many."""
BULK_MAX = 40_000
"""The maximum number of pending transactions across all bulk requests. It is half of the node's overall limit on
pending transactions.
"""
BULK_OF_SESSION_MAX, BULK_OF_STRANGER_MAX = 2_000, 200
"""Per session. A gateway carries many senders, each with its own nonce window; an unregistered client only needs to
register.
"""


class _Bulk:
    """A bulk request that still has transactions without an outcome."""

    def __init__(
        self,
        intake: "SubmissionHandler",
        session: Session,
        request: ledger_api.SubmitMany,
        decided: Decided,
        until_ms: int,
        sees_all: bool,
    ) -> None:
        self.intake = intake
        self.session = session
        self.id = request.id
        self.decided = decided
        self.until_ms = until_ms
        self.sees_all = sees_all
        self.open: dict[int, Transaction] = {}
        """Transactions without an outcome, by place."""
        self.duplicates: dict[int, list[int]] = {}
        """For a place, the later places with identical bytes. They share its signature check and its outcome."""
        self.counted = 0
        """How many transactions count against the session's limit."""
        self.receipts: list[tuple[int, Executed]] = []
        self.refusals: list[ledger_api.Refusal] = []
        """Like `receipts`: outcomes that have not been sent yet."""

    def with_duplicates(self, place: int) -> tuple[int, ...]:
        return (place, *self.duplicates[place]) if place in self.duplicates else (place,)

    def may_see(self, transaction: Transaction) -> bool:
        """Apply the rule of AwaitReceipt: clients may see their own receipts, and members may see all."""
        return self.sees_all or transaction.body.sender == self.session.account

    def settle(self, place: int, executed: Executed) -> None:
        """Record an pending transaction's receipt, without its events if this session may not see them."""
        transaction = self.open.pop(place)
        self.receipts.append((place, executed if self.may_see(transaction) else executed.pruned()))

    def tell(self, found: list[tuple[int, Executed]]) -> None:
        """Send the receipts that one block has for this request, in one reply."""
        if self.sees_all:
            self.receipts += found
            for place, _ in found:
                del self.open[place]
        else:
            for place, executed in found:
                self.settle(place, executed)
        self.intake.send(self)

    def expire(self) -> None:
        """Report a timeout for every transaction in this request that has no outcome yet."""
        self.intake.expire(self)

    def refuse(self, place: int, refusal: Rejected) -> None:
        """Record a refusal as the final outcome of the transaction at this index."""
        self.open.pop(place, None)
        self.refusals.append(
            ledger_api.Refusal(place, int(refusal.code), refusal.detail[: ledger_api.DETAIL_CHARS_MAX])
        )


class SubmissionHandler:
    """The handler for Submit and SubmitMany. It runs on the driver's thread."""

    def __init__(
        self, engine: Engine, receipts: Receipts, metrics: Metrics, driver: Driver, hand_in: HandIn | None = None
    ) -> None:
        """Create the handler. `hand_in` receives checked transactions; by default they go to this node's engine."""
        self._forward = hand_in
        self._engine = engine
        self._receipts = receipts
        self._metrics = metrics
        self._driver = driver
        self._under_way: Counter[Session] = Counter()
        """Open places per connection, summed over all sessions that share the connection."""
        self._all_under_way = 0

    def _hand_in(self, transactions: Sequence[Transaction], answered: Answered) -> None:
        (self._forward or self._driver.hand_in)(transactions, answered)

    def _pick_urgent(self, transactions: Sequence[Transaction | None]) -> list[Transaction]:
        return self._engine.admission.pick_urgent([*filter(None, transactions)], self._driver.now)

    # Single transactions

    def take_one(self, request: ledger_api.Submit, decided: Decided) -> None:
        """Submit one transaction to the engine, after checking the cheap admission rules, queue space and signatures.

        Raises Rejected if an admission rule or a full queue refuses the transaction at once. Otherwise `decided` is
        called once, with the outcome.
        """
        driver = self._driver
        try:
            transaction = self._previewed(request.transaction)
            beyond = driver.verifier.submissions_waiting - SUBMISSIONS_MAX
            if beyond >= URGENT_EXTRA or (beyond >= 0 and not self._pick_urgent([transaction])):
                raise _too_many(SUBMISSIONS_MAX)
        except Rejected as refusal:
            self._metrics.admission_rejected[refusal.code].inc()
            raise

        def answered(refusals: Sequence[Rejected | None]) -> None:
            if refusals[0] is not None:
                self._metrics.admission_rejected[refusals[0].code].inc()
                decided(refusals[0])
                return
            self._metrics.admission_accepted.inc()
            self._receipts.note_submitted(transaction)
            decided(ledger_api.Accepted(request.id, transaction.id))

        def verified(refusals: Sequence[Rejected | None]) -> None:
            if refusals[0] is None:
                self._hand_in((transaction,), answered)
            else:
                answered(refusals)

        driver.submit(Submission((transaction,), verified))

    def _previewed(self, data: bytes) -> Transaction:
        """Parse a transaction and check the cheap admission rules. Raises Rejected."""
        transaction = parse(data)
        self._engine.admission.preview(transaction, self._driver.now)
        return transaction

    # Bulk requests

    def take_many(self, session: Session, request: ledger_api.SubmitMany, decided: Decided, sees_all: bool) -> None:
        """Submit each transaction as `take_one` does, and call `decided` with Outcomes until all have an outcome.

        `sees_all` says whether the client may see the events of other senders' transactions.
        """
        until_ms = self._receipts.until_ms(request.timeout_ms)
        bulk = _Bulk(self, session, request, decided, until_ms, sees_all)
        fresh = self._screen(bulk, request.transactions)
        bulk.counted = len(bulk.open)
        self._under_way[session.connection] += bulk.counted
        self._all_under_way += bulk.counted
        self._receipts.waiting[bulk] = None
        places = list(fresh)
        for group in groups(fresh.values()):
            of_group, places = places[: len(group)], places[len(group) :]
            self._driver.submit(Submission(group, partial(self._on_verified, bulk, of_group, group)))
        self.send(bulk)

    def _screen(self, bulk: _Bulk, transactions: Sequence[bytes]) -> dict[int, Transaction]:
        """Screen a bulk request, and return the places whose signatures must be checked.

        Each of the others is refused, duplicates an earlier place, or is already in a block.
        """
        preview = self._engine.admission.previewer(self._driver.now)
        fresh: dict[int, Transaction] = {}
        first: dict[bytes, int] = {}
        all_parsed = parse_each(transactions)
        for place in self._places_with_room(bulk, all_parsed):
            data, parsed = transactions[place], all_parsed[place]
            transaction = None
            try:
                transaction = parsed or parse(data)
                preview(transaction)
            except Rejected as refusal:
                self._refuse(bulk, place, transaction, refusal)
                continue
            bulk.open[place] = transaction
            original = first.setdefault(data, place)
            if original != place:
                bulk.duplicates.setdefault(original, []).append(place)
            else:
                fresh[place] = transaction
        return fresh

    def _places_with_room(self, bulk: _Bulk, transactions: Sequence[Transaction | None]) -> Iterator[int]:
        """Yield places until the room is used up, and then those of urgent transactions. Refuse the others."""
        room, place = self._room(bulk.session), 0
        while place < len(transactions) and len(bulk.open) < room:
            yield place
            place += 1
        if place == len(transactions):
            return
        extra = self._urgent_room(bulk.session) - len(bulk.open)
        urgent = {one.data for one in self._pick_urgent(transactions[place:])[:extra]} if extra > 0 else set()
        is_urgent = {at: one is not None and one.data in urgent for at, one in enumerate(transactions[place:], place)}
        self._refuse_rest(bulk, [*filterfalse(is_urgent.get, is_urgent)], _too_many(room))
        yield from filter(is_urgent.get, is_urgent)

    def _urgent_room(self, session: Session) -> int:
        carrier = session.connection
        of_session = BULK_OF_STRANGER_MAX if carrier.role == STRANGER else BULK_OF_SESSION_MAX + URGENT_EXTRA
        return min(
            of_session - self._under_way[carrier],
            BULK_MAX + URGENT_EXTRA - self._all_under_way,
            SUBMISSIONS_MAX + URGENT_EXTRA - self._driver.verifier.submissions_waiting,
        )

    def _room(self, session: Session) -> int:
        carrier = session.connection
        of_session = BULK_OF_STRANGER_MAX if carrier.role == STRANGER else BULK_OF_SESSION_MAX
        most = min(SUBMISSIONS_MAX, self._engine.admission.mempool.bulk_room)
        return min(
            of_session - self._under_way[carrier],
            BULK_MAX - self._all_under_way,
            most - self._driver.verifier.submissions_waiting,
        )

    def _refuse_rest(self, bulk: _Bulk, places: Sequence[int], refusal: Rejected) -> None:
        for place in places:
            bulk.refuse(place, refusal)
        self._metrics.admission_rejected[refusal.code].inc(len(places))

    def _refuse(self, bulk: _Bulk, place: int, transaction: Transaction | None, refusal: Rejected) -> None:
        """Refuse a place, unless this same transaction is already in the chain: then its receipt is the outcome."""
        if transaction is not None and refusal.code in (Code.E_NONCE, Code.E_TX_EXPIRED) and bulk.may_see(transaction):
            executed = self._receipts.decided_by(transaction)
            if executed is not None and executed.receipt.transaction == transaction.id:
                bulk.open[place] = transaction
                if self._receipts.is_durable(executed):
                    bulk.settle(place, executed)
                else:
                    self._receipts.wait(bulk, place, transaction)  # its block is being written
                return
        self._metrics.admission_rejected[refusal.code].inc()
        bulk.refuse(place, refusal)

    def _on_verified(
        self, bulk: _Bulk, places: list[int], group: list[Transaction], refusals: Sequence[Rejected | None]
    ) -> None:
        if any(refusals):
            for place, transaction, refusal in zip(places, group, refusals, strict=True):
                if refusal is not None:
                    self._refuse_with_duplicates(bulk, place, transaction, refusal)
            self.send(bulk)
            kept = [one for one, refusal in enumerate(refusals) if refusal is None]
            places, group = [places[one] for one in kept], [group[one] for one in kept]
        if group:
            self._hand_in(group, partial(self._on_answered, bulk, places, group))

    def _on_answered(
        self, bulk: _Bulk, places: list[int], group: list[Transaction], refusals: Sequence[Rejected | None]
    ) -> None:
        for place, transaction, refusal in zip(places, group, refusals, strict=True):
            if refusal is not None:
                self._refuse_with_duplicates(bulk, place, transaction, refusal)
                continue
            for each in bulk.with_duplicates(place):
                if each in bulk.open:  # otherwise the session has ended or the request has timed out
                    self._receipts.wait(bulk, each, transaction)
        self._metrics.admission_accepted.inc(refusals.count(None))
        self.send(bulk)

    def _refuse_with_duplicates(self, bulk: _Bulk, place: int, transaction: Transaction, refusal: Rejected) -> None:
        for each in bulk.with_duplicates(place):
            if each in bulk.open:  # otherwise it has already been reported as timed out
                self._refuse(bulk, each, transaction, refusal)

    # Outcomes

    def expire(self, bulk: _Bulk) -> None:
        """Report a timeout for every transaction in a bulk request that has no outcome yet."""
        for place, transaction in list(bulk.open.items()):
            self._receipts.forget(bulk, transaction.id)
            bulk.refuse(place, self._not_yet(transaction))
        self.send(bulk)

    def _not_yet(self, transaction: Transaction) -> Rejected:
        nonce, executed = transaction.body.nonce, self._receipts.decided_by(transaction)
        if executed is not None and executed.receipt.transaction != transaction.id:
            return Rejected(Code.E_NONCE, f"nonce {nonce} is used by another transaction")
        return Rejected(Code.E_BUSY, f"no receipt of nonce {nonce} yet")

    def send(self, bulk: _Bulk) -> None:
        """Send the outcomes that have accumulated since the last reply, if any."""
        if not (bulk.receipts or bulk.refusals):
            return
        is_last = not bulk.open
        answered = bulk.counted - len(bulk.open)
        bulk.counted -= answered
        self._all_under_way -= answered
        carrier = bulk.session.connection
        self._under_way[carrier] -= answered
        if not self._under_way[carrier]:
            del self._under_way[carrier]
        if is_last:
            self._receipts.waiting.pop(bulk, None)
        reply = ledger_api.Outcomes(bulk.id, tuple(bulk.receipts), tuple(bulk.refusals), is_last)
        bulk.receipts, bulk.refusals = [], []
        bulk.decided(reply)


def _too_many(room: int) -> Rejected:
    return Rejected(
        Code.E_BUSY, f"the node is busy and has room for only {max(0, room)} more transactions; try again later"
    )
