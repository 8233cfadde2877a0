"""Proof against validators that contradicted themselves: kept in the journal, offered to the chain (P14).

The node offers it with its own key, in a transaction like any other. Validators take turns, beginning with the seat
after the liar's, a base timeout apart: whose turn comes when the chain has the evidence already says nothing, so
normally one is sent. An offer that expired unnoticed by the chain is made again, with another nonce.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from p2pledger.chain.epoch_config import Charter
from p2pledger.chain.statement import Place, place_of
from p2pledger.consensus.journal import EvidenceRecord
from p2pledger.consensus.messages import contradicts, statement_of
from p2pledger.engine.events import EngineEffect, Note, Write
from p2pledger.engine.executor import Executor
from p2pledger.engine.node_account import NodeAccount
from p2pledger.engine.ports import PutJournal
from p2pledger.engine.timers import Timers
from p2pledger.execution.evidence import ValidatorEvidence, all_caught, caught
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import Height, NodeId, ValidatorId

DEADLINE = "evidence"
"""The name of its entry on the timers."""


@dataclass(frozen=True, slots=True)
class Contradiction:
    """That a validator said two things at one place."""

    author: ValidatorId
    place: Place
    recorded: Height | None
    """The height of the block that put it onto the chain; None: this node has proof, the chain has none yet."""


class Evidence:
    """The first pair of statements of each liar that this node has seen, and whether the chain knows."""

    def __init__(
        self,
        charter: Charter,
        me: NodeId,
        account: NodeAccount,
        executor: Executor,
        timers: Timers,
        is_at_tip: Callable[[], bool],
    ) -> None:
        """`is_at_tip`: whether the state here is that of the chain's tip, or nearly."""
        self._me = me
        self._account = account
        self._executor = executor
        self._timers = timers
        self._is_at_tip = is_at_tip
        self._kept: dict[ValidatorId, EvidenceRecord] = {}
        self._due_ms: dict[ValidatorId, int] = {}
        """When to offer what the chain was not seen to hold."""
        self._seat: int | None = None
        self.follow(charter)

    def follow(self, charter: Charter) -> None:
        """Its epoch begins: who has a seat now takes its turn with all that is kept."""
        self._validators = charter.validators
        own = charter.validators.of_node(self._me)
        self._seat = None if own is None else charter.validators.index(own)
        self._timeout_ms = charter.parameters.timeout_ms
        self._due_ms.clear()
        for record in self._kept.values():
            self.recall(record)

    @property
    def kept(self) -> Mapping[ValidatorId, EvidenceRecord]:
        """By author."""
        return self._kept

    def known(self) -> list[Contradiction]:
        """What the chain holds, and what only this node does, by validator."""
        found = {
            author: Contradiction(author, place_of(statement_of(record.first.message)), None)
            for author, record in self._kept.items()
        }
        for held in all_caught(self._executor.state):
            author = held.evidence.validator
            found[author] = Contradiction(author, place_of(held.evidence.first), held.height)
        return [found[author] for author in sorted(found)]

    def recall(self, record: EvidenceRecord) -> None:
        """Take up what the journal holds, after a start."""
        author = record.first.message.author
        self._kept[author] = record
        found = self._validators.index(author)
        seat = -1 if found is None else found  # a liar may have left since
        if self._seat is None or self._is_on_chain(author):
            return
        turns = (self._seat - seat - 1) % self._validators.n
        self._due_ms[author] = self._timers.monotonic_ms + turns * self._timeout_ms
        self._set_deadline()

    def keep(self, record: EvidenceRecord) -> Iterator[EngineEffect]:
        """One pair of an author is proof enough; more would be a way to fill our disk."""
        assert contradicts(record.first.message, record.second.message), "evidence of nothing"
        if record.first.message.author not in self._kept:
            yield Write(PutJournal(record))
            self.recall(record)

    def offer_due(self) -> Iterator[EngineEffect]:
        """Offer what nobody has brought onto the chain by our turn."""
        self._due_ms = {author: due for author, due in self._due_ms.items() if not self._is_on_chain(author)}
        now = self._timers.monotonic_ms
        for author in sorted(author for author, due in self._due_ms.items() if due <= now):
            if self._is_at_tip():
                self._due_ms[author] = now + self._timeout_ms
                yield from self._offer(author)
            else:  # looked at more often than turns change, so that whose turn it is keeps its lead after a start
                self._due_ms[author] = now + self._timeout_ms // 4
        self._set_deadline()

    def _offer(self, author: ValidatorId) -> Iterator[EngineEffect]:
        """Later, if the mempool is full; again, if the offer expires and the chain still knows nothing."""
        try:
            transaction = self._account.offer([evidence_of(self._kept[author])])
        except Rejected as refusal:
            yield Note("evidence_not_offered", (("author", author.hex()), ("reason", str(refusal))))
            return
        self._due_ms[author] = self._timers.monotonic_ms + self._account.offer_ms
        yield Note("evidence_offered", (("author", author.hex()), ("transaction", transaction.id.hex())))

    def _is_on_chain(self, author: ValidatorId) -> bool:
        return caught(author, self._executor.state) is not None

    def _set_deadline(self) -> None:
        if self._due_ms:
            self._timers.at(DEADLINE, min(self._due_ms.values()))


def evidence_of(record: EvidenceRecord) -> ValidatorEvidence:
    """The operation that shows what was kept: the statements without what travelled beside them."""
    first, second = record.first, record.second
    return ValidatorEvidence(
        first.message.author,
        statement_of(first.message),
        first.signature,
        statement_of(second.message),
        second.signature,
    )
