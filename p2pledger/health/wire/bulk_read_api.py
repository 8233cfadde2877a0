"""Client protocol: read many proven state values at once, as the portal does. See `api`.

Nodes of release 0.1.0 do not know these requests and end the session.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.consensus.anchor import Anchor
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16, Height
from p2pledger.state.tree import StateProof

KEYS_MAX = 64
"""The most state keys per request. It is small because proofs are built on the thread that runs consensus."""
StateKey: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=limits.STATE_KEY_BYTES_MAX)]


class GetAffairs(Record, frozen=True, tag=80):
    """Get the state about a patient (`health.watched_keys.of_patient`). For the patient and members.

    Reply: ValuesReply.
    """

    id: U64
    pid: Bytes16


class GetValues(Record, frozen=True, tag=81):
    """Get state values. If `health.watched_keys.may_read` forbids any key, all are refused. Reply: ValuesReply."""

    id: U64
    keys: Annotated[tuple[StateKey, ...], Meta(max_length=KEYS_MAX)]


class GetDuties(Record, frozen=True, tag=82):
    """Get the emergency access reviews and erasures due from an auditor's organisation, earliest deadline first.

    Reply: ValuesReply.
    """

    id: U64


class ProvenValue(Record, frozen=True):
    """A state key with its value and proof. A `value` of None is proven absent."""

    key: bytes
    value: bytes | None
    proof: StateProof


class ValuesReply(Record, frozen=True, tag=83):
    """Proven values from one checkpoint."""

    id: U64
    height: Height
    values: tuple[ProvenValue, ...]
    anchor: Anchor
    """The finality proof. Its headers run from the checkpoint block, through the block that lists the checkpoint's
    root, and on over any empty blocks. They show for how long no transaction has changed the values.
    """
    is_cut: bool
    """Whether there were more values than fit in one reply."""


AffairsQuery: TypeAlias = GetAffairs | GetValues | GetDuties
