"""A snapshot of a chain whose members have changed takes a new node through all of its epochs."""

import io
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig, NextEpochConfig, first_epoch_config
from p2pledger.chain.transaction import parse, sign
from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate, ballot_statement
from p2pledger.engine.ports import AppendBlock, KeepCharter, LedgerWrite
from p2pledger.home.home import Home
from p2pledger.node.maintenance import snapshot
from p2pledger.node.maintenance.resync import stopped
from p2pledger.node.maintenance.snapshot import Head, KeptBlock, LastBlock, Part
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ProofError, Unavailable
from p2pledger.primitives.ids import Epoch, Height, Millis, Nonce, ValidatorId, View
from p2pledger.sim.application import Adopt, Put, RegisterApplication
from tests.support.ledger.ledger import key
from tests.support.node.lone import Lone, home_of_one, lone_node

pytestmark = pytest.mark.slow

EPOCHS = 3


def certified(header: Header, voter: SigningKey, validators: ValidatorSet) -> Certificate:
    bare = Certificate("commit", header.epoch, View(0), header.height, header.hash, ())
    signed = {voter.public: voter.sign(ballot_statement(header.chain, bare, ValidatorId(voter.public)))}
    return build_certificate("commit", (header.epoch, View(0), header.height), header.hash, signed, validators)


def block_on(parent: Header, charter: EpochConfig, following: NextEpochConfig | None) -> Header:
    return replace(
        parent,
        epoch=charter.epoch,
        height=Height(parent.height + 1),
        parent=parent.hash,
        time_ms=Millis(parent.time_ms + 1),
        validators_hash=charter.validators.hash,
        next_validators_hash=None if following is None else following.hash,
        batches=(),
        effects_roots=(),
        state_roots=(),
    )


def move(
    ledger: LmdbLedgerStore, charter: EpochConfig, voter: SigningKey, is_ending_certified: bool = True
) -> tuple[EpochConfig, SigningKey]:
    """The only member takes another key; a block of it in the new epoch."""
    tip = ledger.block(ledger.tip())
    assert tip is not None
    (seat,) = charter.validators.members
    heir = key(f"voter {charter.epoch + 1}")
    members = (Validator(ValidatorId(heir.public), seat.node, seat.organisation),)
    first = Height(tip.header.height + 2)
    following = NextEpochConfig(charter.rules, Epoch(charter.epoch + 1), first, members, charter.parameters)
    last = block_on(tip.header, charter, following)
    later = following.after(last)
    next_block = block_on(last, later, None)
    ending = certified(last, voter, charter.validators)
    writes: list[LedgerWrite] = [
        AppendBlock(CommittedRecord(last, ending if is_ending_certified else None)),
        KeepCharter(following),
        AppendBlock(CommittedRecord(next_block, certified(next_block, heir, later.validators))),
    ]
    ledger.apply(writes)
    return later, heir


def opened(home: Home) -> LmdbLedgerStore:
    return LmdbLedgerStore(home.ledger, home.founding.chain, home.node, home.founding.header.hash)


def young(folder: Path) -> Home:
    """A node that lived for a while."""
    home = home_of_one(folder, rules=1)
    with lone_node(home) as node:
        node.perform(node.engine.start())
        node.register(1)
    return home


@pytest.fixture(scope="module")
def moved(tmp_path_factory: pytest.TempPathFactory) -> Home:
    """Its member has changed its key three times."""
    home = young(tmp_path_factory.mktemp("later") / "consortium")
    ledger = opened(home)
    charter, voter = first_epoch_config(home.founding), home.keys.consensus
    for _ in range(EPOCHS):
        charter, voter = move(ledger, charter, voter)
    ledger.close()
    return home


@pytest.fixture
def empty(moved: Home, tmp_path: Path) -> Home:
    return emptied(moved, tmp_path / "empty")


def emptied(home: Home, folder: Path) -> Home:
    """The same member before its first start."""
    empty = Home.load(shutil.copytree(home.layout.root, folder), {})
    shutil.rmtree(empty.data)
    empty.layout.sign_floor.unlink(missing_ok=True)
    return empty


def file_of(home: Home) -> bytes:
    target = io.BytesIO()
    snapshot.save(home, target)
    return target.getvalue()


def test_a_new_node_gets_every_charter_with_its_block(moved: Home, empty: Home) -> None:
    data = file_of(moved)
    snapshot.install(empty, io.BytesIO(data))
    old, new = opened(moved), opened(empty)
    assert [charter.epoch for charter in new.charters()] == [1, 2, 3]
    assert (new.charters(), new.tip()) == (old.charters(), old.tip())
    old.close()
    new.close()
    assert file_of(empty) == data


RULES = {1: RegisterApplication()}


