"""Keep what a read must log on this machine while the database is down, and store it when the database is back.

An item is deleted only after it was stored, so storing it twice must change nothing. All calls block, and raise
StoreError.
"""

from collections.abc import Callable, Iterator
from typing import Literal, get_args

from p2pledger.custodian.emergency.journal import Journal
from p2pledger.custodian.service.database import Tables
from p2pledger.store.errors import DatabaseError

Kind = Literal["access scopes", "emergency reasons", "emergency searches", "staff registrations"]
Writer = Callable[[bytes], None]


def write_or_spool(tables: Tables, kind: Kind, item: bytes, write: Writer) -> None:
    """Durably keep an item: by `write`, or else in the spool."""
    try:
        write(item)
    except DatabaseError:
        tables.local.queue(kind).append([item])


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
    """Return how many items and emergency openings only this machine has."""
    if not tables.local.location.exists():
        return 0
    openings = sum(one.count - one.shared for one in Journal(tables.local).sequences().values())
    return openings + sum(tables.local.queue(kind).count() for kind in get_args(Kind))
