"""Verify the signatures of incoming messages, batches and transactions. This is expensive, but safe on any thread.

Batches are verified under the protocol version of the newest known epoch. A signature that is valid under one version
is valid under all later ones, so nothing is verified again when an epoch ends. A batch that was invalid can then be
sent again.
"""

from collections.abc import Iterable, Sequence

from p2pledger.chain.batch import Batch, InvalidBatch, batch_id, check_batch, parse_batch
from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs
from p2pledger.chain.transaction import ProofsIn, Transaction, no_proofs, refusals
from p2pledger.consensus.verification import verify_message
from p2pledger.engine.events import BatchVerified, MessageBad, MessageVerified, VerifyBatch, VerifyMessage
from p2pledger.execution.contract import Rulebook
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.primitives.signatures import signature_rule_of


class SignatureChecker:
    """Performs one node's signature verification jobs."""

    def __init__(self, charters: EpochConfigs, rules: Rulebook) -> None:
        self._charters = charters
        self._rules = rules

    def message(self, job: VerifyMessage) -> MessageVerified | MessageBad:
        """Verify a consensus message on its own content alone (P11)."""
        try:
            return MessageVerified(job.node, verify_message(job.signed, self._charters))
        except InvalidInput as error:
            return MessageBad(job.node, str(error))

    def batch(self, job: VerifyBatch) -> BatchVerified | MessageBad:
        """Verify every signature in a batch."""
        key, charter = job.id or batch_id(job.data), self._charters.newest
        try:
            batch = parse_batch(job.data)
            transactions = self._checked(batch, charter.rules)
        except InvalidBatch as error:
            is_forged = not self._may_hold_later(batch, charter)
            return MessageBad(job.node, str(error), key, is_forged, error.origin, charter.epoch)
        except InvalidInput as error:
            return MessageBad(job.node, str(error), key)
        return BatchVerified(job.node, key, batch, transactions, job.data)

    def _checked(self, batch: Batch, rules: int) -> list[Transaction]:
        def refused(transactions: Sequence[Transaction]) -> Iterable[Rejected | None]:
            return refusals(transactions, signature_rule_of(rules), self._proofs_in(rules))

        return check_batch(self._charters.chain, batch, refused)

    def _may_hold_later(self, batch: Batch, charter: EpochConfig) -> bool:
        """Tell whether a newer protocol version accepts the batch. If so, its sender may be ahead, not faulty."""
        newest = max(self._rules)
        if signature_rule_of(newest) is signature_rule_of(charter.rules):
            return False
        try:
            return bool(self._checked(batch, newest))
        except InvalidInput:
            return False

    def submitted(self, transactions: Sequence[Transaction]) -> list[Rejected | None]:
        """Verify clients' transactions, and return None or the error for each.

        This uses the chain's first protocol version, so that a correct node never creates a batch that a lagging member
        would consider junk.
        """
        judge = signature_rule_of(self._charters.founding.genesis.version)
        return list(refusals(transactions, judge, self._proofs_in(self._charters.newest.rules)))

    def _proofs_in(self, rules: int) -> ProofsIn:
        """Return the function that lists inner signatures. For an unsupported version there are none, as we
        will stop.
        """
        return self._rules[rules].proofs if rules in self._rules else no_proofs
