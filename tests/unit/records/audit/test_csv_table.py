"""CSV exports open in a spreadsheet of any country, and run nothing there."""

import csv
import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pledger.records.audit.csv_table import separator_for, table


def test_a_table_has_a_byte_order_mark_and_quotes_either_separator() -> None:
    rows = [["Müller", "fall; head, neck", 1, None]]
    assert table("abcd", rows) == '\ufeffa,b,c,d\r\nMüller,"fall; head, neck",1,\r\n'.encode()
    assert table("abcd", rows, ";") == '\ufeffa;b;c;d\r\nMüller;"fall; head, neck";1;\r\n'.encode()


@given(st.lists(st.text('a=-;," \t\r\n', max_size=6), min_size=2, max_size=2), st.sampled_from(",;"))
def test_no_cell_is_a_formula_whichever_separator_the_spreadsheet_expects(row: list[str], written: str) -> None:
    text = table("ab", [row], written).decode("utf-8-sig")
    for expected in ",;\t":
        _, *found = csv.reader(io.StringIO(text, newline=""), delimiter=expected)
        assert not any(cell.lstrip(" ").startswith(("=", "-")) for cells in found for cell in cells)
        if expected == written:
            assert [cell.replace("'", "") for cell in found[0]] == row


@pytest.mark.parametrize(
    ("languages", "separator"), [("de-DE,en;q=0.5", ";"), ("es", ";"), ("es-MX", ","), ("en-GB,de", ","), ("", ",")]
)
def test_a_browsers_language_chooses_the_separator(languages: str, separator: str) -> None:
    assert separator_for(languages) == separator
