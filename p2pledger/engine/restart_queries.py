"""What a restarted node asks of the others before it speaks, and what it answers them (P20)."""

from p2pledger.chain.epoch_config import Charters
from p2pledger.consensus.events import InquiryAnswered
from p2pledger.consensus.replica import Replica
from p2pledger.consensus.verification import verify_message
from p2pledger.messages import Inquiry, InquiryAnswer
from p2pledger.primitives.ids import NodeId

STATEMENTS_MAX = 8
"""The newest statements of one author that an answer carries."""


class Inquiries:
    """One random serial for each start: an answer to an earlier life is not taken for one to this, even if replayed."""

    def __init__(self, charters: Charters, replica: Replica, serial: int) -> None:
        self._charters = charters
        self._replica = replica
        self._serial = serial

    @property
    def own(self) -> Inquiry:
        """This node's question to all others."""
        return Inquiry(self._serial)

    def answer(self, node: NodeId, inquiry: Inquiry) -> InquiryAnswer | None:
        """The newest statements held here of the validator that asks; None for who is no validator."""
        author = self._replica.validators.of_node(node)
        if author is None:
            return None
        return InquiryAnswer(inquiry.serial, tuple(self._replica.latest_messages_of(author))[:STATEMENTS_MAX])

    def heard(self, node: NodeId, answer: InquiryAnswer) -> InquiryAnswered | None:
        """A validator's first answer to our question, its statements verified; None for any other.

        Raises InvalidInput for statements that do not verify.
        """
        author = self._replica.validators.of_node(node)
        if author is None or answer.serial != self._serial or author in self._replica.recovery.answered:
            return None
        epoch = self._replica.epoch  # in a later one we ask again
        verified = (verify_message(signed, self._charters) for signed in answer.own if signed.message.epoch <= epoch)
        return InquiryAnswered(author, tuple(verified))
