"""Split names into the words by which staff search for them, on whatever keyboard they have."""

import re
import unicodedata

_WORD = re.compile(r"\d{4}-\d\d(?:-\d\d)?|\w+")
_PLAIN_LETTERS = str.maketrans(
    {"\N{LATIN SMALL LETTER DOTLESS I}": "i", "ł": "l", "ø": "o", "đ": "d", "ð": "d", "æ": "ae", "œ": "oe", "þ": "th"}
)
"""Latin letters that Unicode does not decompose into a plain letter and an accent."""


def search_words(text: str) -> frozenset[str]:
    """Split text into words and ISO dates, ignoring case, accents and vowel points."""
    letters = unicodedata.normalize("NFKD", text).casefold().translate(_PLAIN_LETTERS)
    return frozenset(_WORD.findall("".join(one for one in letters if not unicodedata.combining(one))))


def unspaced_name(family: str, given: str) -> str:
    """Return a Chinese, Japanese or Korean name as one word, which is how it is typed. Return "" for other names."""
    joined = "".join((family + given).split())
    return joined if all(unicodedata.east_asian_width(one) in ("W", "H") for one in joined) else ""
