"""A new chain goes on from the state of one that is lost, as every member has seen for itself (L2 to L4)."""

import dataclasses
import io
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain import genesis as geneses
from p2pledger.chain.continuation import SignedNextGenesis
from p2pledger.chain.genesis import combine, encode
from p2pledger.consensus.chain_recovery import rival_tip, voters_of
from p2pledger.engine.events import Answer, Submitted
from p2pledger.execution import keys
from p2pledger.health import protocol_versions as all_rules
from p2pledger.health.identity import directory
from p2pledger.home.files import create_private
from p2pledger.home.home import Home
from p2pledger.node.chain_recovery import new_chain
from p2pledger.node.chain_recovery.closing_statement import ClosingStatementFile, close
from p2pledger.node.genesis.ceremony import card_from_json
from p2pledger.node.maintenance import snapshot
from p2pledger.node.maintenance.resync import stopped
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import Height
from tests.support.node.lone import START_MS, home_of_one, lone_node

pytestmark = pytest.mark.slow

BEGINS_MS = START_MS + 2 * limits.PUBLICITY_MS


@dataclass
class Lost:
    """A chain whose only member has closed, and the genesis that it makes of it."""

    home: Home
    paper: ClosingStatementFile
    prepared: new_chain.RecoveryGenesis
    file: Path

    def signed(self) -> SignedNextGenesis:
        genesis = self.prepared.genesis
        signature = new_chain.sign(self.home.layout.root, genesis, self.file, START_MS)
        signed = combine(genesis, {signature.account: signature.signature})
        parsed = geneses.parse_genesis(encode(signed))
        assert isinstance(parsed, SignedNextGenesis)
        return parsed


@pytest.fixture
def old_copy(tmp_path: Path) -> Path:
    """Of the member's home, as it was before it closed."""
    return tmp_path / "copy"


@pytest.fixture
def lost(tmp_path: Path, old_copy: Path) -> Lost:
    home = home_of_one(tmp_path / "consortium", rules=1)
    with lone_node(home) as lone:
        lone.perform(lone.engine.start())
        lone.wait_ms(1000)
        for number in (1, 2):
            lone.register(number)
        SignFloor(home.layout.sign_floor).adopt(lone.ledger.identity, lone.ledger.tip())
    shutil.copytree(home.layout.root, old_copy)
    paper = close(home)
    card = card_from_json(home.layout.card.read_text(), "card.json")
    prepared = new_chain.prepare(home, [paper], [card], "Alone again", BEGINS_MS)
    prepared.write_inheritance(tmp_path / "inheritance")
    return Lost(home, paper, prepared, tmp_path / "inheritance")


def test_people_of_the_old_chain_act_on_the_new_one(lost: Lost) -> None:
    """Accounts and nonces have gone along, heights go on, and the inherited state is proven by the first blocks."""
    new_chain.install(lost.home.layout.root, lost.signed(), lost.file, BEGINS_MS)
    home = Home.load(lost.home.layout.root, {})
    tip = lost.prepared.end.tip
    assert home.founding.chain != lost.home.founding.chain
    with lone_node(home, BEGINS_MS - START_MS) as lone:
        lone.perform(lone.engine.start())
        lone.wait_ms(1000)
        assert lone.engine.executor.executed > tip.height + 1
        assert len(list(directory.organisations(lone.engine.executor.state))) == 1
        first = lone.ledger.block(Height(tip.height + 2))
        assert first is not None
        assert [root.height for root in first.header.state_roots] == [tip.height + 1]
        assert lone.register(3) > tip.height + 2
        answers = lone.engine.handle(Submitted(1, (lone.registration(1),)), lone.now)
        refusals = [str(refusal) for answer in answers if isinstance(answer, Answer) for refusal in answer.refusals]
        assert refusals == ["E_NONCE: nonce 1 is used or outside the window of this sender"]
    with lone_node(home, BEGINS_MS - START_MS) as lone:
        lone.perform(lone.engine.start())
        assert lone.register(4) > tip.height + 4


def test_a_member_whose_account_key_was_replaced_goes_on_with_the_present_one(lost: Lost) -> None:
    """The card for the new chain has it, and the new home has no other."""
    layout = lost.home.layout
    coming = SigningKey(bytes(range(32)))
    create_private(layout.account_now, coming.seed.hex().encode())
    card = new_chain.member_card(lost.home)
    assert card.card.account == coming.public
    with pytest.raises(InvalidInput, match="does not match the old chain's entry for"):  # which knows the old key here
        new_chain.prepare(lost.home, [lost.paper], [card], "Alone again", BEGINS_MS)


