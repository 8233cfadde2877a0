"""Convert between the two ways in which events identify objects and places: EPC URNs and GS1 Digital Links.

    urn:epc:id:sgtin:0614141.107346.2017    https://shop.example/01/10614141073464/21/2017?17=261231

Both have the *canonical link* https://id.gs1.org/01/10614141073464/21/2017.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import unquote

from p2pledger.applications.medicines.epcis.gs1 import Gs1Code, expiry_ms, read_code
from p2pledger.primitives.errors import InvalidInput

CANONICAL = "https://id.gs1.org"
_ESCAPED = str.maketrans({one: f"%{ord(one):02X}" for one in "!()*+,:"})


class _Scheme(NamedTuple):
    """How a URN becomes a link: the application identifier, the length of the number, and the text before
    the serial.
    """

    key: str
    digits: int
    """The number of digits without the check digit."""
    serial: str = ""
    is_first_moved: bool = False
    """Whether the first digit of the reference goes before the company prefix."""


_NUMBERS: Mapping[str, _Scheme] = {
    "sgtin": _Scheme("01", 13, "/21/", True),
    "upui": _Scheme("01", 13, "/235/", True),
    "lgtin": _Scheme("01", 13, "/10/", True),
    "itip": _Scheme("8006", 13, "/21/", True),
    "sscc": _Scheme("00", 17, is_first_moved=True),
    "sgln": _Scheme("414", 12, "/254/"),
    "pgln": _Scheme("417", 12),
    "grai": _Scheme("8003", 12),
    "gdti": _Scheme("253", 12),
    "sgcn": _Scheme("255", 12),
    "gsin": _Scheme("402", 16),
    "gsrn": _Scheme("8018", 17),
    "gsrnp": _Scheme("8017", 17),
}
_NAMES = {"giai": "8004", "ginc": "401"}
"""The schemes whose references are free text without a check digit."""

_URN = re.compile(r"urn:epc:(?:id|class|idpat):([a-z]+):([0-9]{6,12})\.(\S*)")
_LINK = re.compile(r"https?://[^/?#]+(/[^?#]*)(?:[?#].*)?", re.DOTALL)
_PLAIN_SGTIN = re.compile(rf"{re.escape(CANONICAL)}/01/([0-9]{{14}})/21/([0-9A-Za-z][0-9A-Za-z_-]{{0,19}})")
"""The usual identifier of a package, which is read without the much slower general parser."""
_LOT_IN_LINK = re.compile(r"/[0-9]{8,14}(?:/(?:22|cpv)/[^/?#]+)?/(?:10|lot)/([^/?#]+)")
_EXPIRY_IN_LINK = re.compile(r"[?&](?:17|exp)=([0-9]{6})(?![^&#])")
_SHORT_NAMES = {
    "gtin": "01", "itip": "8006", "cpid": "8010", "gln": "414", "party": "417", "gsrnp": "8017", "gsrn": "8018",
    "gcn": "255", "sscc": "00", "gdti": "253", "ginc": "401", "gsin": "402", "grai": "8003", "giai": "8004",
    "lot": "10", "ser": "21",
}  # fmt: skip
_KEYS = {
    "00": r"\d{18}",
    "01": r"\d{14}",
    "253": r"\d{13}.{0,17}",
    "255": r"\d{13,25}",
    "401": r"\d{4}.{1,26}",
    "402": r"\d{17}",
    "414": r"\d{13}",
    "417": r"\d{13}",
    "8003": r"\d{14}.{0,16}",
    "8004": r"\d{4}.{1,26}",
    "8006": r"\d{18}",
    "8010": r"\d{4}.{1,26}",
    "8017": r"\d{18}",
    "8018": r"\d{18}",
}
_FINEST = {"01": ("21", "235", "10"), "8006": ("21", "10"), "414": ("254",), "8010": ("8011",)}
"""The qualifiers that may follow a key, the most specific first. A canonical link keeps only the first one present."""


@lru_cache(131_072)
def canonical(uri: str) -> str:
    """Return the canonical link of an identifier that has a GS1 key, and any other text unchanged."""
    if found := _URN.fullmatch(uri):
        is_pattern = uri.startswith("urn:epc:idpat:") and uri.endswith(".*")
        path = _path_of_urn(found[1], found[2], found[3].removesuffix("*") if is_pattern else found[3])
    elif found := _LINK.fullmatch(uri):
        path = _path_of_link(found[1])
    else:
        path = None
    return uri if path is None else CANONICAL + path


@lru_cache(32_768)
def thing(uri: str) -> Gs1Code:
    """Parse an EPC URN or Digital Link into its GTIN with serial number or lot, or into its SSCC.

    Raises InvalidInput for any other identifier.
    """
    link = canonical(uri)
    plain = _PLAIN_SGTIN.fullmatch(link)
    if plain and check_digit(plain[1][:-1]) == plain[1][-1]:
        return Gs1Code(plain[1], plain[2])
    return read_code(link)


def printed_in(uri: str) -> Gs1Code:
    """Return what an identifier says about a package, lot or pack, or an empty Printed if it names something else.

    Unlike `thing`, this includes the lot and expiry date that a Digital Link may have beside the serial number. Raises
    InvalidInput for a malformed GTIN or SSCC.
    """
    link = canonical(uri)
    if not link.startswith((f"{CANONICAL}/01/", f"{CANONICAL}/00/")):
        return Gs1Code()
    try:
        printed = thing(link)
    except InvalidInput as error:
        reason = error if "check digit" in str(error) else "it is not a valid SGTIN or SSCC"
        raise InvalidInput(f"{uri[:100]}: {reason}") from error
    if uri == link or not uri.startswith("http"):
        return printed
    lot, expiry = _LOT_IN_LINK.search(uri), _EXPIRY_IN_LINK.search(uri)
    return replace(printed, lot=unquote(lot[1]) if lot else None, expires_ms=expiry_ms(expiry[1]) if expiry else None)


def place(uri: str) -> str:
    """Return the GLN of a place or party, or else its URI. Raises InvalidInput for a wrong check digit."""
    found = re.fullmatch(rf"{CANONICAL}/41[47]/(\d{{13}})(?:/.*)?", canonical(uri))
    if found is None:
        return uri
    number = found[1]
    if check_digit(number[:-1]) != number[-1]:
        raise InvalidInput(f"the place {number} has a wrong check digit")
    return number


def check_digit(digits: str) -> str:
    """Return the check digit of a GTIN, GLN or SSCC, using weights of 3 and 1 from the right."""
    total = sum(int(digit) * (1 if place % 2 else 3) for place, digit in enumerate(reversed(digits)))
    return str(-total % 10)


def _path_of_urn(scheme: str, company: str, rest: str) -> str | None:
    if scheme in _NAMES:
        return f"/{_NAMES[scheme]}/{company}{rest.translate(_ESCAPED)}"
    if scheme == "cpi":
        part, _, serial = rest.rpartition(".")
        return f"/8010/{company}{part}" + (f"/8011/{serial}" if serial else "")
    if scheme not in _NUMBERS:
        return None
    key, digits, before, is_first_moved = _NUMBERS[scheme]
    reference, _, serial = rest.partition(".")
    number = reference[:1] + company + reference[1:] if is_first_moved else company + reference
    if len(number) != digits or not re.fullmatch("[0-9]+", number):
        return None
    number = ("0" if scheme == "grai" else "") + number + check_digit(number)
    if scheme == "itip":
        piece, total, serial = [*serial.split(".", 2), "", ""][:3]
        number += piece + total
    has_serial = bool(serial) and (scheme, serial) != ("sgln", "0")
    return f"/{key}/{number}" + (before + serial.translate(_ESCAPED) if has_serial else "")


def _path_of_link(path: str) -> str | None:
    parts = [_SHORT_NAMES.get(part, part) for part in path.strip("/").split("/")]
    at = next((place for place, part in enumerate(parts[:-1]) if part in _KEYS), None)
    if at is None:
        return None
    key, number, *others = parts[at:]
    if key == "01" and len(number) in {8, 12, 13}:
        number = number.zfill(14)
    if not re.fullmatch(_KEYS[key], number, re.ASCII):
        return None
    more = dict(zip(others[::2], others[1::2], strict=False))
    finest = next((f"/{one}/{more[one]}" for one in _FINEST.get(key, ()) if one in more), "")
    return f"/{key}/{number}{finest}"
