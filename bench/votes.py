"""Count what one block costs each validator, as the consortium grows.

    python -m bench.votes --validators 4 31 50 [--crashed 1]

The real engines run in virtual time, and each block holds one transaction. The votes of a step arrive together, as
they do at a busy node. The CPU time is real and includes every signature check, but neither TLS, sockets nor disks.
"""

import argparse
import gc
import time
from collections.abc import Iterable, Sequence
from dataclasses import astuple, dataclass
from unittest.mock import patch

from bench import tables
from bench.simulation.cluster import VirtualCluster, VirtualNode
from bench.simulation.costs import CostModel
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.chain.validators import faults
from p2pledger.engine import events as on
from p2pledger.engine.engine import Engine
from p2pledger.primitives import limits, signatures
from p2pledger.primitives.ids import NodeId
from p2pledger.sim.application import Put
from p2pledger.sim.clients import Clients
from p2pledger.sim.consortium import WALL_START_MS, found
from p2pledger.sim.wan import Wan
from p2pledger.sim.workload import Registers

FREE = CostModel(transaction_us={}, byte_us=None, vote_us=0, commit_us=0, sync_ms=0, verify_share=0)
BLOCK_MS = 50
"""The virtual time for one block. Its four hops take a millisecond each."""


@dataclass(frozen=True, slots=True)
class BlockCost:
    """What one running validator spends on one block, on average."""

    signature_checks: float
    messages: float
    sent_bytes: float
    cpu_ms: float


class _CountingCluster(VirtualCluster):
    """A cluster in which each validator does its own signature checks."""

    messages = 0

    def send(self, sender: VirtualNode, to: NodeId, body: bytes) -> None:
        self.messages += 1
        super().send(sender, to, body)

    def verify(self, engine: Engine, job: on.VerifyMessage | on.VerifyBatch) -> on.EngineEvent:
        return engine.checker.message(job) if isinstance(job, on.VerifyMessage) else engine.checker.batch(job)


def block_cost(n: int, crashed: int = 0, rules: int = PROTOCOL_VERSION, blocks: int = 8) -> BlockCost:
    """Measure some blocks with n validators, of which `crashed` backups are down."""
    consortium = found(n, Parameters(), rules=rules)
    cluster = _CountingCluster(consortium, Registers().rulebook, Wan(one_way_ms=1), FREE, 1)
    clients = Clients(consortium)
    nodes = sorted(cluster.nodes, key=lambda node: node.engine is not None and node.engine.replica.is_primary)
    for node in nodes[:crashed]:
        node.crash()
    running, checks, exact = nodes[crashed:], 0, signatures.exact

    def commit() -> None:
        running[0].submit(clients.sign(consortium.accounts[0], [Put(b"k", b"v")], WALL_START_MS))
        cluster.run_until(cluster.now_ms + BLOCK_MS)

    def counted(wanted: Sequence[signatures.Check]) -> Iterable[bool]:
        nonlocal checks
        checks += len(wanted)
        return exact(wanted)

    def totals() -> tuple[float, ...]:
        return checks, cluster.messages, sum(node.sent_bytes for node in running), 1000 * time.process_time()

    cluster.run_until(BLOCK_MS)
    commit()
    gc.collect()
    before, heights = totals(), sum(node.height for node in running)
    with patch.object(signatures, "exact", counted):  # The rule for all signatures of nodes and validators.
        for _ in range(blocks):
            commit()
    committed = sum(node.height for node in running) - heights
    return BlockCost(*((new - old) / committed for old, new in zip(before, totals(), strict=True)))


def main() -> None:
    """Print the cost of a block for each size."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    sizes = range(2, limits.VALIDATORS_MAX + 1)
    parser.add_argument("--validators", type=int, nargs="+", default=[4, 31, 50], choices=sizes, metavar="N")
    parser.add_argument("--crashed", type=int, default=0, help="the number of backups that are down")
    parser.add_argument("--rules", type=int, default=PROTOCOL_VERSION, choices=range(2, PROTOCOL_VERSION + 1))
    given = parser.parse_args()
    if not 0 <= given.crashed <= (most := faults(min(given.validators))):
        parser.error(f"--crashed must be from 0 to {most}, so that {min(given.validators)} validators keep a quorum")
    rows = [
        (str(n), *(f"{value:,.1f}" for value in astuple(block_cost(n, given.crashed, given.rules))))
        for n in given.validators
    ]
    print(tables.plain((("Validators", "signature checks", "messages sent", "bytes sent", "CPU ms"), rows)))


if __name__ == "__main__":
    main()
