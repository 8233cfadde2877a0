"""The contracts that merge two identities of one person, and separate them again.

A merge moves nothing: each identity keeps its key, consents, records and access log, which is why it can be undone.
It only makes the objections of each hold for the others (`decisions.py`). Merges are the edges of a graph. Every
identity stores its own edges and the whole group that they connect, so that a decision need not search the graph.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health.enrolment.status import (
    Merge,
    PatientStatus,
    new_entry,
    require_custodian,
    require_patient,
    status_of,
    status_writes,
)
from p2pledger.health.identity import guardian_state
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16
from p2pledger.state.view import StateView


class PatientMerge(Record, frozen=True, tag=67):
    """Declare that two patients of one custodian are the same person. The order of the two does not matter.

    Sent by the custodian. Refused with E_ROLE or E_NOT_FOUND (the sender is not the custodian of two such patients),
    E_FORMAT (the ids are equal), E_DUP (the two are already merged directly) or E_QUOTA (the group would have more than
    16 identities).
    """

    pid: Bytes16
    other: Bytes16


class PatientSeparate(Record, frozen=True, tag=68):
    """Undo a `PatientMerge`.

    Sent by the custodian, or by the key of either patient. Refused with E_ROLE (anybody else), E_NOT_FOUND (the two
    were not merged directly), E_FROZEN (guardians have frozen the sender's key) or E_NOT_OWNER (it would part two
    identities that one patient has claimed, and that patient is not the sender).
    """

    pid: Bytes16
    other: Bytes16


class PatientsMerged(Record, frozen=True, tag=67):
    """A patient was merged with other identities. Each identity whose group has grown gets its own event."""

    pid: Bytes16
    others: tuple[Bytes16, ...]
    """The identities that are new in this patient's group."""


class PatientsSeparated(Record, frozen=True, tag=68):
    """A patient was separated from other identities. Each identity whose group has shrunk gets its own event."""

    pid: Bytes16
    others: tuple[Bytes16, ...]
    """The identities that have left this patient's group."""


_Group = Mapping[bytes, PatientStatus]


def merge(operation: PatientMerge, call: Call, state: StateView) -> Outcome:
    """Execute `PatientMerge`; see that class for the refusal codes."""
    pair = (operation.pid, operation.other)
    for pid in pair:
        require_custodian(pid, call, state)
    if operation.pid == operation.other:
        raise Refused(Code.E_FORMAT)
    group = _group(operation.pid, state) | _group(operation.other, state)
    if operation.other in group[operation.pid].direct:
        raise Refused(Code.E_DUP)
    if len(group) > limits.MERGED_PATIENTS_MAX:
        raise Refused(Code.E_QUOTA)
    for pid, other in (pair, pair[::-1]):
        group[pid] = replace(group[pid], direct=tuple(sorted((*group[pid].direct, other))))
    return _regrouped(group, call, is_by_patient=False)


def separate(operation: PatientSeparate, call: Call, state: StateView) -> Outcome:
    """Execute `PatientSeparate`; see that class for the refusal codes."""
    pair = (operation.pid, operation.other)
    sender = next((pid for pid in pair if require_patient(pid, state).key == call.author), None)
    if sender is None:
        require_custodian(operation.pid, call, state)
    else:
        guardian_state.require_not_frozen(sender, call.time_ms, state)
    group = _group(operation.pid, state)
    if operation.other not in group[operation.pid].direct:
        raise Refused(Code.E_NOT_FOUND)
    for pid, other in (pair, pair[::-1]):
        group[pid] = replace(group[pid], direct=tuple(one for one in group[pid].direct if one != other))
    for pid, status in group.items():
        if status.owner in group and status.owner not in _connected(pid, group) and status.owner != sender:
            raise Refused(Code.E_NOT_OWNER)
    return _regrouped(group, call, is_by_patient=sender is not None)


def _group(pid: bytes, state: StateView) -> dict[bytes, PatientStatus]:
    status = status_of(pid, state)
    return {pid: status} | {one.pid: status_of(one.pid, state) for one in status.merged}


def _connected(pid: bytes, group: _Group) -> list[bytes]:
    """Return the other identities that direct merges connect with this one, sorted."""
    reached = [pid]
    for member in reached:  # The list grows while it is traversed.
        reached += [other for other in group[member].direct if other not in reached]
    return sorted(reached[1:])


def _regrouped(group: _Group, call: Call, *, is_by_patient: bool) -> Outcome:
    """Store each identity's group as it follows from the direct merges, and record every change in its history."""
    writes: dict[bytes, bytes | None] = {}
    events: list[Record] = []
    merged = new_entry("merged", call)
    separated = replace(new_entry("separated", call), is_by_patient=is_by_patient)
    for pid, status in sorted(group.items()):
        before, after = {one.pid: one for one in status.merged}, _connected(pid, group)
        joined = tuple(other for other in after if other not in before)
        left = tuple(other for other in before if other not in after)
        entries = [replace(merged, other=other) for other in joined]
        entries += [replace(separated, other=other) for other in left]
        merges = tuple(before.get(other, Merge(other, call.height)) for other in after)
        writes |= status_writes(pid, replace(status, merged=merges), *entries)
        if joined:
            events.append(PatientsMerged(pid, joined))
        if left:
            events.append(PatientsSeparated(pid, left))
    return Outcome(writes, [encode(event) for event in events])


CONTRACTS: Contracts = {
    PatientMerge: merge,
    PatientSeparate: separate,
}
