"""Choose the lies that go with a consensus message. The layers `engine` and `core` share this."""

from random import Random
from typing import TypeVar

from p2pledger.consensus.messages import Certificate, NewView, PrePrepare, Signed, ViewChange
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.lies.fields import FieldAlterer
from p2pledger.sim.lies.forgeries import Forgeries
from p2pledger.sim.lies.signing import Liar

R = TypeVar("R", bound=Record)
_LIES = {NewView: 6.0, ViewChange: 1.5, PrePrepare: 0.3, Certificate: 1.0}
"""The average number of lies before a true message. A rare message gets many, and votes get `_LIES_PER_VOTE`."""
_LIES_PER_VOTE = 0.25


class ConsensusLies:
    """One liar's generator. Each lie comes with a few words for the event log."""

    def __init__(self, liar: Liar, chance: Random) -> None:
        self.liar, self._chance = liar, chance
        self.fields = FieldAlterer(chance)
        self.forgeries = Forgeries(liar, chance)

    def hear(self, message: Signed | Certificate) -> None:
        """Learn from a true message."""
        self.fields.remember(message)
        if isinstance(message, Signed):
            self.forgeries.hear(message)

    def altered(self, message: R) -> tuple[R, str]:
        """Alter a field of any message and sign it again. One lie in fifty may be malformed."""
        for _ in range(1 if self._chance.random() < 0.02 else 10):
            lie, name = self.fields.alter(message)
            if lie != message and is_well_formed(lie):
                lie = lie if "signature" in name else self.liar.signed_again(lie)
                break
        return lie, f"it alters {name}"

    def before(self, true: Signed | Certificate) -> list[tuple[Signed | Certificate, str]]:
        """Return the lies to send ahead of a true message, while the receiver still has a use for one."""
        message = true.message if isinstance(true, Signed) else true
        rate = _LIES.get(type(message), _LIES_PER_VOTE)
        lies = [self.about(true) for _ in range(int(rate + self._chance.random()))]
        # This lie needs a view that prepared nothing, which is too rare an occasion to leave to chance.
        if isinstance(message, NewView) and (stale := self.forgeries.with_lock_of_earlier_epoch(message)):
            lies.insert(0, (stale, "a lock of an earlier epoch"))
        return lies

    def about(self, true: Signed | Certificate) -> tuple[Signed | Certificate, str]:
        """Return an altered copy of a message, or a forgery for the same occasion."""
        chance, message = self._chance, true.message if isinstance(true, Signed) else true
        if chance.random() < 0.5:
            return self.altered(true)
        forged: Signed | Certificate
        if isinstance(message, NewView) or (isinstance(message, ViewChange) and chance.random() < 0.2):
            forged = self.forgeries.new_view(message.view)
        elif isinstance(message, ViewChange):
            forged = self.forgeries.view_change(message.view)
        else:
            forged = self.forgeries.draw()
        if chance.random() < 0.3:
            forged, words = self.altered(forged)
            return forged, f"a forgery, and {words}"
        return forged, "a forgery"


def is_well_formed(message: Record) -> bool:
    """Tell whether a receiver could decode a message."""
    try:
        decode(type(message), encode(message), limits.FRAME_BYTES_MAX)
    except InvalidInput:
        return False
    return True
