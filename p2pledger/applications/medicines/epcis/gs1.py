"""Read the GS1 code on a package, as a scanner or a person types it.

The library biip parses GS1's application identifiers. This module adds error messages for the person at the counter.
"""

import re
from calendar import monthrange
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from biip.gs1_element_strings import GS1ElementString

TEXT_MAX = 512
"""The longest code. A medicine's DataMatrix has about 50 characters, and a Digital Link about 100."""
SERIAL = re.compile(r"""[!"%-?A-Z_a-z]{1,20}""")
"""The form of a serial number (21) or lot (10): up to 20 characters of GS1's character set 82."""
_SEPARATOR = "\x1d"
_BRACKETS = re.compile(r"\((\d{2,4})\)")
_AS_TYPED = str.maketrans({"\u241d": _SEPARATOR, "\x1e": _SEPARATOR, "\xe8": _SEPARATOR})
"""The characters that scanners and terminals send in place of the field separator."""


@dataclass(frozen=True, slots=True)
class Gs1Code:
    """The fields of a GS1 barcode. Fields that the barcode does not have are None."""

    gtin: str | None = None
    serial: str | None = None
    lot: str | None = None
    expires_ms: int | None = None
    """The end of the expiry day, or of the month if the day is 00."""
    sscc: str | None = None
    """The serial shipping container code of a case or pallet."""


def read_code(text: str) -> Gs1Code:
    """Read a GS1 DataMatrix or barcode, with or without brackets, or a GS1 Digital Link.

    Raises InvalidInput with advice on what to do.
    """
    typed = text.strip().translate(_AS_TYPED)
    if not typed or len(typed) > TEXT_MAX:
        raise InvalidInput(f"a code has 1 to {TEXT_MAX} characters, but this one has {len(typed)}")
    elements = {element.ai.ai: element for element in _elements(typed)}
    gtin, sscc = elements.get("01"), elements.get("00")
    for one, error in ((gtin, gtin and gtin.gtin_error), (sscc, sscc and sscc.sscc_error)):
        if one is not None and error:
            raise InvalidInput(f"{one.value} has a wrong check digit: scan it again, or type it as it is printed")
    if gtin is None and sscc is None:
        raise InvalidInput("the code has neither a GTIN (01) nor an SSCC (00): scan the square code")
    values = {number: element.value for number, element in elements.items()}
    return Gs1Code(
        gtin=values.get("01"),
        serial=values.get("21"),
        lot=values.get("10"),
        expires_ms=_expiry(elements.get("17")),
        sscc=values.get("00"),
    )


def expiry_ms(date: str) -> int | None:
    """Return the end of an expiry date written as YYMMDD or YYYY-MM-DD, or None if it is not a valid date.

    Day 00 means the end of the month. A time or time zone after the date is allowed, as barcodes carry neither.
    """
    found = re.fullmatch(r"([0-9]{4})-([0-9]{2})-([0-9]{2})(?:[TZ+-][0-9:.Z+-]*)?|([0-9]{2})([0-9]{2})([0-9]{2})", date)
    if found is None:
        return None
    year, month, day = (int(part) for part in found.groups() if part is not None)
    year += 0 if found[1] else 2000
    try:
        last_day = datetime(year, month, day or monthrange(year, month)[1], tzinfo=UTC)
        return int((last_day + timedelta(days=1)).timestamp() * 1000)
    except ValueError, OverflowError:
        return None


def _elements(typed: str) -> "list[GS1ElementString]":
    import biip

    if typed.startswith("("):
        typed = _without_brackets(typed)
    try:
        found = biip.parse(typed)
    except biip.ParseError:
        found = None
    if found is not None and found.gs1_digital_link_uri is not None:
        return list(found.gs1_digital_link_uri.element_strings)
    if found is not None and found.gs1_message is not None:
        return list(found.gs1_message.element_strings)
    raise InvalidInput(
        "this is not a GS1 code. If a scanner typed it, check that it uses this machine's keyboard layout, that Caps "
        "Lock is off, and that it sends the separator (ASCII 29). Or type the fields with brackets: (01)…(21)…"
    )


def _without_brackets(typed: str) -> str:
    """Convert (01)…(21)… to what a scanner sends. A serial number that contains digits in brackets must be scanned."""
    parts = _BRACKETS.split(typed)[1:]
    return _SEPARATOR.join(number + value.strip() for number, value in zip(parts[::2], parts[1::2], strict=True))


def _expiry(element: "GS1ElementString | None") -> int | None:
    if element is None:
        return None
    if element.date is None:
        raise InvalidInput(f"{element.value} is not a date (YYMMDD)")
    following = datetime(element.date.year, element.date.month, element.date.day, tzinfo=UTC) + timedelta(days=1)
    return int(following.timestamp() * 1000)
