"""The contract for record batches, by which a custodian commits to records that themselves stay off the chain."""

from typing import Annotated

from msgspec import Meta

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.vocabulary import Count, Handle, Labels, Months, Schema
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode_cached, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView


class CompartmentCount(Record, frozen=True):
    """The number of a batch's records that are in one compartment."""

    handle: Handle
    count: Count


class RecordBatch(Record, frozen=True, tag=10):
    """Commit to `n` records of one patient. From now on each is identified by the batch id and its index.

    Sent by the patient's custodian.

    Refused with:
    - E_ROLE: the sender is not both `custodian` and the patient's custodian.
    - E_NOT_FOUND: there is no such patient or authoring organisation.
    - E_FORMAT: the months are in the wrong order, a compartment appears twice, or its count exceeds `n`.
    - E_DUP: the batch id has been used.
    """

    batch_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    author_org: Bytes16
    """The organisation that the records come from."""
    n: Count
    root: Bytes32
    """Merkle root of the records' leaves, which hold their salted commitments (see `commitments`)."""
    compartments: Annotated[tuple[CompartmentCount, ...], Meta(max_length=256)]
    classes: Labels
    """The handles of the resource classes in the batch."""
    labels: Labels
    """The handles of the sensitive labels in the batch."""
    months: Months
    schema: Schema


class BatchRecorded(Record, frozen=True, tag=10):
    """A custodian committed to a batch of `n` records."""

    batch_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    n: U64


class RecordedBatch(Record, frozen=True):
    """The state value of a record batch."""

    terms: RecordBatch
    height: Height
    time_ms: Millis


def record_batch(operation: RecordBatch, call: Call, state: StateView) -> Outcome:
    """Execute `RecordBatch`; see that class for the refusal codes."""
    custodian = directory.require_organisation(call, state)
    patient = directory.identity_of(operation.pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    if not operation.custodian == custodian.id == patient.organisation:
        raise Refused(Code.E_ROLE)
    author = operation.author_org
    if author != custodian.id and directory.organisation_of(author, state) is None:
        raise Refused(Code.E_NOT_FOUND)
    if not _is_consistent(operation):
        raise Refused(Code.E_FORMAT)
    key = state_keys.batch(operation.batch_id)
    if state.get(key) is not None:
        raise Refused(Code.E_DUP)
    return Outcome(
        writes={key: encode(RecordedBatch(operation, call.height, call.time_ms))},
        events=[encode(BatchRecorded(operation.batch_id, operation.pid, custodian.id, operation.n))],
    )


def _is_consistent(batch: RecordBatch) -> bool:
    """Return whether the months are in order, and each compartment appears once with at most `n` records."""
    handles = set()
    for compartment in batch.compartments:
        if compartment.count > batch.n or compartment.handle in handles:
            return False
        handles.add(compartment.handle)
    return batch.months[0] <= batch.months[1]


def batch_of(batch_id: bytes, state: StateView) -> RecordedBatch | None:
    """Return the record batch with this id, or None."""
    data = state.get(state_keys.batch(batch_id))
    return None if data is None else decode_cached(RecordedBatch, data, limits.STATE_VALUE_BYTES_MAX)


CONTRACTS: Contracts = {
    RecordBatch: record_batch,
}
