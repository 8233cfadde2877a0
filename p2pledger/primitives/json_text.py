"""JSON that people hand in, read whole or refused: nothing in it is passed over, and nothing counts twice.

Python's parser lets the last of two equal keys win, so that a document can say one thing to its author and another to
the reader. It also takes numbers that are none, and half characters that nothing can write again.
"""

import json
import re
from typing import Any, NoReturn, TypeVar

import msgspec

from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput

HALF_CHARACTER = re.compile(r"\\u[dD][89a-fA-F]")
"""An escape that may stand for half a character; `is_unicode` says whether it does."""
_ELEMENT = re.compile(r"[a-z][A-Za-z]{0,39}")
T = TypeVar("T")


def read_json(text: str, what: str) -> Any:
    """The value of a JSON text. `what`, like "a names file", is what InvalidInput says that it is not."""
    try:
        value = json.loads(
            text, object_pairs_hook=members_once, parse_constant=no_constant, parse_int=_whole, parse_float=_finite
        )
    except (ValueError, RecursionError) as error:
        raise InvalidInput(f"not {what}: {error}") from error
    if HALF_CHARACTER.search(text) and not is_unicode(value):
        raise InvalidInput(f"not {what}: an escape stands for half a character")
    return value


def read_members(kind: type[T], data: bytes | msgspec.Raw, what: str) -> T:
    """The value of JSON that is to be of this type, as msgspec has it; raises InvalidInput.

    What the type leaves raw stays as it was written, and is not even looked at.
    """
    try:
        return msgspec.json.decode(data, type=prepared(kind))
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidInput(f"not {what}: {error}") from error


def _whole(digits: str) -> int:
    """For a JSON decoder: raises ValueError for a number that none of our formats can write."""
    number = int(digits)
    if not -(2**63) <= number < 2**64:
        raise ValueError(f"a number of {len(digits)} digits")
    return number


def _finite(digits: str) -> float:
    """For a JSON decoder: raises ValueError where Python would make an infinity of a large number."""
    number = float(digits)
    if abs(number) == float("inf"):
        raise ValueError(f"{digits[:20]} is too large a number")
    return number


def members_once(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """The members of an object, for a JSON decoder; raises ValueError for a key that stands twice."""
    members = dict(pairs)
    if len(members) != len(pairs):
        seen: set[str] = set()
        for key, _ in pairs:
            if key in seen:
                # F-29: what may be a person's is described and not repeated.
                shown = repr(key) if _ELEMENT.fullmatch(key) else f"of {len(key)} characters"
                raise ValueError(f"key {shown} stands twice in one object")
            seen.add(key)
    return members


def no_constant(name: str) -> NoReturn:
    """For a JSON decoder: refuses NaN and the infinities, which Python would take."""
    raise ValueError(f"{name} is not a JSON number")


def is_unicode(value: Any) -> bool:
    """Whether all text in a value can be written."""
    try:
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return False
    return True
