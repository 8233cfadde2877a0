"""Spoil a FHIR server's answers for one type, in the ways that real servers and the proxies before them do."""

import json
import re
from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from urllib.parse import parse_qsl

from tests.privacy.harness.resources import Resource
from tests.privacy.harness.web import Request, Response

_BY_REFERENCE = ("result", "has-member", "derived-from", "focus", "encounter", "based-on", "specimen")


async def answer(flaws: Collection[str], request: Request, sound: Callable[[Request], Awaitable[Response]]) -> Response:
    """Answer a GET request, given the server as it would be without these flaws."""
    path, _, query = request.target.removeprefix("/fhir/").partition("?")
    kind, is_search, names = path.partition("/")[0], "/" not in path, [name for name, _ in parse_qsl(query)]
    is_by_reference = any(name.partition(":")[0] in _BY_REFERENCE for name in names)
    statuses = {
        "with 400": 400 * is_search,
        "with 403": 403,
        "with 429": 429,
        "with an outcome": 200,
        "with expired pages": 410 * ("_offset" in names),
        "in the twin's chart": 500 * ("twin" in query),
        "for record 900": 429 * ("rec900x" in request.target),
        "without searches by reference": 400 * is_by_reference,
        "with the wrong record": 500 * is_search,
    }
    if status := max(statuses.get(one, 0) for one in flaws):
        refusal = Response.of(_outcome("error", "processing"), status)
        return replace(refusal, headers={**refusal.headers, "retry-after": "1"})  # An export then gives up in time.
    if "with a sign-in page" in flaws:
        return Response(200, b"<html>Sign in</html>")
    if "with the wrong record" in flaws:
        first = json.loads((await sound(replace(request, target=f"/fhir/{kind}"))).body)["entry"][0]
        return Response.of(first["resource"])
    if "ignoring identifiers" in flaws:
        request = replace(request, target=re.sub(r"(?<=[?&])identifier=[^&]*&?", "", request.target))
    response = await sound(request)
    found = json.loads(response.body)
    if found["resourceType"] != "Bundle":
        return response
    return Response.of(_spoilt(flaws, found, request.target, is_first="_offset" not in names))


def _spoilt(flaws: Collection[str], page: Resource, target: str, *, is_first: bool) -> Resource:
    """Replace a page's records with a notice, or link a later page to itself."""
    if "with looping pages" in flaws and not is_first:
        return page | {"entry": [], "link": [{"relation": "next", "url": target}]}
    if "on the first page" in flaws and is_first:
        notice = _outcome("warning", "incomplete")
    elif "on the last page" in flaws and "link" not in page:
        notice = _outcome("error", "processing")
    else:
        return page
    return page | {"entry": [{"resource": notice, "search": {"mode": "outcome"}}]}


def _outcome(severity: str, code: str) -> Resource:
    return {"resourceType": "OperationOutcome", "issue": [{"severity": severity, "code": code}]}
