"""A block costs a quorum of signature checks, also while a validator is down, and no vote or evidence is lost (P23)."""

from itertools import combinations, permutations

import pytest

from bench.votes import block_cost
from p2pledger.consensus.messages import Claim, Prepare, Signed, ViewChange, statement
from p2pledger.engine.events import FromPeer, Note, VerifyMessage
from p2pledger.engine.late_evidence import REMEMBERED, LateEvidence
from p2pledger.engine.messages import Agreement, LiveLinks
from p2pledger.primitives.codec import encode
from p2pledger.sim.world import World

pytestmark = pytest.mark.slow

BLOCK, RIVAL, THIRD = (bytes([number]) * 32 for number in range(3))


class Receiver:
    """Validator 0 of seven, with a quorum of five. Its signature checks finish only when the test says so."""

    def __init__(self):
        self.world = World(1, 7, rules=3)
        self.engine = self.world.nodes[0].engine
        self.jobs, self.notes = [], []

    def handle(self, event):
        effects = self.engine.handle(event, self.world.nodes[0].moment())
        self.jobs += [one for one in effects if isinstance(one, VerifyMessage)]
        self.notes += [one.name for one in effects if isinstance(one, Note)]

    def vote(self, *authors, block=BLOCK, via=None, is_forged=False):
        for author in authors:
            key = self.world.consortium.consensus[author]
            vote = Prepare(0, 0, 1, block, key.public)
            signature = bytes(64) if is_forged else key.sign(statement(self.engine.chain, vote))
            self.handle(FromPeer(self.world.nodes[via or author].id, encode(Agreement(Signed(vote, signature)))))

    def finish_checks(self):
        while self.jobs:
            self.handle(self.engine.checker.message(self.jobs.pop(0)))

    def is_prepared(self):
        self.finish_checks()
        return self.engine.replica.ballots.prepared_in(0) == [(1, BLOCK)]


def test_a_forged_vote_is_replaced_by_a_spare():
    node = Receiver()
    node.vote(1, is_forged=True)
    node.vote(2, 3, 4, 5, 6)
    assert len(node.jobs) == 5
    assert node.is_prepared()


def test_forgeries_in_the_names_of_others_do_not_displace_their_votes():
    node = Receiver()
    node.vote(2, 3, 4, 5, 6, via=1, is_forged=True)
    node.jobs.clear()
    node.vote(2, 3, 4, 5, 6)
    assert node.is_prepared()


def test_an_equivocators_third_vote_is_replaced_by_a_spare():
    node = Receiver()
    node.vote(1, block=RIVAL, via=2)
    node.vote(1, block=THIRD, via=2)
    node.vote(1, 2, 3, 4, 5, 6)
    assert node.is_prepared()


@pytest.mark.parametrize("via", [6, 1])
@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_a_vote_beyond_the_quorum_is_still_evidence(order, via):
    node = Receiver()
    node.vote(1, 2, 3, 4, 5)
    steps = [lambda: node.vote(6), lambda: node.vote(6, block=RIVAL, via=via), node.finish_checks]
    for index in order:
        steps[index]()
    assert node.is_prepared()
    assert node.notes.count("equivocation_seen") == 1


def receiver_and_liar():
    """The liar's node is down, so that it says only what the test sends in its name."""
    node = Receiver()
    primary = node.engine.replica.validators.primary(0, 0)
    liar = next(one.index for one in node.world.nodes[1:] if one.validator != primary)
    node.world.crash(liar)
    return node, liar


def reports_after_the_commit(node):
    node.world.submit(0)
    node.world.run_until(2_000)
    assert node.engine.replica.committed >= 1 and not node.engine.evidence.kept
    node.finish_checks()
    assert node.notes.count("equivocation_seen") == len(node.engine.evidence.kept)
    return len(node.engine.evidence.kept)


@pytest.mark.parametrize("in_time", [0, 1])
@pytest.mark.parametrize(
    ("others", "reports"), [([RIVAL], 1), ([BLOCK], 0), ([RIVAL, THIRD] * 20, 1)], ids=["rival", "repeated", "burst"]
)
def test_votes_are_still_evidence_if_their_checks_end_after_the_commit(in_time, others, reports):
    node, liar = receiver_and_liar()
    for block in (BLOCK, *others):
        node.vote(liar, block=block)
    assert len(node.jobs) == 1 + len(others)
    if in_time:
        node.handle(node.engine.checker.message(node.jobs.pop(0)))
    assert reports_after_the_commit(node) == reports


