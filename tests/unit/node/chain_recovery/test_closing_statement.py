"""A validator that has closed never votes on its chain again, whatever becomes of its home (L1)."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.closing_statement import check_closing
from p2pledger.engine.ports import PutJournal
from p2pledger.home.home import Home
from p2pledger.node.chain_recovery.closing_statement import close, closing_from_json, closing_to_json
from p2pledger.node.home.stores import check_stores, opened_stores
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.primitives.ids import ChainId, View
from tests.support.node.chains import commit, prepare, standing, view_change, vote
from tests.support.node.lone import home_of_one, lone_node


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """Of a node that has signed blocks, and stands still."""
    home = home_of_one(tmp_path / "consortium")
    with lone_node(home) as lone:
        lone.perform(lone.engine.start())
        lone.wait_ms(1000)
        lone.register(1)
        SignFloor(home.layout.sign_floor).adopt(lone.ledger.identity, lone.ledger.tip())
    return home


def reopened(home: Home) -> LmdbLedgerStore:
    founding = home.founding
    return LmdbLedgerStore(home.ledger, founding.chain, home.node, founding.header.hash, may_create=False)


def test_its_last_words_name_its_highest_block(home: Home) -> None:
    """The paper says, provably and each time alike, of which block the validator has held a certificate last."""
    paper = close(home)
    ledger = reopened(home)
    tip = ledger.block(ledger.tip())
    ledger.close()
    assert tip is not None
    assert (paper.closing.claim.height, paper.closing.claim.block_hash) == (tip.header.height, tip.header.hash)
    assert close(home) == paper == closing_from_json(closing_to_json(paper), "closing.json")


def test_a_node_that_has_closed_does_not_start(home: Home) -> None:
    """Not even where its journal was lost, and whoever starts it accepts every risk."""
    close(home)
    for _ in range(2):
        with pytest.raises(ConfigError, match="has permanently closed this chain"):
            check_stores(home)
        for accepts_risk in (False, True):
            with pytest.raises(ConfigError, match="has permanently closed"), opened_stores(home, accepts_risk):
                pass
        shutil.rmtree(home.data)


def test_its_journal_takes_no_vote_any_more(home: Home) -> None:
    """A program that would vote on after closing can make nothing of it durable, so it says nothing."""
    close(home)
    ledger = reopened(home)
    block = bytes(32)
    for write in (vote(prepare(99, block)), vote(commit(99, block)), vote(view_change(7)), standing(7)):
        with pytest.raises(StoreError, match="never vote on this chain again"):
            ledger.apply([write])
    (closed,) = ledger.journal()[:1]
    higher = replace(closed, certificate=replace(closed.certificate, view=View(9)))  # type: ignore[union-attr]
    with pytest.raises(StoreError, match="already closed"):
        ledger.apply([PutJournal(higher)])
    ledger.close()


def test_who_does_not_know_what_it_has_signed_cannot_close(home: Home) -> None:
    """A journal that was lost says nothing of where the chain has ended."""
    shutil.rmtree(home.ledger)
    with opened_stores(home, accept_resign_risk=True):
        pass
    with pytest.raises(ConfigError, match="signed more than its vote journal records"):
        close(home)


def test_a_home_whose_seat_has_ended_has_nothing_to_close(home: Home) -> None:
    """Its key is erased, so whatever it signed would be the word of nobody."""
    home.layout.ended.write_text("its seat\n")
    home.layout.key("consensus").unlink()
    with pytest.raises(ConfigError, match="has nothing to close"):
        close(Home.load(home.layout.root, {}))
    with opened_stores(home):
        pass


def test_a_closing_that_was_forged_is_refused(home: Home) -> None:
    """Another claim, another validator or another chain is not what was signed."""
    paper = close(home)
    lower = replace(paper.closing, claim=replace(paper.closing.claim, view=View(3)))
    for forged in (lower, replace(paper.closing, validator=bytes(32))):
        with pytest.raises(InvalidInput, match="is not signed by it"):
            check_closing(forged, paper.chain)
    with pytest.raises(InvalidInput, match="is not signed by it"):
        check_closing(paper.closing, ChainId(bytes(32)))
    text = closing_to_json(paper)
    for whole, spoiled in ((paper.closing.signature.hex(), "00" * 64), (encode(paper.certificate).hex(), "c0")):
        with pytest.raises(InvalidInput, match=r"^city\.json: "):  # of all papers, the one to ask for again
            closing_from_json(text.replace(whole, spoiled), "city.json")
