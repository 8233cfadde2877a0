"""Who holds only the genesis believes a header that leads to a commit certificate, and nothing else."""

from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.anchor import Anchor, check_anchor, check_receipt, effects_root_in
from p2pledger.primitives.errors import ProofError
from p2pledger.primitives.ids import ChainId, Epoch, Height
from tests.support.client.chain import Chain
from tests.support.health.world import PATIENT
from tests.support.ledger.consensus_stage import Stage

FIRST, SECOND = b"1" * 32, b"2" * 32


@pytest.fixture
def stage() -> Stage:
    return Stage("d")


def anchor_of(stage: Stage, *headers: Header, **changes: Any) -> Anchor:
    """With a good certificate of the last header, changed."""
    return Anchor(headers, replace(stage.certificate("commit", headers[-1], who="abc"), **changes))


def refused(stage: Stage, anchor: Anchor, why: str) -> None:
    with pytest.raises(ProofError, match=why):
        check_anchor(anchor, EpochConfigs(stage.founding))


def test_the_first_header_is_believed(stage: Stage) -> None:
    chain = stage.chain_of(3)
    assert check_anchor(anchor_of(stage, *chain), EpochConfigs(stage.founding)) == chain[0]
    assert check_anchor(anchor_of(stage, chain[0]), EpochConfigs(stage.founding)) == chain[0]


def test_a_later_epoch_is_believed_while_its_validators_are_known(stage: Stage) -> None:
    """Rules may have changed since: for a proof only matters who signs."""
    later = replace(stage.block(), epoch=Epoch(3), version=2)
    assert check_anchor(anchor_of(stage, later), EpochConfigs(stage.founding)) == later
    refused(stage, anchor_of(stage, replace(later, validators_hash=bytes(32))), "validators")


def test_headers_are_linked_by_hash_and_rise_by_one(stage: Stage) -> None:
    """Each link; one that has the right height, and one that names the right parent."""
    first, second, _ = stage.chain_of(3)
    stranger = stage.block(stage.block(variant=1))
    refused(stage, anchor_of(stage, first, stranger), "header 2 does not follow header 1")
    leap = replace(second, height=Height(7))
    refused(stage, anchor_of(stage, first, leap), "header 7 does not follow header 1")


def test_every_header_is_of_this_chain(stage: Stage) -> None:
    """And the validators are those that the genesis names."""
    elsewhere = replace(stage.block(), chain=ChainId(bytes(32)))
    refused(stage, anchor_of(stage, elsewhere), "belongs to another chain")
    ours = replace(stage.block(elsewhere), chain=stage.chain)
    refused(stage, anchor_of(stage, elsewhere, ours), "belongs to another chain")
    refused(stage, anchor_of(stage, replace(stage.block(), validators_hash=bytes(32))), "validators")


def test_the_certificate_commits_the_last_header(stage: Stage) -> None:
    """In each of kind, height, hash and epoch, with good signatures."""
    first, second = stage.chain_of(2)
    prepared = Anchor((first,), stage.certificate("prepare", first, who="abc"))
    refused(stage, prepared, "is not a commit certificate")
    refused(
        stage, Anchor((first, second), stage.certificate("commit", first, who="abc")), "not the proof's last header"
    )
    for change in ({"height": Height(9)}, {"block_hash": second.hash}, {"epoch": Epoch(1)}):
        refused(stage, anchor_of(stage, first, **change), "not the proof's last header")
    good = stage.certificate("commit", first, who="abc")
    refused(stage, anchor_of(stage, first, votes=good.votes[:2]), "the quorum is 3")


def test_a_header_carries_the_roots_of_the_heights_since_its_parents(stage: Stage) -> None:
    """The first is of the height after the parent's executed height; before and beyond there is none."""
    header = replace(stage.block(), effects_roots=(FIRST, SECOND))
    assert [effects_root_in(header, Height(4), Height(height)) for height in (5, 6)] == [FIRST, SECOND]
    for height in (3, 4, 7):
        with pytest.raises(ProofError, match=f"no effects root of height {height}"):
            effects_root_in(header, Height(4), Height(height))


def test_a_receipt_is_believed_with_its_events_and_its_anchor() -> None:
    """Each of them; who has checked this very anchor before need not check it again."""
    chain = Chain()
    chain.grant()
    executed = chain.receipts[PATIENT.public, chain.nonces[PATIENT.public]]
    chain.tick()
    chain.tick()
    good = chain.evidence(executed)
    charters = EpochConfigs(chain.founding)
    for is_anchored in (False, True):
        assert check_receipt(good, charters, is_anchored) == executed
    unproven = replace(good, anchor=replace(good.anchor, certificate=replace(good.anchor.certificate, votes=())))
    assert check_receipt(unproven, charters, is_anchored=True) == executed
    with pytest.raises(ProofError, match="quorum"):
        check_receipt(unproven, charters)
    other = replace(good, executed=replace(executed, events=(*executed.events, b"")))
    with pytest.raises(ProofError, match="events"):
        check_receipt(other, charters)


def test_the_validators_of_an_epoch_prove_nothing_beside_or_beyond_its_last_block(stage: Stage) -> None:
    """They may have left, and lost control of their keys."""
    first, rival, beyond = stage.chain_of(3)
    stage.sees(*stage.commits("abc", first))
    end = stage.ends_epoch()
    for headers in ((first,), (first, end)):
        assert check_anchor(anchor_of(stage, *headers), stage.charters) == first
    for headers in ((first, rival), (beyond,)):
        with pytest.raises(ProofError, match="epoch 0 ended with block 2"):
            check_anchor(anchor_of(stage, *headers), stage.charters)


def test_the_error_says_whose_validators_were_expected(stage: Stage) -> None:
    stage.ends_epoch()
    strangers = anchor_of(stage, replace(stage.block(), validators_hash=bytes(32)))
    refused(stage, strangers, "not those of the genesis$")
    with pytest.raises(ProofError, match=r"not those of epoch 1$"):
        check_anchor(strangers, stage.charters)
