"""The people in a `ContractWorkload`, and their requests for records. `p2pledger.sim.contracts` exports both names."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import get_args

from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.vocabulary import IdentityKind, Role
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.spelling import unknown


@dataclass(frozen=True, slots=True)
class Participant:
    """A patient, a member of staff or a service identity, who is registered before the first call."""

    kind: IdentityKind
    member: int = 0
    """The index of the employer, or of a patient's custodian."""
    roles: Sequence[Role] = ()
    """The roles for which the person gets a credential. Nobody reads records without one."""

    def __post_init__(self) -> None:
        if self.kind not in get_args(IdentityKind):
            raise InvalidInput(unknown("kind of person", self.kind, get_args(IdentityKind)))
        if isinstance(self.roles, str):
            raise InvalidInput(f"roles must be a list, such as [{self.roles!r}]")
        for role in self.roles:
            if role not in get_args(Role):
                raise InvalidInput(unknown("role", role, get_args(Role)))
        if self.kind == "patient" and self.roles:
            raise InvalidInput("a patient has no roles")


@dataclass(frozen=True, slots=True)
class AccessAttempt:
    """A request for a patient's records, as `ContractWorkload.access` returns it. It is signed when it is sent."""

    patient: str
    purpose: Purpose
    records: int
    is_sensitive: bool
    cosigners: tuple[str, ...]
