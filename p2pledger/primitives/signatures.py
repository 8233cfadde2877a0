"""Ed25519 verification under two rules, with identical results on every machine and every version of libsodium.

The *residue* of a signature (R, S) by key A over message M is S·B - h·A - R, where h = SHA-512(R ‖ A ‖ M) mod L. It is
defined only if S is below L, and A and R are canonically encoded, on the curve and not of small order.

A signature passes the *exact* (cofactorless) rule if the residue is the identity, and the *cofactored* rule if eight
times the residue is the identity. Honest signatures pass both. The cofactored rule allows batch verification, which
`p2pledger_native` implements (`native/`); the results are the same with and without it. docs/reference/formats.md says
which rule applies where.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import cache, lru_cache
from hashlib import sha512
from typing import Any, TypeAlias

from nacl.bindings import (
    crypto_core_ed25519_add,
    crypto_core_ed25519_scalar_reduce,
    crypto_core_ed25519_sub,
    crypto_scalarmult_ed25519_base_noclamp,
    crypto_scalarmult_ed25519_noclamp,
    crypto_sign_open,
)
from nacl.exceptions import BadSignatureError
from nacl.exceptions import RuntimeError as NotAPoint

from p2pledger import USES_NATIVE
from p2pledger.moved import names_of

Check: TypeAlias = tuple[bytes, bytes, bytes]
"""A signature to verify: (public key, message, signature)."""
SignatureRule: TypeAlias = Callable[[Sequence[Check]], Iterable[bool]]
"""A verification rule. It yields whether each signature is valid, in order, and may do so lazily."""

_P, _L = 2**255 - 19, 2**252 + 27742317777372353535851937790883648493
_EIGHTH = pow(8, -1, _L)
_IDENTITY = bytes([1]) + bytes(31)
_Y8 = 0x05FC536D880238B13933C6D305ACDFD5F098EFF289F4C345B027B2C28F95E826
_SMALL = frozenset((0, 1, _P - 1, _Y8, _P - _Y8))
"""The y coordinates of the eight points of small order, which become the identity when multiplied by 8."""
_EDGE_CASES: dict[Check, tuple[bool, bool]] = {
    (  # A has a small-order component, which multiplying by h cancels
        bytes.fromhex("169b01718c15fab4af6512676b4207f1686ab14fbd14ce0654c7d80d4bf3e938"),
        bytes.fromhex("7032706c656467657239"),
        bytes.fromhex("515dd3b63d228c31f5b93aadc2712bc3e1854bceb1f3f6921132c2cf24d3aec8")
        + bytes.fromhex("0bc94ed36017cd448bd377754c06e5076df1a1e5c07ad53add356c11d7596a06"),
    ): (True, True),
    (  # A has a small-order component that remains
        bytes.fromhex("080d12bf32acaea7845d1d0f929d34ccd9a19f6214c425d54898d046383c7207"),
        bytes.fromhex("7032706c656467657230"),
        bytes.fromhex("515dd3b63d228c31f5b93aadc2712bc3e1854bceb1f3f6921132c2cf24d3aec8")
        + bytes.fromhex("1e1d4caafe2a20e1864b73d21b1b89c20129a8c0041866a011745e2210b95f0e"),
    ): (False, True),
    (  # R has a small-order component
        bytes.fromhex("47540b35e7ffadaf618f28e621103b8ac07d05d5a81bcc54d44f7c5155c4d94f"),
        bytes.fromhex("7032706c6564676572"),
        bytes.fromhex("9ca22c49c2dd73ce0a46c5523d8ed43c1e7ab4314e0c096deecd3d30db2c5137")
        + bytes.fromhex("6a09864fbd932b4ec768d22f9ce4686f782dd64eaa3e7ead95b94cb7e5d9f204"),
    ): (False, True),
    (  # A is of small order
        bytes.fromhex("ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
        bytes.fromhex("7032706c656467657231"),
        bytes.fromhex("515dd3b63d228c31f5b93aadc2712bc3e1854bceb1f3f6921132c2cf24d3aec8")
        + bytes.fromhex("d9a4a032c8c72c8a2669c7a7a6d06f9fb492a27e6b107aff2f511364cf289a0a"),
    ): (False, False),
}
"""Edge cases on which libsodium versions disagree, with the expected (exact, cofactored) results."""


def _native_code() -> Any:
    """Return `p2pledger_native.judged` if it is installed and gets the edge cases right, or else None."""
    if not USES_NATIVE:
        return None
    try:
        from p2pledger_native import judged
    except ImportError:
        return None
    found = zip(judged([*_EDGE_CASES], True), judged([*_EDGE_CASES], False), strict=True)
    return judged if [*found] == [*_EDGE_CASES.values()] else None


_native = _native_code()
_memory: dict[tuple[Check, bool], bool] | None = None


def is_native() -> bool:
    """Tell whether signatures are verified by the native extension."""
    return _native is not None


def remember_verifications() -> None:
    """Turn on caching of signature verification results.

    This speeds up simulations, where every node verifies the same bytes.
    """
    global _memory  # noqa: PLW0603
    _memory = {}


def verify(public: bytes, message: bytes, signature: bytes) -> bool:
    """Tell whether `signature` is a valid signature of `message` by `public`, under the exact (cofactorless) rule."""
    return next(iter(exact(((public, message, signature),))))


def exact(checks: Sequence[Check]) -> Iterable[bool]:
    """Verify Ed25519 signatures under the exact (cofactorless) rule, and yield whether each is valid."""
    return _judged(checks, _holds_exactly, is_exact=True)


def cofactored(checks: Sequence[Check]) -> Iterable[bool]:
    """Verify Ed25519 signatures under the cofactored rule, which allows batch verification.

    Yield whether each is valid.
    """
    return _judged(checks, _holds_cofactored, is_exact=False)


def signature_rule_of(rules: int) -> SignatureRule:
    """Return a protocol version's rule for verifying signatures on transactions and inside their operations."""
    return exact if rules == 1 else cofactored


