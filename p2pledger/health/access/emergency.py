"""Log emergency capsules that were opened offline, while the chain had no quorum.

During an outage nobody can ask the chain, and withholding an allergy would do more harm than disclosing it. The opening
therefore needs no approval, but it must be reported ("anchored") afterwards. It is then treated like any other
emergency access: it adds a line to the patient's log, raises an alert, needs a review, and counts towards the
organisation's rate.

An organisation's entries are numbered and hash-chained, so none can be omitted or changed once a later one is on the
ledger. If the last entries are never reported, only an inspection of the organisation's own journal of openings will
show it (docs/threats.md).
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.access import break_glass, log
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.access.contracts import Access, AccessDecided
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.identity import directory
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, tagged_hash, verify
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, ChainId, Millis, Signature
from p2pledger.state.view import StateView


class OfflineOpening(Record, frozen=True):
    """A journal entry saying that an emergency summary was opened while the chain was unavailable.

    The entry is written before any data is shown. An organisation's entries form a hash chain.
    """

    organisation: Bytes16
    number: U64
    """The entry's position in the organisation's journal of emergency openings, counted from 1 without gaps."""
    previous: Bytes32
    """Hash of the previous entry; zeros for the first."""
    access_id: Bytes16
    pid: Bytes16
    capsule: Bytes32
    """The hash of the encrypted emergency summary that was opened."""
    opened_ms: Millis
    """When the emergency note was opened, by the organisation's own clock."""
    reader: AccountKey
    """The key of the person who opened the emergency summary."""
    reason_commit: Bytes32
    """Commitment to the written reason."""

    @property
    def hash(self) -> Bytes32:
        """The hash that the next entry carries in `previous`."""
        return tagged_hash(Domain.OFFLINE_OPENING, encode(self))


class EmergencyAnchor(Record, frozen=True, tag=37):
    """Add an offline opening to the patient's access log.

    Sent by the reader's organisation, in the order in which the openings happened.

    Refused with:
    - E_ROLE: the sender is not the organisation named in the opening.
    - E_NOT_FOUND: there is no such patient.
    - E_DUP: the access id has been used, for example because the opening is already anchored.
    - E_STATE: this is not the next entry in the organisation's chain.
    - E_CONSENT_INCOMPLETE: `reason_commit` is all zeros.
    - E_FORMAT: the opening is dated in the future.
    - E_POP: the signature is not the reader's.
    - E_UNKNOWN_ACTOR: the reader's key never belonged to a staff member of the organisation.
    """

    opening: OfflineOpening
    signature: Signature
    """The reader's signature over the entry; see `sign_opening`."""


class EmergencyAnchored(Record, frozen=True, tag=37):
    """An emergency note that was opened offline has now been recorded on the ledger."""

    access_id: Bytes16
    pid: Bytes16
    organisation: Bytes16
    number: U64
    """The entry's position in the organisation's journal of emergency openings."""
    sequence: U64
    """The number of the new entry in the patient's access log."""
    opened_ms: Millis
    """When the emergency note was opened, by the organisation's own clock."""
    is_late: bool
    """Whether the opening reached the chain more than a day after it happened."""


def opening_bytes(chain: ChainId, opening: OfflineOpening) -> bytes:
    """Return the bytes that a reader signs before an emergency summary is opened offline."""
    return signed_bytes(Domain.OFFLINE_OPENING, chain, encode(opening))


def sign_opening(reader: SigningKey, chain: ChainId, opening: OfflineOpening) -> Signature:
    """Sign the journal entry for opening an emergency summary offline, with the reader's key."""
    return reader.sign(opening_bytes(chain, opening))


ANCHOR_WITHIN_MS = 24 * 3600 * 1000
"""The time (one day) within which an organisation must report an offline emergency opening to the chain.

The chain marks a later report as late.
"""
CLOCK_AHEAD_MS_MAX = 10 * 60 * 1000
"""How far an organisation's clock may be ahead of block time."""
_ZERO = bytes(32)


class OfflineHead(Record, frozen=True):
    """The count and the last hash of the offline emergency openings that an organisation has reported."""

    count: U64
    hash: Bytes32


EMPTY = OfflineHead(0, Bytes32(bytes(32)))


def offline_head(organisation: bytes, state: StateView) -> OfflineHead:
    """Return how many offline emergency openings an organisation has reported, and the hash of the last one."""
    data = state.get(state_keys.offline_head(organisation))
    return EMPTY if data is None else decode_offline_head(data)


