"""Who knows one epoch's charter learns the next from a passage alone, and from nothing that its voters did not sign."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfigs, NextEpochConfig
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.anchor import Anchor, check_anchor
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof, RivalPassage, check_epoch_change, follow
from p2pledger.consensus.messages import Commit, Signed, statement
from p2pledger.consensus.verification import verify_message
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Epoch, Height, View
from tests.support.attack import Without
from tests.support.ledger.epochs import (
    FIRST,
    FOUNDERS,
    FOUNDING,
    KEYS,
    MIXED,
    NEWCOMERS,
    certificate,
    last_block,
    next_charter,
    passage,
)

GOOD = passage(FIRST, NEWCOMERS)


def refused(offered: EpochChangeProof, why: str) -> None:
    charters = EpochConfigs(FOUNDING)
    with pytest.raises(ProofError, match=why):
        follow([offered], charters)
    assert charters.upto(Epoch(9)) == FIRST


def test_members_change_twice_and_a_proof_of_the_newest_is_believed() -> None:
    """P18: passage after passage from the genesis; without them nobody knows who may sign."""
    second = check_epoch_change(GOOD, EpochConfigs(FOUNDING))
    assert (second.epoch, second.boundary, second.validators) == (1, GOOD.last, NEWCOMERS)
    passages = [GOOD, passage(second, MIXED)]
    charters = EpochConfigs(FOUNDING)
    follow(decode(tuple[EpochChangeProof, ...], encode(passages), 10_000), charters)
    newest = charters.at(Height(3))
    assert (newest.epoch, newest.validators, charters.at(Height(2))) == (2, MIXED, second)
    header = last_block(newest, None)
    proof = Anchor((header,), certificate(header, MIXED))
    assert check_anchor(proof, charters) == header
    with pytest.raises(ProofError, match="validators"):
        check_anchor(proof, EpochConfigs(FOUNDING))


def test_no_passage_is_left_out() -> None:
    """P18: the voters of an epoch that is not known could be anybody."""
    refused(
        passage(check_epoch_change(GOOD, EpochConfigs(FOUNDING)), MIXED), "epoch 1 is not known here, the newest is 0"
    )


def test_the_last_block_is_committed_and_names_the_charter() -> None:
    """P18: a prepared one may still lose, and each word of the charter counts."""
    refused(replace(GOOD, certificate=certificate(GOOD.last, FOUNDERS, "prepare")), "not a commit certificate")
    for change in ({"rules": 2}, {"validators": FOUNDERS.members}, {"parameters": replace(FIRST.parameters, window=8)}):
        refused(replace(GOOD, charter=replace(GOOD.charter, **change)), "does not name this epoch configuration")
    ordinary = last_block(FIRST, None)
    refused(
        EpochChangeProof(ordinary, certificate(ordinary, FOUNDERS), GOOD.charter),
        "does not name this epoch configuration",
    )


@pytest.mark.parametrize("change", [{"epoch": Epoch(2)}, {"first": Height(3)}])
def test_a_charter_begins_where_the_epoch_before_it_ends(change: dict[str, int]) -> None:
    """P18: even if its voters have signed something else."""
    charter: NextEpochConfig = replace(GOOD.charter, **change)
    last = last_block(FIRST, charter)
    refused(EpochChangeProof(last, certificate(last, FOUNDERS), charter), "does not follow block 1")


@pytest.mark.attack("T19")
@pytest.mark.parametrize("voters", [NEWCOMERS, MIXED], ids=["newcomers", "votes of both"])
def test_nobody_admits_himself(voters: ValidatorSet, without: Without) -> None:
    """P18: newcomers do not sign their own admission, and votes of two sets are never added up."""
    usurped = replace(GOOD, certificate=certificate(GOOD.last, voters))
    with without(check_certificate, "if not is_signed(author"):
        assert check_epoch_change(usurped, EpochConfigs(FOUNDING)).validators == NEWCOMERS
    refused(usurped, "signature of validator . is wrong")


def test_old_keys_rewrite_nothing_that_is_known() -> None:
    """P18: who has left may lose its keys; another end of its epoch is proof of a fork, the same one is no news."""
    charters = EpochConfigs(FOUNDING)
    follow([GOOD, GOOD], charters)
    with pytest.raises(RivalPassage, match="both end one epoch"):
        follow([passage(FIRST, MIXED)], charters)
    assert charters.upto(Epoch(9)).validators == NEWCOMERS


def test_members_speak_in_their_own_epochs_only() -> None:
    """P5, P18: who has left adds no vote to those of the next epoch, and who comes later none to those before."""
    charters = EpochConfigs(FOUNDING)
    follow([GOOD], charters)
    for epoch, members, others in ((0, FOUNDERS, NEWCOMERS), (1, NEWCOMERS, FOUNDERS)):
        for seat in (members.members[0], others.members[0]):
            vote = Commit(Epoch(epoch), View(0), Height(epoch + 1), GOOD.last.hash, seat.id)
            signed = Signed(vote, KEYS[seat.id].sign(statement(FOUNDING.chain, vote)))
            if seat in members.members:
                assert verify_message(signed, charters).signed == signed
            else:
                with pytest.raises(InvalidInput, match=f"is not a validator of epoch {epoch}"):
                    verify_message(signed, charters)


def test_a_charter_is_hashed_with_all_that_it_says() -> None:
    """P18: two that differ in one word have two hashes."""
    same = next_charter(FIRST, NEWCOMERS)
    assert same.hash == GOOD.charter.hash
    changes = {"rules": 2, "epoch": 2, "first": 9, "validators": MIXED.members, "parameters": None}
    hashes = {replace(same, **{name: value}).hash for name, value in changes.items()}
    assert len(hashes | {same.hash}) == 6