def put(node: Lone, nonce: int, operation: Record | None = None) -> None:
    """The member sets a register, or does something else."""
    expires, chain = Millis(node.now.wall_ms + 60_000), node.home.founding.chain
    operations = [operation or Put(b"%d" % nonce, b"value")]
    node.submit(parse(sign(chain, node.home.office().account, Nonce(nonce), expires, operations)))


@pytest.fixture(scope="module")
def changed(tmp_path_factory: pytest.TempPathFactory) -> Home:
    """A node whose member has adopted other parameters, twice."""
    home = home_of_one(tmp_path_factory.mktemp("changed") / "consortium", rules=1)
    with lone_node(home, rules=RULES) as node:
        node.perform(node.engine.start())
        for nonce in range(1, 25):
            parameters = replace(home.founding.parameters, timeout_ms=1_000 + nonce)
            adopts = Adopt(home.founding.validators.members, parameters) if nonce in (1, 12) else None
            put(node, nonce, adopts)
        assert (node.engine.replica.epoch, node.stops) == (2, [])
    return home


def test_the_whole_ledger_is_executed_again_through_all_epochs(changed: Home, tmp_path: Path) -> None:
    """`resync` knows what each epoch began with."""
    home = Home.load(shutil.copytree(changed.layout.root, tmp_path / "home"), {})
    with stopped(home, RULES) as found:
        rebuilt = found.rebuild(lambda *_: None)
        assert rebuilt.height == rebuilt.proven == found.tip


def test_a_node_that_was_given_a_snapshot_goes_on_in_the_newest_epoch(changed: Home, tmp_path: Path) -> None:
    home = emptied(changed, tmp_path / "empty")
    snapshot.install(home, io.BytesIO(file_of(changed)))
    with lone_node(home, 10_000_000, rules=RULES) as node:
        node.perform(node.engine.start())
        put(node, 25)
        assert (node.engine.replica.epoch, node.stops) == (2, [])


def test_only_a_chain_that_has_changed_needs_the_new_format(moved: Home, tmp_path: Path) -> None:
    """Programs of 0.1.0 install the others."""
    home = young(tmp_path / "consortium")
    forms = [next(part for _, part in snapshot.parts(io.BytesIO(file_of(each)))) for each in (home, moved)]
    assert [part.format for part in forms if isinstance(part, Head)] == [3, 4]


def last_of(parts: list[Part], epoch: int) -> tuple[int, LastBlock]:
    return next(
        (i, part) for i, part in enumerate(parts) if isinstance(part, LastBlock) and part.charter.epoch == epoch + 1
    )


def without_a_charter(parts: list[Part]) -> None:
    place, last = last_of(parts, 1)
    parts[place] = last.block


def with_another_charter(parts: list[Part]) -> None:
    place, last = last_of(parts, 1)
    parts[place] = replace(last, charter=last_of(parts, 2)[1].charter)


def without_the_certificate(parts: list[Part]) -> None:
    place, last = last_of(parts, 0)
    parts[place] = replace(last, block=replace(last.block, record=replace(last.block.record, certificate=None)))


def signed_by_who_has_left(parts: list[Part]) -> None:
    """The first member's key decides a block of the last epoch, as if it were one of the first."""
    block = parts[-2]
    assert isinstance(block, KeptBlock)
    _, first = last_of(parts, 0)
    assert first.block.record.certificate is not None
    header = replace(block.record.header, epoch=Epoch(0), validators_hash=first.block.record.header.validators_hash)
    parts[-2] = replace(block, record=CommittedRecord(header, first.block.record.certificate))


@pytest.mark.parametrize(
    ("misdeed", "why"),
    [
        (without_a_charter, "does not belong to epoch 1"),
        (with_another_charter, "does not name this epoch configuration"),
        (without_the_certificate, "ends epoch 0 without a certificate"),
        (signed_by_who_has_left, "does not belong to epoch 3"),
    ],
)
def test_a_false_way_through_the_epochs_changes_nothing(
    misdeed: Callable[[list[Part]], None], why: str, moved: Home, empty: Home
) -> None:
    parts = [part for _, part in snapshot.parts(io.BytesIO(file_of(moved)))]
    misdeed(parts)
    forged = b"".join(len(data).to_bytes(4, "big") + data for data in map(encode, parts))
    with pytest.raises(ProofError, match=why):
        snapshot.install(empty, io.BytesIO(forged))
    assert not empty.ledger.exists() and not empty.state.exists()


def test_the_end_of_an_epoch_is_saved_with_its_certificate(tmp_path: Path) -> None:
    """After a crash a ledger may lack it for a while."""
    home = young(tmp_path / "consortium")
    ledger = opened(home)
    move(ledger, first_epoch_config(home.founding), home.keys.consensus, is_ending_certified=False)
    ledger.close()
    with pytest.raises(Unavailable, match="ends an epoch, and this node does not have its certificate yet"):
        file_of(home)
