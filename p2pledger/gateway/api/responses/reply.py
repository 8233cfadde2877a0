"""Define the response type that routes return, and build the responses that contain no records."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.operation_outcomes import issues_of
from p2pledger.service.http.errors import FHIR_JSON, Fault

_LATER = {"Warning": '199 - "The ledger cannot decide just now; this access is logged later"'}
UNKNOWN_LABEL = (
    "The record is stored, but the gateway does not understand its security label. Until the hospital has classified "
    "that label, the record counts as restricted, and readers with a permission for normal records do not see it."
)
UNKNOWN_LABEL_WARNING = f'199 - "{UNKNOWN_LABEL}"'
FURTHER_NOTE = (
    "This answer lacks an emergency note that the patient has left under a merged identity. The staff console shows "
    "all of her notes."
)
RESTORED_NOTE = (
    "This emergency note was restored from a backup, so the patient may have written a newer one that is lost. Ask "
    "her if you can."
)
UNCHECKED_NOTES = (
    "The gateway could not check whether the patient has left an emergency note under a merged identity. Try again."
)
NOTE_WARNINGS = RESTORED_NOTE, FURTHER_NOTE, UNCHECKED_NOTES
NOTICE_HEADER = "Sensitive-Records"
SENSITIVE_NOTICE = {
    "system": "urn:p2pledger:gateway",
    "code": "sensitive-left-out",
    "display": "Sensitive records that your permission does not cover are left out, if there are any",
}
"""A Bundle's tag for this notice. An OperationOutcome would add an entry that many clients mistake for a result."""


@dataclass(frozen=True, slots=True)
class HttpReply:
    """A response. Only the modules of this package build one."""

    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)
    media_type: str = FHIR_JSON
    status: int = 200
    stream: Iterable[bytes] | None = None
    """A large body, in place of `body`. The headers then have its type and length."""


def empty(status: int, headers: Mapping[str, str] | None = None) -> HttpReply:
    """Return a response without a body."""
    return HttpReply(b"", headers or {}, status=status)


def refusal_reply(fault: Fault) -> HttpReply:
    """Return an error as an OperationOutcome."""
    return HttpReply(fault.body, fault.headers, status=fault.status)


def with_unknown_label(outcome: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Return the OperationOutcome of a write, with the warning that its security label is not understood."""
    issues = [*issues_of([UNKNOWN_LABEL], "code-invalid"), *(outcome["issue"] if outcome else ())]
    return {"resourceType": "OperationOutcome", "issue": issues}


def with_note_warning(reply: HttpReply, text: str) -> HttpReply:
    """Add a warning about the patient's emergency notes. It is a header, because a note is sent as she wrote it."""
    warnings = filter(None, (reply.headers.get("Warning"), f'199 - "{text}"'))
    return replace(reply, headers={**reply.headers, "Warning": ", ".join(warnings)})


def headers_of(released: Released) -> dict[str, str]:
    """Return the headers that every response with these records has."""
    notice = {NOTICE_HEADER: "left-out-if-any"} if released.may_lack_sensitive else {}
    return notice | _LATER if released.is_journalled else notice


def tags_of(released: Released) -> list[Mapping[str, str]]:
    """Return the tags that every Bundle with these records has."""
    return [SENSITIVE_NOTICE] if released.may_lack_sensitive else []
