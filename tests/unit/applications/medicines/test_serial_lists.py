"""Serial lists are read as people and spreadsheets save them; what could be misread is refused with its line."""

import pytest

from p2pledger.applications.medicines.capture import read_partners
from p2pledger.applications.medicines.epcis.gs1 import read_code
from p2pledger.applications.medicines.serial_lists import read_serials
from p2pledger.primitives.errors import InvalidInput

LOT = read_code("(01)09504000054007(17)401231(10)L1")


@pytest.mark.parametrize(
    "text",
    [
        "SN21\r007",
        '"SN21"\r\n"007"\r\n""\r\n',
        'SN21\n="007"\n',
        'SN21\n"=""007"""\n',
        "Serial Number (21)\nSN21\n007\n",
        'sep=;\nLine 4, night shift;\n;\n"Seriennummer";\nSN21;\n007;\n',
        "No.,GTIN,S/N,Batch,Expiry\n1,9504000054007,SN21,L1,2040-12-31\n2,09504000054007,007,L1,401200\n",
        "lot\tserial\nL1\tSN21\nL1\t007\n",
    ],
)
def test_a_list_is_read_however_it_was_saved(text: str) -> None:
    assert read_serials(text, "serials.csv", LOT) == ["SN21", "007"]


def test_quotes_protect_punctuation() -> None:
    assert read_serials('"A,1"\n"""A2"""\n="\'3"\n', "serials.csv") == ["A,1", '"A2"', "'3"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("Packages\nA1\nA2", "line 1: .* looks like a header row"),
        ("A1\nA2\nTotal", "line 3: .* a total"),
        ("serial\nA1\nserial\nA2", "line 3: .* repeated header row"),
        ("A1\nserial\nA2", "line 1: .* above the header row"),
        ("A1,A2,A3", "line 1: ',' may separate columns"),
        ("A1;L1\nA2;L1", "line 1: ';' may separate columns"),
        ("A1\nA2,\nA3", "line 2: .* punctuation"),
        ("'0012\n'0013", "line 1: .* punctuation"),
        ("12.0\n13.0", "line 1: .* punctuation"),
        ("serial\n12.0", "line 2: .* punctuation"),
        ('serial\n"1,001"', "line 2: .* punctuation"),
        ("serial\n-\nA1", "line 2: .* a missing value"),
        ("A1\nNaN", "line 2: .* a missing value"),
        ("serial,expiry\nA1,31.12.2040", "line 2: write the expiry date as"),
        ("1.23457E+11", "line 1: a spreadsheet has rounded"),
        ("serial,lot\nA1,L1\nA2,L2", "line 3: the lot 'L2' differs from --lot"),
        ("serial,status\nA1,rejected", "line 1: the column 'status'"),
        ("serial\nA1,A2", "line 2: more values than columns"),
        ("serial,lot\n,L1", "line 2: '' is not a serial number"),
    ],
)
def test_what_could_be_misread_is_refused(text: str, message: str) -> None:
    with pytest.raises(InvalidInput, match=message):
        read_serials(text, "serials.csv", LOT)


@pytest.mark.parametrize(
    ("gln", "message"),
    [("614141000012", "leading zeros"), ("0614141000013", "check digit"), ("0614141000012", "different address")],
)
def test_a_partner_has_one_valid_gln_and_one_address(gln: str, message: str) -> None:
    first = f"0614141000012,{'ab' * 32}\n"
    assert read_partners(first + first.upper(), "partners.csv") == {"0614141000012": b"\xab" * 32}
    with pytest.raises(InvalidInput, match=f"line 2: .*{message}"):
        read_partners(f"{first}{gln},{'cd' * 32}\n", "partners.csv")
