"""Answer the API's requests. `app` has checked the token's permissions before any of this runs."""

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from p2pledger.client.contracts import Contract, list_deployments, open_contract
from p2pledger.contracts.listing import filters
from p2pledger.health.deployed import keys
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, Rejected, Unavailable
from p2pledger.sdk.calls import check_call_id, new_call_id
from p2pledger.sdk.events import NOW, Position
from p2pledger.sdk.journal import JournalEntry
from p2pledger.sdk.results import Event
from p2pledger.sdk.server import limits, openapi
from p2pledger.sdk.server.problems import Problem
from p2pledger.sdk.server.replies import EventStream, event_json, refusal_problem, result_json, status_json
from p2pledger.sdk.server.requests import header, json_body, parameters, whole_number
from p2pledger.sdk.server.tokens import ApiToken
from p2pledger.sdk.server.values import from_text, key_to_json, object_from_json, to_json
from p2pledger.sdk.session import ROWS_AT_ONCE, ContractSession, LedgerSession

_GATHER_S = 0.05
"""How long a page of events that is not empty waits for each further one."""
_FIRST_ANSWER_S = 1.0
"""How long a stream waits for the nodes' refusal before it answers with status 200."""


@dataclass(frozen=True, slots=True)
class Caller:
    """An authenticated request."""

    request: Request
    token: ApiToken
    check_again: Callable[[], object]
    """Raises Problem if the token has been revoked since."""

    def call_id(self, key: str) -> str:
        """Return the journal's id for an idempotency key. Each application has its own keys."""
        return f"{self.token.application}/{key}"


class Handlers:
    """One method for each route. They raise the package's errors, which `problem_of` converts."""

    def __init__(self, session: LedgerSession, stopping: trio.Event) -> None:
        self._session, self._stopping = session, stopping
        self._opened: dict[str, Contract] = {}

    async def contracts(self, caller: Caller) -> Response:
        parameters(caller.request, ())
        found = await list_deployments(self._session.client)
        rows = [{"name": name, "version": one.version, "status": one.status} for name, one in found.items()]
        return JSONResponse({"contracts": [one for one in rows if caller.token.covers(str(one["name"]))]})

    async def describe(self, caller: Caller) -> Response:
        parameters(caller.request, ())
        contract = await self._contract(caller)
        return JSONResponse(openapi.describe(contract.name, contract.deployment.version, contract.program))

    # Calls

    async def call(self, caller: Caller) -> Response:
        request = caller.request
        parameters(request, ())
        given, version = header(request, "idempotency-key"), header(request, "contract-version")
        key = new_call_id() if given is None else _idempotency_key(given)
        if version is not None and not re.fullmatch("[0-9]{1,18}", version):
            raise InvalidInput("the header Contract-Version must be a whole number")
        body, action = await json_body(request), request.path_params["action"]

        def build(contract: Contract) -> ContractCall:
            return contract.operation(action, **object_from_json(body, contract.action(action).inputs, "the body"))

        calls, call_id = self._session.calls, caller.call_id(key)
        async with calls.guard(call_id):  # An earlier request with this key may have sent the call.
            contract = await self._contract(caller)
            if await calls.find(call_id) is None:  # A repetition gets its first answer, whatever has changed.
                _require_callable(contract, action, version)
            await calls.prepare(call_id, contract, build)
        status = await calls.decide(call_id)
        if status.result is None:
            raise refusal_problem(key, contract.name, status, caller.token)
        return JSONResponse(result_json(key, status.result))

    async def lookup_call(self, caller: Caller) -> Response:
        key = check_call_id(caller.request.path_params["id"])
        return await self._status(caller, await self._session.calls.find(caller.call_id(key)))

    async def lookup_transaction(self, caller: Caller) -> Response:
        text = caller.request.path_params["id"]
        if not re.fullmatch(openapi.TRANSACTION, text):
            raise InvalidInput("a transaction's id has 64 hexadecimal digits")
        return await self._status(caller, await self._session.calls.find_transaction(bytes.fromhex(text)))

    async def _status(self, caller: Caller, entry: JournalEntry | None) -> Response:
        parameters(caller.request, ())
        own = caller.call_id("")
        if entry is None or not entry.id.startswith(own) or not caller.token.covers(entry.operation.name):
            days = self._session.calls.journal.days
            raise Problem("not-found", f"this application has made no such call through this API in {days} days")
        status = await self._session.calls.lookup(entry.id)
        return JSONResponse(status_json(entry.id.removeprefix(own), entry.operation.name, status, caller.token))

    # Rows

    async def row(self, caller: Caller) -> Response:
        contract, table = await self._contract(caller), caller.request.path_params["table"]
        _require_name("table", table, contract.program.tables)
        types = filters(contract.program, table)
        given = parameters(caller.request, types)
        if len(given) < len(types):
            raise InvalidInput(f"give the key in these parameters: {', '.join(types)}")
        parts = tuple(from_text(given[name], kind, name) for name, kind in types.items())
        height, value = await contract.row(table, parts if contract.table(table).key.parts else parts[0])
        if value is None:
            raise Problem("no-such-row", f"{table} has no row with this key, as proven at height {height}")
        return JSONResponse({"value": to_json(value), "height": height})

    async def table_rows(self, caller: Caller) -> Response:
        contract, table = await self._contract(caller), caller.request.path_params["table"]
        _require_name("table", table, contract.program.tables)
        return await _page(caller.request, self._session, contract, table)

    async def index_rows(self, caller: Caller) -> Response:
        contract, index = await self._contract(caller), caller.request.path_params["index"]
        _require_name("index", index, contract.program.indexes)
        return await _page(caller.request, self._session, contract, index)

    # Events

    async def events(self, caller: Caller) -> Response:
        given, streams = parameters(caller.request, ("cursor", "limit", "wait")), self._session.streams
        limit = whole_number(given, "limit", limits.EVENTS_MAX, limits.PAGE_DEFAULT)
        wait_s = whole_number(given, "wait", limits.WAIT_S_MAX, 1)
        start, name = await streams.position(given.get("cursor", NOW)), (await self._contract(caller)).name
        read = partial(streams.read, name, application=caller.token.application)
        events, position = await read(start, limit, wait_s)
        with suppress(Unavailable):  # The next page reports it.
            while 0 < len(events) < limit and (more := await read(position, limit - len(events), _GATHER_S))[0]:
                events, position = events + more[0], more[1]
        caller.check_again()
        return JSONResponse({"events": [*map(event_json, events)], "next": str(position)})

    async def stream_events(self, caller: Caller) -> Response:
        cursor = parameters(caller.request, ("cursor",)).get("cursor", NOW)
        resumed, streams = header(caller.request, "last-event-id"), self._session.streams
        start, name = await streams.position(resumed or cursor), (await self._contract(caller)).name
        await streams.read(name, start, 1, _FIRST_ANSWER_S, caller.token.application)

        async def read(position: Position) -> tuple[list[Event], Position]:
            try:
                return await streams.read(
                    name, position, limits.PAGE_DEFAULT, limits.KEEP_ALIVE_S, caller.token.application
                )
            finally:
                caller.check_again()

        return EventStream(read, start, self._stopping)

    async def _contract(self, caller: Caller) -> Contract:
        """Return the current version. One node's word only decides whether to fetch the proof again."""
        name, client = caller.request.path_params["contract"], self._session.client
        known = self._opened.get(name)
        if known is not None and await client.current(keys.deployment(name)) == encode(known.deployment):
            return known
        try:
            self._opened[name] = await open_contract(client, name)
        except Rejected:
            raise
        except InvalidInput as error:
            raise Problem("not-found", str(error)) from error
        return self._opened[name]


