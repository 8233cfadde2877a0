"""Durable queues that any number of processes fill and drain.

A consumer claims the oldest items for a time, delivers them, and deletes them by id. If it dies, the claim ends and
another consumer delivers them again, so receivers must ignore repeats. Nothing is ever deleted "up to" an id, because
on a server a lower id can be committed after a higher one.

Items of one *group* keep their order: none becomes visible before an earlier one, and only one consumer has claims on
the group at a time. A group can also be opened and sealed, and a batch can require that some groups are still open.
"""

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from p2pledger.service.database.sql.connection import Connection
    from p2pledger.service.database.store import Store

ITEMS_MAX, BYTES_MAX = 1_000, 1024 * 1024
"""How much one call returns by default. It stops after the item that reaches the size, so it never returns too few."""
_STRIPES = 64
"""Appends to a group take one of so many locks on PostgreSQL, which has room for only a few thousand."""


@dataclass(frozen=True, slots=True)
class NewItem:
    """A value to append. With an empty group it is independent of all others."""

    value: bytes = field(repr=False)
    group: bytes = field(default=b"", repr=False)


@dataclass(frozen=True, slots=True)
class Batch:
    """Items that are appended together, or not at all."""

    items: Sequence[NewItem]
    open_groups: Sequence[bytes] = field(default=(), repr=False)
    """The batch is refused unless all these groups are open. Its items need not belong to them."""


@dataclass(frozen=True, slots=True)
class Item:
    """An item in a queue. Its id is never used again."""

    id: int
    value: bytes = field(repr=False)
    group: bytes = field(repr=False)
    claimed_until_ms: int | None = None


class _Access(Protocol):
    def connect(self) -> "AbstractContextManager[Connection]": ...
    def begin(self) -> "AbstractContextManager[Connection]": ...
    def begin_one_statement(self) -> "AbstractContextManager[Connection]": ...


@dataclass(frozen=True, slots=True)
class InTransaction:
    """Gives a queue the connection of a transaction that is under way."""

    connection: "Connection"

    def connect(self) -> "AbstractContextManager[Connection]":
        return nullcontext(self.connection)

    begin = begin_one_statement = connect


