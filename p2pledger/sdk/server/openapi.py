"""Generate the OpenAPI document of one contract from its checked program.

It is OpenAPI 3.0, which more client generators read than 3.1.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from p2pledger.contracts.listing import filters
from p2pledger.contracts.program import Function, Program
from p2pledger.sdk.calls import CALL_ID
from p2pledger.sdk.events import CURSOR, NOW
from p2pledger.sdk.server import limits
from p2pledger.sdk.server.problems import PROBLEMS
from p2pledger.sdk.server.values import HEIGHT, Schema, Schemas, object_schema, reference
from p2pledger.sdk.session import AFTER, ROWS_AT_ONCE
from p2pledger.service.http.problems import PROBLEM_TYPE

PREFIX = "/v1"
FILTER = "where_"
"""The prefix of the parameters that narrow a listing. It keeps a field's name apart from `limit` and `after`."""
TRANSACTION = "[0-9a-fA-F]{64}"
_TEXT: Schema = {"type": "string"}
_ALWAYS = (400, 401, 403, 404, 429, 500, 502, 503)


def describe(name: str, version: int, program: Program) -> dict[str, Any]:
    """Return the document for one version of a contract."""
    schemas, base = Schemas(), f"/contracts/{name}"
    paths = {
        f"{base}/actions/{one}": {"post": _action(one, function, version, schemas)}
        for one, function in program.actions.items()
    }
    for table in program.tables:
        paths[f"{base}/tables/{table}/row"] = {"get": _row(table, program, schemas)}
        paths[f"{base}/tables/{table}/rows"] = {"get": _rows(table, table, program, schemas)}
    for index, schema in program.indexes.items():
        paths[f"{base}/indexes/{index}/rows"] = {"get": _rows(index, schema.table, program, schemas)}
    paths |= _events(base) | _lookups()
    rows = [schemas.output(program.rows[row]) for row in sorted(program.events)]
    return {
        "openapi": "3.0.3",
        "info": {"title": f"The contract {name}", "version": str(version)},
        "servers": [{"url": PREFIX}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": schemas.components | _common_schemas(rows),
        },
    }


def _action(name: str, function: Function, version: int, schemas: Schemas) -> Schema:
    arguments = schemas.named(f"{name}Arguments", schemas.inputs(function.inputs, function.words))
    parameters = [
        _parameter(
            "Idempotency-Key",
            _pattern(CALL_ID),
            "The call's id. Repeating it within 30 days never executes twice.",
            "header",
        ),
        _parameter("Contract-Version", {"type": "integer", "enum": [version]}, "Refuse any other version.", "header"),
    ]
    return {
        **_operation(
            f"call_{name}", f"Call {name}.", parameters, reference("CallResult"), (408, 409, 413, 415, 422, 504)
        ),
        "requestBody": {"required": bool(function.inputs), "content": {"application/json": {"schema": arguments}}},
    }


def _row(table: str, program: Program, schemas: Schemas) -> Schema:
    parts = filters(program, table).items()
    parameters = [
        _parameter(name, schemas.output(kind), "The key, or a part of it.") | {"required": True} for name, kind in parts
    ]
    reply = object_schema({"value": schemas.output(program.tables[table].value), "height": HEIGHT})
    return _operation(f"get_{table}", f"Read a row of {table}.", parameters, schemas.named(f"{table}Value", reply))


def _rows(source: str, table: str, program: Program, schemas: Schemas) -> Schema:
    types = program.tables[table]
    entry = object_schema({"key": schemas.output(types.key), "value": schemas.output(types.value)})
    members = {
        "rows": {"type": "array", "items": schemas.named(f"{table}Entry", entry)},
        "height": HEIGHT,
        "next": {**_TEXT, "description": "Pass it as `after` for the next page. The last page has none."},
        "is_complete": {"type": "boolean", "description": "Whether it is also proven that no row was left out."},
    }
    meaning = "Only rows with this value. It needs the filters before it."
    parameters = [
        *(_parameter(FILTER + name, schemas.output(kind), meaning) for name, kind in filters(program, source).items()),
        _parameter("after", _pattern(AFTER), "The `next` of the page before."),
        _limit(ROWS_AT_ONCE),
    ]
    page = schemas.named(f"{table}Listing", object_schema(members, ["next"]))
    return _operation(f"list_{source}", f"List the rows of {source}.", parameters, page)


