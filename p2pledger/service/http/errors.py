"""Define errors as an HTTP status and an OperationOutcome with a fixed text.

The texts are fixed because the library's messages name hashes, nodes and codes, which go to the log instead. A resource
that a caller must not learn about gets the same error as a missing one.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

FHIR_JSON = "application/fhir+json"
_ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
IssueType: TypeAlias = Literal[
    "invalid", "conflict", "login", "forbidden", "not-found", "not-supported", "too-costly", "throttled", "transient",
    "timeout", "exception", "suppressed", "multiple-matches",
]  # fmt: skip


@dataclass(frozen=True, slots=True)
class Fault:
    """An error response: its HTTP status, and the contents of its OperationOutcome."""

    status: int
    issue: IssueType
    text: str
    retry_s: int | None = None
    challenge: str | None = None
    """The value of the WWW-Authenticate header."""
    element: str | None = None
    """The path of the invalid element in the resource that the client sent."""
    purpose: str | None = None
    """A purpose of use under which the request might succeed, such as emergency treatment."""

    @property
    def body(self) -> bytes:
        """The OperationOutcome, as JSON."""
        details: dict[str, object] = {"text": self.text}
        if self.purpose is not None:
            details["coding"] = [{"system": _ACT_REASON, "code": self.purpose}]
        issue: dict[str, object] = {"severity": "error", "code": self.issue, "details": details}
        if self.element is not None:
            issue["expression"] = [self.element]
        return json.dumps({"resourceType": "OperationOutcome", "issue": [issue]}).encode()

    @property
    def headers(self) -> Mapping[str, str]:
        """The headers that this error adds to those of every response."""
        found = {}
        if self.retry_s is not None:
            found["Retry-After"] = str(self.retry_s)
        if self.challenge is not None:
            found["WWW-Authenticate"] = self.challenge
        return found


class RequestError(Exception):
    """Ends a request with a fault. `reason` is for the operator's log and is never sent to the caller."""

    def __init__(self, fault: Fault, reason: str = "") -> None:
        super().__init__(f"{fault.status} {fault.issue}")
        self.fault, self.reason = fault, reason


NO_TOKEN = Fault(401, "login", "Send a bearer token from this organisation's identity provider.", challenge="Bearer")
BAD_TOKEN = Fault(401, "login", "The token is invalid or has expired.", challenge='Bearer error="invalid_token"')
TOO_MANY = Fault(400, "too-costly", "This search finds too many records. Narrow it by date or type.")
BUSY = Fault(429, "throttled", "Too many requests at once.", retry_s=1)
NO_PROVIDER = Fault(503, "transient", "The identity provider does not answer.", retry_s=10)
