"""Resources go between XML and JSON without any change, and hostile or meaningless XML is refused."""

import json

import pytest

from p2pledger.demo.r4_server import sample
from p2pledger.gateway.formats import fhir_xml
from p2pledger.gateway.formats.fhir_xml import NotConvertible, to_json, to_xml, unconvertible_entry
from p2pledger.gateway.formats.media_types import negotiate
from p2pledger.health.fhir.patching import exact_json

XML = (
    '<Observation xmlns="http://hl7.org/fhir"><id value="a"/>'
    '<text><status value="generated"/><div xmlns="http://www.w3.org/1999/xhtml">a &lt; <b>b</b> ü</div></text>'
    '<contained><Patient><name><given value="A"/><given id="g"><extension url="urn:e"><valueBoolean value="false"/>'
    "</extension></given></name></Patient></contained>"
    '<status value="final"/><valueQuantity><value value="1.50"/></valueQuantity><note><text value="1&#10;2"/></note>'
    '<component><valueInteger value="7"/></component><component><valueQuantity><value value="1.0E-3"/>'
    "</valueQuantity></component></Observation>"
)
JSON = (
    '{"resourceType":"Observation","id":"a",'
    '"text":{"status":"generated","div":"<div xmlns=\\"http://www.w3.org/1999/xhtml\\">a &lt; <b>b</b> ü</div>"},'
    '"contained":[{"resourceType":"Patient","name":[{"given":["A",null],'
    '"_given":[null,{"id":"g","extension":[{"url":"urn:e","valueBoolean":false}]}]}]}],'
    '"status":"final","valueQuantity":{"value":1.50},"note":[{"text":"1\\n2"}],'
    '"component":[{"valueInteger":7},{"valueQuantity":{"value":1.0E-3}}]}'
)


def patient(inside: str) -> str:
    return f'<Patient xmlns="http://hl7.org/fhir">{inside}</Patient>'


def test_both_directions_keep_every_value_and_xml_gets_the_order_of_r4():
    assert to_json(f"\ufeff<?xml version='1.0'?><!-- a comment -->{XML}".encode()).decode() == JSON
    reordered = dict(reversed(exact_json.load(JSON.encode()).items()))
    assert to_xml(reordered).decode().partition("\n")[2] == XML


@pytest.mark.slow
def test_a_chart_survives_the_round_trip():
    def without_narratives(data):
        return json.loads(data, parse_float=str, object_hook=lambda one: one | {"div": None})

    data = sample("Fidel_Bins")
    assert without_narratives(to_json(to_xml(exact_json.load(data)))) == without_narratives(data)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('<!DOCTYPE Patient [<!ENTITY a "b">]>' + patient('<id value="&a;"/>'), "entities"),
        (patient('<id value="&a;"/>'), "well-formed"),
        (patient('<i:include xmlns:i="http://www.w3.org/2001/XInclude" href="other.xml"/>'), "no 'include'"),
        (patient('<extension url="u">' * 101 + "</extension>" * 101), "nested"),
        (
            patient(f'<text><div xmlns="http://www.w3.org/1999/xhtml">{"<b>" * 101}{"</b>" * 101}</div></text>'),
            "nested",
        ),
        (patient('<colour value="red"/>'), "no 'colour'"),
        (patient('<gender value="male" colour="red"/>'), "no 'colour'"),
        (patient('<gender xmlns="urn:other" value="male"/>'), "no 'gender'"),
        (patient('<gender value="male"/><gender value="female"/>'), "does not repeat"),
        (patient("<gender>male</gender>"), "has text"),
        (patient("<gender/>"), "empty"),
        (patient('<active value="yes"/>'), "boolean"),
        (patient('<multipleBirthInteger value="1,&quot;id&quot;:2"/>'), "integer"),
        (patient("<contained><Patient/><Patient/></contained>"), "exactly one"),
        ("<Patient/>", "namespace"),
        ('<Quantity xmlns="http://hl7.org/fhir"/>', "resource of R4"),
        ("", "well-formed"),
    ],
    ids=lambda one: one[:20],
)
def test_xml_that_is_hostile_or_not_fhir_is_refused(text, reason):
    with pytest.raises(NotConvertible, match=reason):
        to_json(text.encode())


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-32"])
def test_another_encoding_cannot_hide_a_declaration(encoding):
    text = f'<?xml version="1.0" encoding="{encoding}"?><!DOCTYPE Patient [<!ENTITY a "b">]>'
    with pytest.raises(NotConvertible):
        to_json((text + patient('<id value="&a;"/>')).encode(encoding))


def test_the_number_of_tags_is_limited(monkeypatch):
    monkeypatch.setattr(fhir_xml, "TAGS_MAX", 3)
    with pytest.raises(NotConvertible, match="tags"):
        to_json(patient('<id value="a"/><active value="true"/>').encode())


@pytest.mark.parametrize(
    "elements",
    [
        {"colour": "red"},
        {"_name": [{"id": "a"}]},
        {"gender": ["male", "female"]},
        {"gender": {"code": "male"}},
        {"gender": "\x01"},
        {"text": {"div": "<div>open"}},
        {"text": {"div": '<div/><id xmlns="http://hl7.org/fhir" value="other"/>'}},
    ],
)
def test_what_xml_cannot_hold_is_refused_and_not_dropped(elements):
    with pytest.raises(NotConvertible):
        to_xml({"resourceType": "Patient", **elements})


def test_a_narrative_may_have_the_entities_of_html_and_no_namespace():
    written = to_xml({"resourceType": "Patient", "text": {"div": "<div>a&nbsp;&amp;&lt;</div>"}}).decode()
    assert '<div xmlns="http://www.w3.org/1999/xhtml">a\xa0&amp;&lt;</div>' in written


@pytest.mark.parametrize(
    ("accepted", "chosen"),
    [
        ("*/*", "application/fhir+json"),
        ("xml", "application/fhir+xml"),
        ("text/xml", "application/fhir+xml"),
        ("application/fhir xml", "application/fhir+xml"),
        ("application/json+fhir; charset=utf-8", "application/json+fhir"),
        ("application/xml+fhir", "application/xml+fhir"),
        ("application/fhir+xml;q=1.0, application/fhir+json;q=1.0, application/json+fhir", "application/fhir+json"),
        ("application/fhir+xml, application/json;q=0.5", "application/fhir+xml"),
        ("text/html,application/xml;q=0.9,*/*;q=0.8", "application/fhir+json"),
        ("application/fhir+xml;q=0", None),
        ("text/turtle", None),
    ],
)
def test_the_media_type_is_the_one_that_the_client_prefers(accepted, chosen):
    assert negotiate(accepted) == chosen


def test_an_empty_group_counts_as_absent():
    sent = b'<Patient xmlns="http://hl7.org/fhir"><meta/><name/><name><text value="A"/></name></Patient>'
    assert to_json(sent) == b'{"resourceType":"Patient","name":[{"text":"A"}]}'


def test_the_record_that_xml_cannot_hold_is_named():
    results = ({"resourceType": "Observation", "id": name, "valueString": text} for name, text in ("1a", "2\x0b"))
    bundle = {"resourceType": "Bundle", "entry": [{"resource": one} for one in results]}
    assert unconvertible_entry(bundle) == "Observation/2"
