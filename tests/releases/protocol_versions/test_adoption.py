"""A1: a chain of rules 1 goes on to rules 2 by a pruning that removes nothing, and by its nodes' signatures."""

import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryFile

import pytest

from p2pledger.chain.epoch_config import EpochConfig, first_epoch_config
from p2pledger.chain.transaction import parse, sign
from p2pledger.consensus.journal import HaltRecord
from p2pledger.consensus.recovery import HighWaterMark
from p2pledger.engine.ports import AppendBlock, LedgerWrite, PutBody, PutJournal
from p2pledger.execution import epoch_configs
from p2pledger.execution.contract import LedgerHistory
from p2pledger.health import pruning
from p2pledger.health.protocol_versions import one, two
from p2pledger.health.upgrade import marker, next_charter
from p2pledger.home.home import Home
from p2pledger.node.maintenance import snapshot
from p2pledger.node.maintenance.resync import stopped
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, UnknownRules
from p2pledger.primitives.ids import AccountKey, Epoch, Height, Millis, Nonce, TransactionId, View
from p2pledger.primitives.merkle import root_of_hashes
from tests.support.health.world import BERG, SEE, TAL, WALD, World
from tests.support.ledger.ledger import key
from tests.support.node.lone import Lone, lone_node
from tests.support.node.pruned import home_that_lived

pytestmark = pytest.mark.slow

BOTH = {1: one.RULES, 2: two.RULES}


class Chain(LedgerHistory):
    """A state, and who signed what led to it."""

    def __init__(self) -> None:
        self.world = World()
        self.world.height = 100
        self.signed: dict[bytes, Sequence[AccountKey]] = {}

    @property
    def charter(self) -> EpochConfig:
        return first_epoch_config(self.world.founding)

    def signers(self, height: Height, transaction: TransactionId) -> Sequence[AccountKey]:
        return self.signed[transaction]

    def asks(self, organisations: Sequence[SigningKey], nodes: Sequence[str]) -> Code:
        """They sign the marker in a block of its own."""
        author, *others = organisations
        cosigners = [*others, *(key(f"node of {name}") for name in nodes)]
        data = self.world.signed(author, marker(self.world.chain, 2), cosigners=cosigners)
        body = parse(data).body
        self.signed[parse(data).id] = (body.sender, *body.cosigners)
        return Code(self.world.run(data).receipts[0].receipt.code)

    @property
    def first(self) -> int | None:
        """The height from which on rules 2 hold."""
        found = next_charter(self.world.state, self)
        assert found is None or (found.rules, found.epoch, found.validators) == (2, 1, self.charter.validators.members)
        return None if found is None else found.first


def test_rules_2_need_a_majority_of_organisations_and_the_nodes_of_a_quorum() -> None:
    """A1: signatures of nodes add up over several transactions; the last one needed decides on the height."""
    chain = Chain()
    assert chain.asks([BERG, TAL], ["Berg", "Tal", "See"]) == Code.E_ROLE
    assert chain.asks([BERG, TAL, SEE], ["Berg", "Tal"]) == Code.OK
    assert chain.asks([BERG, TAL, SEE], ["Tal"]) == Code.OK
    assert chain.first is None
    assert chain.asks([WALD, TAL, SEE], ["See"]) == Code.OK
    decided = 104 + 2 * chain.charter.parameters.window + 1
    assert chain.first == decided
    assert chain.asks([WALD, TAL, SEE], ["Wald"]) == Code.OK
    assert chain.first == decided
    asked_about = {found.height for number in range(1, 5) if (found := pruning.approved(number, chain.world.state))}
    assert one.RULES.quoted(chain.world.state) == asked_about, "no node lets these blocks go"


def adopt(node: Lone) -> Height:
    """The only organisation sends the marker, which its node has signed; the last height of rules 1."""
    expires = Millis(node.now.wall_ms + 60_000)
    chain, home = node.home.founding.chain, node.home
    signed = sign(chain, home.office().account, Nonce(1), expires, [marker(chain, 2)], [home.keys.node])
    height = node.submit(parse(signed))
    (executed,) = node.engine.executor.receipts_at(height)
    assert executed.receipt.code == Code.OK
    return Height(height + 2 * home.founding.genesis.parameters.window)