def _events(base: str) -> dict[str, Schema]:
    cursor = _pattern(f"({NOW}|{CURSOR})")
    start = _parameter("cursor", {**cursor, "default": NOW}, "Where to start. 1:0 is the beginning.")
    wait = _parameter("wait", _whole(1, limits.WAIT_S_MAX, 1), "How many seconds to wait for the first event.")
    page = _operation("events", "Read events.", [start, _limit(limits.EVENTS_MAX), wait], reference("EventPage"), [410])
    resume = _parameter("Last-Event-ID", cursor, "Replaces `cursor` when a stream is resumed.", "header")
    stream = _operation("stream_events", "Follow events. Each message's data is an Event.", [start, resume], {}, [410])
    stream["responses"]["200"]["content"] = {"text/event-stream": {"schema": _TEXT}}
    return {f"{base}/events": {"get": page}, f"{base}/events/stream": {"get": stream}}


def _lookups() -> dict[str, Schema]:
    def lookup(what: str, pattern: str) -> Schema:
        parameter = _parameter("id", _pattern(pattern), f"The {what}'s id.", "path") | {"required": True}
        summary = f"Look up a {what} of this application."
        return {"get": _operation(f"lookup_{what}", summary, [parameter], reference("CallStatus"))}

    return {"/calls/{id}": lookup("call", CALL_ID), "/transactions/{id}": lookup("transaction", TRANSACTION)}


def _common_schemas(rows: Sequence[Schema]) -> dict[str, Schema]:
    events = {"type": "array", "items": reference("Event")}
    fields = {
        "description": "The row that `name` names, as the version that emitted it declares it.",
        "anyOf": [*rows, {"type": "object", "additionalProperties": True}],
    }
    place = {"cursor": _TEXT, "transaction": _TEXT, "height": HEIGHT}
    state = {**_TEXT, "enum": ["unsent", "pending", "dropped", "committed", "refused"]}
    status = {"transaction": _TEXT, "result": reference("CallResult"), "refusal": reference("Problem")}
    code = {**_TEXT, "description": f"One of {', '.join(PROBLEMS)}."}
    about_call = {"call": _TEXT, "transaction": _TEXT, "reason": _TEXT, "rejection": _TEXT}
    return {
        "Event": object_schema({"name": _TEXT, "fields": fields, **place}),
        "EventPage": object_schema({"events": events, "next": _TEXT}),
        "CallResult": object_schema({"id": _TEXT, **place, "events": events}),
        "CallStatus": object_schema({"id": _TEXT, "state": state, **status}, status),
        "Problem": object_schema(
            {"status": {"type": "integer"}, "code": code, "title": _TEXT, "detail": _TEXT, **about_call}, about_call
        ),
    }


def _operation(name: str, summary: str, parameters: list[Schema], reply: Schema, more: Sequence[int] = ()) -> Schema:
    meanings = defaultdict[int, list[str]](list)
    for code, (status, meaning) in PROBLEMS.items():
        meanings[status].append(f"{code}: {meaning}")
    responses = {"200": {"description": "Success.", "content": {"application/json": {"schema": reply}}}}
    for status in sorted({*_ALWAYS, *more}):
        content = {PROBLEM_TYPE: {"schema": reference("Problem")}}
        responses[str(status)] = {"description": " ".join(meanings[status]), "content": content}
    return {"operationId": name, "summary": summary, "parameters": parameters, "responses": responses}


def _parameter(name: str, schema: Schema, description: str, place: str = "query") -> Schema:
    return {"name": name, "in": place, "description": description, "schema": schema}


def _limit(most: int) -> Schema:
    return _parameter("limit", _whole(1, most, limits.PAGE_DEFAULT), "The most items to return.")


def _whole(least: int, most: int, default: int) -> Schema:
    return {"type": "integer", "minimum": least, "maximum": most, "default": default}


def _pattern(pattern: str) -> Schema:
    return {**_TEXT, "pattern": f"^{pattern}$"}
