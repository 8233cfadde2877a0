"""The history of a run as its clients saw it: what they submitted, when, and which receipts they got.

A workload's `check` sees only the state, so it cannot notice a wrong answer. `Workload.check_history` can:

    def check_history(self, history):
        model = 0
        for request in history.executed():
            if request.is_ok:
                model += request.operations[0].units
                assert request.events == (b"%d" % model,)

The simulator itself checks that the chain's order agrees with real time. A history that matches a sequential model in
that order is therefore linearizable.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from p2pledger.chain.receipt import Executed
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, TransactionId
from p2pledger.sim.deployed.typed_calls import TypedCall
from p2pledger.sim.notation import Notation, code_name, shortened

__all__ = ["History", "Request", "code_name", "shortened"]


@dataclass(slots=True, eq=False)
class Request:
    """One transaction that a client submitted, and what became of it. Times are in ms since the start of the run."""

    transaction: TransactionId
    sender: AccountKey
    node: int
    """The node to which the client first submitted the transaction."""
    operations: Sequence[Any]
    submitted_ms: int
    answered_ms: int | None = None
    """When the client got the receipt. None if it never did; the transaction may have been executed all the same."""
    rejection: Code | None = None
    """The code with which a node rejected the transaction instead of accepting it for ordering."""
    height: int | None = None
    """The height of the block that contains the transaction, or None if it was never executed."""
    index: int = 0
    """The transaction's position in its block."""
    code: int | None = None
    """The `Code` in the receipt, or None if the transaction was never executed."""
    events: tuple[bytes, ...] = ()
    """The events in the receipt, which are the contracts' answer to the client."""
    _notation: Notation = field(default=Notation(), repr=False, kw_only=True)

    @property
    def is_ok(self) -> bool:
        """Whether the transaction was executed and not refused."""
        return self.code == Code.OK

    @property
    def text(self) -> str:
        """The operations in the workload's notation, which by default is Python's."""
        return self._notation.operations(self.operations, self.sender) or f"transaction {self.transaction.hex()[:8]}"

    @property
    def call(self) -> TypedCall | None:
        """The arguments and events by name, if this is a well-formed call of a deployed contract."""
        return self._notation.call(self)

    def precedes(self, other: "Request") -> bool:
        """Return whether this request was answered before the other one was submitted."""
        return self.answered_ms is not None and self.answered_ms < other.submitted_ms

    def __str__(self) -> str:
        return f"{self.text}, submitted to node {self.node} at {self.submitted_ms} ms"


class History:
    """All requests of one run. Iterating gives them in the order in which they were submitted.

    A transaction that fails without using its nonce, such as a failed registration, can be ordered again. Each further
    receipt then has a request of its own, with the same `transaction`.
    """

    def __init__(self) -> None:
        self._requests: dict[TransactionId, Request] = {}
        self._repeats: list[Request] = []
        self._by_receipt: dict[tuple[TransactionId, int, int], Request] = {}
        self._unchecked: list[Request] = []
        self.notation = Notation()
        """How the requests that are added from now on describe themselves."""
        self.current: Request | None = None
        """The request that a loop over the history has reached. If the loop raises, the failure names this request."""

    def __len__(self) -> int:
        return len(self._requests) + len(self._repeats)

    def __iter__(self) -> Iterator[Request]:
        requests = [*self._requests.values(), *self._repeats]
        return self._visit(sorted(requests, key=lambda request: request.submitted_ms))

    def executed(self) -> Iterator[Request]:
        """Iterate over the executed requests, including the refused ones, in the order of the chain."""
        return self._visit(sorted(self._by_receipt.values(), key=lambda request: (request.height, request.index)))

    def _visit(self, requests: list[Request]) -> Iterator[Request]:
        for request in requests:
            self.current = request
            yield request
        self.current = None

    def get(self, transaction: TransactionId) -> Request | None:
        """Return the first request with this transaction id, or None if no client submitted it."""
        return self._requests.get(transaction)

    def add(self, request: Request) -> Request:
        """Record a request and return it. If the same transaction was submitted before, return that request."""
        request._notation = self.notation
        return self._requests.setdefault(request.transaction, request)

    def take_unchecked(self, height: int) -> list[Request]:
        """Return the requests that were executed up to this height, except those that an earlier call has returned."""
        taken = [request for request in self._unchecked if (request.height or 0) <= height]
        self._unchecked = [request for request in self._unchecked if (request.height or 0) > height]
        return taken

    def answered(self, executed: Executed, at_ms: int) -> None:
        """Record that a client has got this receipt."""
        request = self.record(executed)
        if request is not None and request.answered_ms is None:
            request.answered_ms = at_ms

    def record(self, executed: Executed) -> Request | None:
        """Record a transaction's receipt. Return its request, or None if no client submitted it."""
        receipt = executed.receipt
        key = (receipt.transaction, receipt.height, receipt.index)
        request = self._requests.get(receipt.transaction)
        if request is None or key in self._by_receipt:
            return self._by_receipt.get(key)
        if request.height is not None:
            request = replace(request, answered_ms=None)
            self._repeats.append(request)
        request.height, request.index = receipt.height, receipt.index
        request.code, request.events = receipt.code, executed.known
        self._by_receipt[key] = request
        self._unchecked.append(request)
        return request


__getattr__ = names_of(__name__)
