"""F-62: queries choose events as the standard says, however they are spelled."""

import pytest

from p2pledger.applications.medicines.epcis.documents import fields_of, read_document
from p2pledger.applications.medicines.epcis.query import read_query
from p2pledger.primitives.errors import InvalidInput
from tests.support.health.medicine_samples import (
    ALL,
    CASE,
    COOLED,
    FITTED,
    MADE,
    MIXED,
    ORDERED,
    PACKED,
    SENT,
    document,
)


def query(text: str):
    return read_query({name: value.split("|") for name, value in (one.split("=") for one in text.split("&"))})


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("EQ_bizStep=packing|urn:epcglobal:cbv:bizstep:shipping", [PACKED, SENT]),
        ("EQ_bizStep=commissioning&eventType=ObjectEvent", [MADE]),
        ("MATCH_epc=https://a.example/01/09504000054007/21/S-1", [MADE, PACKED]),
        ("MATCH_epc=urn:epc:id:sgtin:9504000.005400.S", []),
        ("MATCH_anyEPC=urn:epc:idpat:sgtin:9504000.005400.*", [MADE, PACKED, MIXED]),
        ("MATCH_epc=urn:epc:idpat:sscc:0614141.*", [SENT, COOLED]),
        ("MATCH_epc=urn:epc:idpat:sgtin:9504001.*.*", []),
        (f"MATCH_parentID={CASE}", [PACKED]),
        ("MATCH_anyEPCClass=urn:epc:idpat:sgtin:9504000.*.*", [ORDERED, MIXED]),
        ("EQ_destination_owning_party=urn:epc:id:pgln:0614141.00001", [SENT]),
        ("EQ_destination_location=urn:epc:id:pgln:0614141.00001", []),
        ("EQ_ILMD_cbvmda:lotNumber=LOT7", [MADE]),
        ("EXISTS_errorDeclaration=true", [FITTED]),
        ("GE_eventTime=2026-03-01T07:00:00Z&EQ_action=", ALL),
        ("LT_eventTime=2026-03-01T07:00:00Z", []),
    ],
)
def test_parameters_choose_events(text: str, wanted: list) -> None:
    assert [one for one in ALL if query(text).matches(fields_of(*read_document(document(one))))] == wanted


@pytest.mark.parametrize(
    "text", ["WD_readPoint=a:b", "GE_eventTime=2026-03-01", "EQ_action=add", "eventCountLimit=1", "maxEventCount=-1"]
)
def test_a_parameter_is_understood_or_named(text: str) -> None:
    with pytest.raises(InvalidInput, match=text.partition("=")[0]):
        query(text)
