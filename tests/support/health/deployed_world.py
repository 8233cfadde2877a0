"""A chain in memory on which the four members deploy programs."""

from pathlib import Path
from typing import Any

from p2pledger.chain.genesis import Parameters
from p2pledger.contracts.parser import translate
from p2pledger.execution.governance import CastVote, ProposalMade
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.deployed.catalogue import Deployment, Use
from p2pledger.health.deployed.changes import Change, Deploy
from p2pledger.health.deployed.proposals import ContractPropose, open_numbers
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from tests.support.health.world import BERG, SEE, TAL, WALD, World

AUTHORISATIONS = Path(__file__).parents[3] / "examples" / "contracts" / "authorisations.py"
EXPENSIVE = """
@action
def work(call: Call, items: tuple[int, ...]) -> None:
    for a in items:
        for b in items:
            c = a * b == 0
"""
"""An action that is priced near the limit."""


class Chain(World):
    def __init__(self, parameters: Parameters | None = None, rules: int = 3) -> None:
        super().__init__(parameters, rules)

    def propose(self, name: str, change: Change, proposer: SigningKey = BERG) -> int:
        made = self.events(proposer, ContractPropose(name, change))[0]
        assert isinstance(made, ProposalMade)
        return made.number

    def adopt(self, name: str, change: Change) -> None:
        number = self.propose(name, change)
        for voter in (TAL, SEE, WALD):
            if number in open_numbers(self.state):
                assert self.submit(voter, CastVote(number, True)) == Code.OK

    def deploy(self, name: str, text: str, use: Use = "contract", bytes_max: int = 2**20, **terms: Any) -> None:
        self.adopt(name, Deploy(use, translate(text), bytes_max, **terms))

    def deployment(self, name: str) -> Deployment:
        found = catalogue.deployment_of(name, self.state)
        assert found is not None
        return found

    def operation(self, name: str, action: str, *arguments: Any) -> ContractCall:
        digest = self.deployment(name).program
        steps = catalogue.program_of(digest, self.state).functions[action].steps
        return ContractCall(name, digest, action, steps, encode(arguments))

    def call(self, sender: SigningKey, name: str, action: str, *arguments: Any) -> Code | str:
        """Call an action, and return the receipt's code or the contract's own reason."""
        operation = self.operation(name, action, *arguments)
        effects = self.run(self.signed(sender, operation))
        assert not effects.alarms, effects.alarms
        code = effects.receipts[0].receipt.code
        reasons = catalogue.program_of(operation.program, self.state).reasons
        return Code(code) if code < Code.E_CONTRACT else reasons[code - Code.E_CONTRACT]
