"""Consents and objections that a patient gave on paper, and that the hospital records for them.

They are stored like any other consent, and the patient's status lists them as the hospital's. `decisions.py` limits
what they can open.
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import proxies, record_versions
from p2pledger.health.consent.contracts import Consent, ConsentGrant, ConsentRevoke
from p2pledger.health.enrolment.status import (
    HistoryEntry,
    PatientStatus,
    is_duplicate_of,
    new_entry,
    require_clerk,
    require_custodian,
    status_of,
    status_writes,
)
from p2pledger.health.vocabulary import RevokeReason
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16, Bytes32
from p2pledger.state.view import StateView


class PaperConsent(Record, frozen=True, tag=63):
    """Record a consent or an objection that the patient gave on paper.

    Sent by the custodian and cosigned by the clerk.

    Refused like `ConsentGrant` if the terms are invalid, and with:
    - E_ROLE, E_NOT_FOUND: the sender is not the custodian of such a patient.
    - E_NOT_OWNER: the patient has a key, under this identity or a merged one, and so decides for themselves.
    - E_UNKNOWN_ACTOR, E_SUSPENDED, E_CREDENTIAL, E_COSIGNERS: the clerk is not on the custodian's staff, is suspended,
      has no valid credential or has not signed.
    - E_CONSENT_INCOMPLETE: `document` is all zeros.
    - E_BTG_FORBIDDEN: the terms restrict breaking the glass, which only the patient's own key can do.
    - E_DECEASED: the patient has died.
    - E_QUOTA: the hospital would use more than half of the patient's room for consents.
    """

    terms: ConsentGrant
    """The consent. If its base is "deny", it is an objection. Its capacity says who signed the form."""
    clerk: Bytes16
    """The did of the staff member who saw the form."""
    document: Bytes32
    """The SHA-256 of the scanned form, which the hospital keeps."""


class PaperWithdraw(Record, frozen=True, tag=64):
    """Record that the patient withdrew a paper consent or objection, or that it was recorded in error.

    Sent by the custodian and cosigned by the clerk. Refused like `PaperConsent`, and with E_NOT_FOUND (no such
    consent), E_NOT_OWNER (the hospital did not record it) or E_STATE (already withdrawn).
    """

    consent_id: Bytes16
    reason: RevokeReason
    clerk: Bytes16
    document: Bytes32
    """The SHA-256 of the scanned withdrawal, or of the note that explains the error."""


class PaperRecorded(Record, frozen=True, tag=63):
    """The consent of the preceding `ConsentGranted` or `ConsentRevoked` event was recorded by the hospital."""

    consent_id: Bytes16
    pid: Bytes16
    clerk: Bytes16
    document: Bytes32


def entry_for(terms: ConsentGrant, call: Call) -> HistoryEntry:
    """Return the history entry for a consent or objection that the hospital recorded."""
    entry = new_entry("objection" if terms.base == "deny" else "paper-consent", call)
    return replace(entry, consent_id=terms.consent_id)


def record(operation: PaperConsent, call: Call, state: StateView) -> Outcome:
    """Execute `PaperConsent`; see that class for the refusal codes."""
    terms = record_versions.by_first(operation.terms, state)
    status = _require_form(terms.pid, operation, call, state)
    if proxies.is_deceased(terms.pid, state):
        raise Refused(Code.E_DECEASED)
    if terms.btg != "policy":
        raise Refused(Code.E_BTG_FORBIDDEN)
    if not _leaves_room(terms, call, state):
        raise Refused(Code.E_QUOTA)
    stored = consent_contracts.store(terms, call, state)
    entry = replace(entry_for(terms, call), clerk=operation.clerk, document=operation.document)
    writes = status_writes(terms.pid, replace(status, paper=(*status.paper, terms.consent_id)), entry)
    event = PaperRecorded(terms.consent_id, terms.pid, operation.clerk, operation.document)
    return Outcome({**stored.writes, **writes}, [*stored.events, encode(event)])


def _leaves_room(terms: ConsentGrant, call: Call, state: StateView) -> bool:
    """Return whether half of the room for consents stays free, so that the patient can still decide after a claim."""
    totals = consent_contracts.consent_totals_of(terms.pid, state)
    count, size = totals.count + 1, totals.size + len(encode(Consent(terms, call.height)))
    return 2 * count <= limits.CONSENTS_PER_PATIENT_MAX and 2 * size <= limits.CONSENT_BYTES_PER_PATIENT_MAX


def withdraw(operation: PaperWithdraw, call: Call, state: StateView) -> Outcome:
    """Execute `PaperWithdraw`; see that class for the refusal codes."""
    consent_id = operation.consent_id
    pid = state.get(state_keys.consent_pid(consent_id))
    if pid is None:
        raise Refused(Code.E_NOT_FOUND)
    status = _require_form(pid, operation, call, state)
    if consent_id not in status.paper:
        raise Refused(Code.E_NOT_OWNER)
    ended = consent_contracts.end(pid, ConsentRevoke(consent_id, operation.reason), call, state)
    entry = new_entry("paper-withdrawn", call)
    entry = replace(entry, clerk=operation.clerk, document=operation.document, consent_id=consent_id)
    event = PaperRecorded(consent_id, pid, operation.clerk, operation.document)
    return Outcome({**ended.writes, **status_writes(pid, status, entry)}, [*ended.events, encode(event)])


def _require_form(pid: bytes, form: PaperConsent | PaperWithdraw, call: Call, state: StateView) -> PatientStatus:
    """Check that the custodian may still record forms for this patient, and that a clerk vouches for this one."""
    patient, status = require_custodian(pid, call, state), status_of(pid, state)
    group = (status, *(status_of(merge.pid, state) for merge in status.merged))
    if not all(member.is_unclaimed for member in group):
        raise Refused(Code.E_NOT_OWNER)
    require_clerk(form.clerk, patient.organisation, call, state)
    if form.document == bytes(32):
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    return status


def revoke(operation: ConsentRevoke, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentRevoke`, with which a patient may also end a paper consent of an unclaimed duplicate.

    They may not end the duplicate's objections: if the merge was a mistake, those are somebody else's.
    """
    pid = state.get(state_keys.consent_pid(operation.consent_id))
    if pid is not None and operation.consent_id in status_of(pid, state).paper:
        consent = consent_contracts.load(pid, operation.consent_id, state)
        assert consent is not None, "the consent index refers to a missing consent"
        only_permits = consent.terms.base == "permit" and not consent.terms.exceptions
        if only_permits and operation.reason != "error" and is_duplicate_of(pid, call.author, state):
            return consent_contracts.end(pid, operation, call, state)
    return consent_contracts.revoke(operation, call, state)


CONTRACTS: Contracts = {
    PaperConsent: record,
    PaperWithdraw: withdraw,
    ConsentRevoke: revoke,
}
