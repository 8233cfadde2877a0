"""Requests that are written out in full, each with what the guarantees demand of it.

They are for what `Record` cannot describe, such as a transfer or a submission of documents. Their records stay stored,
but the state does not know them, so no other kind of query may read their charts.
"""

from dataclasses import dataclass
from typing import Literal, get_args

Operation = Literal["PLANT", "INGEST", "LOSE", "NOTICE LOSSES", "DAMAGE", "RESTORE", "ERASE", "HIDE LABORATORY"]
"""What happens behind the gateway. The first stores records, and the last is a patient's. The others need a vault."""


@dataclass(frozen=True, slots=True)
class Version:
    """A version that a call must store."""

    name: str
    """`Type/name`. A record's name is the value of its first identifier, and has no `num` in it."""
    chart: str | None
    has: tuple[str, ...] = ()
    lacks: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Garbled:
    """What the upstream server, or a proxy in front of it, answers to a write."""

    status: int | None
    """None if the connection breaks."""
    body: str = ""
    location: str = ""
    stores: bool = False


@dataclass(frozen=True, slots=True)
class Call:
    method: str
    """An HTTP method, or an `Operation`."""
    target: str
    body: str = ""
    """Here, in the target and in the headers, `~name~` is a record's id and `~name@2~` the id of its second version."""
    headers: tuple[tuple[str, str], ...] = ()
    outcome: Literal["confirmed", "refused", "in doubt", "either"] = "confirmed"
    """One that is in doubt must not be confirmed, and must not be said to have failed."""
    stores: tuple[Version, ...] = ()
    shows: tuple[str, ...] = ()
    """Texts that the answer must have, in this order if it is a write's."""
    hides: tuple[str, ...] = ()
    traced_in: str | None = None
    """A chart whose log must have the attempt, although nothing is stored."""
    reply: Garbled | None = None
    times: int = 1
    """How often it is sent at the same moment."""

    @property
    def is_operation(self) -> bool:
        return self.method in get_args(Operation)
