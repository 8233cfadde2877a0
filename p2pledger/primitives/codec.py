"""Canonical encoding: every value has exactly one encoding, as MessagePack arrays with fields in fixed positions.

Decoding is driven by the schema, so nothing is built that the type does not ask for. It ends by encoding the result
again and rejecting the input if the bytes differ. A hash or signature over the bytes is therefore also a hash or
signature over the value.
"""

from abc import ABCMeta
from collections.abc import Callable
from functools import lru_cache
from threading import RLock
from typing import Any, Generic, TypeVar

import msgspec

from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput

T = TypeVar("T")


class Value(msgspec.Struct, frozen=True, gc=False):
    """The base class of the immutable objects that are created for every transaction, and so must be cheap.

    A frozen dataclass costs twenty times as much to create. The garbage collector does not track these objects: they
    refer only to older objects, so they cannot form a cycle.
    """


class Record(Value, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The base class of everything that is encoded. A record is immutable and is written as an array of its fields."""


class ByLength(ABCMeta):
    """The type of a field that holds one of several untagged records, which differ in their number of fields.

    This lets a released record be extended by a subclass. msgspec cannot express such a union itself.
    """

    kinds: tuple[type[Record], ...]


def by_length(*kinds: type[Record]) -> ByLength:
    """Return a field type that decodes to whichever of these records has as many fields as the encoded array."""
    union = ByLength(kinds[0].__name__, (), {"kinds": kinds})
    for kind in kinds:
        union.register(prepared(kind))
    return union


def decode_by_length(union: type, value: Any) -> Record:
    """Convert a decoded array for a `by_length` field. This is a `dec_hook` for msgspec."""
    for kind in union.kinds if isinstance(union, ByLength) else ():
        if isinstance(value, list) and len(value) == len(kind.__struct_fields__):
            return msgspec.convert(value, kind)
    raise ValueError(f"Expected the fields of {union.__name__}")


_encoder = msgspec.msgpack.Encoder()


encode: Callable[[Any], bytes] = _encoder.encode
"""Return the canonical bytes of a Record, or of ints, bytes, strings, booleans, None and sequences of these."""


_decoders: dict[Any, msgspec.msgpack.Decoder[Any]] = {}
_preparing = RLock()
"""msgspec exposes a type to other threads before it has resolved its fields. Decoding with it then crashes."""


class Shape(Generic[T]):
    """A named wrapper for a type that is not a class, such as a union, which would be slow to hash on every decode.

    If two members of a union have the same tag, creating the Shape fails, so the mistake shows at import time.
    """

    __slots__ = ("kind",)

    def __init__(self, kind: Any) -> None:
        self.kind = kind
        _decoder(self)

    def __str__(self) -> str:
        return str(self.kind)

    def __deepcopy__(self, memo: object) -> "Shape[T]":
        return self  # A shape never changes, and each copy would keep a decoder of its own alive.


def _decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]:
    with _preparing:
        decoder = _decoders[kind] = msgspec.msgpack.Decoder(
            kind.kind if isinstance(kind, Shape) else kind, dec_hook=decode_by_length
        )
    return decoder


def prepared(kind: T) -> T:
    """Return the type `kind`, after making it safe for several threads to use with msgspec at the same time."""
    if kind not in _decoders:
        _decoder(kind)
    return kind


def decode(kind: type[T] | Shape[T], data: bytes, bytes_max: int) -> T:
    """Decode the canonical bytes of a value of type `kind`.

    Raise InvalidInput if `data` is too long, malformed, of another type, followed by extra bytes, or encoded
    differently from how `encode` would encode it.
    """
    if len(data) > bytes_max:
        raise InvalidInput(f"{_name(kind)} of {len(data)} bytes is longer than the limit of {bytes_max}")
    try:
        value: T = (_decoders.get(kind) or _decoder(kind)).decode(data)
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError) as error:
        raise InvalidInput(f"not a {_name(kind)}: {error}") from error
    if _encoder.encode(value) != data:
        raise InvalidInput(f"{_name(kind)} of {len(data)} bytes is not in its canonical encoding")
    return value


REMEMBERED = 4_096
"""The cache size of `decode_cached`: a few megabytes, enough for the organisations and people active at one time."""


@lru_cache(REMEMBERED)
def decode_cached(kind: type[T] | Shape[T], data: bytes, bytes_max: int) -> T:
    """Decode like `decode`, with a cache for values that are read repeatedly. Equal bytes give the same object."""
    return decode(kind, data, bytes_max)


def state_decoder(kind: type[T] | Shape[T]) -> Callable[[bytes], T]:
    """Return a decoder for values that contracts have written to the state. It raises InvalidInput for a damaged one.

    It checks types and limits, but does not encode the value again to see that the bytes are canonical. Never use it
    where a hash or signature over the bytes must stand for the value.
    """
    decode_value = _decoder(kind).decode

    def decode_stored(data: bytes) -> T:
        try:
            value: T = decode_value(data)
        except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError) as error:
            raise InvalidInput(f"not a {_name(kind)}: {error}") from error
        return value

    return decode_stored


def cached_state_decoder(kind: type[T] | Shape[T]) -> Callable[[bytes], T]:
    """Return `state_decoder` with a cache, for values that are read several times."""
    return lru_cache(REMEMBERED // 4)(state_decoder(kind))


def _name(kind: Any) -> str:
    return getattr(kind, "__name__", str(kind))


__getattr__ = names_of(__name__)
