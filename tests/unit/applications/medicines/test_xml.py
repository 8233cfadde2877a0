"""F-62: EPCIS 1.2 as XML says the same as JSON, and nothing in it reaches out."""

import pytest

from p2pledger.applications.medicines.epcis.documents import read_document
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.events import Event
from p2pledger.applications.medicines.epcis.xml import read_xml, write_xml
from p2pledger.primitives.errors import InvalidInput
from tests.support.health.medicine_samples import COOLED, FITTED, MADE, MIXED, ORDERED, PACKED, SENT, document

NOW = "2026-03-02T08:00:00Z"
OPENING = '<epcis:EPCISDocument xmlns:epcis="urn:epcglobal:epcis:xsd:1" xmlns:a="urn:acme" schemaVersion="1.2">'
SHIPMENT = """
<ObjectEvent>
  <eventTime>2026-03-01T08:00:00+01:00</eventTime><eventTimeZoneOffset>+01:00</eventTimeZoneOffset>
  <baseExtension><eventID>urn:uuid:1</eventID></baseExtension>
  <epcList><epc>urn:epc:id:sscc:0614141.1234567890</epc></epcList>
  <action>OBSERVE</action>
  <bizStep>urn:epcglobal:cbv:bizstep:shipping</bizStep>
  <readPoint><id>urn:epc:id:sgln:0614141.00777.0</id></readPoint>
  <extension>
    <quantityList><quantityElement><epcClass>urn:epc:idpat:sgtin:9504000.005400.*</epcClass><quantity>20</quantity>
    </quantityElement></quantityList>
    <sourceList><source type="urn:epcglobal:cbv:sdt:owning_party">urn:epc:id:pgln:9504000.00001</source></sourceList>
  </extension>
  <a:seal number="7">intact</a:seal><a:note>one</a:note><a:note><a:by>two</a:by></a:note><a:empty/>
</ObjectEvent>"""


def xml(*events: str) -> bytes:
    return f"{OPENING}<EPCISBody><EventList>{''.join(events)}</EventList></EPCISBody></epcis:EPCISDocument>".encode()


def test_xml_says_the_same_as_json() -> None:
    """Whatever version of EPCIS a field came with, and with companies' own."""
    (read,) = read_xml(xml(SHIPMENT))
    event = {
        "type": "ObjectEvent",
        "eventID": "urn:uuid:1",
        "eventTime": "2026-03-01T08:00:00+01:00",
        "eventTimeZoneOffset": "+01:00",
        "epcList": ["urn:epc:id:sscc:0614141.1234567890"],
        "action": "OBSERVE",
        "bizStep": "shipping",
        "readPoint": {"id": "urn:epc:id:sgln:0614141.00777.0"},
        "quantityList": [{"epcClass": "urn:epc:idpat:sgtin:9504000.005400.*", "quantity": 20}],
        "sourceList": [{"type": "owning_party", "source": "urn:epc:id:pgln:9504000.00001"}],
        "a:seal": {"@number": "7", "#text": "intact"},
        "a:note": ["one", {"a:by": "two"}],
        "a:empty": "",
    }
    assert (read,) == read_document(document(event, context=["urn:epcis", {"a": "urn:acme"}]))


def test_events_come_back_from_xml() -> None:
    """With the same ids."""
    events = read_document(
        document(MADE, PACKED, SENT, ORDERED, {**SENT, "errorDeclaration": FITTED["errorDeclaration"]})
    )
    again = read_xml(write_xml(events, NOW))
    assert again == events
    assert [event_id(one) for one in again] == [event_id(one) for one in events]


@pytest.mark.parametrize(
    ("event", "told"),
    [
        (COOLED, "event 1: EPCIS 1.2 has no sensorElementList; use JSON"),
        (FITTED, "event 1: EPCIS 1.2 has no AssociationEvent; use JSON"),
        (MIXED, "event 1: EPCIS 1.2 has no persistentDisposition; use JSON"),
        ({**SENT, "nobody:knows": "it"}, "unbound prefix"),
        ({**SENT, "acme:a b": "it"}, "is not a valid name in XML"),
        ({**SENT, "acme:bell": "\x07"}, "a character that XML does not allow"),
    ],
)
def test_what_the_old_version_cannot_say_is_refused(event: dict[str, object], told: str) -> None:
    with pytest.raises(InvalidInput, match=told):
        write_xml(read_document(document(event)), NOW)


def test_a_prefix_for_two_things_is_refused() -> None:
    events: tuple[Event, ...] = read_document(document(MADE))
    events += read_document(document(MADE, context=["urn:epcis", {"acme": "https://acme.test/"}]))
    with pytest.raises(InvalidInput, match="event 2: acme stands for something else"):
        write_xml(events, NOW)


@pytest.mark.parametrize(
    ("data", "told"),
    [
        (b'<!DOCTYPE a [<!ENTITY b SYSTEM "file:///etc/passwd">]><a>&b;</a>', "DOCTYPE"),
        (b"<a>&b;</a>", "invalid XML in line 1"),
        (b"<a>", "invalid XML in line 1"),
        (b"<a/>", "not an EPCIS document"),
        (b"<a>" * 40, "deeper than 32"),
        (xml(SHIPMENT.replace("OBSERVE", "LOOK")), "event 1, action is 'LOOK'"),
        (xml(SHIPMENT.replace("<quantity>20", "<quantity>many")), "quantity must be a number, not text"),
        (xml(SHIPMENT.replace("<action>", "<action>ADD</action><action>")), "action appears twice in one ObjectEvent"),
        (xml("<QuantityEvent/>"), "event 1"),
    ],
)
def test_what_is_wrong_is_said(data: bytes, told: str) -> None:
    """And a document with entities is never opened."""
    with pytest.raises(InvalidInput, match=told):
        read_xml(data)
