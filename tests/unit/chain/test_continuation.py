"""Where an old chain has ended, its own validators prove: no few of them, and no forger (L2)."""

import pytest
from msgspec.structs import replace

from p2pledger.chain import genesis as geneses
from p2pledger.chain.closing_statement import check_closing
from p2pledger.chain.continuation import Continuation, FormerMember, _check_closings, check_enough
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, UnknownRules
from p2pledger.primitives.ids import Epoch, Height, Signature
from tests.support.attack import Without
from tests.support.ledger.ledger import founding_of
from tests.support.ledger.lost import NAMES, LostChain, signed

LOST = LostChain()
GOOD = LOST.continuation([LOST.closing("North"), LOST.closing("East")])


def parsed(continued: Continuation) -> VerifiedGenesis:
    return VerifiedGenesis(parse_genesis(encode(signed(LOST.genesis(continued)))))


def test_the_new_chain_stands_on_the_last_block_of_the_old_one() -> None:
    """Heights go on and the first header names the old tip, but the chain's id is another."""
    founding = parsed(GOOD)
    header = founding.header
    assert (header.height, header.parent) == (LOST.tip.height + 1, LOST.tip.hash)
    assert founding.chain != LOST.founding.chain
    assert [member.name for member in GOOD.missing] == [
        member.name for member in GOOD.members if member.name in ("South", "West")
    ]


@pytest.mark.attack("T105")
def test_one_of_four_cannot_refound(without: Without) -> None:
    """A minority without which the others still have a quorum proves nothing, whoever else signs the genesis."""
    with without(check_enough, "if closed < closings_needed"):
        parsed(LOST.continuation([LOST.closing("North")]))
    with pytest.raises(InvalidInput, match="1 of 4 validators have closed, 2 are needed"):
        parsed(LOST.continuation([LOST.closing("North")]))
    with pytest.raises(InvalidInput, match="distinct validators"):
        parsed(LOST.continuation([LOST.closing("North"), LOST.closing("North")]))


def test_where_the_last_block_ends_an_epoch_both_sets_must_have_closed() -> None:
    """Nobody goes on above it by the next charter either."""
    later = founding_of(("North", "A", "B", "C")).validators
    parameters = LOST.founding.parameters
    charter = NextEpochConfig(2, Epoch(1), Height(LOST.tip.height + 1), later.members, parameters)
    last = replace(LOST.tip, next_validators_hash=charter.hash)
    closings = [LOST.closing(name, last) for name in ("North", "East", "A")]
    members = tuple(FormerMember(one, "somebody") for one in sorted(seat.organisation for seat in later.members))
    ended = replace(LOST.continuation(closings), tip=last, proof=LOST.proof(last), following=charter, members=members)
    assert parsed(ended).header.height == last.height + 1
    with pytest.raises(InvalidInput, match="1 of 4 validators have closed"):
        parsed(replace(ended, closings=tuple(one for one in ended.closings if one != closings[2])))
    with pytest.raises(InvalidInput, match="disagree on whether that block ends its epoch"):
        parsed(replace(ended, following=None))


@pytest.mark.attack("T105")
def test_a_closing_of_somebody_else_does_not_count(without: Without) -> None:
    """Neither a forged signature nor a stranger's closing makes up for a missing one."""
    forged = replace(LOST.closing("South"), signature=Signature(bytes(64)))
    with without(check_closing, "if not verify"):
        parsed(LOST.continuation([LOST.closing("North"), forged]))
    with pytest.raises(InvalidInput, match="is not signed by it for this chain"):
        parsed(LOST.continuation([LOST.closing("North"), forged]))
    with pytest.raises(InvalidInput, match="1 of 4 validators have closed"):
        parsed(LOST.continuation([LOST.closing("North"), LOST.closing("Nobody")]))


@pytest.mark.attack("T105")
def test_a_block_that_somebody_has_held_is_not_left_out(without: Without) -> None:
    """The tip is the highest claim: whoever has closed above it shows that it is not."""
    higher = replace(LOST.tip, height=Height(8), parent=LOST.tip.hash)
    rival = replace(LOST.tip, time_ms=LOST.tip.time_ms + 1)
    with without(_check_closings, "if closing.rank > reached"):
        parsed(LOST.continuation([LOST.closing("North"), LOST.closing("East", higher)]))
    for claimed, view in ((higher, 0), (rival, 0), (LOST.tip, 1)):
        with pytest.raises(InvalidInput, match="is not covered by the claimed last block 7"):
            parsed(LOST.continuation([LOST.closing("North"), LOST.closing("East", claimed, view)]))


def test_a_tip_needs_a_quorum_of_its_time() -> None:
    """Those who are left cannot invent a last block: they were never enough to certify one."""
    for signers in (NAMES[:2], ("North", "East", "East")):
        with pytest.raises(InvalidInput, match="has no certificate of 3 validators"):
            parsed(replace(GOOD, proof=LOST.proof(LOST.tip, signers)))
    other = replace(LOST.tip, time_ms=LOST.tip.time_ms + 1)
    with pytest.raises(InvalidInput, match="is not signed by validator"):
        parsed(replace(GOOD, proof=LOST.proof(other)))
    with pytest.raises(InvalidInput, match="has different validators"):
        parsed(replace(GOOD, voters=GOOD.voters[:1]))


def test_a_program_without_these_rules_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a genesis is unknown to the released program, which names the reason."""
    monkeypatch.setattr(geneses, "PROTOCOL_VERSION", 1)
    with pytest.raises(UnknownRules, match="have adopted protocol version 2"):
        parsed(GOOD)
