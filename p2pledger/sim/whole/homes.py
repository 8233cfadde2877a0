"""Found the chain for a run of whole nodes, and create their homes."""

from collections.abc import Collection
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from p2pledger.chain.genesis import OrganisationKind, Parameters
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.home.config import ClientSection, Config, NodeSection, P2PSection, RetentionSection, VerifySection
from p2pledger.home.home import Home, NodeKeys
from p2pledger.home.layout import Layout
from p2pledger.network.certificates import make_certificate
from p2pledger.node.application import absolute, name_of
from p2pledger.sim.consortium import Consortium, found
from p2pledger.sim.references import BUILT_IN, build_workload
from p2pledger.sim.workload import Workload, first_rules_of, load_workload

PEER_PORT, CLIENT_PORT = 7420, 7421
IDLE_S = 5
"""The time without any frame after which a node drops a link."""


@dataclass(frozen=True, slots=True)
class Setup:
    """A workload, and the chain that it needs."""

    workload: Workload
    rules: int
    application: str
    """The nodes' setting `node.application`, which is empty for the health application."""

    @classmethod
    def of(cls, reference: str, rules: int | None = None) -> "Setup":
        """Load a workload by its name or reference. Raises InvalidInput."""
        reference = BUILT_IN.get(reference, reference)
        # Nodes have the health application built in. They load any other, even a variant of it, by its reference.
        workload, application = build_workload(reference), load_workload(reference).application
        is_health = any(application is health for health in KNOWN.values())
        return cls(workload, rules or first_rules_of(workload), "" if is_health else absolute(reference))

    def consortium(self, n: int, parameters: Parameters) -> Consortium:
        """Found the chain. Raises InvalidInput if its protocol version cannot have this application."""
        application = name_of(self.workload.application) if self.application else ""
        kinds = tuple(self.workload.founder_kinds)
        return _founded(n, self.workload.chain_parameters(parameters), self.rules, application, kinds)

    def homes(self, consortium: Consortium, folder: Path, tidy: Collection[int]) -> list[Home]:
        """Create a home for each member, as after `node init` and the genesis, but without key files.

        The nodes in `tidy` archive the blocks that are a day old.
        """
        homes = []
        cards = {card.node: card for card in consortium.founding.genesis.cards}
        for i, node in enumerate(consortium.nodes):
            root = folder / f"node-{i}"
            root.mkdir(mode=0o700)
            others = {one.public.hex(): f"node-{j}:{PEER_PORT}" for j, one in enumerate(consortium.nodes) if j != i}
            config = Config(
                node=NodeSection(map_gib=1, free_mib_min=0, application=self.application),
                p2p=P2PSection(listen=f"node-{i}:{PEER_PORT}", peers=others, idle_s_max=IDLE_S),
                client=ClientSection(listen=f"node-{i}:{CLIENT_PORT}"),
                verify=VerifySection(threads=0),
                retention=RetentionSection(days=int(i in tidy)),
            )
            keys = NodeKeys(consortium.consensus[i], node)
            homes.append(Home(Layout(root), keys, consortium.founding, cards[node.public], config))  # type: ignore[index]
        return homes


@cache
def _founded(
    n: int, parameters: Parameters, rules: int, application: str, kinds: tuple[OrganisationKind, ...]
) -> Consortium:
    return found(n, parameters, make_certificate, rules=rules, application=application, kinds=kinds)
