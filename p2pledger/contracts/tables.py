"""How a contract's tables are stored, and how their indexes and their order follow every write.

Within its contract, a key begins with the name of a table or an index, and a byte that says what follows:

| key                                                  | value                |
|------------------------------------------------------|----------------------|
| table, 0, the row's key in MessagePack               | the row              |
| index, 1, the indexed fields and the row's key       | empty                |
| ordered table, 2, its group, the name of a tree node | the node (`trie.py`) |

The last two use the encoding of `sorting.py`.
"""

from collections.abc import Callable
from itertools import islice
from typing import Any, NamedTuple

from p2pledger.contracts import sorting, trie
from p2pledger.contracts.values import Type
from p2pledger.primitives.codec import encode

ROWS, ENTRIES, NODES = b"\0", b"\1", b"\2"


class IndexSchema(NamedTuple):
    """An index, by which clients list a table."""

    table: str
    fields: tuple[str, ...]
    types: tuple[Type, ...]
    places: tuple[tuple[bool, int], ...]
    """For each field, whether it belongs to the key rather than to the value, and its position there."""
    prefix: bytes
    entry_bytes: int
    """The most bytes of an entry after the prefix."""

    def entry(self, key: tuple[Any, ...], value: Any) -> bytes:
        """Return the key of a row's entry. `key` has the parts of the row's key."""
        fields = [(key if in_key else value)[position] for in_key, position in self.places]
        return self.prefix + sorting.pack([*fields, *key])


class Order(NamedTuple):
    """The order of an ordered table. It has one sorted list of keys for each value of the keys' first parts."""

    group: tuple[Type, ...]
    rest: tuple[Type, ...]
    prefix: bytes

    def split(self, key: tuple[Any, ...]) -> tuple[bytes, bytes]:
        """Return the root of the tree that has a key, and the key as a member of that tree."""
        return self.prefix + sorting.pack(key[: len(self.group)]), sorting.pack(key[len(self.group) :])


class TableSchema(NamedTuple):
    """A table's types, and how its rows are stored."""

    key: Type
    value: Type
    prefix: bytes
    decode: Callable[[bytes], Any]
    is_public: bool = False
    """Whether other contracts may read it."""
    order: Order | None = None
    indexes: tuple[IndexSchema, ...] = ()

    @property
    def key_types(self) -> tuple[Type, ...]:
        """The types of the key's parts. A scalar key has one part."""
        return self.key.parts or (self.key,)

    def parts_of(self, key: Any) -> tuple[Any, ...]:
        """Return the parts of a key."""
        return tuple(key) if self.key.parts else (key,)

    def key_of(self, parts: tuple[Any, ...]) -> Any:
        """Return the key that has these parts."""
        return parts if self.key.parts else parts[0]

    def put(self, store: trie.Store, key: Any, value: Any) -> None:
        """Store a row, or delete it if `value` is None, and update the table's indexes and order."""
        stored, parts = self.prefix + encode(key), self.parts_of(key)
        before = store.read(stored)
        store.write(stored, None if value is None else encode(value))
        if self.order is not None and (before is None) != (value is None):
            (trie.add if before is None else trie.remove)(store, *self.order.split(parts))
        old = self.decode(before) if self.indexes and before is not None else None
        for index in self.indexes:
            was, becomes = (None if one is None else index.entry(parts, one) for one in (old, value))
            if was is not None and was != becomes:
                store.write(was, None)
            if becomes is not None and was != becomes:
                store.write(becomes, b"")

    def first(self, store: trie.Store, count: int, group: tuple[Any, ...]) -> tuple[Any, ...]:
        """Return the first keys of one group of an ordered table."""
        assert self.order is not None, "the checker allows this only on an ordered table"
        found = islice(trie.members(store.read, self.order.prefix + sorting.pack(group)), count)
        return tuple([self.key_of(group + sorting.unpack(member, self.order.rest)) for member in found])


class ForeignSchema(NamedTuple):
    """A public table of another contract, with the types that the reading contract expects."""

    contract: str
    table: str
    schema: TableSchema
