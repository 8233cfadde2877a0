"""An Observation from a monitor is anchored and filed whole, or refused. The examples follow FHIR R4, section 10.1."""

import copy
import json
from decimal import Decimal

import pytest

from p2pledger.applications.vitals.minutes import leaf_of
from p2pledger.applications.vitals.samples import read_line
from p2pledger.primitives.errors import InvalidInput
from tests.unit.applications.vitals.filed import at, records_of, samples_in, streams_of
from tests.unit.applications.vitals.test_minutes import folder_in

TIME = "2026-03-01T09:00:00+01:00"


def concept(code, system="http://snomed.info/sct"):
    return {"coding": [{"system": system, "code": code}]}


def quantity(value, **more):
    return {"value": value, "unit": "mmHg", "system": "http://unitsofmeasure.org", "code": "mm[Hg]", **more}


def observation(**more):
    usual = {
        "resourceType": "Observation",
        "status": "final",
        "code": concept("150020", "urn:iso:std:iso:11073:10101"),
        "device": {"reference": "Device/bed-1"},
        "effectiveDateTime": TIME,
    }
    return {name: value for name, value in (usual | more).items() if value is not None}


def sampled(**more):
    return {"origin": quantity(10), "period": 2.5, "factor": 0.5, "dimensions": 1, "data": "1 E 3 U L 6", **more}


VALUES = {
    "valueQuantity": quantity(30, comparator="<"),
    "valueCodeableConcept": concept("49436004"),
    "valueString": "irregular",
    "valueBoolean": False,
    "valueInteger": 0,
    "valueRange": {"low": quantity(80), "high": quantity(90)},
    "valueRatio": {"numerator": {"value": 1}, "denominator": {"value": 2}},
    "valueSampledData": sampled(lowerLimit=0, upperLimit=300, dimensions=2),
    "valueTime": "08:00:00",
    "valueDateTime": "2026-03",
    "valuePeriod": {"start": "2026-03-01"},
    "dataAbsentReason": concept("error", "http://terminology.hl7.org/CodeSystem/data-absent-reason"),
}
FULL = observation(
    meta={
        "versionId": "2",
        "security": concept("R", "http://terminology.hl7.org/CodeSystem/v3-Confidentiality")["coding"],
    },
    language="en",
    text={"status": "generated", "div": '<div xmlns="http://www.w3.org/1999/xhtml">BP</div>'},
    contained=[{"resourceType": "Practitioner", "id": "nurse"}],
    extension=[{"url": "urn:position", "valueString": "sitting"}],
    identifier=[{"system": "urn:monitor", "value": "17"}],
    basedOn=[{"reference": "ServiceRequest/1"}],
    partOf=[{"reference": "Procedure/1"}],
    category=[concept("exam", "http://terminology.hl7.org/CodeSystem/observation-category")],
    subject={"reference": "Patient/p1"},
    focus=[{"display": "foetus"}],
    encounter={"reference": "Encounter/1"},
    effectiveDateTime=None,
    effectivePeriod={"start": TIME, "end": "2026-03-01T09:01:00+01:00"},
    issued="2026-03-01T08:02:00Z",
    performer=[{"reference": "#nurse"}],
    interpretation=[concept("L")],
    note=[{"text": "cuff too small", "authorString": "nurse"}],
    bodySite=concept("368209003"),
    method=concept("37931006"),
    specimen={"reference": "Specimen/1"},
    referenceRange=[{"low": quantity(90), "text": "adults"}],
    hasMember=[{"reference": "Observation/2"}],
    derivedFrom=[{"reference": "Media/1"}],
    component=[{"code": concept(str(number)), name: value} for number, (name, value) in enumerate(VALUES.items())],
)