def _judged(checks: Sequence[Check], holds: Callable[[Check], bool], *, is_exact: bool) -> Iterable[bool]:
    if _memory is not None:
        return (_remembered(_memory, check, holds, is_exact) for check in checks)
    if _native is not None:
        found: list[bool] = _native(checks, is_exact)
        return found
    return map(holds, checks)


def _remembered(
    memory: dict[tuple[Check, bool], bool], check: Check, holds: Callable[[Check], bool], is_exact: bool
) -> bool:
    key = (check, is_exact)
    if key not in memory:
        if len(memory) > 100_000:
            memory.clear()
        memory[key] = holds(check)
    return memory[key]


# Without native code


def _holds_exactly(check: Check) -> bool:
    return _libsodium_accepts(check) if _is_libsodium_exact() else _residue(check) == _IDENTITY


def _holds_cofactored(check: Check) -> bool:
    """Try libsodium first, and recheck what it rejects. That costs three verifications, but only for forgeries."""
    if _is_libsodium_exact() and _libsodium_accepts(check):
        return True
    rest = _residue(check)
    return rest is not None and _is_small(rest)


@cache
def _is_libsodium_exact() -> bool:
    """Tell whether the installed libsodium behaves like that of PyNaCl 1.6.2, which set the rule in release 0.1.0."""
    return all(_libsodium_accepts(check) == is_exact for check, (is_exact, _) in _EDGE_CASES.items())


def _libsodium_accepts(check: Check) -> bool:
    public, message, signature = check
    if len(signature) != 64 or len(public) != 32:
        return False
    try:
        crypto_sign_open(signature + message, public)
    except BadSignatureError, ValueError:
        return False
    return True


def _residue(check: Check) -> bytes | None:
    """Return the point S·B - h·A - R, or None if the signature has no residue."""
    public, message, signature = check
    r, s = signature[:32], int.from_bytes(signature[32:], "little")
    if len(signature) != 64 or len(public) != 32 or s >= _L or not (_is_usable(public) and _is_usable(r)):
        return None
    h = int.from_bytes(crypto_core_ed25519_scalar_reduce(sha512(r + public + message).digest()), "little")
    try:
        eightfold, small = _parts(public)
        rest = crypto_core_ed25519_sub(_times(s, None), r)
    except NotAPoint:
        return None
    rest = crypto_core_ed25519_sub(rest, _times(h * _EIGHTH % _L, eightfold))
    if small != _IDENTITY:
        for _ in range(h % 8):
            rest = crypto_core_ed25519_sub(rest, small)
    return bytes(rest)


def _is_usable(point: bytes) -> bool:
    """Tell whether a point is canonically encoded and not of small order. It may still be off the curve."""
    return int.from_bytes(point, "little") % 2**255 < _P and not _is_small(point)


def _is_small(point: bytes) -> bool:
    return int.from_bytes(point, "little") % 2**255 in _SMALL


@lru_cache(4_096)
def _parts(public: bytes) -> tuple[bytes, bytes]:
    """Return 8·A and the small-order component of A. libsodium can multiply only points of prime order."""
    eightfold = public
    for _ in range(3):
        eightfold = crypto_core_ed25519_add(eightfold, eightfold)
    return eightfold, crypto_core_ed25519_sub(public, _times(_EIGHTH, eightfold))


def _times(scalar: int, point: bytes | None) -> bytes:
    """Multiply a point of prime order by a scalar. None stands for the base point B."""
    if scalar == 0:
        return _IDENTITY
    data = scalar.to_bytes(32, "little")
    product = (
        crypto_scalarmult_ed25519_base_noclamp(data)
        if point is None
        else crypto_scalarmult_ed25519_noclamp(data, point)
    )
    return bytes(product)


__getattr__ = names_of(__name__)
