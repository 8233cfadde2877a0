"""Send an error as a problem document (RFC 9457). Each server defines the members of its own documents."""

from collections.abc import Mapping
from typing import Any

from starlette.responses import JSONResponse, Response

PROBLEM_TYPE = "application/problem+json"


def problem_response(document: Mapping[str, Any], headers: Mapping[str, str] | None = None) -> Response:
    """Return the response for a problem document, with the `status` that the document states."""
    challenge = {"WWW-Authenticate": "Bearer"} if document["status"] == 401 else {}
    return JSONResponse(document, document["status"], {**challenge, **(headers or {})}, PROBLEM_TYPE)
