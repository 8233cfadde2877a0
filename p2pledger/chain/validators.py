"""Validator sets and quorum sizes."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property

from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, Epoch, NodeId, ValidatorId, View


def faults(n: int) -> int:
    """Return f = ⌊(n−1)/3⌋, the number of Byzantine validators that n validators tolerate."""
    return (n - 1) // 3


def quorum(n: int) -> int:
    """Return q = ⌈(n+f+1)/2⌉, so that any two quorums share an honest validator. 2f+1 would fail at n = 5."""
    return (n + faults(n) + 2) // 2


class Validator(Record, frozen=True):
    """One validator: its consensus key, the node that runs it, and the organisation that owns it."""

    id: ValidatorId
    node: NodeId
    organisation: Bytes16


@dataclass(frozen=True)
class ValidatorSet:
    """The validators of one epoch, sorted by id."""

    members: tuple[Validator, ...]
    _index: dict[ValidatorId, int] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_index", {member.id: i for i, member in enumerate(self.members)})

    @staticmethod
    def of(members: Sequence[Validator]) -> "ValidatorSet":
        """Build a sorted validator set, or raise InvalidInput.

        A set has 1 to 50 validators with distinct keys. No organisation may own more than f of them, or more than one
        if f is 0.
        """
        n = len(members)
        if not 1 <= n <= limits.VALIDATORS_MAX:
            raise InvalidInput(f"{n} validators; the allowed range is 1 to {limits.VALIDATORS_MAX}")
        if len({member.id for member in members}) != n or len({member.node for member in members}) != n:
            raise InvalidInput("two validators share a consensus key or a node key")
        seats: dict[bytes, int] = {}
        for member in members:
            seats[member.organisation] = seats.get(member.organisation, 0) + 1
        seats_max = max(1, faults(n))
        for organisation, held in seats.items():
            if held > seats_max:
                raise InvalidInput(
                    f"organisation {organisation.hex()} owns {held} of {n} validators, but the limit is {seats_max}: "
                    "with more, one organisation could stall or fork the chain"
                )
        return ValidatorSet(tuple(sorted(members, key=lambda member: member.id)))

    @property
    def n(self) -> int:
        return len(self.members)

    @cached_property
    def f(self) -> int:
        return faults(len(self.members))

    @cached_property
    def q(self) -> int:
        return quorum(len(self.members))

    @property
    def tolerated_faults(self) -> int:
        """The number of Byzantine validators that the set tolerates. It is 0 with fewer than four validators."""
        return self.n - self.q if self.n >= 4 else 0

    @property
    def hash(self) -> bytes:
        """The SHA-256 of the canonical list, as it appears in headers."""
        return sha256(encode(self.members))

    def primary(self, epoch: Epoch, view: View) -> ValidatorId:
        """Return the primary of a view: validators[(epoch + view) mod n]."""
        return self.members[(epoch + view) % len(self.members)].id

    def index(self, validator: ValidatorId) -> int | None:
        """Return a validator's position in the set, or None if it is not in the set."""
        return self._index.get(validator)

    def __contains__(self, validator: object) -> bool:
        return validator in self._index

    def of_node(self, node: NodeId) -> ValidatorId | None:
        """Return the validator that a node runs, if any."""
        return next((member.id for member in self.members if member.node == node), None)

    def node_of(self, validator: ValidatorId) -> NodeId:
        """Return the node that runs a validator of this set."""
        return self.members[self._index[validator]].node