def test_the_state_store_of_the_new_chain_can_be_made_anew(lost: Lost) -> None:
    """By execution from what was inherited, and by a snapshot, as on any chain."""
    new_chain.install(lost.home.layout.root, lost.signed(), lost.file, BEGINS_MS)
    home = Home.load(lost.home.layout.root, {})
    with lone_node(home, BEGINS_MS - START_MS) as lone:
        lone.perform(lone.engine.start())
        lone.wait_ms(1000)
        lone.register(3)
        lone.wait_ms(1000)
        SignFloor(home.layout.sign_floor).adopt(lone.ledger.identity, lone.ledger.tip())
    saved = io.BytesIO()
    written = snapshot.save(home, saved)
    with stopped(home, all_rules.KNOWN) as node:
        assert node.rebuild(lambda *_: None).height >= written.tip
    saved.seek(0)
    assert snapshot.install(home, saved) == written
    with lone_node(home, BEGINS_MS - START_MS) as lone:
        lone.perform(lone.engine.start())
        lone.register(4)


def test_a_block_that_was_prepared_when_the_others_died_goes_along(lost: Lost, old_copy: Path) -> None:
    """One of them may have committed it, and told somebody so (P12). Who lacks it executes it from the inheritance."""
    with lone_node(Home.load(old_copy, {}), 60_000) as lone:
        lone.perform(lone.engine.start())
        tip, registration = lone.ledger.tip(), lone.registration(3)
        lone.dies_before_commit = True
        lone.perform(lone.engine.handle(Submitted(1, (registration,)), lone.now))
        for _ in range(50):
            lone.wait_ms(20)
        assert lone.ledger.tip() == tip
    copy = Home.load(old_copy, {})
    paper, card = close(copy), new_chain.member_card(copy)
    assert paper.certificate.height == tip + 1
    made = new_chain.prepare(copy, [lost.paper], [card], "Alone again", BEGINS_MS, shown=[paper.certificate])
    known = {key for key, _ in made.end.rows}
    assert keys.account(registration.body.sender) in known
    assert keys.account(registration.body.sender) not in {key for key, _ in lost.prepared.end.rows}
    made.write_inheritance(old_copy / "again")
    assert new_chain.sign(lost.home.layout.root, made.genesis, old_copy / "again", START_MS)


