"""Read a patient's enrolment status, history and consents, including those of merged identities."""

from dataclasses import dataclass

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.enrolment.decisions import PatientConsents
from p2pledger.health.enrolment.policy import decode_policy
from p2pledger.health.enrolment.status import HistoryEntry, PatientStatus, decode_entry, decode_status
from p2pledger.health.identity.directory import Identity
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, ProofError, Rejected


async def patient_status(ledger: LedgerClient, pid: bytes) -> PatientStatus:
    """Return a patient's latest status, without a proof. This is meant for a member asking its own node."""
    return decode_status(await ledger.current(state_keys.patient_status(pid)))


async def patient_consents(ledger: LedgerClient, pid: bytes) -> PatientConsents:
    """Return the input of `decisions.decide` for a patient, without a proof. Members only; any protocol version."""
    status = await patient_status(ledger, pid)
    if not (status.paper or status.merged):
        return PatientConsents(pid, await ledger.consents(pid))
    opens = decode_policy(await ledger.current(state_keys.PAPER_POLICY)).opens
    only_for = None if opens else await _custodian(ledger, pid)
    merged = []
    for merge in status.merged:
        consents = await ledger.consents(merge.pid)
        paper = frozenset((await patient_status(ledger, merge.pid)).paper)
        merged.append((merge.height, PatientConsents(merge.pid, consents, paper, only_for)))
    return PatientConsents(pid, await ledger.consents(pid), frozenset(status.paper), only_for, merged)


async def _custodian(ledger: LedgerClient, pid: bytes) -> bytes:
    data = await ledger.current(state_keys.identity(pid))
    if data is None:
        raise Rejected(Code.E_NOT_FOUND, f"there is no patient {pid.hex()}")
    return decode(Identity, data, limits.STATE_VALUE_BYTES_MAX).organisation


@dataclass(frozen=True, slots=True)
class PatientHistory:
    """A patient's status and complete history, proven at a checkpoint."""

    pid: bytes
    status: PatientStatus
    entries: tuple[HistoryEntry, ...]


async def proven_status(ledger: LedgerClient, pid: bytes) -> PatientStatus:
    """Return a patient's status at the last checkpoint, verified. The patient and members may ask."""
    try:
        return decode_status((await ledger.state(state_keys.patient_status(pid)))[1])
    except Rejected as error:
        # Nodes of earlier releases do not let a patient read this key, and their chains have no statuses.
        if error.code is Code.E_ROLE and (await ledger.proven(state_keys.NEWEST_KEY)).anchor.headers[-1].version < 3:
            return decode_status(None)
        raise


async def patient_history(ledger: LedgerClient, pid: bytes) -> PatientHistory:
    """Return a patient's status and every entry of their history, verified. Raises ProofError if one is withheld."""
    status = await proven_status(ledger, pid)
    entries = []
    for number in range(1, status.history + 1):
        height, data = await ledger.state(state_keys.patient_history(pid, number))
        if data is None:
            raise ProofError(f"entry {number} of the history of {pid.hex()} is missing at checkpoint {height}")
        entries.append(decode_entry(data))
    return PatientHistory(pid, status, tuple(entries))
