"""On-chain evidence of equivocation: two conflicting statements signed by one validator, kept for ever (P14).

This operation belongs to the ledger, so every application's `decode` must accept it. The evidence is self-contained,
and its sender can only repeat what the accused signed. An honest validator, which journals before it signs, therefore
cannot be framed, and it does not matter which node reports the evidence first.
"""

from collections.abc import Iterator

from p2pledger.chain.statement import Statement, StatementKind, contradict, place_of, signing_bytes
from p2pledger.execution import keys, validator_set
from p2pledger.execution.contract import Call, Duty, Outcome
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import verify
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import ChainId, Epoch, Height, NodeId, Signature, ValidatorId, View
from p2pledger.state.view import StateView

EVIDENCE_TAG = 100
"""The type tag of the `ValidatorEvidence` operation. An application's operations use lower tags."""


class ValidatorEvidence(Duty, frozen=True, tag=EVIDENCE_TAG):
    """A report by a validator's node that a validator signed two different statements for one slot.

    It contains only the signed statements without their attachments, so it is always smaller than 320 bytes.
    """

    validator: ValidatorId
    """The validator that equivocated."""
    first: Statement
    first_signature: Signature
    second: Statement
    second_signature: Signature


class EquivocationRecorded(Record, frozen=True, tag=EVIDENCE_TAG):
    """The event for evidence that has been recorded on the chain."""

    validator: ValidatorId
    kind: StatementKind
    epoch: Epoch
    view: View
    height: Height
    """The height that the statements are about, or 0 for statements about a view."""


class RecordedEvidence(Record, frozen=True):
    """The state value for an equivocator. It holds the full evidence, so a state proof also proves the equivocation."""

    height: Height
    """The height of the block that recorded the evidence."""
    node: NodeId
    """The node that reported the evidence."""
    evidence: ValidatorEvidence


def fault_of(evidence: ValidatorEvidence, chain: ChainId, state: StateView) -> Code:
    """Return OK if the evidence proves an equivocation, or else E_NOT_FOUND, E_EVIDENCE or E_SIG."""
    if not validator_set.was_validator_in(evidence.validator, evidence.first.epoch, state):
        return Code.E_NOT_FOUND
    if not contradict(evidence.first, evidence.second):
        return Code.E_EVIDENCE
    said = ((evidence.first, evidence.first_signature), (evidence.second, evidence.second_signature))
    for statement, signature in said:
        if not verify(evidence.validator, signing_bytes(statement, chain, evidence.validator), signature):
            return Code.E_SIG
    return Code.OK


def record(operation: ValidatorEvidence, call: Call, state: StateView) -> Outcome:
    """Store the first evidence against a validator.

    Refuse with E_ROLE if the sender is not a validator's node, E_DUP if there is evidence already, or a code from
    `fault_of`.
    """
    if validator_set.validator_of(call.author, state) is None:
        raise Refused(Code.E_ROLE)
    key = keys.caught(operation.validator)
    if state.get(key) is not None:
        raise Refused(Code.E_DUP)
    fault = fault_of(operation, call.chain, state)
    if fault != Code.OK:
        raise Refused(fault)
    kind, epoch, view, height = place_of(operation.first)
    event = EquivocationRecorded(operation.validator, kind, Epoch(epoch), View(view), Height(height))
    return Outcome({key: encode(RecordedEvidence(call.height, NodeId(call.author), operation))}, [encode(event)])


def caught(validator: ValidatorId, state: StateView) -> RecordedEvidence | None:
    """Return the on-chain evidence that a validator equivocated, or None."""
    data = state.get(keys.caught(validator))
    return None if data is None else decode_caught(data)


def all_caught(state: StateView) -> Iterator[RecordedEvidence]:
    """Yield all on-chain evidence of equivocation, in order of validator."""
    return (decode_caught(data) for _, data in state.scan(keys.CAUGHT))


def decode_caught(data: bytes) -> RecordedEvidence:
    """Decode a `RecordedEvidence` state value. Raise InvalidInput if it is malformed."""
    return decode(RecordedEvidence, data, limits.STATE_VALUE_BYTES_MAX)


__getattr__ = names_of(__name__)
