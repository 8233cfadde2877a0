"""How reports and event logs write a workload's operations, results and changes to the state."""

import ast
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from p2pledger.primitives.errors import Code

if TYPE_CHECKING:
    from p2pledger.execution.contract import Call
    from p2pledger.sim.deployed.typed_calls import TypedCall
    from p2pledger.sim.history import Request
    from p2pledger.state.view import StateView

TEXT_MAX = 300
"""The number of characters after which an operation or a value is cut off in a report."""
_HEX_BYTES_MAX = 16
_BYTE = r"""[ !#-&(-\[\]-~]|\\x[0-9a-f]{2}|\\[\\'tnr]"""
_BYTES_LITERAL = re.compile(rf"""\bb(?:'(?:{_BYTE}|")*'|"(?:{_BYTE}|')*")""")


def without_raw_bytes(text: str) -> str:
    """Replace each bytes literal that is not readable text, such as an id or a hash, by its first bytes in hex."""

    def in_hex(literal: re.Match[str]) -> str:
        if "\\x" not in literal[0]:
            return literal[0]
        data: bytes = ast.literal_eval(literal[0])
        return f"0x{data[:_HEX_BYTES_MAX].hex()}{'…' * (len(data) > _HEX_BYTES_MAX)}"

    return _BYTES_LITERAL.sub(in_hex, text)


def shortened(text: str, most: int = TEXT_MAX) -> str:
    """Return the text without raw bytes, cut off with an ellipsis if it has more than `most` characters."""
    text = without_raw_bytes(text)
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

    def call(self, request: "Request") -> "TypedCall | None":
        """Decode a request that calls a deployed contract. Return None for any other."""
        return None

    def result(self, request: "Request") -> str:
        """Describe the receipt of an executed request."""
        assert request.code is not None
        return code_name(request.code)

    def events(self, events: Sequence[bytes]) -> str:
        """Describe the events of a receipt."""
        return shortened(repr(events))

    def change(self, key: bytes, before: bytes | None, after: bytes | None) -> str | None:
        """Describe a write to the state. Return None if it would mean nothing to the workload's author."""
        return f"it changed {shortened(repr(key))} from {shortened(repr(before))} to {shortened(repr(after))}"

    def circumstances(self, request: "Request", call: "Call", before: "StateView") -> Sequence[str]:
        """Return lines that explain a request's result, given the call and the state with which it ran."""
        return ()
