"""The gateway's errors, each an HTTP status and an OperationOutcome with a fixed text.

The texts are fixed because the library's messages name hashes, nodes and codes, which go to the log instead. Whatever a
caller must not learn about looks as if it did not exist.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, ProofError, Refused, Rejected, Unavailable

FHIR_JSON = "application/fhir+json"
_ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
LATER = {"Warning": '199 - "The ledger cannot decide just now; this access is logged later"'}
"""The header of answers that leave before the chain has decided."""
IssueType: TypeAlias = Literal[
    "invalid", "conflict", "login", "forbidden", "not-found", "not-supported", "too-costly", "throttled", "transient",
    "timeout", "exception", "suppressed",
]  # fmt: skip


@dataclass(frozen=True, slots=True)
class Fault:
    """Why a request has no other answer."""

    status: int
    issue: IssueType
    text: str
    retry_s: int | None = None
    challenge: str | None = None
    """Of the header WWW-Authenticate."""
    element: str | None = None
    """Of the resource that was sent: what is wrong."""
    purpose: str | None = None
    """For which the answer could be another one."""

    @property
    def body(self) -> bytes:
        """The OperationOutcome."""
        details: dict[str, object] = {"text": self.text}
        if self.purpose is not None:
            details["coding"] = [{"system": _ACT_REASON, "code": self.purpose}]
        issue: dict[str, object] = {"severity": "error", "code": self.issue, "details": details}
        if self.element is not None:
            issue["expression"] = [self.element]
        return json.dumps({"resourceType": "OperationOutcome", "issue": [issue]}).encode()

    @property
    def headers(self) -> Mapping[str, str]:
        """Beside those that each answer has."""
        found = {}
        if self.retry_s is not None:
            found["Retry-After"] = str(self.retry_s)
        if self.challenge is not None:
            found["WWW-Authenticate"] = self.challenge
        return found


class Ended(Exception):
    """Ends a request with this answer. `reason` is for the operator's log and is never sent to the caller."""

    def __init__(self, fault: Fault, reason: str = "") -> None:
        super().__init__(f"{fault.status} {fault.issue}")
        self.fault, self.reason = fault, reason


NOT_FOUND = Fault(404, "not-found", "There is no such resource, or you may not see it.")
DENIED = Fault(403, "forbidden", "No consent allows you to see anything of this patient for this purpose.")
NOT_ENROLLED = Fault(
    403, "forbidden", "You are not on this organisation's staff list. Ask its administrator to add you."
)
NO_TOKEN = Fault(401, "login", "Send a bearer token from this organisation's identity provider.", challenge="Bearer")
BAD_TOKEN = Fault(401, "login", "The token is invalid or has expired.", challenge='Bearer error="invalid_token"')
NO_SCOPE = Fault(
    403, "forbidden", "The token's scopes do not cover this.", challenge='Bearer error="insufficient_scope"'
)
NEEDS_PATIENT = Fault(
    400, "invalid", "This search must name one patient: add patient=ID, or for Patient _id or identifier."
)
TOO_MANY = Fault(400, "too-costly", "This search finds too many records. Narrow it by date or type.")
NO_FORMAT = Fault(406, "not-supported", "Only application/fhir+json is supported.")
NO_METHOD = Fault(405, "not-supported", "This is not supported; the CapabilityStatement says what is.")
BUSY = Fault(429, "throttled", "Too many requests at once.", retry_s=1)
TOO_SLOW = Fault(503, "timeout", "The request timed out. Try again, or ask for less.", retry_s=5)
NO_LEDGER = Fault(503, "transient", "The ledger is unavailable. Try again shortly.", retry_s=10)
NO_PROVIDER = Fault(503, "transient", "The identity provider does not answer.", retry_s=10)
NO_UPSTREAM = Fault(502, "transient", "The upstream FHIR server did not return a valid answer.", retry_s=10)
STRANGERS = Fault(502, "exception", "The upstream FHIR server returned another patient's records, so none are shown.")
OURS = Fault(500, "exception", "The gateway has failed; its log says why.")


def fault_of(error: BaseException) -> Fault:
    """The answer to an error of the library."""
    match error:
        case Ended():
            return error.fault
        case BaseExceptionGroup():
            return fault_of(error.exceptions[0])
        case Refused() | Rejected():
            if error.code in (Code.E_BUSY, Code.E_QUOTA):
                return BUSY if error.code is Code.E_BUSY else DENIED
            return NO_LEDGER if error.code in (Code.E_NONCE, Code.E_TX_EXPIRED) else DENIED
        case Unavailable() | ProofError() | PeerFault():
            return NO_LEDGER
        case InvalidInput():
            return Fault(400, "invalid", "The request breaks a rule of FHIR or of this gateway.")
    return OURS
