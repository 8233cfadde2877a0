"""Strict parsing of JSON supplied by users: a document is either read in full and without ambiguity, or rejected.

Python's parser keeps the last of two duplicate keys, so a document could mean one thing to its author and another to
its reader. It also accepts NaN and infinities, and unpaired surrogates that cannot be encoded again.
"""

import json
import re
from functools import partial
from typing import Any, NoReturn, TypeVar

import msgspec

from p2pledger.moved import names_of
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput

SURROGATE_ESCAPE = re.compile(r"\\u[dD][89a-fA-F]")
"""Matches a JSON escape of a UTF-16 surrogate. `is_unicode` then checks whether the surrogate is unpaired."""
_ELEMENT = re.compile(r"[a-z][A-Za-z]{0,39}")
_DEPTH_MAX = 1_000
"""Python 3.11's parser stopped just below this depth. Later ones go as deep as the thread's stack allows."""
T = TypeVar("T")


def read_json(text: str, what: str, *, bits: int = 64) -> Any:
    """Parse JSON text strictly, or raise InvalidInput. `what` describes the expected document for the error message.

    Integers must fit in `bits` bits.
    """
    whole = partial(_whole, bits)
    try:
        value = json.loads(
            text, object_pairs_hook=unique_members, parse_constant=no_constant, parse_int=whole, parse_float=_finite
        )
    except (ValueError, RecursionError) as error:
        raise InvalidInput(f"not {what}: {error}") from error
    if _is_too_deep(value):
        raise InvalidInput(f"not {what}: it is nested more than {_DEPTH_MAX:,} levels deep")
    if SURROGATE_ESCAPE.search(text) and not is_unicode(value):
        raise InvalidInput(f"not {what}: it contains an unpaired Unicode surrogate escape")
    return value


def read_members(kind: type[T], data: bytes | msgspec.Raw, what: str) -> T:
    """Decode JSON into the type `kind` with msgspec, or raise InvalidInput.

    Fields that the type declares as raw are kept as written, and are not checked.
    """
    try:
        return msgspec.json.decode(data, type=prepared(kind))
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidInput(f"not {what}: {error}") from error


def _is_too_deep(value: Any) -> bool:
    level = [value] if isinstance(value, dict | list) else []
    for _ in range(_DEPTH_MAX):
        inside = (inner for one in level for inner in (one.values() if isinstance(one, dict) else one))
        if not (level := [inner for inner in inside if isinstance(inner, (dict, list))]):
            return False
    return True


def _whole(bits: int, digits: str) -> int:
    """Parse a JSON integer. Raise ValueError if it is too large."""
    number = int(digits)
    if not -(1 << (bits - 1)) <= number < (1 << bits):
        raise ValueError(f"a number of {len(digits)} digits is too large: integers must fit in {bits} bits")
    return number


def _finite(digits: str) -> float:
    """Parse a JSON float. Raise ValueError if it is so large that Python would turn it into infinity."""
    number = float(digits)
    if abs(number) == float("inf"):
        raise ValueError(f"{digits[:20]} is too large a number")
    return number


def unique_members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object from its pairs, and raise ValueError for a duplicate key. Use as `object_pairs_hook`."""
    members = dict(pairs)
    if len(members) != len(pairs):
        seen: set[str] = set()
        for key, _ in pairs:
            if key in seen:
                # A key that could be personal data is described, never quoted.
                shown = repr(key) if _ELEMENT.fullmatch(key) else f"of {len(key)} characters"
                raise ValueError(f"key {shown} appears twice in one object")
            seen.add(key)
    return members


def no_constant(name: str) -> NoReturn:
    """Reject NaN and the infinities, which Python accepts by default. Use as `parse_constant`."""
    raise ValueError(f"{name} is not a JSON number")


def is_unicode(value: Any) -> bool:
    """Tell whether every string in a value is valid Unicode, without unpaired surrogates."""
    try:
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return False
    return True


__getattr__ = names_of(__name__)
