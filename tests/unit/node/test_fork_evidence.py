"""P7: a node halts when a peer proves a block that contradicts its ledger, and never because a peer only claims one.

Two copies of a one-member consortium commit different blocks, as validators that were restored from old copies would.
"""

import json
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs, first_epoch_config
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.forks import ForkError
from p2pledger.consensus.journal import ForkRecord
from p2pledger.consensus.messages import Certificate, Vote, ballot_statement
from p2pledger.engine.catchup import range_reply
from p2pledger.engine.events import FromPeer, LinkUp
from p2pledger.engine.forks import check_certificate_for_fork, check_range_for_fork
from p2pledger.engine.messages import Certified, RangeReply
from p2pledger.home.home import Home
from p2pledger.node.maintenance.resync import halt_mark
from p2pledger.node.monitoring.offline_diagnosis import diagnose_offline
from p2pledger.node.node import opened
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import ConfigError
from p2pledger.primitives.ids import Epoch, Height, NodeId
from p2pledger.primitives.limits import FRAME_BYTES_MAX
from tests.support.node.lone import Lone, home_of_one, lone_node

pytestmark = pytest.mark.slow

PEER = NodeId(bytes(range(32)))


@dataclass(frozen=True)
class Fork:
    """Our home, and what a peer on the other, longer branch can send."""

    home: Home
    above: RangeReply
    """The rival blocks from just above our last block."""
    beside: Certificate
    """The certificate of the rival block at the height of our last block."""


@pytest.fixture
def fork(tmp_path: Path) -> Fork:
    home = home_of_one(tmp_path / "ours")
    shutil.copytree(home.layout.root, tmp_path / "theirs")
    with lone_node(home) as node:
        node.perform(node.engine.start())
        node.register(1)
        tip = node.ledger.tip()
    with lone_node(Home.load(tmp_path / "theirs", {})) as node:
        node.perform(node.engine.start())
        for number in range(2, 10):
            node.register(number)
        above, beside = range_reply(node.ledger, Height(tip + 1)), node.ledger.block(tip)
    assert above and beside and beside.certificate
    assert above.certificate.height > tip + home.founding.parameters.window
    return Fork(home, above, beside.certificate)


def _hear(node: Lone, message: Certified | RangeReply) -> None:
    node.perform(node.engine.handle(FromPeer(PEER, encode(message)), node.now))


def _start(node: Lone) -> None:
    node.perform(node.engine.start())
    node.perform(node.engine.handle(LinkUp(PEER), node.now))


def _exported(home: Home) -> ForkRecord:
    """Return the proof that the next start exports, after verifying both certificates against the genesis."""
    with pytest.raises(ConfigError, match=r"the chain has forked.*fork-evidence\.json"), opened(home):
        pass
    evidence = json.loads(home.layout.fork_evidence.read_text())
    assert [one["signed_by"] for one in evidence["certificates"]] == [[home.card.name]] * 2
    proof = decode(ForkRecord, bytes.fromhex(evidence["proof"]), FRAME_BYTES_MAX)
    for certificate in (proof.first, proof.second):
        assert certificate is not None
        check_certificate(certificate, home.founding.chain, home.founding.validators)
    return proof


def test_a_certified_range_on_another_branch_halts_the_node(fork: Fork) -> None:
    with lone_node(fork.home, 1_000) as node:
        _start(node)
        _hear(node, Certified(fork.above.certificate))
        assert not node.stops
        _hear(node, fork.above)
        assert [stop.reason.partition(":")[0] for stop in node.stops] == ["the chain has forked"]
    problem, remedy = diagnose_offline(fork.home, "no answer")
    assert "the chain has forked" in problem and "fork-evidence.json" in remedy
    proof = _exported(fork.home)
    assert proof.first is not None
    assert proof.headers[0].height == proof.first.height + 1 and proof.headers[0].parent != proof.first.block_hash
    assert all(child.parent == parent.hash for parent, child in pairwise(proof.headers))
    assert proof.headers[-1].hash == proof.second.block_hash


def test_a_certificate_of_another_block_at_a_committed_height_halts_the_node(fork: Fork) -> None:
    with lone_node(fork.home, 1_000) as node:
        _start(node)
        _hear(node, Certified(fork.beside))
        assert len(node.stops) == 1
    proof = _exported(fork.home)
    (own,) = json.loads(fork.home.layout.fork_evidence.read_text())["own_headers"]
    header = decode(Header, bytes.fromhex(own), FRAME_BYTES_MAX)
    assert proof.first is not None and header.hash == proof.first.block_hash != proof.second.block_hash
    assert header.height == proof.second.height


def _signed(home: Home, certificate: Certificate, **changes: object) -> Certificate:
    changed = replace(certificate, **changes)
    signature = home.keys.consensus.sign(ballot_statement(home.founding.chain, changed, home.validator))
    return replace(changed, votes=(Vote(0, signature),))


LIES: dict[str, Callable[[Home, Certificate], Certificate]] = {
    "forged": lambda _, one: replace(one, votes=(Vote(0, bytes(64)),)),
    "only prepared": lambda home, one: _signed(home, one, kind="prepare"),
    "of another epoch": lambda home, one: _signed(home, one, epoch=1),
}


@pytest.mark.parametrize("lie", LIES)
def test_a_lying_peer_does_not_stop_the_node(fork: Fork, lie: str) -> None:
    with lone_node(fork.home, 1_000) as node:
        _start(node)
        _hear(node, Certified(LIES[lie](fork.home, fork.beside)))
        _hear(node, Certified(fork.above.certificate))
        _hear(node, replace(fork.above, certificate=LIES[lie](fork.home, fork.above.certificate)))
        assert node.engine.syncer.refusal
        assert not node.stops and halt_mark(node.ledger) is None


def test_a_real_certificate_behind_an_invented_header_does_not_stop_the_node(fork: Fork) -> None:
    first, *rest = fork.above.blocks
    invented = replace(first, header=replace(first.header, parent=bytes(32)))
    for blocks in ((invented, *rest), (invented,)):
        with lone_node(fork.home, 1_000) as node:
            _start(node)
            _hear(node, Certified(fork.above.certificate))
            _hear(node, replace(fork.above, blocks=blocks))
            assert "does not follow" in node.engine.syncer.refusal
            assert not node.stops and halt_mark(node.ledger) is None


def test_the_keys_of_an_earlier_epoch_do_not_stop_the_node(fork: Fork) -> None:
    """Validators that have left may lose their keys, so what those keys sign later proves nothing."""
    founding = fork.home.founding
    first = first_epoch_config(founding)
    with lone_node(fork.home, 1_000) as node:
        ledger = node.ledger
        tip = ledger.block(ledger.tip()).header
        later = EpochConfigs(founding, [EpochConfig(Epoch(1), tip, first.rules, first.validators, first.parameters)])
        check_certificate_for_fork(fork.beside, later, ledger)
        check_range_for_fork(fork.above, tip, later, ledger)
        with pytest.raises(ForkError):
            check_certificate_for_fork(fork.beside, EpochConfigs(founding), ledger)
        with pytest.raises(ForkError):
            check_range_for_fork(fork.above, tip, EpochConfigs(founding), ledger)
