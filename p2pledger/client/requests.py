"""Send a request to nodes that may be down, slow or Byzantine, and pick a reply that can be trusted.

The result is either the first reply that passes the caller's `check`, or the one on which f + 1 nodes agree. This
module decides which node to try next, how long to wait, and when to accept a rejection.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, TypeVar

import trio

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Links, Node, NodesInTurn
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.network.epoch_api import GetPassages, PassagesReply
from p2pledger.network.ledger_api import Failure
from p2pledger.network.status_api import ConditionReply, GetCondition, GetStatus, StatusReply
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, ProofError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey

if TYPE_CHECKING:
    from p2pledger.health.wire.api import Question, Reply

R = TypeVar("R")
A = TypeVar("A")

FAULTS = (Unavailable, PeerFault, ProofError, InvalidInput, trio.TooSlowError)
"""The errors after which another node is worth trying. They include Rejected, a subclass of InvalidInput."""


class Busy(Unavailable):
    """A node is overloaded or still catching up. The same request can be retried."""


class NodeErrors:
    """The latest error from each node for one request.

    One node's rejection is not final, because its clock may be wrong, or it may be lagging or Byzantine. A rejection is
    accepted once f + 1 nodes give the same code, or when no other node is left to ask.
    """

    def __init__(self, nodes: Sequence[Node], faulty_max: int) -> None:
        self._nodes = nodes
        self._faulty_max = faulty_max
        self._said: dict[Node, Exception] = {}

    def add(self, node: Node, error: Exception) -> None:
        """Record a node's error, replacing its earlier one."""
        self._said[node] = error

    @property
    def refusal(self) -> Rejected | None:
        """The rejection that can be accepted as final, if there is one."""
        refusals = [error for error in self._said.values() if isinstance(error, Rejected)]
        alike = Counter(error.code for error in refusals)
        for error in refusals:
            if alike[error.code] > self._faulty_max:
                return error
        is_all = len(self._said) == len(self._nodes)
        if refusals and is_all and all(isinstance(error, Rejected | Unavailable) for error in self._said.values()):
            return refusals[0]
        return None

    def is_refused_by(self, node: Node) -> bool:
        """Return whether this node's latest error is a rejection."""
        return isinstance(self._said.get(node), Rejected)

    @property
    def only_refusals(self) -> bool:
        """Whether every error is a rejection. After any other error, the node may have accepted the request."""
        return all(isinstance(error, Rejected) for error in self._said.values())

    @property
    def failure(self) -> Exception:
        """The error to raise when no reply was usable. It lists all errors, and is retryable if any of them is."""
        if self.refusal is not None:
            return self.refusal
        errors = list(self._said.values())
        if not errors:
            return Unavailable("no node to ask")
        if any(isinstance(error, Unavailable | trio.TooSlowError) for error in errors):
            return Unavailable(str(self))
        if any(isinstance(error, ProofError) for error in errors):
            return ProofError(str(self))
        return errors[-1]

    def __str__(self) -> str:
        return "; ".join(reason(*said) for said in self._said.items()) or "all nodes were busy"


