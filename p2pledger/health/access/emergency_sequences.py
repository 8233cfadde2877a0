"""Log emergency summaries that one machine opened while both the chain and its organisation's database were down.

An organisation's own sequence of openings (`emergency.py`) is numbered in its database. Without the database, machines
cannot agree on the next number, so each continues a sequence of its own. The same rules hold for every sequence: no
entry can be omitted or changed once a later one is on the ledger. The reader's signature covers the hash of the entry
before, and the first entry's covers the sequence's id, so an entry cannot be moved to another sequence either.
"""

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.access.emergency import EmergencyAnchor, OfflineHead, OfflineOpening, anchor_after
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.ids import Bytes16, Bytes32, Signature
from p2pledger.state.view import StateView


class EmergencySequenceAnchor(Record, frozen=True, tag=38):
    """Add an offline opening from one machine's own sequence to the patient's access log.

    Sent by the reader's organisation, in the order of that sequence. It has the effects, events and refusal codes of
    `EmergencyAnchor`.
    """

    sequence: Bytes16
    """A random id. The sequence's first entry has the number 1, and `sequence_start` as its `previous`."""
    opening: OfflineOpening
    signature: Signature
    """The reader's signature over the entry; see `sign_opening`."""


def sequence_start(sequence: bytes) -> Bytes32:
    """Return the `previous` of the first entry in a machine's sequence."""
    return tagged_hash(Domain.OFFLINE_OPENING, encode(("sequence", sequence)))


def anchor(operation: EmergencySequenceAnchor, call: Call, state: StateView) -> Outcome:
    """Execute `EmergencySequenceAnchor`."""
    key = state_keys.sequence_head(operation.opening.organisation, operation.sequence)
    empty = OfflineHead(0, sequence_start(operation.sequence))
    return anchor_after(key, empty, EmergencyAnchor(operation.opening, operation.signature), call, state)


CONTRACTS: Contracts = {
    EmergencySequenceAnchor: anchor,
}
