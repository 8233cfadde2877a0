"""P14, P23: a node keeps evidence of equivocation from messages that reach it only in relays."""

from itertools import combinations

from p2pledger.consensus.messages import Prepare, Signed, statement
from p2pledger.engine.messages import Agreement
from p2pledger.primitives.ids import BlockHash, Epoch, Height, View
from p2pledger.sim.adversaries import Adversary
from p2pledger.sim.world import World

LIAR, CARRIER, WITNESS = range(3)


def test_a_node_without_a_link_to_the_equivocator_keeps_evidence() -> None:
    links = frozenset(frozenset(pair) for pair in combinations(range(4), 2) if pair != (LIAR, WITNESS))
    world = World(1, adversaries={LIAR: Adversary()}, links=links)
    world.run_until(500)
    liar, witness = world.nodes[LIAR], world.nodes[WITNESS]
    for fill in (b"a", b"b"):
        vote = Prepare(Epoch(0), View(0), Height(witness.ledger.tip() + 1), BlockHash(fill * 32), liar.validator)
        signed = Signed(vote, liar.consensus.sign(statement(world.consortium.founding.chain, vote)))
        (relay,) = liar.engine.router.send(witness.id, Agreement(signed))
        world.carry(LIAR, CARRIER, relay.body)
    world.run_until(3_000)  # Long enough for the checker to demand the evidence too (I11).
    assert set(witness.engine.evidence.kept) == {liar.validator}
