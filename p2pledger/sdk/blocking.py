"""The blocking client, for scripts, notebooks and web frameworks with threads or forked workers.

    with p2pledger.connect() as ledger:
        beds = ledger.contract("beds")
        beds.call("book", ward=7)

One `Ledger` serves all threads of a process, and keeps working after a fork. `Ledger` also has the methods of
`LedgerSession`, and `Contract` those of `ContractSession`, without `await`.
"""

import weakref
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import wraps
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, Unpack

from p2pledger.client import contracts
from p2pledger.client.ledger import LedgerClient
from p2pledger.contracts.listing import Row
from p2pledger.sdk.events import NOW
from p2pledger.sdk.results import Event
from p2pledger.sdk.runner import Closed, Runner, Work
from p2pledger.sdk.session import EVENTS_AT_ONCE, ROWS_AT_ONCE, ContractSession, LedgerSession
from p2pledger.sdk.target import Options, resolve

P = ParamSpec("P")
T = TypeVar("T")


def connect(**options: Unpack[Options]) -> "Ledger":
    """Return a connection to a ledger. Raises ConfigError or InvalidInput if the options do not lead to one."""
    return Ledger(Runner(resolve(options)))


def _of_ledger(method: Callable[Concatenate[LedgerSession, P], Awaitable[T]]) -> Callable[Concatenate["Ledger", P], T]:
    @wraps(method)
    def blocking(self: "Ledger", /, *arguments: P.args, **named: P.kwargs) -> T:
        return self._wait(lambda session: method(session, *arguments, **named))

    return blocking


def _of_contract(
    method: Callable[Concatenate[ContractSession, P], Awaitable[T]],
) -> Callable[Concatenate["Contract", P], T]:
    @wraps(method)
    def blocking(self: "Contract", /, *arguments: P.args, **named: P.kwargs) -> T:
        return self._ledger._wait(lambda session: method(ContractSession(session, self._opened), *arguments, **named))

    return blocking


class Ledger:
    """A connection that signs with one key. Create it with `connect`, and use it in `with` or close it."""

    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        weakref.finalize(self, runner.stop)

    def contract(self, name: str) -> "Contract":
        """Open the current version of a deployed contract. Raises InvalidInput if there is none."""
        return Contract(self, self._wait(lambda session: contracts.open_contract(session.client, name)))

    def run(self, work: Callable[[LedgerClient], Awaitable[T]]) -> T:
        """Run an `async` function with the trio client, for whatever has no method here."""
        return self._wait(lambda session: work(session.client))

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

    def close(self) -> None:
        """Close the connections. Event iterators end, calls raise OutcomeUnknown, and other work raises an error."""
        self._runner.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _wait(self, work: Work[T]) -> T:
        future = self._runner.start(work)
        try:
            return future.result()
        finally:
            future.cancel()  # Stop the work after Ctrl-C.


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

    def rows(self, source: str, /, *equal: Any) -> Iterator[Row]:
        """Yield (key, value) for the rows of all pages."""
        page = self.page(source, *equal, limit=ROWS_AT_ONCE)
        yield from page.rows
        while page.next is not None:
            page = self.page(source, *equal, after=page.next, limit=ROWS_AT_ONCE)
            yield from page.rows

    def events(self, start: str = NOW) -> Iterator[Event]:
        """Yield the contract's events from a cursor on, until the connection is closed.

        `"1:0"` is the beginning, and `"now"` the moment at which iteration starts. While no node answers, the iterator
        waits, and then goes on where it was. Raises Rejected if this key may not read the events, or they are archived.
        """
        with suppress(Closed):
            while True:
                for event in self._next_events(start):
                    start = event.cursor
                    yield event

    def _next_events(self, cursor: str) -> list[Event]:
        return self._ledger._wait(lambda session: session.streams.next_events(self.name, cursor, EVENTS_AT_ONCE))

    def __repr__(self) -> str:
        return f"<Contract {self.name}, version {self.version}>"
