"""Changes bytes with some sense of what they are made of, and sometimes with none."""

import gzip
import json
from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Any

import msgpack

from tests.generated.fuzz.judging import INPUT_BYTES_MAX, Syntax

_NUMBERS = [
    0,
    1,
    -1,
    2,
    15,
    16,
    127,
    128,
    255,
    256,
    65_535,
    65_536,
    *(2**n + d for n in (31, 32, 53, 63, 64) for d in (-1, 0)),
]
_WORDS = [
    *(
        "",
        " ",
        "\0",
        "\n",
        "\r\n",
        "a" * 300,
        "'",
        '"',
        "%s",
        "{}",
        "../..",
        "\ud800",
        "\u202e",
        "\u0663",
        "\ufeff",
        "é",
    ),
    *("null", "true", "NaN", "Infinity", "1e999", "-0", "0x1", "00", "1_0", "9" * 5_000, "2026-02-30", "0001-01-01"),
    *("[::1", "http://[", "//", "#", "?", "=", "&", "%ff", "*", "\\", "\\ud800", "Patient/", "urn:uuid:"),
]
_ODD: list[Any] = [
    None,
    True,
    False,
    0.5,
    -0.0,
    1e300,
    float("inf"),
    float("nan"),
    [],
    {},
    [[]],
    b"",
    *_NUMBERS,
    *_WORDS,
]
_DEEP = {"msgpack": b"\x91", "json": b"[", "text": b"[", "bytes": b"\x30\x80"}


def changed(random: Random, data: bytes, others: Sequence[bytes], syntax: Syntax) -> bytes:
    """Something near `data`; pieces may come from the others."""
    for _ in range(random.choice((1, 1, 1, 2, 4))):
        data = _once(random, data, others, syntax)
    return data[:INPUT_BYTES_MAX]


def _once(random: Random, data: bytes, others: Sequence[bytes], syntax: Syntax) -> bytes:
    if syntax in ("msgpack", "json") and random.random() < 0.7:
        reads, writes = (_unpacked, _packed) if syntax == "msgpack" else (_parsed, _dumped)
        try:
            root = [reads(data)]
            _change_node(random, root, [reads(random.choice(others))])
            return writes(root[0], random)
        except ValueError, OverflowError, TypeError, RecursionError, msgpack.exceptions.UnpackException:
            pass  # broken already, or not to be written so
    if syntax == "text" and random.random() < 0.7:
        return _with_other_words(random, data)
    if syntax in ("json", "text") and random.random() < 0.03:
        return _saved_otherwise(random, data)
    return _with_other_bytes(random, data, others, _DEEP[syntax])


# Trees


def _unpacked(data: bytes) -> Any:
    return msgpack.unpackb(data, strict_map_key=False, unicode_errors="surrogatepass")


def _packed(value: Any, random: Random) -> bytes:
    return bytes(msgpack.packb(value, unicode_errors="surrogatepass"))


def _parsed(data: bytes) -> Any:
    return json.loads(data)


def _dumped(value: Any, random: Random) -> bytes:
    text = json.dumps(value, indent=1, ensure_ascii=random.random() < 0.3) + "\n"
    return text.replace("Infinity", "1e999").encode(errors="surrogatepass")


def _nodes(value: Any) -> Iterator[tuple[Any, Any]]:
    """(container, key) of everything inside."""
    found = list(value.items() if isinstance(value, dict) else enumerate(value))
    for key, inner in found:
        yield value, key
        if isinstance(inner, list | dict):
            yield from _nodes(inner)


def _change_node(random: Random, root: list[Any], other: list[Any]) -> None:
    container, key = random.choice(list(_nodes(root)))
    there, at = random.choice(list(_nodes(other)))
    value = container[key]
    match random.randrange(6):
        case 0:
            container[key] = random.choice(_ODD)
        case 1:
            container[key] = there[at]
        case 2 if container is not root:
            del container[key]
        case 3 if isinstance(container, dict):
            container[random.choice(_WORDS) if random.random() < 0.5 else str(at)] = value
        case 3 if container is not root:
            container.insert(random.randrange(len(container) + 1), value)
        case _:
            container[key] = _near(random, value)


def _near(random: Random, value: Any) -> Any:
    """Another value of the same type."""
    match value:
        case bool():
            return not value
        case int():
            return random.choice((value + 1, value - 1, -value, value * 2, *_NUMBERS))
        case str() if len(value) % 2 == 0 and value and not value.strip("0123456789abcdef"):
            return _inner(random, bytes.fromhex(value)).hex()
        case str():
            at = random.randint(0, len(value))
            return value[:at] + random.choice(_WORDS) + value[at + random.randint(0, 2) :]
        case bytes():
            return _inner(random, value)
        case list() if value:
            return random.choice((value[::-1], value * 2, value[1:], sorted(value, key=repr), value[:1] * 70))
    return random.choice(_ODD)


def _inner(random: Random, data: bytes) -> bytes:
    """Bytes within a tree are often a tree again."""
    is_tree = len(data) > 2 and (0x90 <= data[0] <= 0x9F or data[0] == 0xDC)
    return _once(random, data, [data], "msgpack" if is_tree else "bytes")


# Text and bytes


def _with_other_words(random: Random, data: bytes) -> bytes:
    lines = data.decode(errors="surrogateescape").split("\n")
    at = random.randrange(len(lines))
    separator = random.choice((",", ";", "\t", "=", " ", ".", "/", ":", "&", '"'))
    cells = lines[at].split(separator)
    cell = random.randrange(len(cells))
    match random.randrange(5):
        case 0:
            cells[cell] = str(random.choice((*_WORDS, *_NUMBERS)))
        case 1:
            cells.insert(cell, random.choice(cells))
        case 2:
            del cells[cell]
        case 3:
            lines.insert(at, random.choice(lines))
        case _:
            cells[cell] += str(random.choice(_WORDS))
    lines[at] = separator.join(cells)
    return "\n".join(lines).encode(errors="surrogatepass" if "\ud800" in "".join(lines) else "surrogateescape")


def _saved_otherwise(random: Random, data: bytes) -> bytes:
    text = data.decode(errors="replace")
    savings: list[Callable[[], bytes]] = [
        lambda: gzip.compress(data, mtime=0),
        lambda: text.encode("utf-16"),
        lambda: text.encode("utf-32-be"),
        lambda: text.encode("utf-8-sig"),
        lambda: text.encode("latin-1", errors="replace"),
    ]
    return random.choice(savings)()


def _with_other_bytes(random: Random, data: bytes, others: Sequence[bytes], deep: bytes) -> bytes:
    at = random.randint(0, len(data))
    end = min(len(data), at + random.choice((1, 1, 2, 4, 16, 256)))
    match random.randrange(8):
        case 0:
            return data[:at]
        case 1:
            return data[:at] + data[end:]
        case 2:
            return data[:end] + data[at:]
        case 3:
            return data[:at] + random.randbytes(end - at) + data[end:]
        case 4 if at < len(data):
            return data[:at] + bytes([data[at] ^ 1 << random.randrange(8)]) + data[at + 1 :]
        case 5:
            other = random.choice(others)
            return data[:at] + other[random.randint(0, len(other)) :]
        case 6 if random.random() < 0.1:
            return data[:at] + deep * random.choice((17, 600, 5_000)) + data[at:]
    return (
        data[:at]
        + random.choice((b"\0", b"\xff", b"\xc1", b"\x80", b"\xdf\xff\xff\xff\xff", b"\xc6\xff\xff\xff\xff"))
        + data[at:]
    )
