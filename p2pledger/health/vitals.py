"""Anchors of vital signs: what monitors have sent in a minute, before anybody could change it (F-42).

The samples stay in the house. A gateway commits each minute to all of its streams at once, so that the ledger carries
one value a minute for fifty beds as for one. Its anchors are numbered and chained: one that is left out shows, and a
gateway that was copied shows as soon as both copies speak.
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView

AHEAD_MS_MAX = 120_000
"""How far a gateway's clock may be ahead of block time."""
SPEAKERS = frozenset({"device", "service"})


class VitalsAnchor(Record, frozen=True, tag=110):
    """What a gateway has received since its last anchor."""

    gateway: Bytes16
    """Chosen by its house, at random."""
    number: U64
    """From 1."""
    previous: Bytes32
    """Hash of the anchor before; zeros for the first."""
    root: Bytes32
    """Over the salted minutes of its streams."""
    streams: U64
    samples: U64
    missing: U64
    """Samples that were expected and never came."""
    first_ms: Millis
    last_ms: Millis


class VitalsAnchored(Record, frozen=True, tag=110):
    """A gateway's samples are fixed; with its receipt this proves each of them."""

    gateway: Bytes16
    organisation: Bytes16
    number: U64
    root: Bytes32
    skipped: U64
    """Anchors that were left out before this one."""


class VitalsGateway(Record, frozen=True):
    """Where a gateway's chain of anchors ends."""

    organisation: Bytes16
    count: U64
    hash: Bytes32
    since: Height


def gateway_of(identifier: bytes, state: StateView) -> VitalsGateway | None:
    """None for one that has never spoken."""
    data = state.get(state_keys.vitals_gateway(identifier))
    return None if data is None else decode_gateway(data)


def decode_gateway(data: bytes) -> VitalsGateway:
    """From its state value; raises InvalidInput."""
    return decode(VitalsGateway, data, 128)


def anchor_hash(operation: VitalsAnchor) -> Bytes32:
    """What the next anchor names this one by."""
    return Bytes32(tagged_hash(Domain.VITALS, encode(operation)))


def anchor(operation: VitalsAnchor, call: Call, state: StateView) -> Outcome:
    """Fix a minute.

    Refused: E_ROLE for all but a house and its services and devices, or another house's gateway; E_FORMAT for times in
    the wrong order; E_NOT_YET for samples from the future; E_DUP for a number that was used; E_STATE where the anchor
    before is another. A number that was left out is noted, not refused: samples that exist are worth more.
    """
    organisation = _house_of(call, state)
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


def _house_of(call: Call, state: StateView) -> Bytes16:
    organisation = directory.organisation_by_key(call.author, state)
    if organisation is not None and organisation.is_active:
        return organisation.id
    identity = directory.identity_by_key(call.author, state)
    if identity is None or identity.kind not in SPEAKERS or directory.is_stopped(identity, state):
        raise Refused(Code.E_ROLE)
    return identity.organisation


CONTRACTS: Contracts = {
    VitalsAnchor: anchor,
}
