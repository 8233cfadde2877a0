"""Report errors as problem details (RFC 9457). Programs decide by `code`, and `detail` is for people."""

from collections.abc import Mapping

from starlette.responses import Response

from p2pledger.client.contracts import ContractUpgraded
from p2pledger.moved import names_of
from p2pledger.primitives.errors import (
    Code,
    ConfigError,
    Declined,
    InvalidInput,
    P2PLedgerError,
    Refused,
    Rejected,
    StoreError,
    Unavailable,
)
from p2pledger.sdk.events import NoFreeStream
from p2pledger.sdk.results import CallIdReused, OutcomeUnknown
from p2pledger.service.http.problems import problem_response

PROBLEMS = {
    "invalid-request": (400, "A parameter, a header or the body is wrong."),
    "unauthenticated": (401, "The token is missing, unknown or revoked."),
    "forbidden": (403, "The token does not allow this."),
    "key-not-allowed": (403, "The chain does not allow the API's own key to do this."),
    "not-found": (404, "There is no such route, contract, action, table, index or call."),
    "no-such-row": (404, "It is proven that the table has no row with this key."),
    "method-not-allowed": (405, "The route does not have this method."),
    "too-slow": (408, "The body did not arrive in time."),
    "declined": (409, "The contract refused the call, and nothing changed."),
    "contract-changed": (409, "The contract was upgraded or retired, and the call changed nothing."),
    "refused": (409, "The chain refused the call, and nothing changed."),
    "events-archived": (410, "The nodes no longer have the blocks at this cursor."),
    "too-large": (413, "The body is too large."),
    "not-json": (415, "The body must have the type application/json."),
    "key-reused": (422, "The idempotency key belongs to a different call."),
    "too-many": (429, "There are too many requests or subscriptions, or the key has had too many refusals."),
    "internal-error": (500, "The API has a bug."),
    "bad-node": (502, "The nodes gave an answer that is wrong or cannot be verified."),
    "unavailable": (503, "The nodes or the API's files are unavailable. This request has sent no call."),
    "outcome-unknown": (504, "The call may have executed. Repeat it with its idempotency key, or look it up."),
}
"""The status and meaning of each code."""
_FILES_UNUSABLE = "the API cannot use its files; its log has the reason"
_REJECTIONS = {
    **dict.fromkeys((Code.E_ROLE, Code.E_UNKNOWN_SENDER, Code.E_SUSPENDED), "key-not-allowed"),
    Code.E_FORMAT: "invalid-request",
    Code.E_NOT_FOUND: "events-archived",
    Code.E_QUOTA: "too-many",
}


class Problem(P2PLedgerError):
    """An error that is sent to the client. `members` are further members of its JSON object."""

    def __init__(self, code: str, detail: str = "", **members: str) -> None:
        self.status, self.title = PROBLEMS[code]
        super().__init__(detail or self.title)
        self.code, self.members = code, members

    @property
    def body(self) -> dict[str, object]:
        return {"status": self.status, "code": self.code, "title": self.title, "detail": str(self), **self.members}

    def response(self, headers: Mapping[str, str] | None = None) -> Response:
        """Return the HTTP response."""
        retry = {"Retry-After": "1"} if self.status in (429, 503, 504) else {}
        return problem_response(self.body, {**retry, **(headers or {})})


def problem_of(error: P2PLedgerError, **members: str) -> Problem:
    """Convert an error to a problem whose status says who is at fault."""
    if error.call_id is not None:
        members["call"] = error.call_id.rpartition("/")[2]  # The journal's id is APPLICATION/KEY.
    match error:
        case Problem():
            return error
        case Declined():
            return Problem("declined", str(error), **members)
        case ContractUpgraded():
            return Problem("contract-changed", str(error), **members)
        case Refused():
            return Problem("refused", f"{error.code.name}: {error.code.advice}", **members)
        case OutcomeUnknown():
            rejection = {} if error.rejection is None else {"rejection": error.rejection.name}
            detail = _FILES_UNUSABLE if isinstance(error.__cause__, StoreError | ConfigError) else error.reason
            return Problem("outcome-unknown", detail, **members, **rejection)
        case CallIdReused():
            return Problem("key-reused", str(error), **members)
        case Rejected():
            return Problem(_REJECTIONS.get(error.code, "bad-node"), str(error), **members)
        case InvalidInput():
            return Problem("invalid-request", str(error), **members)
        case NoFreeStream():
            return Problem("too-many", str(error), **members)
        case Unavailable():
            return Problem("unavailable", str(error), **members)
        case StoreError() | ConfigError():
            return Problem("unavailable", _FILES_UNUSABLE, **members)
        case _:
            return Problem("bad-node", str(error), **members)


__getattr__ = names_of(__name__)
