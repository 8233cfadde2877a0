"""F-62: documents of trading partners are read whole or refused by element, and come out as they came in."""

import json
import os
import subprocess
import sys
from typing import Any

import pytest

from p2pledger.applications.medicines.epcis import documents
from p2pledger.applications.medicines.epcis.documents import CONTEXT, read_document, write_document
from p2pledger.applications.medicines.epcis.events import AggregationEvent, ObjectEvent
from p2pledger.primitives.errors import InvalidInput
from tests.support.health.medicine_samples import ALL, CASE, COMPANY, MADE, PACKAGES, PACKED, SENT, document, event

NOW = "2026-03-02T08:00:00Z"


def test_events_come_out_as_they_came_in() -> None:
    """With companies' own fields, sensors' reports and declared errors."""
    events = read_document(document(*ALL))
    written = json.loads(write_document(events, NOW))
    assert written["epcisBody"]["eventList"] == ALL
    assert written["@context"] == [CONTEXT, COMPANY]
    assert read_document(json.dumps(written).encode()) == events


def test_events_have_types() -> None:
    made, packed = read_document(document(MADE, PACKED))
    assert isinstance(made, ObjectEvent) and made.ilmd["cbvmda:lotNumber"] == "LOT7"
    assert isinstance(packed, AggregationEvent) and packed.parent_id == CASE and list(packed.child_epcs) == PACKAGES


def test_other_envelopes_have_the_same_events() -> None:
    """An event by itself, and the answer to a query."""
    alone = json.dumps({"@context": CONTEXT, **SENT}).encode()
    results = {"queryName": "SimpleEventQuery", "resultsBody": {"eventList": [SENT]}}
    answer = document(context=CONTEXT, type="EPCISQueryDocument", epcisBody={"queryResults": results})
    assert read_document(alone) == read_document(answer) == read_document(document(SENT, context=CONTEXT))


@pytest.mark.parametrize(
    "spelling",
    ["cbv:BizStep-shipping", "https://ref.gs1.org/cbv/BizStep-shipping", "urn:epcglobal:cbv:bizstep:shipping"],
)
def test_words_of_the_standard_in_any_spelling(spelling: str) -> None:
    assert read_document(document({**SENT, "bizStep": spelling})) == read_document(document(SENT))


def test_one_prefix_may_stand_for_two_things() -> None:
    """In documents of two companies, whose events go into one."""
    others = {"acme": "https://acme.test/"}
    events = (*read_document(document(MADE)), *read_document(document(MADE, context=[CONTEXT, others])))
    assert read_document(write_document(events, NOW)) == events


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"action": "CREATE"}, "event 2, action is 'CREATE', and can be ADD, OBSERVE or DELETE"),
        ({"action": None}, "event 2, action must be text, not nothing"),
        ({"bizStep": "transforming"}, "event 2, bizStep is 'transforming', and must be a business step"),
        ({"disposition": "in_transport"}, "event 2, disposition is 'in_transport', and must be a disposition"),
        ({"eventTime": "yesterday"}, "event 2, eventTime is 'yesterday', and must be a time with its zone"),
        ({"eventTime": "2026-02-30T08:00:00Z"}, "event 2, eventTime is '2026-02-30T08:00:00Z': day "),
        ({"eventTime": "2026-02-28T24:00:00Z"}, "event 2, eventTime is '2026-02-28T24:00:00Z': hour "),
        ({"epcList": []}, "event 2: epcList or quantityList is missing"),
        ({"epcList": ["S-1"]}, "event 2, epcList 1 is 'S-1', and must be a URI"),
        ({"quantityList": [{"epcClass": "urn:a:b", "quantity": "ten"}]}, "quantityList 1, quantity must be a number, "),
        ({"quantityList": [{"epcClass": "urn:a:b", "weight": 5}]}, "quantityList 1: the standard has no weight"),
        ({"type": "QuantityEvent"}, "event 2, type is 'QuantityEvent', which is not an event type"),
    ],
)
def test_what_is_wrong_is_named(changes: dict[str, Any], told: str) -> None:
    """Event and element, in plain words."""
    with pytest.raises(InvalidInput) as refused:
        read_document(document(MADE, {**SENT, **changes}))
    assert told in str(refused.value)


@pytest.mark.parametrize(
    ("data", "told"),
    [
        (b"\xff", "UTF-8"),
        (b"[]", "is an object"),
        (b'{"a": 1, "a": 2}', "appears twice"),
        (document(MADE, context=[]), "@context is missing"),
        (document(MADE, context=[{"eventTime": {"@id": "acme:other"}}]), "redefines eventTime"),
        (document(epcisBody={}), "no eventList"),
        (document(MADE, 5), "event 2 is not an object"),
        (document(event("ObjectEvent", "other", **{"acme:deep": json.loads("[" * 40 + "]" * 40)})), "deeper than 32"),
    ],
)
def test_what_is_no_document_is_refused(data: bytes, told: str) -> None:
    with pytest.raises(InvalidInput, match=told):
        read_document(data)


def test_a_program_that_has_read_events_ends_well() -> None:
    """Not every type that msgspec takes lets it."""
    code = f"import sys; from {read_document.__module__} import read_document; read_document(sys.stdin.buffer.read())"
    environ = {**os.environ, "PYTHONMALLOC": "debug"}  # so that broken memory shows
    subprocess.run([sys.executable, "-c", code], input=document(*ALL), env=environ, check=True)


def test_documents_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of bytes, and of events."""
    monkeypatch.setattr(documents, "EVENTS_MAX", 1)
    with pytest.raises(InvalidInput, match="2 events; the limit is 1"):
        read_document(document(MADE, SENT))
    monkeypatch.setattr(documents, "BYTES_MAX", 9)
    with pytest.raises(InvalidInput, match="the limit is 9"):
        read_document(document(MADE))
