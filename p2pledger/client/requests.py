"""One question to several nodes, of which some may be silent, slow or lying: the first good answer, or what f + 1 say.

What an answer must stand is the caller's business (`check`); whom to try next, how long to wait, and whose refusal to
believe, is decided here.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

import trio

from p2pledger.chain.genesis import Founding
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Links, Node
from p2pledger.client.timeouts import Patience
from p2pledger.network.api import Failure, Question, Reply
from p2pledger.network.epoch_api import GetPassages, PassagesReply
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, ProofError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey

R = TypeVar("R")
A = TypeVar("A")

FAULTS = (Unavailable, PeerFault, ProofError, InvalidInput, trio.TooSlowError)
"""What one node can do to us; another may do better. A Rejected is an answer, though it is an InvalidInput."""


class Busy(Unavailable):
    """A node is full or has not got there yet; the same question may be asked again."""


class Objections:
    """What nodes have said against one request, the last word of each.

    A node refuses by its own clock and by what it has heard, and it may lie. So a refusal is believed when f + 1 nodes
    give the same, of which one is honest, or when nobody else can be asked.
    """

    def __init__(self, nodes: Sequence[Node], faulty_max: int) -> None:
        self._nodes = nodes
        self._faulty_max = faulty_max
        self._said: dict[Node, Exception] = {}

    def add(self, node: Node, error: Exception) -> None:
        self._said[node] = error

    @property
    def refusal(self) -> Rejected | None:
        """The one to believe, if there is one."""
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
        return isinstance(self._said.get(node), Rejected)

    @property
    def only_refusals(self) -> bool:
        """Nobody who has failed otherwise may have taken the request in."""
        return all(isinstance(error, Rejected) for error in self._said.values())

    @property
    def failure(self) -> Exception:
        """What to raise where no answer was good: all that was said, as the kind of error that leaves most hope."""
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
        return "; ".join(reason(*said) for said in self._said.items()) or "all were busy"


class Asker:
    """In the name of one account; any number of its calls may run at the same time."""

    def __init__(
        self, founding: Founding, links: Links, account: SigningKey, patience: Patience, epochs: Epochs | None = None
    ) -> None:
        self.founding = founding
        self.epochs = epochs or Epochs(founding)
        self._links = links
        self._account = account
        self._patience = patience

    @property
    def account(self) -> AccountKey:
        return AccountKey(self._account.public)

    @property
    def nodes(self) -> tuple[Node, ...]:
        """All that it knows, the ones that answer well first."""
        return tuple(self._links.in_order())

    async def ask_one(self, node: Node, request: Question, kind: type[R]) -> R:
        """What this node answers, believed or not. Raises what is wrong with it, trio.TooSlowError, Rejected."""
        with trio.fail_after(self._patience.silence_s):
            return await self.patiently(node, request, kind)

    async def checked(self, node: Node, check: Callable[[], A]) -> A:
        """What the check of this node's answer returns, after the node has said who its validators are if need be."""
        return await self.epochs.believed(check, partial(self._passages, node))

    async def _passages(self, node: Node, question: GetPassages) -> PassagesReply:
        return await self.ask_one(node, question, PassagesReply)

    async def learn_charters(self) -> None:
        """Those after the newest that is known, also where only the rules have changed, so that no proof needs them."""
        for node in self.nodes[: self.epochs.faulty_max + 1]:
            await self.epochs.update(partial(self._passages, node))

    async def told(self, request: Question, kind: type[R]) -> R:
        """The first node's answer to any question; as the node says."""
        return await self.ask(request, kind, _as_it_is)

    def objections(self) -> Objections:
        """None yet, to a request that may go to all nodes."""
        return Objections(self.nodes, self.epochs.faulty_max)

    async def ask(self, request: Question, kind: type[R], check: Callable[[R], A]) -> A:
        """The first answer that stands its check. Raises a Rejected to believe, or what all nodes have said."""
        objections = self.objections()
        for node in self.nodes:
            try:
                return await self.checked(node, partial(check, await self.ask_one(node, request, kind)))
            except FAULTS as error:
                objections.add(node, error)
            if objections.refusal is not None:
                raise objections.refusal
        raise objections.failure

    async def alike(self, request: Question, kind: type[R], read: Callable[[R], A]) -> A:
        """What f + 1 nodes say alike, of which one is honest; all of them where fewer are named."""
        nodes = list(self._links.in_order())
        needed = min(self.epochs.faulty_max + 1, len(nodes))
        told: Counter[A] = Counter()
        failures: list[tuple[Node, Exception]] = []
        for node in nodes:
            try:
                found = read(await self.ask_one(node, request, kind))
            except FAULTS as error:
                failures.append((node, error))
                continue
            told[found] += 1
            if told[found] == needed:
                return found
        if len(failures) == len(nodes) and isinstance(failures[0][1], Rejected):
            raise failures[0][1]
        said = "; ".join(reason(*one) for one in failures) or told
        raise Unavailable(f"no {needed} nodes say alike what {self.account.hex()} asks; {said}")

    async def patiently(self, node: Node, request: Question, kind: type[R]) -> R:
        """Ask again while the node is busy, waiting twice as long each time; raises Busy where no time is left."""
        wait_s = self._patience.busy_first_s
        while True:
            try:
                return await self._answer(node, request, kind)
            except Unavailable as error:
                if not isinstance(error, Busy) or trio.current_time() + wait_s > trio.current_effective_deadline():
                    raise
            await trio.sleep(wait_s)
            wait_s = min(2 * wait_s, self._patience.busy_most_s)

    async def _answer(self, node: Node, request: Question, kind: type[R]) -> R:
        """Raises Busy, Rejected for a Failure, Unavailable and PeerFault."""
        reply: Reply = await self._links.call(node, request)
        if isinstance(reply, Failure):
            code = Code(reply.code) if reply.code in Code.__members__.values() else Code.E_INTERNAL
            if code is Code.E_BUSY:
                raise Busy(f"{node} is busy: {reply.detail}")
            raise Rejected(code, reply.detail)
        if not isinstance(reply, kind):
            raise PeerFault(node.key, f"answered {type(request).__name__} with {type(reply).__name__}")
        return reply


def reason(node: Node, error: BaseException) -> str:
    """Who said what, in a few words; many errors name the node as well, which would read twice."""
    said = "no answer in time" if isinstance(error, trio.TooSlowError) else str(error)
    for known in (f"node at {node.host}:{node.port}: ", f"{node} ", f"peer {node.key[:4].hex()}: "):
        said = said.removeprefix(known)
    return f"{node}: {said}"


def _as_it_is(reply: R) -> R:
    return reply