def test_the_chain_goes_on_by_rules_2(tmp_path: Path) -> None:
    """Members can then change their charter; a fresh execution of the ledger comes to the same; a snapshot holds."""
    home = home_that_lived(tmp_path / "consortium", rules=1)
    with lone_node(home, 10_000_000, rules=BOTH) as node:
        node.perform(node.engine.start())
        last = adopt(node)
        assert node.register(901) == last + 1
        first = node.ledger.block(Height(last + 1))
        assert first is not None and (first.header.version, first.header.epoch) == (2, 1)
        present = epoch_configs.present(node.engine.executor.executed, node.engine.executor.state)
        assert (present.rules, present.first) == (2, last + 1)
    with stopped(home, BOTH) as stores:
        assert stores.rebuild(lambda *_: None).height > last
    with TemporaryFile() as file:
        saved = snapshot.save(home, file)
        file.seek(0)
        assert saved.checkpoint > last
        assert snapshot.check(home.founding, file).saved == saved


def test_programs_of_0_1_0_come_to_another_root_for_the_last_block(tmp_path: Path) -> None:
    """A3: they take any certified block, so only this keeps them from executing one of the next epoch."""
    home = home_that_lived(tmp_path / "consortium", rules=1)
    with lone_node(home, 10_000_000, rules=BOTH) as node:
        node.perform(node.engine.start())
        last = adopt(node)
        node.register(901)
        first = node.ledger.block(Height(last + 1))
        assert first is not None and first.header.executed_height == last
        leaves = node.engine.executor.effects_leaves(last)
        assert first.header.effects_roots[-1] != root_of_hashes(leaves)


def test_a_program_that_knows_rules_1_only_ends_with_their_last_block(tmp_path: Path) -> None:
    """With a clear sentence, at this start and at each later one."""
    home = home_that_lived(tmp_path / "consortium", rules=1)
    with lone_node(home, 10_000_000, rules={1: one.RULES}) as node:
        node.perform(node.engine.start())
        last = adopt(node)
        assert (node.ledger.tip(), len(node.stops)) == (last, 1)
        assert f"adopted protocol version 2 from height {last + 1}" in node.stops[0].reason
    with pytest.raises(UnknownRules, match="versions up to 1"), lone_node(home, 20_000_000, rules={1: one.RULES}):
        pass


def test_who_is_upgraded_late_goes_on_from_the_last_block(tmp_path: Path) -> None:
    """A program of 0.1.0 has committed it without knowing what it says, and halted over the next one."""
    home = home_that_lived(tmp_path / "consortium", rules=1)
    late = Home.load(
        Path(shutil.copytree(home.layout.root, tmp_path / "late", ignore=shutil.ignore_patterns("data"))), {}
    )
    with lone_node(home, 10_000_000, rules=BOTH) as node:
        node.perform(node.engine.start())
        last = adopt(node)
        node.register(900)
        first = node.ledger.block(Height(last + 1))
        assert first is not None
        with lone_node(late, 10_000_000, rules=BOTH) as other:
            halt = PutJournal(HaltRecord("header has another effects root", first.header))
            other.ledger.apply([*blocks_of(node.ledger, last), halt])
    with stopped(late, BOTH) as stores:
        stores.rebuild(lambda *_: None)
    with lone_node(late, 20_000_000, rules=BOTH) as other:
        other.engine.replica.recall(HighWaterMark(last, Epoch(0), View(0)), None)
        other.engine.start()
        assert other.engine.replica.epoch == 1
        assert other.engine.replica.recovery.is_silent, "what a lost journal has signed may lie in this epoch, too"
    with lone_node(late, 20_000_000, rules=BOTH) as other:
        assert other.engine.replica.epoch == 0
        other.perform(other.engine.start())
        assert other.engine.replica.epoch == 1
        other.register(901)
    with lone_node(late, 30_000_000, rules=BOTH) as other:
        assert other.engine.replica.epoch == 1


def blocks_of(ledger: LmdbLedgerStore, last: Height) -> Iterator[LedgerWrite]:
    """What a node of 0.1.0 keeps: no charters."""
    for height in range(1, last + 1):
        record = ledger.block(Height(height))
        assert record is not None
        for batch in record.header.batches:
            data = ledger.body(batch)
            assert data is not None
            yield PutBody(batch, data)
        yield AppendBlock(record)
