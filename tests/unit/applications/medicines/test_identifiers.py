"""Things and places are the same by either of their names."""

import pytest

from p2pledger.applications.medicines.epcis.gs1 import Gs1Code
from p2pledger.applications.medicines.epcis.identifiers import canonical, place, thing
from p2pledger.primitives.errors import InvalidInput

LINK = "https://id.gs1.org"


@pytest.mark.parametrize(
    ("uri", "path"),
    [
        ("urn:epc:id:sgtin:0614141.107346.2(17", "/01/10614141073464/21/2%2817"),
        ("urn:epc:idpat:sgtin:0614141.107346.*", "/01/10614141073464"),
        ("urn:epc:class:lgtin:0614141.107346.L1", "/01/10614141073464/10/L1"),
        ("urn:epc:id:sscc:0614141.1234567890", "/00/106141412345678908"),
        ("urn:epc:id:sgln:0614141.00777.0", "/414/0614141007776"),
        ("urn:epc:id:sgln:0614141.00777.G7", "/414/0614141007776/254/G7"),
        ("urn:epc:id:pgln:061414100777.", "/417/0614141007776"),
        ("urn:epc:id:grai:4012345.55555.987", "/8003/04012345555554987"),
        ("urn:epc:id:giai:4000001.111", "/8004/4000001111"),
        ("urn:epc:id:cpi:4012345.ABC.123", "/8010/4012345ABC/8011/123"),
        ("urn:epc:idpat:cpi:4012345.ABC.*", "/8010/4012345ABC"),
        ("urn:epc:id:itip:4012345.012345.01.02.999", "/8006/040123451234560102/21/999"),
        ("https://shop.example/a/gtin/614141073464/lot/L1/ser/2017?17=261231", "/01/00614141073464/21/2017"),
    ],
)
def test_one_link_for_each_thing(uri: str, path: str) -> None:
    assert canonical(uri) == LINK + path


@pytest.mark.parametrize(
    "uri",
    ["urn:uuid:1", "urn:epc:id:sgtin:0614141.1073460.2017", "urn:epc:id:new:0614141.1.1", "https://acme.example/po/1",
     "https://acme.example/01/12"],
)  # fmt: skip
def test_other_names_stay(uri: str) -> None:
    assert canonical(uri) == uri


@pytest.mark.slow
def test_things_and_places_have_check_digits() -> None:
    """A URN has none; a link may have a wrong one."""
    assert thing("urn:epc:id:sgtin:0614141.107346.2(17") == Gs1Code("10614141073464", "2(17")
    assert thing("urn:epc:id:sscc:0614141.1234567890") == Gs1Code(sscc="106141412345678908")
    assert place("urn:epc:id:sgln:0614141.00777.G7") == "0614141007776"
    assert place("https://acme.example/ward/7") == "https://acme.example/ward/7"
    with pytest.raises(InvalidInput, match="0614141007777 has a wrong check digit"):
        place("https://acme.example/414/0614141007777")
    with pytest.raises(InvalidInput, match="wrong check digit"):
        thing("https://acme.example/01/10614141073465/21/1")
