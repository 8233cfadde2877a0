"""Read the state values that clients get with a proof."""

from p2pledger.engine.executor import Executor
from p2pledger.engine.ports import StateSnapshot
from p2pledger.primitives.errors import Code, Rejected


def provable_value(executor: Executor, checkpoint: StateSnapshot, key: bytes) -> bytes | None:
    """Return a key's value at a checkpoint. Raises Rejected for a line that the state tree would prove absent."""
    value = checkpoint.get(key)
    if value is None and executor.with_lines(checkpoint).get(key) is not None:
        raise Rejected(
            Code.E_STATE,
            "from protocol version 3 on, a log line has no state proof of its own; request the log or the line instead",
        )
    return value
