"""Run a session on a trio thread of its own, for callers on any thread or event loop.

The thread starts on first use. A forked child starts its own, and never touches what it has inherited.
"""

import os
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from functools import partial
from typing import Any, TypeAlias, TypeVar

import trio

from p2pledger.primitives.errors import InvalidInput
from p2pledger.sdk.calls import current_call
from p2pledger.sdk.journal import CallJournal
from p2pledger.sdk.results import OutcomeUnknown
from p2pledger.sdk.session import LedgerSession, open_session
from p2pledger.sdk.target import Target

T = TypeVar("T")
Work: TypeAlias = Callable[[LedgerSession], Awaitable[T]]

_PAUSE_S = 5.0
"""The longest that a fork waits for a trio thread to pause."""


class Closed(InvalidInput):
    """The connection has been closed."""


class _TrioThread:
    """One thread with one session."""

    def __init__(self, target: Target, journal: CallJournal) -> None:
        self._pending = set[Future[Any]]()
        self._is_open = False
        ready = Future[None]()
        self.thread = threading.Thread(target=self._run, args=(target, journal, ready), name="p2pledger", daemon=True)
        self.thread.start()
        ready.result()

    def _run(self, target: Target, journal: CallJournal, ready: Future[None]) -> None:
        async def main() -> None:
            async with open_session(target, journal) as self._session, trio.open_nursery() as self._nursery:
                self._token, self._is_open = trio.lowlevel.current_trio_token(), True
                ready.set_result(None)
                try:
                    await trio.sleep_forever()
                finally:
                    self._is_open = False

        try:
            trio.run(main)
        except BaseException as error:
            if ready.done():
                raise
            ready.set_exception(error)
        finally:
            for future in list(self._pending):
                _finish(future, None, Closed("the connection was closed meanwhile; what was sent may still execute"))

    def start(self, work: Work[T]) -> Future[T]:
        future, scope = Future[T](), trio.CancelScope()
        self._pending.add(future)
        future.add_done_callback(partial(self._on_done, scope))
        if not self.call_soon(lambda: self._spawn(work, future, scope)):
            _finish(future, None, Closed("the connection has ended; connect again"))
        return future

    def _spawn(self, work: Work[T], future: Future[T], scope: trio.CancelScope) -> None:
        async def task() -> None:
            with scope:
                try:
                    _finish(future, await work(self._session), None)
                except Exception as error:
                    _finish(future, None, error)
                finally:
                    if not future.done() and (call_id := current_call.get()) is not None:
                        _finish(future, None, self._interrupted(call_id))

        if self._is_open:
            self._nursery.start_soon(task)

    def _interrupted(self, call_id: str) -> OutcomeUnknown:
        reason = "The connection was closed meanwhile"
        if self._session.calls.journal.path is None:
            reason += ", and without journal=FILE its ids are lost, so check the contract's rows instead"
        return OutcomeUnknown(call_id, reason)

    def _on_done(self, scope: trio.CancelScope, future: Future[Any]) -> None:
        self._pending.discard(future)
        if future.cancelled():
            self.call_soon(scope.cancel)

    def call_soon(self, function: Callable[[], object]) -> bool:
        """Have the thread call a function, and return whether the thread still runs."""
        try:
            self._token.run_sync_soon(function)
        except trio.RunFinishedError:
            return False
        return True

    def stop(self) -> None:
        self.call_soon(self._nursery.cancel_scope.cancel)


def _finish(future: Future[Any], result: object, error: Exception | None) -> None:
    with suppress(InvalidStateError):  # Its caller has cancelled it.
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)


class Runner:
    """Starts work on the session of this process. It is thread-safe."""

    def __init__(self, target: Target) -> None:
        """Raises ConfigError if the journal cannot be opened."""
        self._target = target
        self._journal: CallJournal | None = self._open_journal()
        self._thread: _TrioThread | None = None
        self._is_closed = False
        self._lock = threading.Lock()
        with _registry_lock:
            _runners.add(self)

    def start(self, work: Work[T]) -> Future[T]:
        """Start work and return its future. Cancelling the future cancels the work. Raises Closed."""
        with self._lock:
            if self._is_closed:
                raise Closed("the connection is closed; connect again")
            self._journal = self._journal or self._open_journal()
            thread = self._thread = self._thread or _TrioThread(self._target, self._journal)
        if threading.current_thread() is thread.thread:
            raise RuntimeError("a function passed to `run` must use the trio client that it is given")
        return thread.start(work)

    def stop(self) -> None:
        """Cancel all work, without waiting. The garbage collector may call this on any thread."""
        self._is_closed = True
        if self._thread is not None:
            self._thread.stop()

    def close(self) -> None:
        """Cancel all work, and wait until the connections and the journal are closed."""
        with self._lock:
            self.stop()
        if self._thread is not None:
            self._thread.thread.join()
        if self._journal is not None:
            self._journal.close()

    def _open_journal(self) -> CallJournal:
        return CallJournal(self._target.journal, self._target.chains, self._target.journal_days)

    def _forget_parent(self) -> None:
        """Start afresh in a child. The parent's calls in memory are dropped, or both processes could send them."""
        _inherited.append((self._thread, self._journal))
        self._thread, self._journal, self._lock = None, None, threading.Lock()


# A fork copies whatever locks the trio threads hold at that moment, such as OpenSSL's. So they pause for it.

_runners = weakref.WeakSet[Runner]()
_registry_lock = threading.Lock()
_resume: list[threading.Event] = []
_inherited: list[object] = []
"""The parent's objects. Finalising them in a child would disturb the sockets and the poller that both share."""


def _pause(paused: threading.Event, resume: threading.Event) -> None:
    paused.set()
    resume.wait()


def _before_fork() -> None:
    _registry_lock.acquire()
    for thread in [runner._thread for runner in _runners]:
        if thread is not None and thread.thread is not threading.current_thread():
            paused, resume = threading.Event(), threading.Event()
            _resume.append(resume)
            if thread.call_soon(partial(_pause, paused, resume)):
                paused.wait(_PAUSE_S)


def _after_fork_in_parent() -> None:
    while _resume:
        _resume.pop().set()
    _registry_lock.release()


def _after_fork_in_child() -> None:
    _resume.clear()
    for runner in _runners:
        runner._forget_parent()
    _registry_lock.release()


os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
