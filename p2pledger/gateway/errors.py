"""Define the gateway's own errors.

A resource that a caller must not learn about gets the same error as a missing one.
"""

from p2pledger.primitives.errors import (
    Code,
    InvalidInput,
    PeerFault,
    ProofError,
    Refused,
    Rejected,
    StoreError,
    Unavailable,
)
from p2pledger.records.reader import KeysUnavailable
from p2pledger.records.wire.custodian_wire import CANNOT_LABEL, TOO_FEW_COPIES
from p2pledger.service.database.errors import LockBusy
from p2pledger.service.http.errors import BUSY, Fault, RequestError

NOT_FOUND = Fault(404, "not-found", "There is no such resource, or you may not see it.")
DENIED = Fault(403, "forbidden", "No consent allows you to see anything of this patient for this purpose.")
UNKNOWN_PATIENT = Fault(
    403, "forbidden", "This patient is not enrolled here, or the token is for another. Check the id, or admit her."
)
NO_PATIENT_KEY = Fault(
    403,
    "forbidden",
    "A patient's own token cannot read records in a vault, because only her wallet has her key. Use the patient "
    "portal, or a gateway that runs with the wallet.",
)
NOT_ENROLLED = Fault(
    403, "forbidden", "You are not on this organisation's staff list. Ask its administrator to add you."
)
SUSPENDED = Fault(403, "forbidden", "You are suspended on the ledger. Ask your administrator.")
NO_CREDENTIAL = Fault(403, "forbidden", "The ledger has no valid key and role for you. Ask your administrator.")
OVER_QUOTA = Fault(
    429,
    "throttled",
    "You have used up your quota of refused requests. Wait until the ledger renews it, by default within an hour. You "
    "can still break the glass in an emergency.",
    retry_s=60,
)
NO_SCOPE = Fault(
    403, "forbidden", "The token's scopes do not cover this.", challenge='Bearer error="insufficient_scope"'
)
NEEDS_PATIENT = Fault(
    400,
    "invalid",
    "This search must name one patient: add patient=ID, or for Patient _id or identifier. Vaults and other members "
    "cannot be searched across patients, and the glass is broken for one patient at a time.",
)
NO_FORMAT = Fault(406, "not-supported", "Only application/fhir+json and application/fhir+xml are supported.")
NO_METHOD = Fault(405, "not-supported", "This is not supported; the CapabilityStatement says what is.")
TOO_SLOW = Fault(503, "timeout", "The request timed out. Try again, or ask for less.", retry_s=5)
NO_LEDGER = Fault(503, "transient", "The ledger is unavailable. Try again shortly.", retry_s=10)
NO_SERVICE = Fault(
    503, "transient", "The vault service, its database or the ledger is unavailable. Try again shortly.", retry_s=10
)
"""The vault service reports all of these with one code, so only the logs say which it is."""
DAMAGED_RECORD = Fault(503, "transient", "A stored record that this request needs is lost or damaged.", retry_s=10)
LOST_DUPLICATE = Fault(
    503,
    "transient",
    "A restore has lost the id of a chart that is merged with this patient's, and this record may be there already. "
    "Send it again when your administrator has accounted for the patients in 'p2pledger patient missing'.",
    retry_s=60,
)
LOST_PATIENT = Fault(
    503,
    "transient",
    "No chart opens under this id or number, but a restore has lost the ids of some patients, so hers may exist and "
    "not be found yet. Ask the patient, and have your administrator go through 'p2pledger patient missing'.",
    retry_s=60,
)
_NO_REPLICA = Fault(
    503, "transient", "Too few of the vault's replicas can store this, as vault.copies demands. Try again.", retry_s=10
)
_NO_LABELS = Fault(
    503,
    "transient",
    "The vault cannot label records, because its label tables or its labelling program have a fault. Send this again "
    "when the operator has corrected it; 'p2pledger doctor' names it.",
    retry_s=60,
)
VAULT_FAULT = Fault(
    503,
    "transient",
    "The vault could not store this, through no fault of the request. Send it again later, and tell the operator, "
    "whose log has the reason.",
    retry_s=60,
)
NO_STORE = Fault(
    503,
    "transient",
    "This request needs the gateway's database or file store, which is down. Try again shortly; searches still work.",
    retry_s=10,
)
_LOCKED = Fault(503, "transient", "Another request with the same condition is in progress. Try again.", retry_s=5)
NO_UPSTREAM = Fault(502, "transient", "The upstream FHIR server did not return a valid answer.", retry_s=10)
WRONG_PATIENT = Fault(
    502, "exception", "The upstream FHIR server returned another patient's records, so none are shown."
)
INTERNAL_ERROR = Fault(500, "exception", "The gateway has failed; its log says why.")
_OUTAGES = {TOO_FEW_COPIES: _NO_REPLICA, CANNOT_LABEL: _NO_LABELS}


def fault_of(error: BaseException) -> Fault:
    """Map an exception to the error response that the caller gets."""
    match error:
        case RequestError():
            return error.fault
        case BaseExceptionGroup():
            return fault_of(error.exceptions[0])
        case Refused() | Rejected():
            if error.code is Code.E_INTERNAL:  # A service that has failed has not said that the patient refuses.
                return NO_SERVICE
            if error.code is Code.E_COMMIT_MISMATCH:
                return DAMAGED_RECORD
            if error.code in (Code.E_BUSY, Code.E_QUOTA):
                return BUSY if error.code is Code.E_BUSY else DENIED
            return NO_LEDGER if error.code in (Code.E_NONCE, Code.E_TX_EXPIRED, Code.E_STALE) else DENIED
        case StoreError() | LockBusy():
            return _LOCKED if isinstance(error, LockBusy) else NO_STORE
        case ProofError() | KeysUnavailable():
            return NO_LEDGER
        case Unavailable() | PeerFault():
            return next((fault for words, fault in _OUTAGES.items() if words in str(error)), NO_SERVICE)
        case InvalidInput():
            return Fault(400, "invalid", "The request breaks a rule of FHIR or of this gateway.")
    return INTERNAL_ERROR
