"""Compare the texts and results of a report by meaning, ignoring what typesetting and copying change.

Anything that could alter the meaning still counts as a difference: case within a text (mIU and MIU), superscripts
(10³ and 103) and rounding.
"""

import re
import unicodedata
from collections.abc import Callable, Collection
from typing import Any

_TYPOGRAPHY = str.maketrans(
    {
        **dict.fromkeys("\u00ad\u200b\u2060\ufeff", ""),  # Soft hyphens and spaces without width.
        **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2212", "-"),
        **{chr(code + 0xFEE0): chr(code) for code in range(ord("!"), ord("~") + 1)},  # Full-width forms of ASCII.
        **dict.fromkeys("\u2018\u2019", "'"),
        **dict.fromkeys("\u201c\u201d\u201e", '"'),
        **{one: unicodedata.normalize("NFKC", one) for one in "\ufb00\ufb01\ufb02\ufb03\ufb04\u00b5\u2026"},
    }
)
_CAPITALISED_WORD = re.compile(r"^(?:[A-Z][a-z]{3,}|All|Any|Age|At|Day|In|Per|The|Use)\b")
"""The first word of a sentence. Short words are listed, because others could be units or symbols, such as Mg."""
_NUMBER = re.compile(r"[-+]?[0-9]{1,30}(\.[0-9]+)?([eE][-+]?[0-9]+)?")


def plain_text(text: str) -> str:
    """Normalise Unicode composition, white space, dashes, quotes, ligatures, a leading capital and a final stop."""
    words = unicodedata.normalize("NFC", text).translate(_TYPOGRAPHY).split()
    return _CAPITALISED_WORD.sub(lambda word: word[0].lower(), " ".join(words)).removesuffix(".")


def matching_id(name: str, names: Collection[str]) -> str:
    """Return the spelling of an outcome id that is in `names`, ignoring case too, or the id itself if there is none."""
    return _matching(name, names, lambda one: plain_text(one).casefold())


def _matching(name: str, names: Collection[str], normalise: Callable[[str], str]) -> str:
    """Return the spelling of `name` that is in `names`, or `name` itself unless exactly one matches."""
    if name in names:
        return name
    wanted = normalise(name)
    matches = [one for one in names if normalise(one) == wanted]
    return matches[0] if len(matches) == 1 else name


def means_the_same(first: Any, second: Any) -> bool:
    """Check if two JSON values mean the same. For example, -11, -11.0 and "-11" do, but true and 1 do not."""
    pending = [(first, second)]
    while pending:
        one, other = pending.pop()
        if isinstance(one, dict) and isinstance(other, dict):
            if len(one) != len(other):
                return False
            matched = {_matching(name, one, plain_text): value for name, value in other.items()}
            if matched.keys() != one.keys():
                return False
            pending += ((one[name], value) for name, value in matched.items())
        elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
            pending += zip(one, other, strict=True)
        elif not _same_scalar(one, other):
            return False
    return True


def _same_scalar(one: Any, other: Any) -> bool:
    if isinstance(one, str) and isinstance(other, str):
        return plain_text(one) == plain_text(other)
    if one is None or isinstance(one, bool):
        return one is other
    number = _number(one)
    return number is not None and number == _number(other)


def _number(value: Any) -> float | None:
    if isinstance(value, str) and (found := _NUMBER.fullmatch(plain_text(value))):
        return float(found[0]) if found[1] or found[2] else int(found[0])
    return value if type(value) in (int, float) else None
