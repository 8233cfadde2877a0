"""Run a contract by itself, for senders whom the ledger would turn away before it."""

from p2pledger.execution.contract import Call
from p2pledger.primitives.errors import Code, Refused


def code_of(contract, operation, sender, world):
    """Return the code with which a contract answers an operation in the next block. The state is not changed."""
    call = Call(world.chain, world.height + 1, world.now_ms, bytes(32), sender.public, ())
    try:
        contract(operation, call, world.state)
    except Refused as refused:
        return refused.code
    return Code.OK
