"""Write signatures.json: which Ed25519 signatures are valid at the edges of the curve, under either rule.

Everything is made and judged in Python integers (`edwards`), so no library has a say in what is right. Run once:
`python -m tests.releases.vectors.generate_signatures`.
"""

import json
from collections.abc import Callable, Iterator
from hashlib import sha512
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tests.releases.vectors import edwards
from tests.releases.vectors.edwards import BASE, IDENTITY, ORDER, P, Pair, add, encode, negative, times

PATH = Path(__file__).with_name("signatures.json")
SECRET = int.from_bytes(sha512(b"p2pledger vectors: key").digest(), "little") % ORDER
NONCE = int.from_bytes(sha512(b"p2pledger vectors: nonce").digest(), "little") % ORDER
KEY, POINT = times(SECRET, BASE), times(NONCE, BASE)
MESSAGE = b"p2pledger"


class Signed(NamedTuple):
    name: str
    public: bytes
    message: bytes
    signature: bytes


def digest(r: bytes, public: bytes, message: bytes) -> int:
    return int.from_bytes(sha512(r + public + message).digest(), "little") % ORDER


def verdicts(public: bytes, message: bytes, signature: bytes) -> tuple[bool, bool]:
    """(holds exactly, holds with the cofactor), word by word as the rule says it."""
    r, s = signature[:32], int.from_bytes(signature[32:], "little")
    try:
        key, point = edwards.decode(public), edwards.decode(r)
    except AssertionError:
        return False, False
    if s >= ORDER or IDENTITY in (times(8, key), times(8, point)):
        return False, False
    taken = add(point, times(digest(r, public, message), key))
    rest = add(times(s, BASE), negative(taken))
    return rest == IDENTITY, times(8, rest) == IDENTITY


def _torsion() -> list[Pair]:
    """The eight points of small order, as multiples of one of them."""
    for y in count(2):
        try:
            found = times(ORDER, edwards.decode(y.to_bytes(32, "little")))
        except AssertionError:
            continue
        if times(4, found) != IDENTITY:
            return [times(number, found) for number in range(8)]
    raise AssertionError


TORSION = _torsion()


def signed(name: str, public: bytes, r: bytes, message: bytes = MESSAGE, secret: int = SECRET) -> Signed:
    """With the S that fits if A and R were of the prime order."""
    s = (NONCE + digest(r, public, message) * secret) % ORDER
    return Signed(name, public, message, r + s.to_bytes(32, "little"))


def searched(make: Callable[[bytes], Signed], fits: Callable[[int], bool]) -> Signed:
    """With the first message whose h fits."""
    for number in count():
        found = make(MESSAGE + b"%d" % number)
        if fits(digest(found.signature[:32], found.public, found.message)):
            return found
    raise AssertionError


def cases() -> Iterator[Signed]:
    yield from _scalars()
    yield from _mixed()
    yield from _small()
    yield from _misspelt()


def _scalars() -> Iterator[Signed]:
    plain = signed("plain", encode(KEY), encode(POINT))
    r, s = plain.signature[:32], int.from_bytes(plain.signature[32:], "little")
    yield plain
    yield plain._replace(name="another message", message=MESSAGE + b"!")
    yield plain._replace(name="S + 1", signature=r + (s + 1).to_bytes(32, "little"))
    for factor in (1, 2, 3, 9, 14):
        yield plain._replace(name=f"S + {factor} L", signature=r + (s + factor * ORDER).to_bytes(32, "little"))
    yield plain._replace(name="S = 0", signature=r + bytes(32))


def _mixed() -> Iterator[Signed]:
    """Keys and points of large order with a part of small order."""
    for number, small in enumerate(TORSION[1:], 1):
        yield signed(f"R + T{number}", encode(KEY), encode(add(POINT, small)))
        public = encode(add(KEY, small))
        yield _with_h(f"A + T{number}, h T = 0", public, encode(POINT), small, IDENTITY)
        yield _with_h(f"A + T{number}, h T = T", public, encode(POINT), small, small)
    for number in (1, 2, 4):
        small = TORSION[number]
        public, r = encode(add(KEY, small)), encode(add(POINT, negative(small)))
        yield _with_h(f"A + T{number}, R - T{number}, h T = T", public, r, small, small)


def _with_h(name: str, public: bytes, r: bytes, small: Pair, product: Pair) -> Signed:
    """With a message that makes h times a point of small order what it should be."""
    return searched(lambda message: signed(name, public, r, message), lambda h: times(h, small) == product)


def _small() -> Iterator[Signed]:
    """The equation holds, and everybody could have made it hold."""
    for number, small in enumerate(TORSION):
        yield _by_small_key(f"A = T{number}", encode(small), small)
        yield _of_small_point(f"R = T{number}", encode(small))


def _by_small_key(name: str, public: bytes, small: Pair) -> Signed:
    return searched(
        lambda message: signed(name, public, encode(POINT), message, secret=0), lambda h: times(h, small) == IDENTITY
    )


def _of_small_point(name: str, r: bytes) -> Signed:
    public = encode(KEY)
    return Signed(name, public, MESSAGE, r + (digest(r, public, MESSAGE) * SECRET % ORDER).to_bytes(32, "little"))


def _misspelt() -> Iterator[Signed]:
    for name, y, sign in (
        ("y = 1 + p", 1 + P, 0),
        ("y = 1 + p, sign", 1 + P, 1),
        ("y = p", P, 0),
        ("y = p, sign", P, 1),
        ("y = 1, sign", 1, 1),
        ("y = -1, sign", P - 1, 1),
    ):
        data = (y | sign << 255).to_bytes(32, "little")
        yield _by_small_key(f"A: {name}", data, TORSION[1])
        yield _of_small_point(f"R: {name}", data)
    for name, y in (("large order, y = 3 + p", 3 + P), ("not on the curve", 2)):
        data = y.to_bytes(32, "little")
        yield signed(f"A: {name}", data, encode(POINT))
        yield signed(f"R: {name}", encode(KEY), data)


if __name__ == "__main__":
    rows = []
    for case in cases():
        exact, cofactored = verdicts(*case[1:])
        texts = {name: value.hex() for name, value in case._asdict().items() if name != "name"}
        rows.append({"name": case.name, **texts, "exact": exact, "cofactored": cofactored})
    PATH.write_text(json.dumps(rows, indent=1) + "\n")
