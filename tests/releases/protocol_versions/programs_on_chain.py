"""Repeat on a chain what the language's tests do without one, so that `record_four.py` records language version 2."""

from collections.abc import Mapping
from typing import Any

from p2pledger.contracts import Call, parser, testing
from p2pledger.contracts.arguments import encode_arguments
from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from p2pledger.contracts.program import Program
from p2pledger.contracts.tree import is_first_language
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.primitives.errors import Code, InvalidInput
from tests.support.health.deployed_world import Chain
from tests.support.health.world import BERG

ANY_ACTION = "\n@action\ndef nothing(call: Call) -> None: return"
"""A chain refuses a contract without actions before it looks at its tables."""
CALLS_MAX = 120
"""The calls of one sandbox that are repeated. A model test makes hundreds, which would bloat the recording."""


class DeployedSandbox(testing.Sandbox):
    """A sandbox whose programs are also proposed, and whose calls are also sent, whether or not they are valid."""

    def __init__(self, source: str, file: str = "contract", others: Mapping[str, Any] | None = None) -> None:
        self._chain = next(iter(others.values()))._chain if others else Chain(rules=4)
        self._name, self._calls = f"reader-{self._chain.height}" if others else "owner", 0
        self._offer(source)
        super().__init__(source, file, others)

    def upgrade(self, source: str, file: str = "contract") -> None:
        self._offer(source)
        super().upgrade(source, file)

    def call(self, action: str, call: Call, /, *arguments: Any, **named: Any) -> testing.Events:
        function, self._calls = self.program.actions[action], self._calls + 1
        if self._calls <= CALLS_MAX:
            program, data = self._chain.deployment(self._name).program, encode_arguments(function, arguments, named)
            self._chain.run(self._chain.signed(BERG, ContractCall(self._name, program, action, function.steps, data)))
        return super().call(action, call, *arguments, **named)

    def _offer(self, source: str) -> None:
        change = Deploy("contract", translate(source if "\n@" in f"\n{source}" else source + ANY_ACTION), 2**20)
        proposal = ContractPropose(self._name, change)
        if self._chain.effects(self._chain.signed(BERG, proposal)).receipts[0].receipt.code == Code.OK:
            self._chain.adopt(self._name, change)
        else:
            self._chain.submit(BERG, proposal)


def install() -> None:
    """Replace `Sandbox`, and propose every program that the checker refuses to the parser. Call before the tests."""
    chain = Chain(rules=4)

    def checks(data: bytes) -> Program:
        try:
            return check(data)
        except InvalidInput:
            if not is_first_language(data):
                assert chain.submit(BERG, ContractPropose("refused", Deploy("contract", data, 2**20))) == Code.E_FORMAT
            raise

    testing.Sandbox, parser.check = DeployedSandbox, checks
