"""Alter one field of a message, at any depth. This module knows the types of the fields, but not their meaning."""

from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from functools import cache
from random import Random
from types import NoneType, UnionType
from typing import Any, Literal, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.primitives.codec import Record

R = TypeVar("R", bound=Record)
REMEMBERED = 24
"""How many values of each type are kept to be used in the wrong place."""
_LARGEST = 2**63 - 1


class Field(NamedTuple):
    """A place in a message: a record's field or a tuple's item."""

    path: tuple[str | int, ...]
    value: Any
    kind: Any
    """What values that can stand in for each other have in common: their type, or the field for a plain type."""
    is_optional: bool
    weight: float
    """The share of the message that this place stands for. Each level divides it among its fields."""

    @property
    def name(self) -> str:
        return ".".join(map(str, self.path))


class FieldAlterer:
    """Draws alterations: a neighbouring or extreme value, or one that it has seen in another message."""

    def __init__(self, chance: Random) -> None:
        self._chance = chance
        self._seen: defaultdict[Any, deque[Any]] = defaultdict(lambda: deque(maxlen=REMEMBERED))

    def remember(self, message: Record) -> None:
        """Keep a message's values for later lies."""
        for field in self._fields(message, (), None, 1.0):
            if field.value is not None and field.value not in self._seen[field.kind]:
                self._seen[field.kind].append(field.value)

    def alter(self, message: R) -> tuple[R, str]:
        """Return the message with one field altered, and the field's name.

        Half of the lies are consistent: other fields with the same value change too, and so do the hashes of altered
        headers. Such a lie gets past the checks that only compare the parts of a message with each other.
        """
        fields = list(self._fields(message, (), None, 1.0))
        (field,) = self._chance.choices(fields, [one.weight**0.5 for one in fields])
        other = next((one for _ in range(8) if (one := self._other(field)) != field.value), field.value)
        altered: R = _with(message, field.path, other)
        if self._chance.random() < 0.5:
            return altered, field.name
        if isinstance(field.value, int | bytes) and other is not None:
            altered = rewritten(altered, lambda record: _renamed(record, field, other))
        return _relinked(message, altered), f"{field.name}, consistently"

    def _fields(self, value: Any, path: tuple[str | int, ...], kind: Any, weight: float) -> Iterator[Field]:
        """Yield the places within a value. One item stands for each tuple, so long messages cost no more."""
        children = []
        if isinstance(value, Record):
            kinds = _kinds_of(type(value))
            children = [Field((*path, name), getattr(value, name), *kinds[name], weight / len(kinds)) for name in kinds]
        elif isinstance(value, tuple) and value:
            filled = [at for at, item in enumerate(value) if item != b""] or [0]
            at = self._chance.choice([filled[0], filled[-1], self._chance.choice(filled)])
            children = [Field((*path, at), value[at], (kind, "item"), False, weight)]
        for child in children:
            yield child
            yield from self._fields(child.value, child.path, child.kind, child.weight)

    def _other(self, field: Field) -> Any:
        chance, value, seen = self._chance, field.value, self._seen[field.kind]
        if field.is_optional and value is not None and chance.random() < 0.3:
            return None
        if get_origin(field.kind) is Literal:
            return chance.choice(get_args(field.kind))
        if seen and (value is None or isinstance(value, Record) or chance.random() < 0.3):
            return chance.choice(seen)
        match value:
            case bool():
                return not value
            case int():
                far = 10 ** chance.randint(1, 7)
                near = [value - 1, value + 1] * 3
                return min(_LARGEST, max(0, chance.choice([*near, value - far, value + far, 0, _LARGEST])))
            case bytes():
                return self._other_bytes(value)
            case str():
                return value + "?"
            case tuple():
                return self._other_tuple(value, self._seen[field.kind, "item"])
        return chance.randbytes(32) if value is None else value

    def _other_bytes(self, value: bytes) -> bytes:
        chance = self._chance
        if not value:
            return chance.randbytes(32)
        at = chance.randrange(len(value))
        flipped = value[:at] + bytes([value[at] ^ 1 << chance.randrange(8)]) + value[at + 1 :]
        return chance.choice([*[flipped] * 7, bytes(len(value)), value[:at], value + value[at:]])

    def _other_tuple(self, items: tuple[Any, ...], seen: deque[Any]) -> tuple[Any, ...]:
        longer = (*items, self._chance.choice(seen) if seen else 0)
        if not items:
            return longer
        at = self._chance.randrange(len(items))
        shorter = [(), items[:-1], items[1:], items[:at] + items[at + 1 :]]
        return self._chance.choice([*shorter, longer, items[::-1], (*items, items[at]), (items[at],) * len(items)])


def rewritten(value: Any, change: Callable[[Any], Any]) -> Any:
    """Apply `change` to every record within a value, from the inside out and in the order of their encoding."""
    if isinstance(value, tuple):
        return tuple(rewritten(item, change) for item in value)
    if not isinstance(value, Record):
        return value
    return change(type(value)(*(rewritten(getattr(value, name), change) for name in value.__struct_fields__)))


@cache
def _kinds_of(record: type[Record]) -> dict[str, tuple[Any, bool]]:
    """Return each field's kind, and whether it may be None."""
    hints, kinds = get_type_hints(record), {}
    for name in record.__struct_fields__:
        options = get_args(hints[name]) if get_origin(hints[name]) in (Union, UnionType) else (hints[name],)
        kinds[name] = name if options[0] in (int, bytes, bool, str) else options[0], NoneType in options
    return kinds


def _with(value: Any, path: tuple[str | int, ...], other: Any) -> Any:
    if not path:
        return other
    step = path[0]
    if isinstance(step, int):
        return (*value[:step], _with(value[step], path[1:], other), *value[step + 1 :])
    return replace(value, **{step: _with(getattr(value, step), path[1:], other)})


def _renamed(record: Record, field: Field, other: Any) -> Record:
    same = [name for name, (kind, _) in _kinds_of(type(record)).items() if kind == field.kind]
    return replace(record, **{name: other for name in same if getattr(record, name) == field.value})


def _relinked(original: R, altered: R) -> R:
    """Make the children and certificates of altered headers name them."""
    hashes: dict[bytes, bytes] = {}
    before, after = headers_in(original), headers_in(altered)
    if len(before) != len(after):
        return altered
    for old, new in zip(before, after, strict=True):
        hashes[old.hash] = replace(new, parent=hashes.get(new.parent, new.parent)).hash

    def relink(record: Record) -> Record:
        links = {name: getattr(record, name) for name in ("parent", "block_hash") if name in record.__struct_fields__}
        return replace(record, **{name: hashes.get(value, value) for name, value in links.items()})

    relinked: R = rewritten(altered, relink)
    return relinked


def headers_in(value: Any) -> list[Header]:
    """Return the headers within a message, in order."""
    if isinstance(value, Header):
        return [value]
    if isinstance(value, Record):
        value = tuple(getattr(value, name) for name in value.__struct_fields__)
    return [header for item in value for header in headers_in(item)] if isinstance(value, tuple) else []
