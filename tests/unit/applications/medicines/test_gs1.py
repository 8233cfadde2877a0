"""A package says the same however its code comes in, and a misread one says what to do."""

from datetime import UTC, datetime

import pytest

from p2pledger.applications.medicines.epcis.gs1 import TEXT_MAX, Gs1Code, read_code
from p2pledger.primitives.errors import InvalidInput

NEW_YEAR_MS = int(datetime(2027, 1, 1, tzinfo=UTC).timestamp() * 1000)
PACKAGE = Gs1Code("09504000054007", "1ABC(1", "LOT7", NEW_YEAR_MS)


@pytest.mark.parametrize(
    "text",
    [
        "]d20109504000054007211ABC(1\x1d1726123110LOT7",
        "0109504000054007211ABC(1\x1d1726120010LOT7",
        "010950400005400710LOT7\u241d17261231211ABC(1\r\n",
        "(01)09504000054007(21)1ABC(1(17)261231(10)LOT7",
        "(01) 09504000054007 (10) LOT7 (17) 261200 (21) 1ABC(1",
    ],
    ids=["scanner", "end of the month", "another order", "typed", "with spaces"],
)
def test_a_package_by_any_way(text: str) -> None:
    """Day 00 is the last of its month."""
    assert read_code(text) == PACKAGE


def test_other_things_with_codes() -> None:
    """A link on a package, a product alone, a pallet."""
    link = "https://id.gs1.org/01/09504000054007/10/LOT7/21/ABC?17=261231"
    assert read_code(link) == Gs1Code("09504000054007", "ABC", "LOT7", NEW_YEAR_MS)
    assert read_code("(01)09504000054007") == Gs1Code("09504000054007")
    assert read_code("00106141412345678908") == Gs1Code(sscc="106141412345678908")


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("0109504000054003211ABC", "wrong check digit"),
        ("00106141412345678901", "wrong check digit"),
        ("10LOT7", "square code"),
        ("no code at all", "Caps Lock"),
        ("(01)09504000054007(17)269931", "Caps Lock|not a date"),
        ("", "has 0"),
        ("1" * (TEXT_MAX + 1), f"has {TEXT_MAX + 1}"),
    ],
)
def test_a_misread_code_says_what_to_do(text: str, advice: str) -> None:
    """In words for the person at the counter."""
    with pytest.raises(InvalidInput, match=advice):
        read_code(text)
