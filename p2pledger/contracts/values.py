"""The language's types. Values are immutable and no type is recursive, so every type has a largest value."""

from collections.abc import Callable, Container
from functools import cache
from typing import Annotated, Any, NamedTuple

from msgspec import Meta
from msgspec.msgpack import Decoder

from p2pledger.contracts.limits import INT_MAX, INT_MIN, ITEMS_MAX, WORD_MAX

_ARRAY_HEADER_BYTES = 3


class Type(NamedTuple):
    """A scalar, a tuple of any number of scalars, a row with named fields, or a fixed sequence without a name."""

    name: str
    size: int
    """An upper bound on the bytes of an encoded value."""
    parts: "tuple[Type, ...]" = ()
    fields: tuple[str, ...] = ()

    def __str__(self) -> str:
        if self.is_tuple:
            return f"tuple[{self.parts[0]}, ...]" if self.parts else "()"
        return self.name or f"tuple[{', '.join(map(str, self.parts))}]"

    @property
    def is_tuple(self) -> bool:
        return self.name == "tuple"

    def accepts(self, other: "Type") -> bool:
        """Tell whether a value of type `other` may be used where this type is expected."""
        return self == other or (self.is_tuple and other == EMPTY)


INT = Type("int", 9)
BOOL = Type("bool", 9)  # Priced like an int: it has one byte, but takes as long to decode or compare.
STR = Type("str", 2 + WORD_MAX)
ID = Type("Id", 18)
HASH = Type("Hash", 34)
NONE = Type("None", 0)
EMPTY = Type("tuple", _ARRAY_HEADER_BYTES)
"""The type of `()`."""
SCALARS = {scalar.name: scalar for scalar in (INT, BOOL, STR, ID, HASH)}
BYTE_LENGTHS = {"Id": 16, "Hash": 32}


def tuple_of(item: Type) -> Type:
    """Return the type `tuple[item, ...]`."""
    return Type("tuple", _ARRAY_HEADER_BYTES + ITEMS_MAX * item.size, (item,))


def sequence_of(*parts: Type) -> Type:
    """Return the type of a fixed sequence: a table's compound key, or a function's arguments."""
    return Type("", _ARRAY_HEADER_BYTES + sum(part.size for part in parts), parts)


def row_of(name: str, /, **fields: Type) -> Type:
    """Return the type of a row with these fields."""
    return sequence_of(*fields.values())._replace(name=name, fields=tuple(fields))


CALL = row_of("Call", caller=ID, kind=STR, organisation=ID, roles=tuple_of(STR), time_ms=INT)
ACCESS = row_of(
    "Access",
    patient=ID,
    reader=ID,
    organisation=ID,
    roles=tuple_of(STR),
    cosigner_roles=tuple_of(STR),
    purpose=STR,
    records=INT,
    is_sensitive=BOOL,
    consent=ID,
    time_ms=INT,
)


def decoder_of(kind: Type) -> Callable[[bytes], Any]:
    """Return a function that decodes values of a type. It is prepared on first use, to keep checking cheap."""
    decoder = cache(lambda: Decoder(_schema(kind)))
    return lambda data: decoder().decode(data)


def has_only_words(value: Any, kind: Type, words: Container[str]) -> bool:
    """Tell whether every string in a value is one of `words`."""
    if kind.is_tuple:
        return kind.parts != (STR,) or all(map(words.__contains__, value))
    if kind.name in SCALARS:
        return kind != STR or value in words
    return all(has_only_words(item, part, words) for item, part in zip(value, kind.parts, strict=True))


_SCALAR_SCHEMAS: dict[str, Any] = {
    "int": Annotated[int, Meta(ge=INT_MIN, le=INT_MAX)],
    "bool": bool,
    "str": str,
    **{name: Annotated[bytes, Meta(min_length=size, max_length=size)] for name, size in BYTE_LENGTHS.items()},
}


def _schema(kind: Type) -> Any:
    if kind.name in SCALARS:
        return _SCALAR_SCHEMAS[kind.name]
    if kind.is_tuple:
        return Annotated[tuple[_schema(kind.parts[0]), ...], Meta(max_length=ITEMS_MAX)]  # type: ignore[misc]
    return tuple[tuple(map(_schema, kind.parts))]  # type: ignore[misc]
