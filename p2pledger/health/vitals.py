"""The contract that anchors vital signs: a hash of each minute's samples, so that later changes can be detected.

The samples stay in the hospital. A vitals gateway commits to all of its streams at once, so
the ledger carries one value per minute, whether for one bed or for fifty. Its anchors are numbered and hash-chained. A
missing anchor is therefore visible, and so is a cloned gateway as soon as both copies send anchors.
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView

AHEAD_MS_MAX = 120_000
"""How far a vitals gateway's clock may be ahead of block time."""
SENDER_KINDS = frozenset({"device", "service"})
"""The kinds of identity that may commit to vital signs (send `VitalsAnchor`) for their organisation."""


class VitalsAnchor(Record, frozen=True, tag=110):
    """Commit to the samples that a gateway has received since its last anchor (protocol version 2).

    Sent by an organisation, or by one of its services or devices. A gap in the numbers is recorded rather than refused,
    so that the samples that do exist can still be anchored.

    Refused with:
    - E_ROLE: any other sender, or the gateway belongs to another organisation.
    - E_FORMAT: the times are in the wrong order, or `number` is 0.
    - E_NOT_YET: the samples are dated in the future.
    - E_DUP: `number` is not higher than that of the last anchor.
    - E_STATE: `previous` is not the hash of the previous anchor.
    """

    gateway: Bytes16
    """The vitals gateway's id, chosen at random by its organisation."""
    number: U64
    """The position of this commitment in the vitals gateway's hash chain, counted from 1."""
    previous: Bytes32
    """The hash of the collector's previous `VitalsAnchor`; zeros for the first."""
    root: Bytes32
    """The Merkle root over the salted batches of samples, each of which holds one minute of one stream."""
    streams: U64
    samples: U64
    missing: U64
    """The number of samples that were expected but never arrived."""
    first_ms: Millis
    last_ms: Millis


class VitalsAnchored(Record, frozen=True, tag=110):
    """A vitals gateway committed to its latest samples. With the receipt, each of those samples can be proven."""

    gateway: Bytes16
    organisation: Bytes16
    number: U64
    root: Bytes32
    skipped: U64
    """How many of the collector's numbered commitments are missing just before this one."""


class VitalsGateway(Record, frozen=True):
    """The state value of a vitals gateway: the head of its hash chain of commitments to samples."""

    organisation: Bytes16
    count: U64
    hash: Bytes32
    since: Height


def gateway_of(identifier: bytes, state: StateView) -> VitalsGateway | None:
    """Return a vitals gateway's state value, or None if it has never committed to any samples."""
    data = state.get(state_keys.vitals_gateway(identifier))
    return None if data is None else decode_gateway(data)


def decode_gateway(data: bytes) -> VitalsGateway:
    """Decode the state value of a vitals gateway. Raises InvalidInput."""
    return decode(VitalsGateway, data, 128)


def anchor_hash(operation: VitalsAnchor) -> Bytes32:
    """Return the hash of a `VitalsAnchor`, which the collector's next one carries in `previous`."""
    return Bytes32(tagged_hash(Domain.VITALS, encode(operation)))


def anchor(operation: VitalsAnchor, call: Call, state: StateView) -> Outcome:
    """Execute `VitalsAnchor`; see that class for the refusal codes."""
    organisation = _organisation_of_sender(call, state)
    if not operation.first_ms <= operation.last_ms or not operation.number:
        raise Refused(Code.E_FORMAT)
    if operation.last_ms > call.time_ms + AHEAD_MS_MAX:
        raise Refused(Code.E_NOT_YET)
    known = gateway_of(operation.gateway, state) or VitalsGateway(organisation, 0, Bytes32(bytes(32)), call.height)
    if known.organisation != organisation:
        raise Refused(Code.E_ROLE)
    if operation.number <= known.count:
        raise Refused(Code.E_DUP)
    skipped = operation.number - known.count - 1
    if not skipped and operation.previous != known.hash:
        raise Refused(Code.E_STATE)
    reached = replace(known, count=operation.number, hash=anchor_hash(operation), since=call.height)
    event = VitalsAnchored(operation.gateway, organisation, operation.number, operation.root, skipped)
    return Outcome({state_keys.vitals_gateway(operation.gateway): encode(reached)}, [encode(event)])


def _organisation_of_sender(call: Call, state: StateView) -> Bytes16:
    organisation = directory.organisation_by_key(call.author, state)
    if organisation is not None and organisation.is_active:
        return organisation.id
    identity = directory.identity_by_key(call.author, state)
    if identity is None or identity.kind not in SENDER_KINDS or directory.is_stopped(identity, state):
        raise Refused(Code.E_ROLE)
    return identity.organisation


CONTRACTS: Contracts = {
    VitalsAnchor: anchor,
}


__getattr__ = names_of(__name__)