def test_a_spare_is_still_evidence_if_its_rivals_check_ends_after_the_commit():
    node, liar = receiver_and_liar()
    others = [index for index in range(1, 7) if index != liar]
    node.vote(*others)
    node.jobs.clear()
    node.vote(liar, block=RIVAL, via=others[0])
    node.vote(liar)
    assert len(node.jobs) == 1
    assert reports_after_the_commit(node) == 1


def test_view_changes_are_still_evidence_if_the_second_check_ends_after_the_view_was_entered():
    node, liar = receiver_and_liar()
    world, replica = node.world, node.engine.replica
    world.submit(0)
    world.run_until(2_000)
    key, lock = world.consortium.consensus[liar], replica.lock
    for claim, certificate in ((None, None), (Claim(lock.view, lock.height, lock.block_hash), lock)):
        change = ViewChange(0, 1, claim, key.public, certificate, None)
        signed = Signed(change, key.sign(statement(node.engine.chain, change)))
        node.handle(FromPeer(world.nodes[liar].id, encode(Agreement(signed))))
    assert len(node.jobs) == 2
    node.handle(node.engine.checker.message(node.jobs.pop(0)))
    world.crash(next(one.index for one in world.nodes if one.validator == replica.validators.primary(0, 0)))
    world.submit(0)
    world.run_until(8_000)
    assert replica.view >= 1 and replica.is_active and not node.engine.evidence.kept
    node.finish_checks()
    assert list(node.engine.evidence.kept) == [key.public]


@pytest.mark.parametrize(("between", "is_remembered"), [(REMEMBERED - 1, True), (REMEMBERED, False)])
def test_only_the_latest_messages_of_each_validator_are_remembered(between, is_remembered):
    def vote(height, block=BLOCK, author=bytes(32)):
        return Signed(Prepare(0, 0, height, block, author), bytes(64))

    late = LateEvidence()
    for height in range(1, between + 2):
        assert late.rival_of(vote(height)) is None
        assert late.rival_of(vote(height, RIVAL, author=THIRD)) is None
    assert late.rival_of(vote(1, RIVAL)) == (vote(1) if is_remembered else None)


def test_spares_are_forgotten_a_window_after_their_commit():
    node, liar = receiver_and_liar()
    world, replica = node.world, node.engine.replica
    node.vote(*(index for index in range(1, 7) if index != liar), liar)

    def heights_with_spares():
        return {step.first.height for step in node.engine._votes._steps.values() if step.spares}

    assert heights_with_spares() == {1}
    for turn in range(1, replica.parameters.window + 3):
        world.submit(0)
        world.run_until(500 * turn)
    assert replica.committed > replica.parameters.window + 1 and 1 not in heights_with_spares()


def test_a_block_costs_two_quorums_of_checks_and_a_crash_adds_nothing():
    whole, degraded = block_cost(10, blocks=3), block_cost(10, crashed=1, blocks=3)
    assert max(whole.signature_checks, degraded.signature_checks) <= 2 * 7 + 1
    assert degraded.sent_bytes < whole.sent_bytes


def test_relaying_resumes_although_the_reports_of_links_were_lost():
    """With validator 3 down, every block needs the votes of 0 and 2, which only 1 connects."""
    links = frozenset(frozenset(pair) for pair in combinations(range(4), 2) if pair != (0, 2))
    world = World(1, links=links, rules=3)
    world.run_until(1_000)
    world.crash(3)
    world.run_until(1_200)
    ends = [world.nodes[0], world.nodes[2]]
    for node in ends:
        assert not node.engine.router.reaches_all
        node.handle(FromPeer(world.nodes[1].id, encode(LiveLinks((node.id,)))))
        assert node.engine.router.reaches_all
    before = max(world.heights())
    world.submit(0)
    world.run_until(10_000)
    assert all(node.ledger.tip() > before and not node.engine.router.reaches_all for node in ends)
