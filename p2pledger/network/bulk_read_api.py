"""How a browser asks for many proven values at once; see `api`. Nodes of 0.1.0 end the session at these questions."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.consensus.anchor import Anchor
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16, Height
from p2pledger.state.tree import StateProof

KEYS_MAX = 64
"""In one question: proofs are made on the thread that votes."""
StateKey: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=limits.STATE_KEY_BYTES_MAX)]


class GetAffairs(Record, frozen=True, tag=80):
    """What stands about a patient (`health.affairs.of_patient`); for the patient and members. Reply: ValuesReply."""

    id: U64
    pid: Bytes16


class GetValues(Record, frozen=True, tag=81):
    """Values by `health.affairs.may_read`; one key that is not the asker's refuses all. Reply: ValuesReply."""

    id: U64
    keys: Annotated[tuple[StateKey, ...], Meta(max_length=KEYS_MAX)]


class GetDuties(Record, frozen=True, tag=82):
    """What an auditor's organisation has to review and to erase, the first due first. Reply: ValuesReply."""

    id: U64


class ProvenValue(Record, frozen=True):
    """`value` None: proven absent."""

    key: bytes
    value: bytes | None
    proof: StateProof


class ValuesReply(Record, frozen=True, tag=83):
    """Values of one checkpoint."""

    id: U64
    height: Height
    values: tuple[ProvenValue, ...]
    anchor: Anchor
    """From the checkpoint's own header, past the one with its root, and on while blocks are empty: for so long no
    transaction has changed anything."""
    is_cut: bool
    """There are more than fit into a reply."""


AffairsQuery: TypeAlias = GetAffairs | GetValues | GetDuties
