"""Run replicas against generated lies (`p2pledger.sim.lies`). Each seed of the layer `core` has one such run."""

from dataclasses import replace
from functools import partial
from random import Random

from p2pledger.chain.genesis import Parameters
from p2pledger.consensus.messages import Certificate, Commit, Prepare, Signed, statement
from p2pledger.primitives.codec import encode
from p2pledger.sim.acceptance import AcceptedEvents
from p2pledger.sim.checker.blocks import read_founding
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.validity import Validity
from p2pledger.sim.core.byzantine import ByzantineContext
from p2pledger.sim.core.campaign import CoreResult, draw_faults, run_world
from p2pledger.sim.core.host import Host, Wire
from p2pledger.sim.core.world import Core
from p2pledger.sim.leader_rule import nodes_leader_rule
from p2pledger.sim.lies.consensus import ConsensusLies, is_well_formed
from p2pledger.sim.lies.fields import headers_in
from p2pledger.sim.lies.signing import Liar

HEIGHTS = 16


class FabricatingHost:
    """A host that sends generated lies with its true messages."""

    def __init__(self, core: Core, host: Host) -> None:
        liar = Liar(core.founding.chain, host.id, partial(core.door.signatures.sign, host.seat), lambda: host.replica)
        self.lies, self._judge = ConsensusLies(liar, core.random), core.judge

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        if not isinstance(wire, Signed | Certificate):
            return [wire]
        self.lies.hear(wire)
        lies = [lie for lie, _ in self.lies.before(wire) if is_well_formed(lie)]
        for lie in lies:
            self._judge.reached["lie of Fabricator"] += 1
            host.held.update(world.know(header).hash for header in headers_in(lie))
            vote = lie.message if isinstance(lie, Signed) else None
            if isinstance(vote, Prepare | Commit) and (vote.author, vote.epoch) == (host.id, 0):
                self._judge.said(vote, statement(host.founding.chain, vote))
        return [*lies, wire]


class LyingCore(Core):
    """A world with short terms and fabricating hosts, in which the checker sees what honest replicas accept."""

    def __init__(self, seed: int, n: int) -> None:
        chance = Random(f"draw core lies {seed} {n}")
        seats = chance.sample(range(n), chance.randint(1, (n - 1) // 3))
        window, term = chance.choice([1, 2, 4]), chance.choice([2, 3, 5])
        parameters = Parameters(window=window, timeout_ms=300, timeout_cap_ms=2_400, term_heights=term)
        super().__init__(seed, n, draw_faults(chance), dict.fromkeys(seats, "fabricator"), parameters)
        self._fabricators = {seat: FabricatingHost(self, self.hosts[seat]) for seat in seats}
        self._behaviours.update(self._fabricators)
        terms = KnownEpochs(replace(read_founding(encode(self.founding.signed)), leader_rule=nodes_leader_rule))
        verify = self.door.signatures.verify
        accepted = AcceptedEvents(Validity(terms, lambda said: verify(said.author, said.signed, said.signature)))
        for host in self.hosts:
            host.on_event = partial(accepted.check, host.index, 0) if host.is_honest else None

    def _deliver(self, host: Host, source: Host, wire: Wire) -> None:
        if source.is_honest and not host.is_honest and isinstance(wire, Signed | Certificate):
            self._fabricators[host.seat].lies.hear(wire)
        super()._deliver(host, source, wire)


def run_seed(seed: int, n: int) -> CoreResult:
    """Simulate one seed with at least four validators. Raises InvariantBroken, with the command that replays it."""
    return run_world("core", lambda: LyingCore(seed, n), seed, n, HEIGHTS)
