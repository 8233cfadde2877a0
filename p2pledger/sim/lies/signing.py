"""Sign an altered message again, wherever it has a signature of the liar's. Other validators' signatures stay."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from msgspec.structs import replace

from p2pledger.consensus.messages import (
    Certificate,
    Message,
    NewView,
    Signed,
    SignedClaim,
    ViewChange,
    Vote,
    ballot_statement,
    statement,
)
from p2pledger.consensus.replica import Replica
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import ChainId, Signature, ValidatorId
from p2pledger.sim.consortium import seeded_key
from p2pledger.sim.lies.fields import rewritten

R = TypeVar("R", bound=Record)
OUTSIDER_KEY = seeded_key("outsider")
"""A key that belongs to no member. Any liar can make one."""
OUTSIDER = ValidatorId(OUTSIDER_KEY.public)


@dataclass(frozen=True, slots=True)
class Liar:
    """A Byzantine validator's identity and key, and the honest replica from which it knows the state of consensus."""

    chain: ChainId
    me: ValidatorId
    sign: Callable[[bytes], Signature]
    replica: Callable[[], Replica]

    def signed(self, message: Message) -> Signed:
        """Sign a message. The signature is valid only if the author is the liar or the outsider."""
        sign = OUTSIDER_KEY.sign if message.author == OUTSIDER else self.sign
        return Signed(message, sign(statement(self.chain, message)))

    def vote(self, certificate: Certificate) -> Vote:
        """Return the liar's own valid vote for whatever a certificate says."""
        seat = self.replica().validators.index(self.me) or 0
        return Vote(seat, self.sign(ballot_statement(self.chain, certificate, self.me)))

    def signed_again(self, message: R) -> R:
        """Renew all of the liar's signatures within a well-formed message."""
        renewed: R = rewritten(message, self._renewed)
        return renewed

    def _renewed(self, record: Record) -> Record:
        match record:
            case Signed() if record.message.author in (self.me, OUTSIDER):
                return self.signed(record.message)
            case Certificate():
                own = self.vote(record)
                return replace(record, votes=tuple(own if vote.seat == own.seat else vote for vote in record.votes))
            case NewView():
                return replace(record, claims=tuple(self._claim(record, quoted) for quoted in record.claims))
        return record

    def _claim(self, message: NewView, quoted: SignedClaim) -> SignedClaim:
        if quoted.author not in (self.me, OUTSIDER):
            return quoted
        change = ViewChange(message.epoch, message.view, quoted.claim, quoted.author, None, None)
        return replace(quoted, signature=self.signed(change).signature)
