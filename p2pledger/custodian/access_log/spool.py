"""Keep what a read must log on this machine while the database is down or locked, and store it later.

An item is deleted only after it was stored, so storing it twice must change nothing. All calls block, and raise
StoreError.
"""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextvars import copy_context
from functools import partial
from typing import Literal, get_args

import trio

from p2pledger.custodian.emergency.journal import Journal
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.redo_log import LAST_USABLE
from p2pledger.service.database.errors import DatabaseError

Kind = Literal["access scopes", "emergency reasons", "emergency searches", "staff registrations"]
Writer = Callable[[bytes], None]
WAIT_S = 2.0
"""How long a read waits for the database. The database itself would wait much longer for a lock."""


def write_or_spool(tables: Tables, kind: Kind, item: bytes, write: Writer) -> None:
    """Durably keep an item: by `write`, or in the spool if that fails or is slow. A slow write may still succeed."""
    if not is_written_soon(partial(write, item)):
        tables.local.queue(kind).append([item])


def is_written_soon(write: Callable[[], None]) -> bool:
    """Start a write, and return whether the database has accepted it within `WAIT_S`."""
    written = Future[None]()

    def attempt() -> None:
        try:
            write()
            written.set_result(None)
        except Exception as error:
            written.set_exception(error)

    # This is a daemon thread, so a command can exit while it waits.
    trio.lowlevel.start_thread_soon(partial(copy_context().run, attempt), lambda _: None)
    try:
        written.result(WAIT_S)
    except DatabaseError, TimeoutError:
        return False
    return True


def drain(tables: Tables, kind: Kind, write: Writer) -> None:
    """Pass the spooled items of one kind to `write`, oldest first."""
    queue = tables.local.queue(kind)
    while tables.local.location.exists() and (items := queue.peek()):
        for item in items:
            write(item.value)
        queue.delete(items)


def items(tables: Tables, kind: Kind) -> Iterator[bytes]:
    """Yield the spooled items of one kind, oldest first."""
    after = 0
    while tables.local.location.exists() and (page := tables.local.queue(kind).peek(after=after)):
        yield from (item.value for item in page)
        after = page[-1].id


def waiting(tables: Tables) -> int:
    """Return how many items, emergency openings and staff lists only this machine has."""
    if not tables.local.location.exists():
        return 0
    openings = sum(one.count - one.shared for one in Journal(tables.local).sequences().values())
    staff_lists = int(tables.local.count(LAST_USABLE) > 0)
    return openings + staff_lists + sum(tables.local.queue(kind).count() for kind in get_args(Kind))
