"""Keep evidence of equivocation in the journal, and submit it to the chain (P14).

The node submits evidence in an ordinary transaction signed with its own key. Validators take turns, one base timeout
apart, starting with the one after the equivocator. A validator skips its turn if the chain already has the evidence, so
normally only one transaction is sent. If that transaction expires unexecuted, it is submitted again with a new nonce.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from p2pledger.chain.epoch_config import EpochConfig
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
"""The name of this module's timer."""


@dataclass(frozen=True, slots=True)
class Contradiction:
    """A report that a validator signed two different statements for one slot."""

    author: ValidatorId
    place: Place
    recorded: Height | None
    """The height at which the chain recorded the evidence, or None if only this node has it so far."""


class Evidence:
    """The first conflicting pair of messages that this node has seen from each equivocator."""

    def __init__(
        self,
        charter: EpochConfig,
        me: NodeId,
        account: NodeAccount,
        executor: Executor,
        timers: Timers,
        is_at_tip: Callable[[], bool],
    ) -> None:
        """`is_at_tip` tells whether this node's state is at or near the chain's tip."""
        self._me = me
        self._account = account
        self._executor = executor
        self._timers = timers
        self._is_at_tip = is_at_tip
        self._kept: dict[ValidatorId, EvidenceRecord] = {}
        self._due_ms: dict[ValidatorId, int] = {}
        """When to submit each piece of evidence that we have not yet seen on the chain."""
        self._seat: int | None = None
        self.follow(charter)

    def follow(self, charter: EpochConfig) -> None:
        """Start a new epoch, and reschedule all evidence according to our position in the new validator set."""
        self._validators = charter.validators
        own = charter.validators.of_node(self._me)
        self._seat = None if own is None else charter.validators.index(own)
        self._timeout_ms = charter.parameters.timeout_ms
        self._due_ms.clear()
        for record in self._kept.values():
            self.recall(record)

    @property
    def kept(self) -> Mapping[ValidatorId, EvidenceRecord]:
        """The evidence in the journal, by equivocator."""
        return self._kept

    def known(self) -> list[Contradiction]:
        """List the evidence on the chain and the evidence that only this node has, sorted by validator."""
        found = {
            author: Contradiction(author, place_of(statement_of(record.first.message)), None)
            for author, record in self._kept.items()
        }
        for held in all_caught(self._executor.state):
            author = held.evidence.validator
            found[author] = Contradiction(author, place_of(held.evidence.first), held.height)
        return [found[author] for author in sorted(found)]

    def recall(self, record: EvidenceRecord) -> None:
        """Load evidence of equivocation from the vote journal, and schedule our turn to submit it to the chain."""
        author = record.first.message.author
        self._kept[author] = record
        found = self._validators.index(author)
        seat = -1 if found is None else found  # The equivocator may have left the validator set.
        if self._seat is None or self._is_on_chain(author):
            return
        turns = (self._seat - seat - 1) % self._validators.n
        self._due_ms[author] = self._timers.monotonic_ms + turns * self._timeout_ms
        self._set_deadline()

    def keep(self, record: EvidenceRecord) -> Iterator[EngineEffect]:
        """Store the first evidence against a validator in the vote journal.

        One pair of messages is enough, and more could fill our disk.
        """
        assert contradicts(record.first.message, record.second.message), "evidence of nothing"
        if record.first.message.author not in self._kept:
            yield Write(PutJournal(record))
            self.recall(record)

    def offer_due(self) -> Iterator[EngineEffect]:
        """Submit evidence of equivocation that is not on the chain yet, if it is this validator's turn to do so."""
        self._due_ms = {author: due for author, due in self._due_ms.items() if not self._is_on_chain(author)}
        now = self._timers.monotonic_ms
        for author in sorted(author for author, due in self._due_ms.items() if due <= now):
            if self._is_at_tip():
                self._due_ms[author] = now + self._timeout_ms
                yield from self._offer(author)
            else:  # Check more often than turns change, so that validators keep their order after a restart.
                self._due_ms[author] = now + self._timeout_ms // 4
        self._set_deadline()

    def _offer(self, author: ValidatorId) -> Iterator[EngineEffect]:
        """Submit evidence. Retry later if the mempool is full, or if the transaction expires unexecuted."""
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
    """Build the on-chain operation for journalled evidence: the two statements without their attachments."""
    first, second = record.first, record.second
    return ValidatorEvidence(
        first.message.author,
        statement_of(first.message),
        first.signature,
        statement_of(second.message),
        second.signature,
    )
