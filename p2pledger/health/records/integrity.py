"""The contract for integrity alerts, which permanently record that a record in a vault has been altered.

An alert is only its sender's claim: the chain sees no record content and cannot check either hash. It checks only that
the sender could have received the record, and accepts one alert per record and sender.
"""

from itertools import islice

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.identity import directory
from p2pledger.health.records import batches
from p2pledger.health.records.commitments import record_handle
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView


class IntegrityAlert(Record, frozen=True, tag=36):
    """Report that a record's bytes do not match its commitment.

    Sent by the reader of an allowed access to this patient, by the patient, or by an active organisation.

    Refused with E_NOT_FOUND (no such record or access), E_ROLE (any other sender), E_FORMAT (the two hashes are equal)
    or E_DUP (this key has already reported this record).
    """

    batch_id: Bytes16
    index: U64
    access_id: Bytes16 | None
    """The reader's access. None if the patient or an organisation reports."""
    expected: Bytes32
    """The value in the record's leaf: either the hash of the encrypted object or the commitment."""
    found: Bytes32
    """The hash or commitment computed from the bytes that were actually received."""


class IntegrityAlerted(Record, frozen=True, tag=36):
    """Alert: somebody reported receiving a record that does not match its commitment."""

    pid: Bytes16
    custodian: Bytes16
    record: Bytes16
    """The record's handle."""
    author: AccountKey
    """The key that reported the altered record."""
    access_id: Bytes16 | None
    expected: Bytes32
    found: Bytes32


class Alert(Record, frozen=True):
    """The state value of an integrity alert."""

    terms: IntegrityAlert
    custodian: Bytes16
    author: AccountKey
    height: Height
    time_ms: Millis


def alert(operation: IntegrityAlert, call: Call, state: StateView) -> Outcome:
    """Execute `IntegrityAlert`; see that class for the refusal codes."""
    batch = batches.batch_of(operation.batch_id, state)
    if batch is None or operation.index >= batch.terms.n:
        raise Refused(Code.E_NOT_FOUND)
    pid, custodian = batch.terms.pid, batch.terms.custodian
    if not _could_be_given(operation.access_id, pid, call, state):
        raise Refused(Code.E_ROLE)
    if operation.expected == operation.found:
        raise Refused(Code.E_FORMAT)
    key = state_keys.integrity_alert(pid, operation.batch_id, operation.index, call.author)
    if state.get(key) is not None:
        raise Refused(Code.E_DUP)
    event = IntegrityAlerted(
        pid=pid,
        custodian=custodian,
        record=record_handle(operation.batch_id, operation.index),
        author=call.author,
        access_id=operation.access_id,
        expected=operation.expected,
        found=operation.found,
    )
    return Outcome({key: encode(Alert(operation, custodian, call.author, call.height, call.time_ms))}, [encode(event)])


def _could_be_given(access_id: Bytes16 | None, pid: Bytes16, call: Call, state: StateView) -> bool:
    if access_id is not None:
        decided = access_contracts.access_of(access_id, state)
        if decided is None:
            raise Refused(Code.E_NOT_FOUND)
        return decided.decision == Code.OK and decided.author == call.author and decided.request.pid == pid
    patient = directory.identity_of(pid, state)
    if patient is not None and patient.key == call.author:
        return True
    member = directory.organisation_by_key(call.author, state)
    return member is not None and member.is_active


def alerts_of(pid: bytes, state: StateView, most: int = 1_000) -> tuple[bytes, ...]:
    """Return the encoded alerts about a patient's records, sorted by batch and index."""
    return tuple(data for _, data in islice(state.scan(state_keys.integrity_alerts(pid)), most))


def decode_alert(data: bytes) -> Alert:
    """Decode the state value of an alert. Raises InvalidInput."""
    return decode(Alert, data, limits.STATE_VALUE_BYTES_MAX)


CONTRACTS: Contracts = {
    IntegrityAlert: alert,
}