def variations(value):
    """Yield copies of a JSON value in which one primitive was changed or one element was removed."""
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            shorter = copy.copy(value)
            del shorter[key]
            yield shorter
            for inner in variations(value[key]):
                changed = copy.copy(value)
                changed[key] = inner
                yield changed
    elif isinstance(value, bool):
        yield not value
    else:
        yield value + (1 if isinstance(value, int | float) else "1")


@pytest.mark.slow
def test_changing_any_element_changes_the_commitment_or_is_refused():
    """The exceptions say the same as before: a UCUM code without its system."""
    (original,) = streams_of(json.dumps(FULL))
    same, accepted = [], 0
    for changed in variations(FULL):
        try:
            (stream,) = streams_of(json.dumps(changed))
        except InvalidInput:
            continue
        accepted += 1
        if leaf_of(b"salt", stream) == leaf_of(b"salt", original):
            same.append(json.dumps(changed))
    assert accepted > 200
    assert all(text.count("unitsofmeasure") == json.dumps(FULL).count("unitsofmeasure") - 1 for text in same)


@pytest.mark.slow
def test_every_element_reaches_the_record():
    (record,) = records_of(json.dumps(FULL))
    del record["id"], record["extension"][-1]
    assert record == json.loads(json.dumps(FULL), parse_float=Decimal)


@pytest.mark.parametrize("name", VALUES)
def test_every_kind_of_value_is_filed_as_it_came(name):
    (record,) = records_of(json.dumps(observation(**{name: VALUES[name]})))
    assert (record[name], record["code"]) == (VALUES[name], observation()["code"])


@pytest.mark.parametrize("status", ["registered", "preliminary", "amended", "cancelled", "entered-in-error", None])
def test_the_status_is_kept(status):
    (record,) = records_of(json.dumps(observation(status=status, valueQuantity=quantity(250))))
    assert record["status"] == (status or "unknown")


@pytest.mark.parametrize(
    "effective",
    [{"effectiveInstant": TIME}, {"effectivePeriod": {"start": TIME}}, {"effectiveTiming": {"event": [TIME]}}],
)
def test_every_kind_of_time_is_understood(effective):
    records = records_of(json.dumps(observation(effectiveDateTime=None, valueQuantity=quantity(80), **effective)))
    assert samples_in(*records) == [(at(TIME), 80, "mm[Hg]")]


def test_a_slip_with_one_reading_is_corrected():
    sloppy = observation(
        effectiveDateTime="2026-03-01 09:00:00+0100", valueSampledData=sampled(dimensions="1"), note=[]
    )
    assert streams_of(json.dumps(sloppy)) == streams_of(json.dumps(observation(valueSampledData=sampled())))


def test_a_decimal_keeps_its_precision():
    (record,) = records_of(json.dumps(observation(valueQuantity=quantity(1))).replace('"value": 1', '"value": 37.50'))
    assert str(record["valueQuantity"]["value"]) == "37.50"


def test_sampled_data_is_scaled_and_timed_as_r4_defines_it():
    samples = read_line(json.dumps(observation(valueSampledData=sampled(period=10, dimensions=2))).encode())
    assert [(one.time_ms - at(TIME), one.value) for one in samples] == [(0, 10.5), (10, 11.5), (20, 13)]


def test_a_correction_replaces_the_record_and_another_measurement_does_not():
    def ids(*changes):
        lines = [json.dumps(observation(valueQuantity=quantity(80)) | change) for change in changes]
        return len({record["id"] for record in records_of("\n".join(lines))})

    other = {"valueQuantity": quantity(90)}
    assert ids({}, {"status": "entered-in-error"}) == 1
    assert ids({"id": "o"}, {"id": "o", "status": "corrected", **other}) == 1
    assert ids({"id": "o"}, {"id": "o", **other}) == ids({}, other) == 2
    assert ids({"id": "o"}, {"id": "o", "status": "amended", "effectiveDateTime": "2026-03-01T10:00:00Z"}) == 2