def test_a_chain_can_go_on_twice(lost: Lost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What was founded again may lose its quorum as well, and a crash while that is installed loses nothing."""
    root = lost.home.layout.root
    new_chain.install(root, lost.signed(), lost.file, BEGINS_MS)
    home = Home.load(root, {})
    with lone_node(home, BEGINS_MS - START_MS) as lone:
        lone.perform(lone.engine.start())
        lone.wait_ms(1000)
        lone.register(3)
        SignFloor(home.layout.sign_floor).adopt(lone.ledger.identity, lone.ledger.tip())
    again = new_chain.prepare(home, [close(home)], [new_chain.member_card(home)], "Alone", 2 * BEGINS_MS)
    again.write_inheritance(tmp_path / "second")
    signature = new_chain.sign(root, again.genesis, tmp_path / "second", BEGINS_MS)
    signed = SignedNextGenesis(again.genesis, (signature.signature,))
    first = (root / "inheritance").read_bytes()
    with monkeypatch.context() as crash:
        crash.setattr(new_chain, "install_genesis", lambda *_: 1 // 0)
        with pytest.raises(ZeroDivisionError):
            new_chain.install(root, signed, tmp_path / "second", 2 * BEGINS_MS)
    for _ in range(2):
        new_chain.install(root, signed, tmp_path / "second", 2 * BEGINS_MS)
    assert [former.read_bytes() for former in root.glob("inheritance.former-*")] == [first]
    with lone_node(Home.load(root, {}), 2 * BEGINS_MS - START_MS) as lone:
        lone.perform(lone.engine.start())
        lone.wait_ms(1000)
        assert lone.register(4) > again.end.tip.height
    assert len([*root.glob("genesis.former-*")]) == len([*root.glob("inheritance.former-*")]) + 1 == 2


def test_a_member_that_lost_its_state_store_executes_the_old_chain_anew(lost: Lost) -> None:
    """Its ledger is enough to come to the same end."""
    shutil.rmtree(lost.home.state)
    card = new_chain.member_card(lost.home)
    made = new_chain.prepare(lost.home, [lost.paper], [card], "Alone again", BEGINS_MS)
    assert made.genesis == lost.prepared.genesis


def test_a_data_folder_that_cannot_be_renamed_is_named(lost: Lost) -> None:
    """As where it is a volume's mount point. With another folder the same command goes on."""
    layout, signed = lost.home.layout, lost.signed()
    (layout.root / f"data.former-{lost.home.founding.chain[:4].hex()}" / "something").mkdir(parents=True)
    with pytest.raises(ConfigError, match=r"set node\.data in config\.toml to a new folder"):
        new_chain.install(layout.root, signed, lost.file, BEGINS_MS)
    layout.config.write_text(layout.config.read_text() + '\n[node]\ndata = "data-2"\n')
    new_chain.install(layout.root, signed, lost.file, BEGINS_MS)
    assert Home.load(layout.root, {}).founding.chain == signed.genesis.chain


def test_a_false_claim_is_named(lost: Lost) -> None:
    """Whoever claims a block that nobody has certified does not send the others in search of it."""
    claim = replace(lost.paper.certificate, height=Height(99))
    false = dataclasses.replace(lost.paper, certificate=claim)
    card = new_chain.member_card(lost.home)
    with pytest.raises(InvalidInput, match="the closing statement of 'City Hospital' is invalid"):
        new_chain.prepare(lost.home, [false], [card], "Alone again", BEGINS_MS)


def test_a_closed_validator_that_votes_on_is_found_out(lost: Lost, old_copy: Path) -> None:
    """It runs on a copy of its home. The next block voids the new chain, which is made again from there."""
    with lone_node(Home.load(old_copy, {}), 60_000) as lone:
        lone.perform(lone.engine.start())
        height = lone.register(3)
    copy = Home.load(old_copy, {})
    later = close(copy).certificate
    continued = lost.prepared.genesis.continues
    found = rival_tip(continued, later, voters_of(continued, later.epoch))
    assert found is not None and found.height >= height
    assert found.liars == (lost.home.validator,)
    card = new_chain.member_card(copy)
    again = new_chain.prepare(copy, [lost.paper], [card], "Alone again", BEGINS_MS, shown=[later])
    assert again.genesis.continues.tip.height == later.height
    again.write_inheritance(old_copy / "again")
    assert new_chain.sign(old_copy, again.genesis, old_copy / "again", START_MS).chain == again.genesis.chain
    with pytest.raises(InvalidInput, match="this member closed the old chain at block"):
        new_chain.sign(old_copy, lost.prepared.genesis, lost.file, START_MS)
    with pytest.raises(InvalidInput, match="this member lacks block"):
        new_chain.prepare(lost.home, [lost.paper], [card], "Alone again", BEGINS_MS, shown=[later])


def test_nobody_signs_less_than_a_week_before_it_begins(lost: Lost) -> None:
    """So it is public for a week at least, and nobody can install it before."""
    late = BEGINS_MS - limits.PUBLICITY_MS + 1
    with pytest.raises(InvalidInput, match="less than 7 days from now"):
        new_chain.sign(lost.home.layout.root, lost.prepared.genesis, lost.file, late)
    with pytest.raises(InvalidInput, match="the new chain begins at"):
        new_chain.install(lost.home.layout.root, lost.signed(), lost.file, BEGINS_MS - 1)


def test_a_state_that_somebody_has_changed_is_not_signed(lost: Lost) -> None:
    """One key more, and the root is another one than the genesis names."""
    prepared = lost.prepared
    lost.file.unlink()
    prepared.end.rows.append((b"\x7f", b"more"))  # type: ignore[attr-defined]
    prepared.write_inheritance(lost.file)
    with pytest.raises(InvalidInput, match="the genesis names a different root"):
        lost.signed()


def test_who_has_not_closed_neither_signs_nor_installs(lost: Lost, tmp_path: Path) -> None:
    """A member that could still vote on the old chain takes no part in the new one."""
    signed = lost.signed()
    floor = lost.home.layout.sign_floor
    floor.unlink()
    with pytest.raises(ConfigError, match="has not closed"):
        new_chain.install(lost.home.layout.root, signed, lost.file, BEGINS_MS)
