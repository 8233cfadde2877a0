"""A chain of hospitals that has lost its quorum, and what those who are left can sign."""

from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.closing_statement import ClosingStatement, sign_closing
from p2pledger.chain.continuation import (
    Continuation,
    FormerMember,
    NextGenesis,
    SignedNextGenesis,
    TipProof,
)
from p2pledger.chain.genesis import VerifiedGenesis, sign_genesis
from p2pledger.chain.statement import BlockStatement, Claim, signing_bytes
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Epoch, Height, Millis, ValidatorId, View
from tests.support.ledger.ledger import founding_of, key

NAMES = ("North", "East", "South", "West")


def validator_key_of(name: str) -> ValidatorId:
    return ValidatorId(key(f"validator of {name}").public)


class LostChain:
    """It stands at block 7, which all had prepared."""

    def __init__(self) -> None:
        self.founding: VerifiedGenesis = founding_of(NAMES, rules=2)

    @property
    def tip(self) -> Header:
        genesis = self.founding.header
        return replace(genesis, height=Height(7), parent=genesis.hash, time_ms=Millis(genesis.time_ms + 7))

    def proof(self, tip: Header, signers: Sequence[str] = NAMES[:3], view: int = 0) -> TipProof:
        """A certificate of these members."""
        said = BlockStatement("prepare", tip.epoch, View(view), tip.height, tip.hash)
        validators = self.founding.validators
        votes = []
        for name in signers:
            author, seat = validator_key_of(name), validators.index(validator_key_of(name))
            assert seat is not None
            votes.append((seat, key(f"validator of {name}").sign(signing_bytes(said, tip.chain, author))))
        return TipProof("prepare", View(view), tuple(sorted(votes)))

    def closing(self, name: str, tip: Header | None = None, view: int = 0) -> ClosingStatement:
        """The last words of a member that has held a certificate of `tip`."""
        tip = tip or self.tip
        claim = Claim(View(view), tip.height, tip.hash)
        return sign_closing(self.founding.chain, Epoch(0), claim, key(f"validator of {name}"))

    def continuation(self, closings: Sequence[ClosingStatement], state_root: bytes = bytes(32)) -> Continuation:
        cards = sorted(self.founding.genesis.cards, key=lambda card: card.organisation)
        return Continuation(
            chain=self.founding.chain,
            tip=self.tip,
            proof=self.proof(self.tip),
            voters=self.founding.validators.members,
            history=encode(()),
            following=None,
            members=tuple(FormerMember(card.organisation, card.name) for card in cards),
            state_root=state_root,
            closings=tuple(sorted(closings, key=lambda closing: closing.validator)),
        )

    def genesis(self, continued: Continuation, names: Sequence[str] = ("North", "East")) -> NextGenesis:
        """A new chain of these members."""
        founded = self.founding.genesis
        cards = tuple(card for card in founded.cards if card.name in names)
        begins_ms = Millis(continued.tip.time_ms + 1)
        return NextGenesis(2, "test again", begins_ms, founded.parameters, cards, continued)


def signed(genesis: NextGenesis) -> SignedNextGenesis:
    """By all new members."""
    return SignedNextGenesis(genesis, tuple(sign_genesis(genesis, key(card.name)) for card in genesis.cards))
