"""Build a node's requests to its signer: the new records in its journal, and the messages to sign."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from p2pledger.consensus.journal import BlockRecord, JournalRecord, LockRecord, ViewRecord, VoteRecord
from p2pledger.consensus.messages import Message, NewView, ViewChange
from p2pledger.engine.ports import LedgerStore
from p2pledger.node.signer.wire import SignStatements
from p2pledger.node.storage.rules import journal_key
from p2pledger.primitives.ids import Bytes16, Height

OWN = ViewRecord | LockRecord | BlockRecord | VoteRecord
"""The types of vote journal record that concern our own key. Other types are about other validators or
about the node.
"""


@dataclass
class JournalUpdates:
    """Tracks which journal records one run of the node has already sent to the signer."""

    life: Bytes16
    ledger: LedgerStore
    _told: Mapping[bytes, JournalRecord] = field(default_factory=dict)
    """The records that the signer has, by journal key."""

    def about(self, number: int, messages: Sequence[Message]) -> SignStatements:
        """Build the request that asks the remote signer to sign these messages.

        The messages were written to the vote journal, but their heights may have been committed since.
        """
        ballots = [message for message in messages if not isinstance(message, ViewChange | NewView)]
        records = (record for record in self.ledger.journal() if isinstance(record, OWN))
        journal = {journal_key(record): record for record in (*map(VoteRecord, ballots), *records)}
        news = tuple(record for key, record in journal.items() if self._told.get(key) is not record)
        settled = min([self.ledger.tip(), *(Height(ballot.height - 1) for ballot in ballots)])
        block = self.ledger.block(settled)
        certificate = None if block is None else block.certificate
        self._told = journal
        return SignStatements(number, self.life, settled, certificate, news, tuple(messages))
