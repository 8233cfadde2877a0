"""Whether what came is signed: the engine's costly questions. Any thread may answer them, for nothing here changes.

Transactions are judged by the rules of the newest epoch that is known. What held by earlier rules holds by later ones,
so nothing that waits is judged again when an epoch ends. What did not hold may come again then.
"""

from collections.abc import Iterable, Sequence

from p2pledger.chain.batch import Batch, JunkBatch, batch_id, check_batch, parse_batch
from p2pledger.chain.epoch_config import Charter, Charters
from p2pledger.chain.transaction import ProofsIn, Transaction, no_proofs, refusals
from p2pledger.consensus.verification import verify_message
from p2pledger.engine.events import BatchVerified, MessageBad, MessageVerified, VerifyBatch, VerifyMessage
from p2pledger.execution.contract import Rulebook
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.primitives.signatures import judge_of


class Checker:
    """Of one node."""

    def __init__(self, charters: Charters, rules: Rulebook) -> None:
        self._charters = charters
        self._rules = rules

    def message(self, job: VerifyMessage) -> MessageVerified | MessageBad:
        """An agreement message, judged by itself (P11)."""
        try:
            return MessageVerified(job.node, verify_message(job.signed, self._charters))
        except InvalidInput as error:
            return MessageBad(job.node, str(error))

    def batch(self, job: VerifyBatch) -> BatchVerified | MessageBad:
        """Every signature of a batch."""
        key, charter = job.id or batch_id(job.data), self._charters.newest
        try:
            batch = parse_batch(job.data)
            transactions = self._checked(batch, charter.rules)
        except JunkBatch as error:
            is_forged = not self._may_hold_later(batch, charter)
            return MessageBad(job.node, str(error), key, is_forged, error.origin, charter.epoch)
        except InvalidInput as error:
            return MessageBad(job.node, str(error), key)
        return BatchVerified(job.node, key, batch, transactions, job.data)

    def _checked(self, batch: Batch, rules: int) -> list[Transaction]:
        def refused(transactions: Sequence[Transaction]) -> Iterable[Rejected | None]:
            return refusals(transactions, judge_of(rules), self._proofs_in(rules))

        return check_batch(self._charters.chain, batch, refused)

    def _may_hold_later(self, batch: Batch, charter: Charter) -> bool:
        """Whether members who are ahead may hold it, by rules that have not begun here: then its bearer is no liar."""
        newest = max(self._rules)
        if judge_of(newest) is judge_of(charter.rules):
            return False
        try:
            return bool(self._checked(batch, newest))
        except InvalidInput:
            return False

    def submitted(self, transactions: Sequence[Transaction]) -> list[Rejected | None]:
        """What was found of each that clients handed in.

        Judged by the first rules of the chain, so that no correct node seals what a member that is behind calls junk.
        """
        judge = judge_of(self._charters.founding.genesis.version)
        return list(refusals(transactions, judge, self._proofs_in(self._charters.newest.rules)))

    def _proofs_in(self, rules: int) -> ProofsIn:
        """None by rules that this program does not know: the engine is about to stop for them."""
        return self._rules[rules].proofs if rules in self._rules else no_proofs
