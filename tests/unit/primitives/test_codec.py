"""One value, one spelling: whatever decodes encodes to the very same bytes, and msgpack is the witness."""

from typing import Any

import msgpack
import msgspec
import pytest

from p2pledger.engine.messages import PeerMessage, Status
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput
from tests.generated.fuzz.records import LIMIT, every_kind, sample_of


def plain(value: Any) -> Any:
    """The value as lists, numbers, bytes and text: what an independent encoder is given."""
    if isinstance(value, msgspec.Struct):
        fields = [plain(getattr(value, field)) for field in value.__struct_fields__]
        tag = value.__struct_config__.tag
        return fields if tag is None else [tag, *fields]
    if isinstance(value, tuple | list):
        return [plain(item) for item in value]
    return value


def test_every_record_survives_the_wire_and_msgpack_agrees() -> None:
    """Encoding is what an independent MessagePack library writes for the same array; decoding gives the value back."""
    for kind in every_kind():
        sample = sample_of(kind)
        data = encode(sample)
        assert data == msgpack.packb(plain(sample), use_bin_type=True), kind
        assert decode(kind, data, LIMIT) == sample, kind


STATUS = encode(Status(0, 3, True, 5))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("what", "data"),
    [
        ("a wide integer", b"\x95\x03\x00\xcc\x03\xc3\x05"),
        ("a wider integer", b"\x95\x03\x00\xcd\x00\x03\xc3\x05"),
        ("a float for an integer", b"\x95\x03\x00\xcb\x40\x08\x00\x00\x00\x00\x00\x00\xc3\x05"),
        ("a boolean for an integer", b"\x95\x03\x00\xc3\xc3\x05"),
        ("an integer for a boolean", b"\x95\x03\x00\x03\x01\x05"),
        ("a negative integer", b"\x95\x03\x00\xff\xc3\x05"),
        ("a wide array", b"\xdc\x00\x05\x03\x00\x03\xc3\x05"),
        ("a map for an array", b"\x85\x03\x00\x03\xc3\x05"),
        ("a missing field", b"\x94\x03\x00\x03\xc3"),
        ("a field too many", b"\x96\x03\x00\x03\xc3\x05\x00"),
        ("trailing bytes", STATUS + b"\x00"),
        ("the same twice", STATUS * 2),
        ("text for a number", b"\x95\x03\x00\xa13\xc3\x05"),
        ("nil", b"\xc0"),
        ("nothing", b""),
        ("an unknown kind", b"\x92\x63\x00"),
        ("deep nesting", b"\x91" * 5_000),
        ("a length without content", b"\xc6\xff\xff\xff\xff"),
    ],
)
def test_other_spellings_are_refused(what: str, data: bytes) -> None:
    """The plain decoder of the field takes several of these for the same value; ours takes none."""
    assert decode(PeerMessage, STATUS, LIMIT) == Status(0, 3, True, 5)  # type: ignore[arg-type,comparison-overlap]
    with pytest.raises(InvalidInput):
        decode(PeerMessage, data, LIMIT)  # type: ignore[arg-type]


def test_a_lenient_decoder_accepts_two_spellings_of_one_value() -> None:
    """Why decoding ends with encoding again: without it, one value would have two hashes."""
    wide = b"\x95\x03\x00\xcc\x03\xc3\x05"
    assert msgspec.msgpack.decode(wide, type=PeerMessage) == msgspec.msgpack.decode(STATUS, type=PeerMessage)
    with pytest.raises(InvalidInput, match="not in its canonical encoding"):
        decode(PeerMessage, wide, LIMIT)  # type: ignore[arg-type]


def test_what_is_too_long_is_not_even_read() -> None:
    with pytest.raises(InvalidInput, match="longer than the limit of 6"):
        decode(PeerMessage, STATUS + b"x", 6)  # type: ignore[arg-type]