class Queue:
    """One queue of a store. All calls block, and raise StoreError."""

    def __init__(self, store: "Store", name: str, access: _Access) -> None:
        self._store, self._name, self._access, self._kind = store, name, access, store.location.kind(name)

    def append(self, values: Iterable[bytes], group: bytes = b"") -> None:
        """Append values, all or none."""
        self.append_batches([Batch([NewItem(value, group) for value in values])])

    def append_batches(self, batches: Sequence[Batch]) -> list[bool]:
        """Append batches with one commit, and return for each whether it was accepted."""
        items = [(number, *self._sealed(item)) for number, batch in enumerate(batches) for item in batch.items]
        needs = [(number, self._key(group)) for number, batch in enumerate(batches) for group in batch.open_groups]
        append = self._append_step_by_step if self._store.location.server is None else self._append_in_one_statement
        with self._access.begin_one_statement() as connection:
            refused = append(connection, items, needs)
        return [number not in refused for number in range(len(batches))]

    def open(self, groups: Iterable[bytes]) -> None:
        """Accept batches that require these groups."""
        with self._access.begin() as connection:
            connection.run_each(connection.sql.open_groups, self._named(groups), kind=self._kind)

    def seal(self, groups: Iterable[bytes]) -> None:
        """Refuse batches that require these groups. Every such batch that was accepted is visible afterwards."""
        with self._access.begin() as connection:
            connection.run_each(connection.sql.seal_groups, self._named(groups), kind=self._kind)

    def claim(self, for_s: float, items_max: int = ITEMS_MAX, bytes_max: int = BYTES_MAX) -> list[Item]:
        """Return the oldest items that nobody else has claimed, and keep others from claiming them for `for_s`."""
        with self._access.begin() as connection:
            connection.take_turn(f"claims of {self._kind}")
            now_ms = connection.now_ms(self._store.now_ms)
            until_ms = now_ms + int(for_s * 1000)
            found = connection.page(connection.sql.free_items, items_max, bytes_max, kind=self._kind, now_ms=now_ms)
            ids = ({"id": row[0]} for row in found)
            connection.run_each(connection.sql.claim_items, ids, kind=self._kind, until_ms=until_ms)
            return [self._opened(row, until_ms) for row in found]

    def release(self, items: Iterable[Item], after_s: float = 0) -> None:
        """Let claimed items be claimed again, now or after a pause. Those that have a newer claim are left alone."""
        with self._access.begin() as connection:
            until_ms = connection.now_ms(self._store.now_ms) + int(after_s * 1000)
            claims = dict[int | None, list[dict[str, int]]]()
            for item in items:
                claims.setdefault(item.claimed_until_ms, []).append({"id": item.id})
            for old_ms, ids in claims.items():
                connection.run_each(connection.sql.move_claims, ids, kind=self._kind, old_ms=old_ms, until_ms=until_ms)

    def delete(self, items: Sequence[Item]) -> list[Item]:
        """Remove items, and return those that were still there. Of several callers, only one gets each item."""
        with self._access.begin() as connection:
            ids = [{"id": number} for number in sorted({item.id for item in items})]
            present = {number for (number,) in connection.run_each(connection.sql.lock_items, ids, kind=self._kind)}
            connection.run_each(connection.sql.delete_items, ids, kind=self._kind)
        return [item for item in items if item.id in present]

    def peek(
        self, group: bytes | None = None, after: int = 0, items_max: int = ITEMS_MAX, bytes_max: int = BYTES_MAX
    ) -> list[Item]:
        """Return the oldest items of the queue or of one group, claimed or not, whose ids are above `after`."""
        with self._access.connect() as connection:
            statement = connection.sql.page_of_items if group is None else connection.sql.page_of_group
            values = {"kind": self._kind, "group_key": self._key(group or b""), "after": after}
            return [self._opened(row, None) for row in connection.page(statement, items_max, bytes_max, **values)]

    def count(self) -> int:
        """Return the number of items, claimed or not."""
        with self._access.connect() as connection:
            return int(connection.run(connection.sql.count_items, kind=self._kind)[0][0])

    def _append_step_by_step(
        self, connection: "Connection", items: Sequence[tuple[int, bytes, bytes]], needs: Sequence[tuple[int, bytes]]
    ) -> set[int]:
        wanted = ({"name": key} for key in {key for _, key in needs})
        opened = {key for (key,) in connection.run_each(connection.sql.find_groups, wanted, kind=self._kind)}
        refused = {batch for batch, key in needs if key not in opened}
        kept = ({"kind": self._kind, "group_key": key, "value": value} for n, key, value in items if n not in refused)
        connection.run_each(connection.sql.add_items, kept)
        return refused

    def _append_in_one_statement(
        self, connection: "Connection", items: Sequence[tuple[int, bytes, bytes]], needs: Sequence[tuple[int, bytes]]
    ) -> set[int]:
        match items, needs:
            case [(batch, key, value)], [(needing, needed)] if key and batch == needing:
                values = {"group_key": key, "value": value, "needed": needed, "stripe": key[0] % _STRIPES}
                return set() if connection.run(connection.server_sql.append_one, kind=self._kind, **values) else {batch}
        ((refused,),) = connection.run(
            connection.server_sql.append_batches,
            kind=self._kind,
            stripes=_numbers(sorted({key[0] % _STRIPES for _, key, _ in items if key})),
            need_batches=_numbers(batch for batch, _ in needs),
            need_groups=_strings(key for _, key in needs),
            item_batches=_numbers(batch for batch, _, _ in items),
            item_groups=_strings(key for _, key, _ in items),
            item_values=_strings(value for _, _, value in items),
        )
        return set(refused)

    def _key(self, group: bytes) -> bytes:
        return group and self._store.keys.hashed(f"groups of {self._name}", group)

    def _named(self, groups: Iterable[bytes]) -> list[dict[str, bytes]]:
        return [{"name": key} for key in sorted({self._key(group) for group in groups})]

    def _sealed(self, item: NewItem) -> tuple[bytes, bytes]:
        key = self._key(item.group)
        return key, self._store.keys.seal(item.group, item.value, place_of_item(self._name, key))

    def _opened(self, row: Sequence[Any], claimed_until_ms: int | None) -> Item:
        number, key, sealed = row
        group, value = self._store.keys.open(sealed, place_of_item(self._name, key), self._store.location)
        return Item(number, value, group, claimed_until_ms)


def _numbers(values: Iterable[int]) -> str:
    """Write a PostgreSQL array. For the driver to convert a list takes longer than the rest of an append."""
    return "{" + ",".join(map(str, values)) + "}"


def _strings(values: Iterable[bytes]) -> str:
    return "{" + ",".join([rf"\\x{one.hex()}" for one in values]) + "}"


def place_of_item(queue: str, group_key: bytes) -> bytes:
    """Return the associated data with which an item is encrypted, so that it opens in no other queue or group."""
    return b"queue %b %b" % (group_key.hex().encode(), queue.encode())
