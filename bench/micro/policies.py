"""Measure what one policy adds to a validator's CPU time for an allowed access.

There is one chain for each example policy and one without. They get the same requests, a block at a time and in turn,
so that other load on the machine affects all of them alike. `execute` is the block's execution with the state tree, and
`all` adds the signature checks and the stores.
"""

import argparse
import tempfile
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from bench.micro.blocks import BLOCK, prepare
from p2pledger.chain.transaction import sign
from p2pledger.contracts.parser import translate
from p2pledger.demo.population import Patient, Sender
from p2pledger.execution.governance import CastVote
from p2pledger.health.access import log
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.primitives.codec import Record
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Millis
from p2pledger.wallet.consents import request_access

EXAMPLES = Path(__file__).parents[2] / "examples" / "policies"
TEMPLATE = "emergency_window"
CHARTS_PER_READER = 3


class Chain:
    """A chain on which patients consent to research, which `charts_per_day` counts."""

    def __init__(self, folder: Path, example: str | None) -> None:
        self.example = example
        self.bench, self.people = prepare(folder, rules=3)
        self.until_ms = Millis(self.bench.founding.header.time_ms + DAY_MS // 2)
        self.patients = self.people.patients[: CHARTS_PER_READER * len(self.people.organisations)]
        if example is not None:
            self._deploy(example)
        for patient in self.patients:
            terms = patient.basis = replace(patient.basis, consent_id=patient.persona.did, purposes=("HRESCH",))
            self._run(
                [(patient.sender, ConsentGrantIf(terms, Condition("rule", (24,))) if example == TEMPLATE else terms)]
            )
        self.bench.spent.seconds.clear()

    def _deploy(self, example: str) -> None:
        change = Deploy("policy", translate((EXAMPLES / f"{example}.py").read_text()), 2**20)
        if example == TEMPLATE:
            change = replace(change, use="template", sentences=(("en", "For {hours} hours."),))
        first, *others = (one.sender for one in self.people.organisations[:4])
        self._run([(first, ContractPropose("rule", change)), *((one, CastVote(1, True)) for one in others)])

    def _run(self, operations: Sequence[tuple[Sender, Record]]) -> None:
        chain = self.bench.founding.chain
        signed = [sign(chain, who.key, who.next_nonce(), self.until_ms, [what], ()) for who, what in operations]
        assert not any(receipt.code for receipt in self.bench.run(signed))

    def _request(self, patient: Patient) -> tuple[Sender, Record]:
        reader, sender = self.people.rng.choice(self.people.organisations[patient.readers].readers)
        chain, pid = self.bench.founding.chain, patient.persona.did
        request = request_access(
            reader, chain, pid=pid, compartments=[pid], purpose="HRESCH", not_after_ms=self.until_ms
        )
        return sender, replace(request, basis=patient.basis.consent_id, actor_opening=patient.opening)

    def run_block(self) -> None:
        self._run([self._request(one) for one in self.people.rng.choices(self.patients, k=BLOCK)])

    def allowed(self) -> int:
        """Count the accesses that were allowed, by the policy too if there is one."""
        state = self.bench.executor.with_lines(self.bench.executor.state)
        lines = (log.decode_line(data) for one in self.patients for data in log.lines(one.persona.did, state))
        return sum(line.decision == 0 and bool(line.policies) == bool(self.example) for line in lines)


def main(given: Sequence[str]) -> None:
    """Print the microseconds per access, and their ratio to a chain without policies."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro policies", description=__doc__)
    parser.add_argument("--blocks", type=int, default=30, help=f"of {BLOCK} accesses each")
    blocks = max(parser.parse_args(given).blocks, 1)
    with tempfile.TemporaryDirectory() as folder:
        chains = [Chain(Path(folder, str(one)), one) for one in (None, "two_physicians", "charts_per_day", TEMPLATE)]
        for chain in chains * blocks:
            chain.run_block()
        assert all(chain.allowed() == blocks * BLOCK for chain in chains)
    costs = [(one.bench.spent.seconds["apply"], sum(one.bench.spent.seconds.values())) for one in chains]
    print(f"{'policy':18}{'execute':>18}{'all':>18}")
    for chain, own in zip(chains, costs, strict=True):
        cells = (f"{1e6 * s / blocks / BLOCK:9.0f} us {s / base:4.2f}x" for s, base in zip(own, costs[0], strict=True))
        print(f"{chain.example or 'none':18}{''.join(cells)}")
