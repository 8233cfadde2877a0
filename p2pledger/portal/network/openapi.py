"""Generate the OpenAPI description of the network API from its table of endpoints."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from p2pledger.portal.network.model import Problem
from p2pledger.service.http.problems import PROBLEM_TYPE

PREFIX = "/api/v1"
_ERRORS = {
    "400": "A parameter is missing, unknown or out of range.",
    "404": "There is no such block or transaction, or the nodes have archived it.",
    "503": "The nodes do not answer.",
}


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One GET endpoint. Its types both validate the parameters and generate the OpenAPI description."""

    name: str
    path: str
    summary: str
    parameters: type[msgspec.Struct]
    reply: type[msgspec.Struct]
    answer: Callable[[Any], Awaitable[msgspec.Struct]]


def describe(endpoints: Sequence[Endpoint]) -> dict[str, Any]:
    """Return an OpenAPI 3.1 document."""
    types = [Problem, *(one.reply for one in endpoints)]
    (problem, *replies), schemas = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    errors = {
        code: {"description": why, "content": {PROBLEM_TYPE: {"schema": problem}}} for code, why in _ERRORS.items()
    }
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "p2pledger network API",
            "version": "1",
            "description": "A read-only view of a consortium. It contains no patient ids and needs no authentication.",
        },
        "servers": [{"url": PREFIX}],
        "security": [],
        "paths": {
            one.path: {"get": _operation(one, reply, errors)} for one, reply in zip(endpoints, replies, strict=True)
        },
        "components": {"schemas": schemas},
    }


def _operation(endpoint: Endpoint, reply: object, errors: dict[str, Any]) -> dict[str, Any]:
    parameters = [
        {
            "name": one.name,
            "in": "path" if f"{{{one.name}}}" in endpoint.path else "query",
            "required": one.required,
            "schema": msgspec.json.schema(one.type)
            | ({"default": one.default} if isinstance(one.default, int) else {}),
        }
        for one in msgspec.structs.fields(endpoint.parameters)
    ]
    success = {"description": endpoint.reply.__doc__, "content": {"application/json": {"schema": reply}}}
    return {
        "operationId": endpoint.name,
        "summary": endpoint.summary,
        "parameters": parameters,
        "responses": {"200": success, **errors},
    }
