"""Refuse the ways of reading that the gateway does not have, each with its reason and what to send instead."""

from p2pledger.service.http.errors import Fault, RequestError


def _refusal(text: str) -> Fault:
    return Fault(400, "not-supported", text)


NO_TYPE_HISTORY = _refusal(
    "Only a single record has a history here, because the patients and labels of deleted records are unknown. To find "
    "changed records, search by _lastUpdated."
)
NO_COMPARTMENT = _refusal(
    "Compartment searches are not supported, because a compartment reaches into other patients' charts. Write "
    "Patient/ID/Observation as Observation?patient=ID."
)
NO_SYSTEM_SEARCH = _refusal("A search must have one type. Send a batch of searches, or use Patient/ID/$everything.")
_NO_OPERATION = _refusal("This operation is not supported here. GET metadata lists those that are.")
_UNCHECKED_LABELS = _refusal("Labels and tags are changed by an update or a PATCH here, which the gateway can check.")
_OPERATIONS = {
    "everything": _refusal("$everything needs the id of one Patient or Encounter. For many patients, use $export."),
    "match": _refusal("$match is not supported, because its scores depend on hidden patients. Search Patient instead."),
    "validate": _refusal("$validate is not supported, because the server's messages can reveal hidden records."),
    "meta-add": _UNCHECKED_LABELS,
    "meta-delete": _UNCHECKED_LABELS,
}


def no_operation(name: str) -> RequestError:
    """Return the error for an operation that is not supported. `name` has no dollar sign."""
    return RequestError(_OPERATIONS.get(name, _NO_OPERATION))


def require_type(segment: str) -> None:
    """Raise RequestError if a path starts with a system-level operation, `_history` or `_search` instead of a type."""
    if segment.startswith("$"):
        raise no_operation(segment[1:])
    if segment in ("_history", "_search"):
        raise RequestError(NO_TYPE_HISTORY if segment == "_history" else NO_SYSTEM_SEARCH)
