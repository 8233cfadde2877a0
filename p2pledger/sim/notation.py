"""How reports and event logs write a workload's operations, results and changes to the state."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from p2pledger.primitives.errors import Code

if TYPE_CHECKING:
    from p2pledger.execution.contract import Call
    from p2pledger.sim.history import Request
    from p2pledger.state.view import StateView

TEXT_MAX = 300
"""The number of characters after which an operation or a value is cut off in a report."""


def shortened(text: str, most: int = TEXT_MAX) -> str:
    """Return the text, cut off with an ellipsis if it has more than `most` characters."""
    return text if len(text) <= most else f"{text[: most - 1]}…"


def code_name(code: int) -> str:
    """Return the name of a receipt's code, or its number if an application has defined its own."""
    try:
        return Code(code).name
    except ValueError:
        return f"code {code}"


class Notation:
    """Writes everything as Python would. A workload that knows what its bytes mean has a subclass."""

    def operations(self, operations: Sequence[object], sender: bytes) -> str:
        """Describe the operations of a transaction."""
        return shortened(", ".join(map(repr, operations)))

    def result(self, request: "Request") -> str:
        """Describe the receipt of an executed request."""
        assert request.code is not None
        return code_name(request.code)

    def events(self, events: Sequence[bytes]) -> str:
        """Describe the events of a receipt."""
        return shortened(repr(events))

    def change(self, key: bytes, before: bytes | None, after: bytes | None) -> str | None:
        """Describe a write to the state. Return None if it would mean nothing to the workload's author."""
        return f"it changed {key!r} from {shortened(repr(before))} to {shortened(repr(after))}"

    def circumstances(self, request: "Request", call: "Call", before: "StateView") -> Sequence[str]:
        """Return lines that explain a request's result, given the call and the state with which it ran."""
        return ()