def _idempotency_key(text: str) -> str:
    """Return the key in the header. The IETF's draft puts it in quotes, and most clients do not."""
    try:
        return check_call_id(text[1:-1] if text[:1] == text[-1:] == '"' else text)
    except InvalidInput as error:
        raise InvalidInput(f"the header Idempotency-Key is wrong: {error}") from error


def _require_name(what: str, name: str, known: dict[str, Any]) -> None:
    if name not in known:
        raise Problem("not-found", f"the contract has no such {what}; it has: {', '.join(known) or 'none'}")


def _require_callable(contract: Contract, action: str, version: str | None) -> None:
    deployment = contract.deployment
    if deployment.status == "retired":
        raise Problem("contract-changed", f"{contract.name} is retired and takes no more calls")
    if version is not None and int(version) != deployment.version:
        detail = f"{contract.name} is at version {deployment.version}, not {version}; fetch its openapi.json again"
        raise Problem("contract-changed", detail)
    _require_name("action", action, contract.program.actions)


async def _page(request: Request, session: LedgerSession, contract: Contract, source: str) -> Response:
    types = {openapi.FILTER + name: kind for name, kind in filters(contract.program, source).items()}
    given = parameters(request, (*types, "after", "limit"))
    names = [name for name in types if name in given]
    if names != list(types)[: len(names)]:
        raise InvalidInput(f"each filter needs those before it: {', '.join(types)}")
    page = await ContractSession(session, contract).page(
        source,
        *(from_text(given[name], types[name], name) for name in names),
        after=given.get("after"),
        limit=whole_number(given, "limit", ROWS_AT_ONCE, limits.PAGE_DEFAULT),
    )
    rows = [{"key": key_to_json(key), "value": to_json(value)} for key, value in page.rows]
    following = {} if page.next is None else {"next": page.next}
    return JSONResponse({"rows": rows, "height": page.height, "is_complete": page.is_complete, **following})
