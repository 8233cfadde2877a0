"""Format a number with the right form of its noun: 1 record, 2 records."""

import re

_RELEASED = {
    "1 readers named on": "1 reader named on",
    "1 parts of the chart": "1 part of the chart",
    "of 1 kinds of records only": "of 1 kind of records only",
    "of 1 single records only": "of 1 single record only",
    "of 1 authors only": "of 1 author only",
    "of 1 encounters only": "of 1 encounter only",
    "its shares of 1 records": "its shares of 1 record",
    "asked to erase 1 records": "asked to erase 1 record",
    "1 records are being erased": "1 record is being erased",
    "by 1 holders": "by 1 holder",
    "of 1 holders have deleted": "of 1 holder has deleted",
    "as all 1 holders certify": "as its holder certifies",
    "of 1 times": "of 1 time",
    "an emergency summary was opened": "an emergency note was opened",
    "ledger, from an emergency summary": "ledger, from an emergency note",
}
"""Phrases that release 0.1.0 printed in JSON or in exported logs, where they must stay, with their corrections."""
_PHRASE = re.compile(rf"\b(?:{'|'.join(_RELEASED)})\b")


def counted(number: int, one: str, many: str = "") -> str:
    """Return `1 record` or `2 records`. Pass `many` if the plural is not formed by adding an s."""
    return f"{number} {one if number == 1 else many or one + 's'}"


def for_people(text: str) -> str:
    """Correct the plurals ("1 records") and older words in a sentence whose JSON form must stay as it was released."""
    return _PHRASE.sub(lambda found: _RELEASED[found[0]], text)
