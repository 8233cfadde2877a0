"""The language's types. Values are immutable and no type is recursive, so every type has a largest value."""

from collections.abc import Callable, Container
from functools import cache
from typing import Annotated, Any, NamedTuple

from msgspec import Meta, ValidationError
from msgspec.msgpack import Decoder

from p2pledger.contracts.limits import INT_MAX, INT_MIN, ITEMS_MAX, WORD_MAX

_ARRAY_HEADER_BYTES = 3


class Type(NamedTuple):
    """A scalar, a tuple of any number of items, a row with named fields, or a fixed sequence without a name."""

    name: str
    size: int
    """An upper bound on the bytes of an encoded value."""
    parts: "tuple[Type, ...]" = ()
    fields: tuple[str, ...] = ()
    defaults: tuple[Any, ...] = ()
    """The default values of a row's last fields."""

    def __str__(self) -> str:
        if self.is_tuple:
            return f"tuple[{self.parts[0]}, ...]" if self.parts else "()"
        return self.name or f"tuple[{', '.join(map(str, self.parts))}]"

    @property
    def is_tuple(self) -> bool:
        return self.name == "tuple"

    @property
    def is_scalar(self) -> bool:
        return not self.parts and self.name not in ("tuple", "")  # An empty sequence has no name.

    @property
    def is_flat(self) -> bool:
        """Whether this is a row whose fields are all scalars."""
        return bool(self.fields) and all(part.is_scalar for part in self.parts)

    @property
    def default_by_field(self) -> dict[str, Any]:
        return dict(zip(self.fields[len(self.fields) - len(self.defaults) :], self.defaults, strict=True))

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
"""The scalars of every language version. `Code` is not among them: a program of version 1 may use that name itself."""
BYTE_LENGTHS = {"Id": 16, "Hash": 32}

CODE_MAX = 20
CODE = Type("Code", 1 + CODE_MAX)
CODE_RULE = (
    "a Code has 1 to 20 letters, digits, dots and hyphens, and starts with a letter or digit. It has at most 6 "
    "letters, all in one case, and a digit unless it is only 1 or 2 characters long. It is not written like a date or "
    "a US social security number"
)
CODE_PATTERN = (
    r"^(?=(?:[A-Z0-9][A-Z0-9.-]{0,19}|[a-z0-9][a-z0-9.-]{0,19})(?!\n)$)"
    r"(?!(?:[0-9.-]*[A-Za-z]){7})"
    r"(?!(?:[0-9]{4}[.-][0-9]{2}[.-][0-9]{2}|[0-9]{2}[.-][0-9]{2}[.-][0-9]{4}|[0-9]{3}-[0-9]{2}-[0-9]{4})$)"
    r"(?:.{1,2}|[A-Za-z.-]*[0-9].*)$"
)
"""`CODE_RULE` as a regular expression, which means the same in Python and JavaScript."""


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


def stored_decoder_of(kind: Type) -> Callable[[bytes], Any]:
    """Return a function that decodes a table's values, which another version of its contract may have written.

    A row that was written before a field was added gets that field's default, and unknown later fields are ignored.
    """
    if kind.is_scalar:
        return _decode_untyped
    fit = cache(lambda: _fitter(kind))
    return lambda data: fit()(_decode_untyped(data))


def exact_or_stored_decoder_of(kind: Type) -> Callable[[bytes], Any]:
    """Return the decoder for a table of language version 1, whose price does not include fitting each row.

    Such a program still meets rows with later fields: a policy's `holds` keeps judging the accesses that it has
    admitted, also after an upgrade.
    """
    exact = decoder_of(kind)

    def decode(data: bytes) -> Any:
        try:
            return exact(data)
        except ValidationError:
            return stored_decoder_of(kind)(data)

    return decode


_decode_untyped = Decoder().decode


def _fitter(kind: Type) -> Callable[[list[Any]], tuple[Any, ...]]:
    if kind.is_tuple:
        if kind.parts[0].is_scalar:
            return tuple
        fit_item = _fitter(kind.parts[0])
        return lambda items: tuple(map(fit_item, items))
    count, defaults = len(kind.parts), kind.defaults
    nested = [(position, _fitter(part)) for position, part in enumerate(kind.parts) if not part.is_scalar]

    def fit(values: list[Any]) -> tuple[Any, ...]:
        for position, fit_field in nested:
            if position < len(values):
                values[position] = fit_field(values[position])
        return tuple(values[:count]) if len(values) >= count else (*values, *defaults[len(values) - count :])

    return fit


def has_only_words(value: Any, kind: Type, words: Container[str]) -> bool:
    """Tell whether every `str` in a value is one of `words`."""
    if kind.is_tuple:
        if kind.parts and STR in kind.parts[0].parts:
            return all(has_only_words(row, kind.parts[0], words) for row in value)
        return kind.parts != (STR,) or all(map(words.__contains__, value))
    if not kind.parts:
        return kind != STR or value in words
    return all(has_only_words(item, part, words) for item, part in zip(value, kind.parts, strict=True))


_SCALAR_SCHEMAS: dict[str, Any] = {
    "int": Annotated[int, Meta(ge=INT_MIN, le=INT_MAX)],
    "bool": bool,
    "str": str,
    "Code": Annotated[str, Meta(pattern=CODE_PATTERN)],
    **{name: Annotated[bytes, Meta(min_length=size, max_length=size)] for name, size in BYTE_LENGTHS.items()},
}


def _schema(kind: Type) -> Any:
    if kind.is_scalar:
        return _SCALAR_SCHEMAS[kind.name]
    if kind.is_tuple:
        return Annotated[tuple[_schema(kind.parts[0]), ...], Meta(max_length=ITEMS_MAX)]  # type: ignore[misc]
    return tuple[tuple(map(_schema, kind.parts))]  # type: ignore[misc]
