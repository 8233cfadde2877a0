"""Every kind of record in the package, with a value of each that is found from its type."""

import importlib
import pkgutil
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from typing import Any

import msgspec

import p2pledger
from p2pledger.primitives.codec import ByLength, Record, decode, decode_by_length, encode
from p2pledger.primitives.errors import InvalidInput

LIMIT = 1 << 20
_WITHOUT_RECORDS = (
    "p2pledger.__main__",
    "p2pledger.cli",
    "p2pledger.demo",
    "p2pledger.gateway",
    "p2pledger.service.http",
    "p2pledger.sim",
)


@cache
def every_kind() -> tuple[type[Record], ...]:
    """All that may be stored, sent or signed."""
    for module in pkgutil.walk_packages(p2pledger.__path__, "p2pledger."):
        if not module.name.startswith(_WITHOUT_RECORDS):
            importlib.import_module(module.name)
    found = [kind for kind in _below(Record) if not kind.__module__.startswith(("tests", *_WITHOUT_RECORDS))]
    return tuple(sorted(set(found), key=lambda kind: (kind.__module__, kind.__qualname__)))


def _below(kind: type[Record]) -> Iterator[type[Record]]:
    for one in kind.__subclasses__():
        yield one
        yield from _below(one)


@cache
def _by_head() -> dict[tuple[int, object], list[type[Record]]]:
    """Kinds by the length of their array and their number, with and without the last fields that may be left out."""
    found = defaultdict(list)
    for kind in every_kind():
        tag = kind.__struct_config__.tag
        fields, optional = len(kind.__struct_fields__) + (tag is not None), len(kind.__struct_defaults__)
        for length in range(fields - optional, fields + 1):
            found[length, tag].append(kind)
    return found


def read_any(data: bytes) -> list[Record]:
    """The values of all kinds that these bytes are; raises the InvalidInput of the kind that came farthest."""
    is_short = data[:1] < b"\xa0"
    length, tag = (data[0] - 0x90, data[1:4]) if data and is_short else (int.from_bytes(data[1:3]), data[3:6])
    tag = {b"\xcc": tag[1:2], b"\xcd": tag[1:3]}.get(tag[:1], tag[:1])  # msgpack's prefixes for one and two bytes.
    numbered = _by_head().get((length, int.from_bytes(tag) if tag else None), [])
    found, refusals = [], [InvalidInput("no record")]
    for kind in (*numbered, *_by_head().get((length, None), [])):
        try:
            found.append(decode(kind, data, LIMIT))
        except InvalidInput as error:
            refusals.append(error)
    if not found:
        raise max(refusals, key=lambda error: str(error).count("["))
    return found


def write_any(values: list[Record]) -> bytes:
    """The one spelling of all of them."""
    (data,) = {encode(value) for value in values}
    return data


def sample_of(kind: Any) -> Any:
    """A value of every field, found from the types themselves."""
    return msgspec.convert(
        _sample(msgspec.inspect.type_info(kind)), kind, builtin_types=(bytes,), dec_hook=decode_by_length
    )


def _sample(info: Any) -> Any:
    match info:
        case msgspec.inspect.StructType(array_like=False):
            fields = {field.encode_name: _sample(field.type) for field in info.fields}
            return fields if info.tag is None else {info.tag_field: info.tag, **fields}
        case msgspec.inspect.StructType():
            fields = [_sample(field.type) for field in info.fields]
            return fields if info.tag is None else [info.tag, *fields]
        case msgspec.inspect.IntType():
            return (
                max(info.ge or 0, 300 if info.le is None or info.le >= 300 else info.ge or 0) if info.lt is None else 1
            )
        case msgspec.inspect.BytesType():
            return b"\x07" * max(info.min_length or 0, 3 if info.max_length is None else min(3, info.max_length))
        case msgspec.inspect.StrType():
            return next(text for text in ("text", "1980-01-31") if re.search(info.pattern or "", text))
        case msgspec.inspect.BoolType():
            return True
        case msgspec.inspect.NoneType():
            return None
        case msgspec.inspect.EnumType():
            return next(iter(info.cls)).value
        case msgspec.inspect.LiteralType():
            return info.values[0]
        case msgspec.inspect.UnionType():
            return _sample(info.types[0])
        case msgspec.inspect.VarTupleType() | msgspec.inspect.ListType():
            return [_sample(info.item_type)] * max(1, info.min_length or 0)
        case msgspec.inspect.TupleType():
            return [_sample(item) for item in info.item_types]
        case msgspec.inspect.CustomType(ByLength() as union):
            return _sample(msgspec.inspect.type_info(union.kinds[0]))
        case msgspec.inspect.CustomType() | msgspec.inspect.AnyType():
            return None
        case _:
            raise AssertionError(f"no sample for {info}")
