"""Read and write JSON whose numbers can be compared, and yet keep their exact text: in FHIR, 1.50 is not 1.5."""

import json
from decimal import Decimal
from typing import Any

import msgspec

from p2pledger.primitives.json_text import no_constant, unique_members

DEPTH_MAX = 100
"""How deeply the elements of a resource may be nested. Real ones stay below 30."""


class Number(Decimal):
    """A number that remembers how it was written."""

    text: str

    def __new__(cls, text: str) -> "Number":
        number = super().__new__(cls, text)
        number.text = text
        return number


def load(data: bytes) -> Any:
    """Parse JSON. Raises ValueError, also for an object that has a name twice."""
    try:
        return json.loads(
            data, parse_float=Number, parse_int=Number, parse_constant=no_constant, object_pairs_hook=unique_members
        )
    except (RecursionError, ArithmeticError) as error:
        raise ValueError("the JSON is nested too deeply, or a number is too large") from error


def dump(value: object) -> bytes:
    """Write what `load` has returned, after any changes. Raises ValueError."""
    try:
        return msgspec.json.encode(value, enc_hook=lambda number: msgspec.Raw(number.text))
    except RecursionError as error:
        raise ValueError("the JSON is nested too deeply") from error
