"""Changing any value in a document changes the stored event, or is refused or reported.

The documents follow the element lists of the EPCIS 1.2 and 2.0 schemas, and were not made by our writer.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from p2pledger.applications.medicines.epcis.documents import (
    CONTEXT,
    fields_of,
    read_document,
    read_stored,
    write_stored,
)
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.xml import parse_json_or_xml, read_json_or_xml, write_xml
from p2pledger.primitives.errors import InvalidInput
from tests.support.health.medicine_samples import ALL, COMPANY, MADE, document

TIME = "<eventTime>2026-03-01T08:00:01Z</eventTime><eventTimeZoneOffset>+01:00</eventTimeZoneOffset>"
EVENTS = f"""
<ObjectEvent>{TIME}<recordTime>2026-03-01T08:00:02Z</recordTime>
 <baseExtension><eventID>urn:uuid:1</eventID><errorDeclaration><declarationTime>2026-03-02T08:00:01Z</declarationTime>
  <reason>urn:acme:reason:1</reason><correctiveEventIDs><correctiveEventID>urn:uuid:2</correctiveEventID>
  </correctiveEventIDs></errorDeclaration></baseExtension>
 <certificationInfo>https://acme.example/certificate/1</certificationInfo>
 <epcList><epc>urn:epc:id:sgtin:9504000.005400.1</epc></epcList><action>ADD</action>
 <bizStep>urn:acme:step:1</bizStep><disposition>urn:acme:state:1</disposition>
 <readPoint><id>urn:epc:id:sgln:9504000.00001.1</id><a:gate>1</a:gate></readPoint>
 <bizLocation><id>urn:epc:id:sgln:9504000.00001.2</id></bizLocation>
 <bizTransactionList><bizTransaction type="urn:acme:type:1">urn:acme:po:1</bizTransaction></bizTransactionList>
 <extension><quantityList><quantityElement><epcClass>urn:epc:class:lgtin:9504000.005400.1</epcClass>
   <quantity>.5</quantity><uom>A1</uom></quantityElement></quantityList>
  <sourceList><source type="urn:acme:party:1">urn:epc:id:pgln:9504000.00001</source></sourceList>
  <destinationList><destination type="urn:acme:party:2">urn:epc:id:pgln:9504000.00002</destination></destinationList>
  <ilmd><m:lotNumber>L1</m:lotNumber><m:itemExpirationDate>2040-12-21</m:itemExpirationDate></ilmd></extension>
 <sensorElementList><sensorElement><sensorMetadata deviceID="urn:acme:device:1"/>
  <sensorReport type="gs1:Temperature" value="5.1" uom="A1" booleanValue="1"/><sensorReport stringValue="1" a:by="1"/>
 </sensorElement></sensorElementList>
 <persistentDisposition><set>urn:acme:state:2</set><set>urn:acme:state:3</set><unset>urn:acme:state:4</unset>
 </persistentDisposition>
 <a:seal number="1">S1<a:by>P1</a:by></a:seal>
</ObjectEvent>
<AggregationEvent>{TIME}<parentID>urn:epc:id:sscc:9504000.0000000001</parentID>
 <childEPCs><epc>urn:epc:id:sgtin:9504000.005400.1</epc></childEPCs><action>ADD</action>
 <childQuantityList><quantityElement><epcClass>urn:acme:class:1</epcClass><quantity xsi:nil="true"/></quantityElement>
 </childQuantityList></AggregationEvent>
<TransactionEvent>{TIME}<bizTransactionList><bizTransaction>urn:acme:po:1</bizTransaction></bizTransactionList>
 <parentID>urn:acme:1</parentID><epcList/><action>ADD</action></TransactionEvent>
<extension><TransformationEvent>{TIME}<inputEPCList><epc>urn:acme:1</epc></inputEPCList>
 <outputEPCList><epc>urn:acme:2</epc></outputEPCList><transformationID>urn:acme:3</transformationID>
