"""Whoever refounds a chain that lives, or hides its last blocks, is disproved by any receipt of it (L5)."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus import chain_recovery
from p2pledger.consensus.certificates import build_certificate, check_certificate
from p2pledger.consensus.chain_recovery import RivalTip, check_history, history_of, rival_tip, voters_of
from p2pledger.consensus.messages import Certificate, Commit, statement
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Epoch, Height, View
from tests.support.attack import Without
from tests.support.ledger.epochs import FIRST, FOUNDERS, FOUNDING, NEWCOMERS, passage
from tests.support.ledger.epochs import certificate as certificate_of
from tests.support.ledger.ledger import founding_of, key
from tests.support.ledger.lost import LostChain, validator_key_of

LOST = LostChain()
VOTERS = LOST.founding.validators
CONTINUED = LOST.continuation([LOST.closing("North"), LOST.closing("East")])
NEXT = replace(LOST.tip, height=Height(8), parent=LOST.tip.hash)


def committed(header: Header, view: int = 0, names: tuple[str, ...] = ("North", "South", "West")) -> Certificate:
    """What these have signed on the old chain."""
    signatures = {}
    for name in names:
        vote = Commit(header.epoch, View(view), header.height, header.hash, validator_key_of(name))
        signatures[vote.author] = key(f"validator of {name}").sign(statement(header.chain, vote))
    place = (header.epoch, View(view), header.height)
    return build_certificate("commit", place, header.hash, signatures, LOST.founding.validators)


def test_a_later_block_of_the_old_chain_shows_the_new_one_void() -> None:
    """And who has closed below a block for which it has voted: North said that block 7 was the last."""
    found = rival_tip(CONTINUED, committed(NEXT), VOTERS)
    assert found is not None
    assert (found.height, found.liars) == (8, (validator_key_of("North"),))


def test_a_block_that_a_later_view_has_put_in_the_place_of_the_tip_does_too() -> None:
    """The highest claim counts by view first (P12)."""
    other = replace(LOST.tip, time_ms=LOST.tip.time_ms + 1)
    found = rival_tip(CONTINUED, committed(other, view=2), VOTERS)
    assert found is not None and found.height == 7


def test_receipts_of_what_goes_along_say_nothing_against_it() -> None:
    """Neither the last block's own certificate nor that of one before it."""
    before = replace(LOST.tip, height=Height(6))
    assert rival_tip(CONTINUED, committed(LOST.tip), VOTERS) is None
    assert rival_tip(CONTINUED, committed(before), VOTERS) is None


def test_nobody_shows_a_chain_void_with_too_few_signatures() -> None:
    """A certificate of two, or one that was changed, is no proof."""
    good = committed(NEXT)
    for false in (replace(good, votes=good.votes[:2]), replace(good, view=View(1))):
        with pytest.raises(InvalidInput):
            rival_tip(CONTINUED, false, VOTERS)
    assert voters_of(CONTINUED, Epoch(0)) == VOTERS
    with pytest.raises(InvalidInput, match="does not name the validators of epoch 1"):
        voters_of(CONTINUED, Epoch(1))


def test_signatures_of_one_chain_mean_nothing_on_the_other() -> None:
    """What a validator of both says on the old chain certifies nothing on the new one, although heights go on."""
    new = LOST.genesis(CONTINUED)
    both = ValidatorSet.of([seat for seat in LOST.founding.validators.members if seat.id != validator_key_of("East")])
    certificate = committed(NEXT, names=("North", "South", "West"))
    as_of_three = replace(certificate, votes=tuple(replace(vote, seat=at) for at, vote in enumerate(certificate.votes)))
    check_certificate(replace(as_of_three, votes=as_of_three.votes[: both.q]), LOST.founding.chain, both)
    with pytest.raises(InvalidInput, match="signature of validator 0 is wrong"):
        check_certificate(replace(as_of_three, votes=as_of_three.votes[: both.q]), new.chain, both)


@pytest.mark.attack("T105")
def test_clients_know_the_last_members_by_the_old_chain_itself(without: Without) -> None:
    """A genesis whose 'last members' were never members of the old chain is refused, however many have signed."""
    check_history(CONTINUED, EpochConfigs(LOST.founding))
    strangers = EpochConfigs(founding_of(("Mallory", "Mallet", "Malice", "Malware"), rules=2))
    with without(check_history, "if voters != continued.voters"):
        check_history(CONTINUED, strangers)
    with pytest.raises(ProofError, match="were not those that the new genesis names"):
        check_history(CONTINUED, strangers)


@pytest.mark.parametrize(("height", "view"), [(6, 2), (7, 1), (8, 0)])
def test_only_an_earlier_block_of_no_later_view_agrees_with_the_tip(height: int, view: int) -> None:
    continued = replace(CONTINUED, proof=replace(CONTINUED.proof, view=View(1)))
    other = replace(LOST.tip, height=Height(height), time_ms=LOST.tip.time_ms + 1)
    assert rival_tip(continued, committed(other, view), VOTERS).height == height


def test_a_voter_that_closed_with_a_claim_of_the_same_rank_has_concealed_nothing_higher() -> None:
    other = replace(LOST.tip, time_ms=LOST.tip.time_ms + 1)
    assert rival_tip(CONTINUED, committed(other, CONTINUED.proof.view), VOTERS) == RivalTip(7, ())


# An old chain whose validators have changed

CHANGE = passage(FIRST, NEWCOMERS)
BEFORE = replace(CONTINUED, chain=FOUNDING.chain, tip=CHANGE.last, voters=FOUNDERS.members, following=CHANGE.charter)
"""Continues from the last block of epoch 0."""


def test_a_block_that_was_only_prepared_shows_nothing() -> None:
    later = replace(CHANGE.last, height=Height(9))
    assert rival_tip(BEFORE, certificate_of(later, FOUNDERS, "prepare"), FOUNDERS) is None


def test_a_tip_that_ends_its_epoch_names_the_voters_of_the_next_one_too() -> None:
    assert voters_of(BEFORE, Epoch(1)) == NEWCOMERS
    with pytest.raises(InvalidInput, match="does not name the validators of epoch 2"):
        voters_of(BEFORE, Epoch(2))


def test_the_history_must_lead_to_the_last_epoch_and_no_further() -> None:
    after = replace(BEFORE, tip=replace(CHANGE.last, epoch=Epoch(1)), voters=NEWCOMERS.members, following=None)
    old = EpochConfigs(FOUNDING)
    with pytest.raises(ProofError, match="cannot verify who the old chain's last members were"):
        check_history(replace(after, history=history_of([])), old)
    check_history(replace(after, history=history_of([CHANGE])), old)
    check_history(BEFORE, old)
    with pytest.raises(ProofError, match="has reached epoch 1, but the new genesis continues from epoch 0"):
        check_history(replace(BEFORE, following=None), old)


def test_a_history_that_would_fill_half_a_genesis_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = encode((CHANGE,))
    monkeypatch.setattr(chain_recovery, "GENESIS_BYTES_MAX", 2 * len(whole) + 2)
    assert history_of([CHANGE]) == whole
    monkeypatch.setattr(chain_recovery, "GENESIS_BYTES_MAX", 2 * len(whole))
    assert history_of([CHANGE]) == encode(())
