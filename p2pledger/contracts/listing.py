"""List a table's rows in a fixed order, by their keys or by an index. No contract runs this.

A node uses it to fill a page, a client to check that page, and the sandbox to answer in the same way. Every row has a
*position* in a listing, and a page continues after the position of the last row of the page before.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from p2pledger.contracts import sorting, trie
from p2pledger.contracts.arguments import checked_value, with_field_names
from p2pledger.contracts.limits import WORD_MAX
from p2pledger.contracts.program import Program
from p2pledger.contracts.tables import TableSchema
from p2pledger.contracts.values import STR, Type, decoder_of, stored_decoder_of
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.state.view import StateView


class Row(NamedTuple):
    """A row of a table. Keys and values that have fields are dictionaries."""

    key: Any
    value: Any


def filters(program: Program, source: str) -> dict[str, Type]:
    """Return what a listing of a table or index can be narrowed by, in order. Raise InvalidInput for another name."""
    if source in program.indexes:
        return dict(zip(program.indexes[source].fields, program.indexes[source].types, strict=True))
    if source not in program.tables:
        known = ", ".join([*program.tables, *program.indexes]) or "none"
        raise InvalidInput(f"the contract has no table or index {source!r}; it has: {known}")
    table = program.tables[source]
    numbered = [f"key{number + 1}" for number in range(len(table.key.parts))]
    return dict(zip(table.key.fields or numbered or ["key"], table.key_types, strict=True))


class Listing:
    """The rows of a table whose key begins with the values in `equal`, or those of an index whose fields do."""

    def __init__(self, program: Program, source: str, equal: Sequence[Any] = ()) -> None:
        """Raise InvalidInput if there is no such table or index, or if the values do not fit it."""
        allowed = filters(program, source)
        if len(equal) > len(allowed):
            raise InvalidInput(f"{source} can be narrowed only by: {', '.join(allowed)}")
        given = zip(allowed.items(), equal, strict=False)
        self.equal = tuple(checked_value(name, value, kind) for (name, kind), value in given)
        if any(isinstance(one, str) and (len(one) > WORD_MAX or not one.isprintable()) for one in self.equal):
            raise InvalidInput(f"a str has at most {WORD_MAX} characters, all of them printable")
        named = zip(allowed, self.equal, strict=False)
        self.words: dict[str, str] = {name: value for name, value in named if allowed[name] == STR}
        """The values of the type `str`, by field. The caller checks them with `require_words`."""
        self._index = program.indexes.get(source)
        self.table: TableSchema = program.tables[self._index.table if self._index else source]
        order = self.table.order
        self._order = order if order and not self._index and len(equal) == len(order.group) else None
        self._decode_key, self._decode = decoder_of(self.table.key), stored_decoder_of(self.table.value)

    @property
    def follows_tree(self) -> bool:
        """Whether this is one list of an ordered table. The nodes of its tree then prove that no row is left out."""
        return self._order is not None

    @property
    def row_prefix(self) -> bytes:
        """The bytes with which the keys of all listed rows begin, within their contract."""
        if self._index is not None:
            return self.table.prefix
        count = len(self.table.key.parts)
        header = encode((None,) * count).removesuffix(encode(None) * count) if count else b""
        return self.table.prefix + header + b"".join(map(encode, self.equal))

    @property
    def _start(self) -> bytes:
        """The bytes with which all positions begin."""
        sorted_by = self._index or self._order
        return self.row_prefix if sorted_by is None else sorted_by.prefix + sorting.pack(self.equal)

    def entries(self, state: StateView, prefix: bytes, after: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield each row's position and its key within the contract, whose state keys begin with `prefix`."""
        if self._order is not None:
            yield from self.tree_entries(lambda key: state.get(prefix + key), after)
            return
        for key, _ in state.scan(prefix + self._start, self._rest_of(after) + b"\0" if after else b""):
            position = key.removeprefix(prefix)
            yield position, position if self._index is None else self._indexed_key(position)

    def tree_entries(self, read: Callable[[bytes], bytes | None], after: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield like `entries`, for a listing that `follows_tree`. `read` takes keys within the contract."""
        assert self._order is not None, "only an ordered table has a tree"
        for member in trie.members(read, self._start, self._rest_of(after)):
            yield self._start + member, self._row_key(self.equal + sorting.unpack(member, self._order.rest))

    def require_position(self, after: bytes) -> None:
        """Raise InvalidInput unless a page of this listing can continue after this position."""
        if after and not after.startswith(self._start):
            raise InvalidInput("this position is from another listing; pass the `next` of the page before")

    def _rest_of(self, after: bytes) -> bytes:
        self.require_position(after)
        return after.removeprefix(self._start)

    def _indexed_key(self, position: bytes) -> bytes:
        assert self._index is not None, "the position is an index's entry"
        parts = sorting.unpack(position.removeprefix(self._index.prefix), (*self._index.types, *self.table.key_types))
        return self._row_key(parts[len(self._index.types) :])

    def _row_key(self, parts: tuple[Any, ...]) -> bytes:
        return self.table.prefix + encode(self.table.key_of(parts))

    def position_of(self, key: bytes, data: bytes) -> bytes | None:
        """Return the position of a stored row, or None if it is not in this listing."""
        if not key.startswith(self.row_prefix):
            return None
        parts = self.table.parts_of(self._decode_key(key.removeprefix(self.table.prefix)))
        if self._index is None:
            return key if self._order is None else b"".join(self._order.split(parts))
        position = self._index.entry(parts, self._decode(data))
        return position if position.startswith(self._start) else None

    def row(self, key: bytes, data: bytes) -> Row:
        """Decode a stored row."""
        decoded = self._decode_key(key.removeprefix(self.table.prefix))
        return Row(with_field_names(decoded, self.table.key), with_field_names(self._decode(data), self.table.value))