class Asker:
    """The request logic of `LedgerClient`, for one account. Calls may run concurrently."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        links: Links,
        account: SigningKey,
        patience: ClientTimeouts,
        epochs: Epochs | None = None,
    ) -> None:
        self.founding = founding
        self.epochs = epochs or Epochs(founding)
        self._links = links
        self._account = account
        self._patience = patience

    @property
    def account(self) -> AccountKey:
        """The public key of the account that this client acts for."""
        return AccountKey(self._account.public)

    @property
    def nodes(self) -> tuple[Node, ...]:
        """All known nodes, starting with the preferred one."""
        return tuple(self._links.in_order())

    @property
    def has_connected(self) -> bool:
        """Whether this client has reached any node. If not, it has sent no request."""
        return self._links.has_connected

    @property
    def unreachable(self) -> frozenset[Node]:
        """The listed nodes that did not accept the last connection."""
        return self._links.unreachable

    def in_turn(self) -> NodesInTurn:
        """Iterate over the nodes with `async for`, leaving those that do not accept a connection for last."""
        return NodesInTurn(self._links, self._patience.head_start_s)

    def reorder(self, nodes: Sequence[Node]) -> None:
        """Try the same nodes in this order from now on, for all accounts that share this client's connections."""
        self._links.reorder(nodes)

    async def ask_one(self, node: Node, request: "Question", kind: type[R]) -> R:
        """Return one node's reply, of type `kind`, without verifying it. Raises Rejected or another of `FAULTS`."""
        with trio.move_on_after(self._patience.silence_s):
            return await self.ask_with_retry(node, request, kind)
        self._links.demote(node)  # Later requests should not wait for it again.
        raise trio.TooSlowError

    async def ask_once(self, node: Node, request: "Question") -> "Reply":
        """Return one node's unverified reply, even if it is a Failure. Raises one of `FAULTS`."""
        with trio.fail_after(self._patience.silence_s):
            return await self._links.call(node, request)

    async def checked(self, node: Node, check: Callable[[], A]) -> A:
        """Verify a node's reply with `check`, and return the result of `check`.

        If the reply's proof is from an unknown epoch, the newer epochs are first fetched from the same node.
        """
        return await self.epochs.believed(check, partial(self._passages, node))

    async def _passages(self, node: Node, question: GetPassages) -> PassagesReply:
        return await self.ask_one(node, question, PassagesReply)

    async def update_epochs(self) -> None:
        """Fetch any newer epoch configurations from f + 1 nodes that answer, even if only the version changes."""
        needed, answered = self.epochs.faulty_max + 1, set[Node]()

        async def ask(node: Node, question: GetPassages) -> PassagesReply:
            reply = await self._passages(node, question)
            answered.add(node)
            return reply

        async for node in self.in_turn():
            await self.epochs.update(partial(ask, node))
            if len(answered) == needed:
                return

    async def ask_unverified(self, request: "Question", kind: type[R]) -> R:
        """Send a request and return the first reply, without verifying it."""
        return await self.ask(request, kind, _as_it_is)

    async def status(self, node: Node | None = None) -> StatusReply:
        """Return the status of `node`, or of the first node that replies. The reply is not verified."""
        if node is not None:
            return await self.ask_one(node, GetStatus(0), StatusReply)
        return await self.ask_unverified(GetStatus(0), StatusReply)

    async def condition(self, node: Node) -> ConditionReply | None:
        """Return a node's self-diagnosis, or None if the node fails or does not support it (release 0.1.0)."""
        try:
            return await self.ask_one(node, GetCondition(0), ConditionReply)
        except (*FAULTS, Rejected):
            return None

    def objections(self) -> NodeErrors:
        """Return an empty `NodeErrors`, to collect the nodes' errors for a new request."""
        return NodeErrors(self.nodes, self.epochs.faulty_max)

    async def ask(self, request: "Question", kind: type[R], check: Callable[[R], A]) -> A:
        """Try the nodes in turn, and return the result of `check` for the first reply that passes it.

        Raises Rejected if enough nodes reject the request, or else an error that combines all the failures.
        """
        objections = self.objections()
        async for node in self.in_turn():
            try:
                return await self.checked(node, partial(check, await self.ask_one(node, request, kind)))
            except FAULTS as error:
                objections.add(node, error)
            if objections.refusal is not None:
                raise objections.refusal
        raise objections.failure

    async def ask_agreed(self, request: "Question", kind: type[R], read: Callable[[R], A]) -> A:
        """Return the value of `read(reply)` on which f + 1 nodes (or all, if there are fewer) agree.

        Raises Rejected if no value has enough agreement, but that many nodes reject the request with the same code, or
        if all nodes fail and the first one rejected it. Raises Unavailable otherwise.
        """
        nodes = list(self._links.in_order())
        needed = min(self.epochs.faulty_max + 1, len(nodes))
        told: Counter[A] = Counter()
        failures: list[tuple[Node, Exception]] = []
        async for node in self.in_turn():
            try:
                found = read(await self.ask_one(node, request, kind))
            except FAULTS as error:
                failures.append((node, error))
                unasked = len(nodes) - len(failures) - told.total()
                if max(told.values(), default=0) + unasked < needed and _agreed_rejection(failures, needed):
                    break  # The remaining nodes, which may be frozen, cannot change the result.
                continue
            told[found] += 1
            if told[found] == needed:
                return found
        if (rejection := _agreed_rejection(failures, needed)) is not None:
            raise rejection
        if len(failures) == len(nodes) and isinstance(failures[0][1], Rejected):
            raise failures[0][1]
        said = "; ".join(reason(*one) for one in failures) or told
        raise Unavailable(f"fewer than {needed} nodes gave the same answer to account {self.account.hex()}; {said}")

    async def ask_with_retry(self, node: Node, request: "Question", kind: type[R]) -> R:
        """Send a request to one node, with exponential backoff while it is busy. Raises Busy if time runs out."""
        wait_s = self._patience.busy_first_s
        while True:
            try:
                return await self._answer(node, request, kind)
            except Unavailable as error:
                if not isinstance(error, Busy) or trio.current_time() + wait_s > trio.current_effective_deadline():
                    raise
            await trio.sleep(wait_s)
            wait_s = min(2 * wait_s, self._patience.busy_most_s)

    async def _answer(self, node: Node, request: "Question", kind: type[R]) -> R:
        """Send a request once. Raises Busy, Rejected (for any other failure reply), Unavailable or PeerFault."""
        reply: Reply = await self._links.call(node, request)
        if isinstance(reply, Failure):
            code = Code(reply.code) if reply.code in Code.__members__.values() else Code.E_INTERNAL
            if code is Code.E_BUSY:
                raise Busy(f"{node} is busy: {reply.detail}")
            raise Rejected(code, reply.detail)
        if not isinstance(reply, kind):
            raise PeerFault(node.key, f"answered {type(request).__name__} with {type(reply).__name__}")
        return reply

    # Released names, kept for existing programs

    async def learn_charters(self) -> None:
        """Call `update_epochs`. This is its former name."""
        await self.update_epochs()

    async def told(self, request: "Question", kind: type[R]) -> R:
        """Call `ask_unverified`. This is its former name."""
        return await self.ask_unverified(request, kind)

    async def alike(self, request: "Question", kind: type[R], read: Callable[[R], A]) -> A:
        """Call `ask_agreed`. This is its former name."""
        return await self.ask_agreed(request, kind, read)

    async def patiently(self, node: Node, request: "Question", kind: type[R]) -> R:
        """Call `ask_with_retry`. This is its former name."""
        return await self.ask_with_retry(node, request, kind)


def _agreed_rejection(failures: Sequence[tuple[Node, Exception]], needed: int) -> Rejected | None:
    rejections = [error for _, error in failures if isinstance(error, Rejected)]
    codes = Counter(one.code for one in rejections)
    return next((one for one in rejections if codes[one.code] >= needed), None)


def reason(node: Node, error: BaseException) -> str:
    """Format a node's error as `node: reason`, without repeating the node's name if the error already has it."""
    said = "no answer in time" if isinstance(error, trio.TooSlowError) else str(error)
    for known in (f"node at {node.host}:{node.port}: ", f"{node} ", f"peer {node.key[:4].hex()}: "):
        said = said.removeprefix(known)
    return f"{node}: {said}"


def _as_it_is(reply: R) -> R:
    return reply
