"""Transactions from clients: checked, handed to the engine, and followed to their receipts where they come in bulk.

A request in bulk costs no task, closure, event or frame for each transaction: it is looked through at once, its
signatures are checked in groups, a group is one word to the engine, and whatever one block decides of a request is one
frame. Every place of it gets exactly one outcome: a durable receipt or a refusal.
"""

from collections import Counter
from collections.abc import Sequence
from functools import partial

from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction, parse
from p2pledger.engine.engine import Engine
from p2pledger.health import queries
from p2pledger.network import api
from p2pledger.network.clients import STRANGER, Decided, Session
from p2pledger.node.client_port.forwarding import HandIn
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.driver import Answered, Driver
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.verifier import Submission, groups
from p2pledger.primitives.errors import Code, Rejected

SUBMISSIONS_MAX = 4_000
"""Unverified transactions at which the node answers busy instead of queueing."""
BULK_MAX = 40_000
"""Undecided transactions of all requests in bulk: half of what may be undecided at all."""
BULK_OF_SESSION_MAX, BULK_OF_STRANGER_MAX = 2_000, 200
"""Of one session: a gateway carries many senders, each with a nonce window of its own; a stranger registers itself."""


class _Bulk:
    """A request in bulk until all of its places have their outcomes."""

    def __init__(
        self,
        intake: "Intake",
        session: Session,
        request: api.SubmitMany,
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
        """By their places."""
        self.twins: dict[int, list[int]] = {}
        """Places with the very bytes of an earlier one, by that: they share its signature and its outcome."""
        self.counted = 0
        """How many of them count against the session."""
        self.receipts: list[tuple[int, Executed]] = []
        self.refusals: list[api.Refusal] = []
        """Both not sent yet."""

    def with_twins(self, place: int) -> tuple[int, ...]:
        return (place, *self.twins[place]) if place in self.twins else (place,)

    def may_see(self, transaction: Transaction) -> bool:
        """As for AwaitReceipt: one's own receipts; members, anybody's."""
        return self.sees_all or transaction.body.sender == self.session.account

    def settle(self, place: int, executed: Executed) -> None:
        """The receipt of an open place; without its events if they are not this session's business."""
        transaction = self.open.pop(place)
        self.receipts.append((place, executed if self.may_see(transaction) else executed.pruned()))

    def tell(self, found: list[tuple[int, Executed]]) -> None:
        """What one block has decided of it goes out as one reply."""
        for place, executed in found:
            self.settle(place, executed)
        self.intake.send(self)

    def expire(self) -> None:
        """Each place that is still open is told so."""
        self.intake.expire(self)

    def refuse(self, place: int, refusal: Rejected) -> None:
        """Its last word on a place."""
        self.open.pop(place, None)
        self.refusals.append(api.Refusal(place, int(refusal.code), refusal.detail[: api.DETAIL_CHARS_MAX]))


class Intake:
    """What a node does with Submit and SubmitMany, on the driver's thread."""

    def __init__(
        self, engine: Engine, receipts: Receipts, metrics: Metrics, driver: Driver, hand_in: HandIn | None = None
    ) -> None:
        """`hand_in`: to whoever can have them ordered, if that is not this node's own engine."""
        self._elsewhere = hand_in
        self._engine = engine
        self._receipts = receipts
        self._metrics = metrics
        self._driver = driver
        self._under_way: Counter[Session] = Counter()
        """Open places in bulk of each connection, whoever asks over it."""
        self._all_under_way = 0

    def _hand_in(self, transactions: Sequence[Transaction], answered: Answered) -> None:
        (self._elsewhere or self._driver.hand_in)(transactions, answered)

    # One

    def take_one(self, request: api.Submit, decided: Decided) -> None:
        """Cheap rules first, then room, then signatures in the verifier's threads, then the engine's own word.

        Calls `decided` once. Raises Rejected where the cheap rules refuse, and then does not.
        """
        driver = self._driver
        try:
            transaction = self._previewed(request.transaction)
            if driver.verifier.submissions_waiting >= SUBMISSIONS_MAX:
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
            decided(api.Accepted(request.id, transaction.id))

        def verified(refusals: Sequence[Rejected | None]) -> None:
            if refusals[0] is None:
                self._hand_in((transaction,), answered)
            else:
                answered(refusals)

        driver.submit(Submission((transaction,), verified))

    def _previewed(self, data: bytes) -> Transaction:
        """Raises Rejected where the cheap rules refuse."""
        transaction = parse(data)
        self._engine.admission.preview(transaction, self._driver.now)
        return transaction

    # Many

    def take_many(self, session: Session, request: api.SubmitMany, decided: Decided) -> None:
        """As `take_one` for each place; calls `decided` with Outcomes until all places have one."""
        until_ms = self._receipts.until_ms(request.timeout_ms)
        sees_all = queries.may_see_all(session.account, self._engine.executor.state)
        bulk = _Bulk(self, session, request, decided, until_ms, sees_all)
        fresh = self._look_through(bulk, request.transactions)
        bulk.counted = len(bulk.open)
        self._under_way[session.connection] += bulk.counted
        self._all_under_way += bulk.counted
        self._receipts.waiting[bulk] = None
        places = list(fresh)
        for group in groups(fresh.values()):
            of_group, places = places[: len(group)], places[len(group) :]
            self._driver.submit(Submission(group, partial(self._on_verified, bulk, of_group, group)))
        self.send(bulk)

    def _look_through(self, bulk: _Bulk, transactions: Sequence[bytes]) -> dict[int, Transaction]:
        """The places whose signatures are to be checked. The others are refused, or wait for those or for a block."""
        room, now, preview = self._room(bulk.session), self._driver.now, self._engine.admission.preview
        fresh: dict[int, Transaction] = {}
        first: dict[bytes, int] = {}
        for place, data in enumerate(transactions):
            if len(bulk.open) >= room:  # busy, before it costs anything
                self._refuse_rest(bulk, range(place, len(transactions)), _too_many(room))
                break
            transaction = None
            try:
                transaction = parse(data)
                preview(transaction, now)
            except Rejected as refusal:
                self._refuse(bulk, place, transaction, refusal)
                continue
            bulk.open[place] = transaction
            twin = first.setdefault(data, place)
            if twin != place:
                bulk.twins.setdefault(twin, []).append(place)
            else:
                fresh[place] = transaction
        return fresh

    def _room(self, session: Session) -> int:
        carrier = session.connection
        of_session = BULK_OF_STRANGER_MAX if carrier.role == STRANGER else BULK_OF_SESSION_MAX
        most = min(SUBMISSIONS_MAX, self._engine.admission.mempool.bulk_room)
        return min(
            of_session - self._under_way[carrier],
            BULK_MAX - self._all_under_way,
            most - self._driver.verifier.submissions_waiting,
        )

    def _refuse_rest(self, bulk: _Bulk, places: range, refusal: Rejected) -> None:
        for place in places:
            bulk.refuse(place, refusal)
        self._metrics.admission_rejected[refusal.code].inc(len(places))

    def _refuse(self, bulk: _Bulk, place: int, transaction: Transaction | None, refusal: Rejected) -> None:
        """Unless it is this very transaction that stands in the chain already."""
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
                    self._turn_away(bulk, place, transaction, refusal)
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
                self._turn_away(bulk, place, transaction, refusal)
                continue
            for each in bulk.with_twins(place):
                if each in bulk.open:  # else the session has ended, or its time was over
                    self._receipts.wait(bulk, each, transaction)
        self._metrics.admission_accepted.inc(refusals.count(None))
        self.send(bulk)

    def _turn_away(self, bulk: _Bulk, place: int, transaction: Transaction, refusal: Rejected) -> None:
        for each in bulk.with_twins(place):
            if each in bulk.open:  # else it has been told already that its time was over
                self._refuse(bulk, each, transaction, refusal)

    # What becomes of them

    def expire(self, bulk: _Bulk) -> None:
        """Its time is over: each place that is still open is told so."""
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
        """What was found out since the last reply, if anything was."""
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
        reply = api.Outcomes(bulk.id, tuple(bulk.receipts), tuple(bulk.refusals), is_last)
        bulk.receipts, bulk.refusals = [], []
        bulk.decided(reply)


def _too_many(room: int) -> Rejected:
    return Rejected(Code.E_BUSY, f"room for {max(0, room)} more transactions to check; try again later")