</TransformationEvent></extension>
<extension><extension><AssociationEvent>{TIME}<parentID>urn:acme:1</parentID>
 <childEPCs><epc>urn:acme:2</epc></childEPCs><action>ADD</action></AssociationEvent></extension></extension>"""
BODY = f"<EPCISBody><EventList>{EVENTS}</EventList></EPCISBody>"
PREFIXES = 'xmlns:a="urn:acme" xmlns:m="urn:epcglobal:cbv:mda" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"'


def xml(
    body: str = BODY, namespaces: str = 'xmlns:e="urn:epcglobal:epcis:xsd:1"', root: str = "e:EPCISDocument"
) -> str:
    return f"<{root} {namespaces} {PREFIXES}>{body}</{root}>"


def stored(data: bytes) -> object:
    """Return what a reader of the store would see, and what the sender is told."""
    read = parse_json_or_xml(data)
    return [fields_of(read_stored(write_stored(event))) for event in read.events], read.warnings


def with_a_digit_changed(text: str, pattern: str) -> Iterator[str]:
    for found in re.finditer(pattern, text):
        yield text[: found.start()] + ("2" if found[0] == "1" else "1") + text[found.end() :]


def test_every_value_in_xml_counts() -> None:
    original, accepted = stored(xml().encode()), 0
    for changed in with_a_digit_changed(BODY, r'[0-9](?=Z?[<"])'):
        with suppress(InvalidInput):
            assert stored(xml(changed).encode()) != original, changed
            accepted += 1
    assert accepted > 45


def test_every_value_in_json_counts() -> None:
    original, accepted = stored(document(*ALL)), 0
    for changed in with_a_digit_changed(json.dumps(ALL), r'[0-9](?=Z?[",}])'):
        with suppress(InvalidInput):
            assert stored(document(*json.loads(changed))) != original, changed
            accepted += 1
    assert accepted > 35


@pytest.mark.slow
@pytest.mark.parametrize("addition", ["stray text", "<unknown>1</unknown>", "<a:more>1</a:more>"])
def test_nothing_added_to_any_xml_element_is_lost(addition: str) -> None:
    original = stored(xml().encode())
    for found in re.finditer("</", BODY):
        with suppress(InvalidInput):
            changed = BODY[: found.start()] + addition + BODY[found.start() :]
            assert stored(xml(changed).encode()) != original, BODY[found.start() :][:40]


@pytest.mark.parametrize(
    "text",
    [
        xml(namespaces='xmlns="urn:epcglobal:epcis:xsd:1"', root="EPCISDocument"),
        xml(namespaces='xmlns:e="urn:epcglobal:epcis:xsd:2"'),
        xml(re.sub(r"<(/?)(\w+[ />])", r"<\1e:\2", BODY)),
        xml(
            f"<EPCISBody><q:QueryResults><queryName>Q</queryName><resultsBody><EventList>{EVENTS}</EventList>"
            "</resultsBody></q:QueryResults></EPCISBody>",
            'xmlns:q="urn:epcglobal:epcis-query:xsd:1"',
            "q:EPCISQueryDocument",
        ),
    ],
    ids=["default namespace", "version 2.0", "all prefixed", "query result"],
)
def test_namespaces_and_encodings_make_no_difference(text: str) -> None:
    events = read_json_or_xml(xml().encode())
    assert len(events) == 5 and read_json_or_xml(text.encode()) == read_json_or_xml(text.encode("utf-16")) == events


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (xml(namespaces='xmlns:e="urn:epcglobal:epcis:xsd:1" xmlns="urn:other"'), "has no EPCISBody"),
        (xml(f"<EPCISBody>{EVENTS}</EPCISBody>"), "line 2: ObjectEvent is not in the EventList"),
        (xml(BODY.replace("EventList", "a:EventList")), "ObjectEvent is not in the EventList"),
        (xml(BODY.replace("m:lotNumber", "lotNumber")), "'lotNumber' needs a namespace"),
    ],
    ids=["other namespace", "no list", "foreign list", "ilmd"],
)
def test_events_are_never_passed_over(text: str, message: str) -> None:
    with pytest.raises(InvalidInput, match=message):
        read_json_or_xml(text.encode())


def test_the_sender_is_told_what_is_not_stored() -> None:
    with_header = xml(
        "<EPCISHeader><a:sender/></EPCISHeader>" + BODY.replace("<ObjectEvent>", '<ObjectEvent a:by="1">')
    )
    assert parse_json_or_xml(with_header.encode()).unread == ("EPCISHeader", "the attribute by of ObjectEvent")
    assert parse_json_or_xml(document(epcisHeader={}, sender="urn:a")).warnings == [
        "only events are read and stored, so these parts are not: epcisHeader, sender",
        "the document has no events",
    ]


@pytest.mark.parametrize(
    "context",
    [
        [CONTEXT, COMPANY | {"acme:gate": {"@type": "xsd:integer"}, "acme:old": None}],
        [CONTEXT, {"@version": 1.1, "@protected": True, "@vocab": "urn:v:", "@language": "en"}, COMPANY],
        [{"acme": "urn:cleared"}, None, CONTEXT, {"acme": {"@id": COMPANY["acme"], "@prefix": True}}],
        {"type": "@type", "bizStep": {"@id": "epcis:bizStep"}, "packing": "cbv:BizStep-packing"} | COMPANY,
    ],
    ids=["typed terms", "keywords", "expanded prefix", "the standard's context inline"],
)
def test_any_valid_context_gives_the_same_event(context: Any) -> None:
    (plain,), (event,) = read_document(document(MADE)), read_document(document(MADE, context=context))
    assert event_id(event) == event_id(plain) and read_stored(write_stored(event)) == event
    assert event_id(*read_json_or_xml(write_xml([event], MADE["eventTime"]))) == event_id(plain)


def test_a_context_cannot_swap_the_standard_terms() -> None:
    with pytest.raises(InvalidInput, match="redefines commissioning"):
        read_document(document(MADE | {"@context": {"commissioning": "cbv:BizStep-destroying"}}))
