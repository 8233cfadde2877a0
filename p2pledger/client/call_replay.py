"""Run a contract's call again on the client, to find out where it has faulted.

The rows are a node's newest, and come without proofs: the result explains a proven refusal, and decides nothing. The
node applies the usual rules for who may read them.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import get_args

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.contracts.interpreter import Aborted
from p2pledger.contracts.program import Program
from p2pledger.health import state_keys
from p2pledger.health.deployed import calls
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import Refused

REPLAY_S = 5.0
"""How long a caller may be kept waiting for the place of a fault."""


class _NotFetched(Exception):
    def __init__(self, key: bytes) -> None:
        self.key = key


class _Fetched(dict[bytes, bytes | None]):
    """The part of the state that has been fetched. The interpreter cannot wait, so any other key ends the attempt."""

    def get(self, key: bytes) -> bytes | None:  # type: ignore[override]
        if key not in self:
            raise _NotFetched(key)
        return self[key]

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield a caller's credentials, which is the only scan that a call needs."""
        wanted = sorted(state_keys.credential(prefix[1:], role) for role in get_args(Role))
        return ((key, value) for key in wanted if (value := self.get(key)) is not None)


async def replay(ledger: LedgerClient, operation: ContractCall, program: Program) -> Aborted | None:
    """Return how the call would be aborted now. Return None if it would succeed, or if the rows cannot be had."""
    state, action = _Fetched(), program.actions[operation.action]
    arguments, time_ms = action.decode_arguments(operation.arguments), ledger.time.now_ms()
    with trio.move_on_after(REPLAY_S), suppress(*FAULTS, Refused):
        while True:
            try:
                caller = calls.describe_caller(ledger.account, time_ms, state)
                action(calls.run_of(operation.name, state), caller, *arguments)
            except _NotFetched as missing:
                state[missing.key] = await ledger.current(missing.key)
            except Aborted as aborted:
                return aborted
            else:
                return None
    return None
