"""The contract by which validators report released key shares, so that patients can see what was actually opened.

A validator can hide its own releases, but not those of the other t − 1 validators that a reader needs. Each report
becomes a provable line in the patient's release log (`release_log`). Reports are batched and sent afterwards, so a
release never waits for one. `unreported` lists what a node has yet to report; in an audit of the node's stored entries,
that list must eventually be empty (invariant I-9).
"""

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta

from p2pledger.execution import validator_set
from p2pledger.execution.contract import Call, Contracts, Duty, Outcome
from p2pledger.health import state_keys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.access import log
from p2pledger.health.key_release import recovery_release, release_log
from p2pledger.health.vocabulary import Count
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height
from p2pledger.state.view import StateView


class Released(Record, frozen=True):
    """The total number of records for which a validator has released its share under one access."""

    access_id: Bytes16
    records: Count


class ReleaseReceipt(Duty, frozen=True, tag=45):
    """Report the accesses for which this validator has released shares since its last report.

    Sent by a validator's node. The report is accepted or refused as a whole.

    Refused with:
    - E_ROLE: the sender is not a validator's node.
    - E_NOT_FOUND: there is no such access or final recovery.
    - E_STATE: the access was denied.
    - E_FORMAT: an access appears twice, or the count exceeds its number of records.
    - E_DUP: a count is no higher than the one reported before.
    """

    releases: Annotated[tuple[Released, ...], Meta(min_length=1, max_length=limits.RELEASES_REPORTED_MAX)]
    """The number of records for which key shares were released, with at most one entry per access."""


class SharesReleased(Record, frozen=True, tag=45):
    """A validator reported that it has released its shares for a total of `records` records of an access."""

    access_id: Bytes16
    pid: Bytes16
    validator: Bytes32
    records: U64


class ReportedReleases(Record, frozen=True):
    """The state value of the key releases that one validator has reported for one access."""

    records: Count
    height: Height
    """The height of the validator's latest report for this access."""


def report(operation: ReleaseReceipt, call: Call, state: StateView) -> Outcome:
    """Execute `ReleaseReceipt`; see that class for the refusal codes."""
    validator = validator_set.validator_of(call.author, state)
    if validator is None:
        raise Refused(Code.E_ROLE)
    writes: dict[bytes, bytes | None] = {}
    heads: dict[Bytes16, log.LogHead] = {}
    events = []
    for released in operation.releases:
        key = state_keys.released(released.access_id, validator)
        pid = _pid(released, state)
        before = state.get(key)
        if key in writes:
            raise Refused(Code.E_FORMAT)
        if before is not None and decode_reported(before).records >= released.records:
            raise Refused(Code.E_DUP)
        writes[key] = encode(ReportedReleases(released.records, call.height))
        head = heads[pid] if pid in heads else log.head(pid, state)
        line = release_log.ReleaseLine(
            pid=pid,
            sequence=head.releases + 1,
            previous=head.releases_hash,
            height=call.height,
            time_ms=call.time_ms,
            access_id=released.access_id,
            validator=validator,
            records=released.records,
        )
        added, heads[pid] = release_log.append(line, head)
        writes |= added
        events.append(encode(SharesReleased(released.access_id, pid, validator, released.records)))
    return Outcome(writes, events)


def _pid(released: Released, state: StateView) -> Bytes16:
    decided = access_contracts.access_of(released.access_id, state)
    if decided is None:
        return _recovered(released, state)
    if decided.decision != Code.OK:
        raise Refused(Code.E_STATE)
    if released.records > decided.request.n_records:
        raise Refused(Code.E_FORMAT)
    return decided.request.pid


def _recovered(released: Released, state: StateView) -> Bytes16:
    """Return the patient of a reported recovery. A recovery has only one capsule."""
    pid = recovery_release.subject_of(released.access_id, state)
    if pid is None:
        raise Refused(Code.E_NOT_FOUND)
    if released.records > 1:
        raise Refused(Code.E_FORMAT)
    return pid


def reports_of(access_id: bytes, state: StateView) -> dict[bytes, ReportedReleases]:
    """Return the key release reports for an access, by validator."""
    prefix = state_keys.releases(access_id)
    return {key[len(prefix) :]: decode_reported(data) for key, data in state.scan(prefix)}


def unreported(written: Mapping[bytes, int], validator: bytes, state: StateView) -> tuple[Released, ...]:
    """Return the key releases that a validator has not yet reported on the chain, sorted by access id.

    `written` maps each access id to the number of records for which the validator has stored release entries.
    """
    owed = []
    for access_id, records in sorted(written.items()):
        data = state.get(state_keys.released(access_id, validator))
        if data is None or decode_reported(data).records < records:
            owed.append(Released(access_id, records))
    return tuple(owed)


def decode_reported(data: bytes) -> ReportedReleases:
    """Decode the state value under `state_keys.released`."""
    return decode(ReportedReleases, data, 32)


CONTRACTS: Contracts = {
    ReleaseReceipt: report,
}
