"""A deployed contract's call with the names and types of its source, for a workload's `check_history`."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class TypedCall:
    """The call in a `Request`. Rows are dictionaries, and an `Id` or `Hash` is bytes."""

    action: str
    """The action as `ContractWorkload.call` takes it."""
    arguments: dict[str, Any]
    sender: int | str | None
    """The member's index or the person's name, or None for a key that the workload has made itself."""
    events: tuple[tuple[str, dict[str, Any]], ...]
    """The name and the fields of each emitted row."""
    reason: str
    """Why the call was refused or has faulted. It is empty if the call was accepted or never executed."""
