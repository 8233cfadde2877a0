"""The asyncio client, for FastAPI, aiohttp and `await` in notebooks.

    async with p2pledger.aio.connect() as ledger:
        beds = await ledger.contract("beds")
        await beds.call("book", ward=7)

It has the methods of the blocking client. None of them blocks the event loop, and all can be cancelled.
"""

import asyncio
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from functools import wraps
from typing import Any, Concatenate, ParamSpec, TypeVar, Unpack

from p2pledger.client import contracts
from p2pledger.client.ledger import LedgerClient
from p2pledger.contracts.listing import Row
from p2pledger.sdk.events import NOW
from p2pledger.sdk.results import Event
from p2pledger.sdk.runner import Closed, Runner, Work
from p2pledger.sdk.session import EVENTS_AT_ONCE, ROWS_AT_ONCE, ContractSession, LedgerSession
from p2pledger.sdk.target import Options, resolve

__all__ = ["Connecting", "Contract", "Ledger", "connect"]

P = ParamSpec("P")
T = TypeVar("T")


def connect(**options: Unpack[Options]) -> "Connecting":
    """Connect to a ledger, like `p2pledger.connect`. Use the result in `async with`, or await it."""
    return Connecting(options)


class Connecting:
    """What `connect` returns."""

    def __init__(self, options: Options) -> None:
        self._options = options

    async def __aenter__(self) -> "Ledger":
        self._ledger = await asyncio.to_thread(lambda: Ledger(Runner(resolve(self._options))))
        return self._ledger

    async def __aexit__(self, *_: object) -> None:
        await self._ledger.close()

    def __await__(self) -> Generator[Any, None, "Ledger"]:
        return self.__aenter__().__await__()


def _of_ledger(
    method: Callable[Concatenate[LedgerSession, P], Awaitable[T]],
) -> Callable[Concatenate["Ledger", P], Coroutine[Any, Any, T]]:
    @wraps(method)
    async def awaitable(self: "Ledger", /, *arguments: P.args, **named: P.kwargs) -> T:
        return await self._wait(lambda session: method(session, *arguments, **named))

    return awaitable


def _of_contract(
    method: Callable[Concatenate[ContractSession, P], Awaitable[T]],
) -> Callable[Concatenate["Contract", P], Coroutine[Any, Any, T]]:
    @wraps(method)
    async def awaitable(self: "Contract", /, *arguments: P.args, **named: P.kwargs) -> T:
        opened = self._opened
        return await self._ledger._wait(lambda session: method(ContractSession(session, opened), *arguments, **named))

    return awaitable


class Ledger:
    """A connection that signs with one key. It is not tied to one event loop."""

    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        weakref.finalize(self, runner.stop)

    async def contract(self, name: str) -> "Contract":
        """Open the current version of a deployed contract. Raises InvalidInput if there is none."""
        return Contract(self, await self._wait(lambda session: contracts.open_contract(session.client, name)))

    async def run(self, work: Callable[[LedgerClient], Awaitable[T]]) -> T:
        """Run an `async` function with the trio client. It runs under trio, so it cannot await asyncio's objects."""
        return await self._wait(lambda session: work(session.client))

    send = _of_ledger(LedgerSession.send)
    lookup = _of_ledger(LedgerSession.lookup)
    whoami = _of_ledger(LedgerSession.whoami)
    organisations = _of_ledger(LedgerSession.organisations)
    grant_consent = _of_ledger(LedgerSession.grant_consent)
    revoke_consent = _of_ledger(LedgerSession.revoke_consent)
    consents = _of_ledger(LedgerSession.consents)
    request_access = _of_ledger(LedgerSession.request_access)
    log = _of_ledger(LedgerSession.log)
    submit = _of_ledger(LedgerSession.submit)

    async def close(self) -> None:
        """Close the connections. Event iterators end, calls raise OutcomeUnknown, and other work raises an error."""
        await asyncio.to_thread(self._runner.close)

    async def _wait(self, work: Work[T]) -> T:
        return await asyncio.wrap_future(self._runner.start(work))


class Contract:
    """One version of a deployed contract. Get it from `Ledger.contract`."""

    def __init__(self, ledger: Ledger, opened: contracts.Contract) -> None:
        self._ledger, self._opened = ledger, opened
        self.name: str = opened.name
        self.version: int = opened.deployment.version

    call = _of_contract(ContractSession.call)
    call_once = _of_contract(ContractSession.call_once)
    prepare = _of_contract(ContractSession.prepare)
    row = _of_contract(ContractSession.row)
    page = _of_contract(ContractSession.page)

    async def rows(self, source: str, /, *equal: Any) -> AsyncGenerator[Row]:
        """Yield (key, value) for the rows of all pages."""
        after = None
        while True:
            page = await self.page(source, *equal, after=after, limit=ROWS_AT_ONCE)
            for row in page.rows:
                yield row
            if (after := page.next) is None:
                return

    async def events(self, start: str = NOW) -> AsyncGenerator[Event]:
        """Yield the contract's events from a cursor on, like the blocking client."""
        with suppress(Closed):
            while True:
                for event in await self._next_events(start):
                    start = event.cursor
                    yield event

    async def _next_events(self, cursor: str) -> list[Event]:
        return await self._ledger._wait(lambda session: session.streams.next_events(self.name, cursor, EVENTS_AT_ONCE))

    def __repr__(self) -> str:
        return f"<Contract {self.name}, version {self.version}>"
