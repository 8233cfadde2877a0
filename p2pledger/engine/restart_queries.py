"""The inquiry with which a restarted validator asks what it has signed, and our answers to other validators' (P20)."""

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.events import RestartQueryAnswered
from p2pledger.consensus.replica import Replica
from p2pledger.consensus.verification import verify_message
from p2pledger.engine.messages import Inquiry, InquiryAnswer
from p2pledger.moved import names_of
from p2pledger.primitives.ids import NodeId

STATEMENTS_MAX = 8
"""The most messages that one answer carries."""


class RestartQueries:
    """Asks peers what this validator signed before a restart, and answers the same question from other validators.

    A random serial number for each start stops old answers from being replayed.
    """

    def __init__(self, charters: EpochConfigs, replica: Replica, serial: int) -> None:
        self._charters = charters
        self._replica = replica
        self._serial = serial

    @property
    def own(self) -> Inquiry:
        """This node's request to all other validators for the newest messages that it has signed."""
        return Inquiry(self._serial)

    def answer(self, node: NodeId, inquiry: Inquiry) -> InquiryAnswer | None:
        """Return the newest messages that we hold from the asking validator, or None if it is not a validator."""
        author = self._replica.validators.of_node(node)
        if author is None:
            return None
        return InquiryAnswer(inquiry.serial, tuple(self._replica.latest_messages_of(author))[:STATEMENTS_MAX])

    def heard(self, node: NodeId, answer: InquiryAnswer) -> RestartQueryAnswered | None:
        """Verify a validator's first answer to our inquiry and return it as an event. Return None for other answers.

        Raise InvalidInput if a message in the answer does not verify.
        """
        author = self._replica.validators.of_node(node)
        if author is None or answer.serial != self._serial or author in self._replica.recovery.answered:
            return None
        epoch = self._replica.epoch  # We ask again when we enter a later epoch.
        verified = (verify_message(signed, self._charters) for signed in answer.own if signed.message.epoch <= epoch)
        return RestartQueryAnswered(author, tuple(verified))


__getattr__ = names_of(__name__)
