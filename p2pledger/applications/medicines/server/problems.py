"""Report errors as the EPCIS standard's exceptions, in the format of RFC 7807."""

from typing import Any

import trio
from starlette.requests import Request
from starlette.responses import Response

from p2pledger.primitives.errors import InvalidInput, P2PLedgerError, Refused, Unavailable
from p2pledger.service.database.errors import StoreUnavailable
from p2pledger.service.http.problems import problem_response

BODY_S_MAX = 120


class EpcisProblem(P2PLedgerError):
    """An error that is sent to the client as a problem response."""

    def __init__(self, status: int, kind: str, detail: str) -> None:
        super().__init__(detail)
        self.status = status
        self.body: dict[str, Any] = {
            "type": f"epcisException:{kind}",
            "title": kind,
            "status": status,
            "detail": detail,
        }

    def response(self) -> Response:
        """Return the HTTP response."""
        return problem_response(self.body)


def problem_of(error: Exception) -> EpcisProblem:
    """Convert an error to a problem whose status says who is at fault."""
    match error:
        case EpcisProblem():
            return error
        case Refused():
            return EpcisProblem(400, "ValidationException", f"{error}. {error.code.advice}")
        case InvalidInput():
            return EpcisProblem(400, "ValidationException", str(error))
        case StoreUnavailable():
            return EpcisProblem(503, "ImplementationException", f"{error}. Send the request again later")
        case _:
            return EpcisProblem(503 if isinstance(error, Unavailable) else 500, "ImplementationException", str(error))


def not_found(what: str) -> EpcisProblem:
    """Return the problem for a resource that does not exist."""
    return EpcisProblem(404, "NoSuchNameException", f"there is no such {what}")


async def body_of(request: Request, bytes_max: int, kind: str) -> bytes:
    """Read a request's body. Raises an EpcisProblem of this kind as soon as it is too large or too slow."""
    data = bytearray()
    with trio.move_on_after(BODY_S_MAX):
        async for piece in request.stream():
            data += piece
            if len(data) > bytes_max:
                raise EpcisProblem(413, kind, f"the request body is too large: the limit is {bytes_max} bytes")
        return bytes(data)
    raise EpcisProblem(408, kind, f"the request body arrived too slowly: the limit is {BODY_S_MAX} seconds")