def decode_offline_head(data: bytes) -> OfflineHead:
    """Decode the state value under `state_keys.offline_head`. Raises InvalidInput."""
    return decode(OfflineHead, data, 64)


def anchor(operation: EmergencyAnchor, call: Call, state: StateView) -> Outcome:
    """Execute `EmergencyAnchor`; see that class for the refusal codes."""
    return anchor_after(state_keys.offline_head(operation.opening.organisation), EMPTY, operation, call, state)


def anchor_after(key: bytes, empty: OfflineHead, operation: EmergencyAnchor, call: Call, state: StateView) -> Outcome:
    """Log an opening as the next of the sequence whose head is under `key`, or is `empty` before its first entry."""
    opening = operation.opening
    organisation = directory.require_organisation(call, state)
    if organisation.id != opening.organisation:
        raise Refused(Code.E_ROLE)
    patient = directory.identity_of(opening.pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    if access_contracts.is_id_taken(opening.access_id, state):
        raise Refused(Code.E_DUP)
    before = empty if (head := state.get(key)) is None else decode_offline_head(head)
    if (opening.number, opening.previous) != (before.count + 1, before.hash):
        raise Refused(Code.E_STATE)
    if opening.reason_commit == _ZERO:
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if opening.opened_ms > call.time_ms + CLOCK_AHEAD_MS_MAX:
        raise Refused(Code.E_FORMAT)
    if not verify(opening.reader, opening_bytes(call.chain, opening), operation.signature):
        raise Refused(Code.E_POP)
    return _log_opening(opening, _reader_of(opening, state), key, call, state)


def _reader_of(opening: OfflineOpening, state: StateView) -> Bytes16:
    """Return the did that owns or owned the reader's key. Whether its credential was valid is left to the review."""
    owner = directory.key_owner(opening.reader, state)
    identity = None if owner is None else directory.identity_of(owner.id, state)
    if identity is None or identity.kind == "patient" or identity.organisation != opening.organisation:
        raise Refused(Code.E_UNKNOWN_ACTOR)
    return identity.did


def _log_opening(opening: OfflineOpening, did: Bytes16, key: bytes, call: Call, state: StateView) -> Outcome:
    before = log.head(opening.pid, state)
    line = log.LogLine(
        pid=opening.pid,
        sequence=before.count + 1,
        previous=before.hash,
        height=call.height,
        time_ms=call.time_ms,
        transaction=call.transaction,
        access_id=opening.access_id,
        reader=opening.reader,
        actor=did,
        organisation=opening.organisation,
        purpose="BTG",
        decision=int(Code.OK),
        basis="btg",
        consent_id=None,
        compartments=(),
        labels=(),
        n_records=1,
        scope_commit=opening.capsule,
        reason_commit=opening.reason_commit,
    )
    request = _as_request(opening)
    # Store the access with a code other than OK: its id is used up, but no shares may be released for it.
    kept = Access(request, opening.reader, call.height, int(Code.E_OFFLINE_UNANCHORED), "btg", None, (call.author,))
    signers = replace(call, cosigners=(*call.cosigners, opening.reader))
    use = break_glass.allowed(break_glass.AllowedAccess(request, did, line.sequence), signers, state)
    anchored = EmergencyAnchored(
        opening.access_id,
        opening.pid,
        opening.organisation,
        opening.number,
        line.sequence,
        opening.opened_ms,
        call.time_ms - opening.opened_ms > ANCHOR_WITHIN_MS,
    )
    added, line_hash = log.append(line, before)
    decided = AccessDecided(opening.access_id, opening.pid, int(Code.OK), "btg", None, "BTG", line.sequence, line_hash)
    return Outcome(
        writes={
            **added,
            state_keys.access(opening.access_id): encode(kept),
            key: encode(OfflineHead(opening.number, opening.hash)),
            **use.writes,
        },
        events=[encode(decided), encode(anchored), *use.events],
    )


def _as_request(opening: OfflineOpening) -> AccessRequest:
    """Express the opening as an emergency access request, so that `break_glass` can count it and track its review."""
    return AccessRequest(
        access_id=opening.access_id,
        organisation=opening.organisation,
        pid=opening.pid,
        basis=None,
        purpose="BTG",
        actor_opening=None,
        scope_commit=opening.capsule,
        n_records=1,
        compartments=(Bytes16(bytes(16)),),
        labels=(),
        months=None,
        reader_eph_x25519=Bytes32(bytes(32)),
        pop=bytes(64),
        not_after_ms=opening.opened_ms,
        reason_commit=opening.reason_commit,
    )


CONTRACTS: Contracts = {
    EmergencyAnchor: anchor,
}
