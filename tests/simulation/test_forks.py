"""P7: a validator that invents forks halts nobody, and the simulator notices if a node believes it."""

import pytest
from msgspec.structs import replace

from p2pledger.consensus.messages import Certificate, Vote, ballot_statement
from p2pledger.engine import catchup, forks, peer_heights
from p2pledger.engine.messages import Certified, RangeReply, parse_message
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import BlockHash, Height
from p2pledger.sim import InvariantBroken, Plan, run_plan
from p2pledger.sim.adversaries import BY_NAME, Adversary
from p2pledger.sim.script import Crash, timed

pytestmark = pytest.mark.slow

RIVAL = BlockHash(b"r" * 32)


class ForkForger(Adversary):
    """Claims that other blocks were committed, with the best certificates that one faulty validator can get."""

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        message = parse_message(body)
        if not isinstance(message, RangeReply):
            return [body]
        blocks, parent = [], RIVAL
        for block in message.blocks:
            blocks.append(replace(block, header=replace(block.header, parent=parent)))
            parent = blocks[-1].header.hash
        rival = replace(message.certificate, height=blocks[-1].header.height, block_hash=parent)
        return [encode(RangeReply(tuple(blocks), (), self.certified(rival)))]

    def idle(self) -> None:
        engine = self.node.engine
        if engine is not None and (real := engine.replica.committed_certificate) is not None:
            rival = replace(real, height=Height(self.chance.randint(1, real.height)), block_hash=RIVAL)
            self.world.carry(
                self.node.index, self.chance.choice(self.others()), encode(Certified(self.certified(rival)))
            )

    def certified(self, rival: Certificate) -> Certificate:
        """Return the rival with our own vote: among the real block's votes, alone, or repeated."""
        founding, node = self.world.consortium.founding, self.node
        signature = node.consensus.sign(ballot_statement(founding.chain, rival, node.validator))
        own = Vote(founding.validators.index(node.validator), signature)
        borrowed = sorted([own, *(vote for vote in rival.votes if vote.seat != own.seat)][:3], key=lambda one: one.seat)
        return replace(rival, votes=self.chance.choice([tuple(borrowed), (own,), (own,) * 3]))


def run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a world in which an honest node is down for a while, so that it has to sync blocks."""
    monkeypatch.setitem(BY_NAME, "ForkForger", ForkForger)
    script = timed([(300, Crash(0, 2_000))])
    run_plan(Plan(0, heights=30, rounds=60, liars={3: "ForkForger"}, script=script))


def test_invented_forks_halt_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    run(monkeypatch)


@pytest.mark.parametrize(
    ("module", "other_check", "reason"),
    [(catchup, "check_range_for_fork", "differs from"), (peer_heights, "check_certificate_for_fork", "does not build")],
    ids=["certificate", "range"],
)
def test_the_simulator_notices_a_node_that_believes_them(monkeypatch, module, other_check, reason) -> None:
    """The same world fails if either check takes a certificate on trust, so it does reach both checks."""
    monkeypatch.setattr(module, other_check, lambda *_: None)
    monkeypatch.setattr(forks, "check_certificate", lambda *_: None)
    with pytest.raises(InvariantBroken, match=f"the chain has forked: certified block .* {reason}"):
        run(monkeypatch)