MODIFIER = [{"url": "urn:not-measured", "valueBoolean": True}]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"modifierExtension": MODIFIER}, "Observation.modifierExtension"),
        ({"component": [{"code": concept("1"), "modifierExtension": MODIFIER}]}, r"component\[0\].modifierExtension"),
        ({"implicitRules": "urn:rules"}, "implicitRules"),
        ({"status": "Secret"}, "status must be one of"),
        ({"valueDecimal": 1}, "valueDecimal is not an element"),
        ({"Secret Name": 1}, "is not an element"),
        ({"valueQuantity": quantity(1, comparator="ad")}, "comparator"),
        ({"valueQuantity": quantity(True)}, "not a valid decimal"),
        ({"valueQuantity": quantity(1), "valueString": "Secret"}, "more than one"),
        ({"valueQuantity": quantity(1), "dataAbsentReason": concept("error")}, "obs-6"),
        ({"valueInteger": 1, "component": [{"code": observation()["code"]}]}, "obs-7"),
        ({"effectiveInstant": TIME}, "more than one"),
        ({"effectiveDateTime": "2026-03-01"}, "time of day"),
        ({"effectiveDateTime": "2026-03-01T08:00:00"}, "not a valid dateTime"),
        ({"effectiveDateTime": None}, "time of day"),
        ({"effectiveDateTime": None, "effectivePeriod": {"end": TIME}}, "time of day"),
        ({"effectiveDateTime": None, "effectivePeriod": {"start": TIME, "end": "2025"}}, "per-1"),
        ({"effectiveDateTime": None, "effectiveTiming": {"event": [TIME], "repeat": {"count": 2}}}, "schedule"),
        ({"device": None}, "device is missing"),
        ({"device": {"reference": "#monitor"}}, "not local"),
        ({"contained": [{"resourceType": "Patient", "id": "Secret"}]}, "contained"),
        ({"valueSampledData": sampled(dimensions=4)}, "do not divide"),
        ({"valueSampledData": sampled(data="1 Secret")}, "value 2"),
        ({"valueSampledData": sampled(period=0)}, "above 0"),
        ({"valueSampledData": sampled(origin=quantity(0, comparator="<"))}, "origin.comparator"),
    ],
)
def test_what_cannot_be_kept_faithfully_is_refused_by_its_element(change, reason):
    with pytest.raises(InvalidInput, match=f"export, line 1: .*{reason}") as refusal:
        streams_of(json.dumps(observation(**change)))
    assert "Secret" not in str(refusal.value)


def bundle(**more):
    return {"resourceType": "Bundle", "type": "searchset", "entry": [{"resource": FULL}], **more}


def test_layout_and_wrapping_do_not_matter():
    forms = [json.dumps(FULL, indent=2, sort_keys=True), json.dumps([FULL]), json.dumps(bundle(total=1))]
    assert [streams_of(form) for form in forms] == [streams_of(json.dumps(FULL))] * 3


@pytest.mark.parametrize(
    ("more", "reason"),
    [
        ({"total": 2}, "one page of a search"),
        ({"meta": FULL["meta"]}, "security labels"),
        ({"entry": [{"resource": {"resourceType": "Patient"}}]}, "entry 0: .*neither"),
        ({"entry": [{"request": {"method": "DELETE"}}]}, "entry 0: .*not an Observation"),
    ],
)
def test_nothing_in_a_bundle_is_skipped(more, reason):
    with pytest.raises(InvalidInput, match=reason):
        streams_of(json.dumps(bundle(**more)))


def test_an_observation_survives_a_crash_and_is_kept_once(tmp_path):
    samples = read_line(json.dumps(FULL).encode())
    folder_in(tmp_path).note(samples)
    with folder_in(tmp_path).taking() as collector:
        collector.add(read_line(json.dumps(FULL).encode()), at(TIME))
        (stream,) = collector.close(0)
    assert (stream.observation, stream.repeated) == (samples[0].observation, len(samples))
