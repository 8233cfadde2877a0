"""Submit many signed transactions in one request, and collect the node's result for each.

The results are durable on that node but come without proofs, so a faulty node could report anything until a proof is
requested. If the node is busy, the remaining transactions are sent again after a delay. If it disconnects, times out or
sends an invalid reply, the same bytes go to the next node. Rejected transactions also go to the next node, until enough
nodes have rejected them (see `NodeErrors`). The nonce ensures that each executes at most once.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import cycle
from typing import TypeAlias

import trio

from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction
from p2pledger.client.links import Links, Node
from p2pledger.client.requests import FAULTS, NodeErrors, reason
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.health.wire.api import Failure, Outcomes, Reply, SubmitMany
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, PeerFault, ProofError, Rejected, Unavailable

REQUEST_BYTES_MAX = limits.CLIENT_FRAME_BYTES_MAX - 1024
_HEAD_BYTES = 5
"""The maximum encoding overhead per transaction."""


@dataclass(frozen=True, slots=True)
class UnprovenResult:
    """A transaction's result as reported by one node. It is durable on that node, but not proven."""

    executed: Executed
    node: Node

    @property
    def code(self) -> int:
        return self.executed.receipt.code


UnprovenOutcome: TypeAlias = UnprovenResult | Rejected | Unavailable
"""A transaction's unproven outcome: executed (with any code), rejected, or timed out. After a timeout it may still
execute until it expires.
"""
Settle = Callable[[int, UnprovenOutcome], None]


def requests(transactions: Sequence[Transaction]) -> Iterator[dict[int, Transaction]]:
    """Split the transactions, in order, into groups that each fit in one request. Each group is keyed by index."""
    group: dict[int, Transaction] = {}
    size = 0
    for place, transaction in enumerate(transactions):
        size += len(transaction.data) + _HEAD_BYTES
        if group and (len(group) == limits.BATCH_TRANSACTIONS_MAX or size > REQUEST_BYTES_MAX):
            yield group
            group, size = {}, len(transaction.data) + _HEAD_BYTES
        group[place] = transaction
    if group:
        yield group


class BulkSubmission:
    """The submission of one group of transactions. `settle` is called exactly once for each transaction's outcome."""

    def __init__(
        self,
        links: Links,
        patience: ClientTimeouts,
        open_places: dict[int, Transaction],
        settle: Settle,
        faulty_max: int = 0,
    ) -> None:
        """`faulty_max` is f: up to that many nodes may reject a transaction that the others accept."""
        self._links = links
        self._patience = patience
        self._open = open_places
        self._settle = settle
        nodes = list(links.in_order())
        self._objections = defaultdict[int, NodeErrors](lambda: NodeErrors(nodes, faulty_max))
        """The errors so far, for each transaction that some node has rejected."""

    async def run(self) -> None:
        """Try the nodes in turn until every transaction has an outcome.

        Failures are reported as outcomes, not raised.
        """
        failures: list[str] = []
        with trio.move_on_after(self._patience.total_s):
            for node in cycle(self._links.in_order()):
                if not self._open:
                    break
                try:
                    await self._submit_through(node)
                except FAULTS as error:
                    failures.append(reason(node, error))
                    self._links.pass_over(node)
                    for place in list(self._objections):
                        self._record_error(place, node, error)
                    await trio.sleep(self._patience.busy_first_s)
        said = "; ".join(dict.fromkeys(failures)) or "all nodes were busy"
        for place, transaction in list(self._open.items()):
            self._finish(
                place,
                Unavailable(
                    f"no node has decided transaction {transaction.id.hex()} within {self._patience.total_s:g} s; "
                    f"it may still execute until it expires; {said}"
                ),
            )

    async def _submit_through(self, node: Node) -> None:
        """Submit through one node, retrying while it is busy, for as long as it makes progress.

        Transactions that it rejects are left for other nodes. Raises one of `FAULTS` if the node fails.
        """
        wait_s = self._patience.busy_first_s
        with trio.fail_after(self._patience.silence_s) as scope:
            while places := self._left_for(node):
                before = len(self._open)
                await self._ask(node, places, scope)
                if self._left_for(node):
                    wait_s = min(2 * wait_s, self._patience.busy_most_s)
                    if len(self._open) < before:
                        wait_s = self._patience.busy_first_s
                    await trio.sleep(wait_s)

    def _left_for(self, node: Node) -> list[int]:
        """Return the indices of the pending transactions that this node has not rejected."""
        if not self._objections:
            return list(self._open)
        refused = {place for place, objections in self._objections.items() if objections.is_refused_by(node)}
        return [place for place in self._open if place not in refused]

    async def _ask(self, node: Node, places: list[int], scope: trio.CancelScope) -> None:
        data = tuple(self._open[place].data for place in places)
        request = SubmitMany(0, data, int(self._patience.silence_s * 1000))
        unanswered = set(range(len(places)))
        async with self._links.submit_many(node, request) as replies:
            async for reply in replies:
                outcomes = _expected(node, reply)
                if outcomes is None:
                    return  # busy
                before = len(self._open)
                self._take(node, places, unanswered, outcomes)
                if len(self._open) < before:
                    scope.deadline = trio.current_time() + self._patience.silence_s
                if outcomes.is_last:
                    if unanswered:
                        raise PeerFault(node.key, f"left out {len(unanswered)} of {len(places)} transactions")
                    return
        raise Unavailable(f"{node} disconnected with {len(unanswered)} of {len(places)} transactions pending")

    def _take(self, node: Node, places: list[int], unanswered: set[int], outcomes: Outcomes) -> None:
        for number, executed in outcomes.receipts:
            place = _place(node, number, places, unanswered)
            if executed.receipt.transaction != self._open[place].id:
                raise ProofError(
                    f"{node} answered transaction {self._open[place].id.hex()} with the receipt of "
                    f"{executed.receipt.transaction.hex()}"
                )
            self._finish(place, UnprovenResult(executed, node))
        for refusal in outcomes.refusals:
            place = _place(node, refusal.place, places, unanswered)
            if refusal.code != Code.E_BUSY:
                self._record_error(place, node, Rejected(_code(refusal.code), refusal.detail))

    def _record_error(self, place: int, node: Node, error: Exception) -> None:
        objections = self._objections[place]
        objections.add(node, error)
        if objections.refusal is not None:
            self._finish(place, objections.refusal)

    def _finish(self, place: int, word: UnprovenOutcome) -> None:
        del self._open[place]
        objections = self._objections.pop(place, None)
        if (
            objections is not None
            and isinstance(word, UnprovenResult)
            and objections.is_refused_by(self._links.preferred)
        ):
            self._links.pass_over(self._links.preferred)
        self._settle(place, word)


def _expected(node: Node, reply: Reply) -> Outcomes | None:
    """Return the outcomes in a reply, or None if the node is busy. Raises Rejected or PeerFault for other replies."""
    match reply:
        case Outcomes():
            return reply
        case Failure(code=Code.E_BUSY):
            return None
        case Failure():
            raise Rejected(_code(reply.code), reply.detail)
        case _:
            raise PeerFault(node.key, f"answered SubmitMany with {type(reply).__name__}")


def _place(node: Node, number: int, places: list[int], unanswered: set[int]) -> int:
    if number not in unanswered:
        raise PeerFault(node.key, f"sent an unexpected result for index {number} of {len(places)}")
    unanswered.remove(number)
    return places[number]


def _code(number: int) -> Code:
    return Code(number) if number in Code.__members__.values() else Code.E_INTERNAL


__getattr__ = names_of(__name__)
