"""Each sample of a line or a CSV row keeps its time, value, unit, code system and status in standard FHIR elements."""

import json
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pledger.applications.vitals.minutes import leaf_of
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from tests.unit.applications.vitals.filed import HEADER, at, records_of, samples_in, streams_of

TIME = "2026-03-01T08:00:00Z"
LINE = {"device": "bed-1", "code": "8867-4", "unit": "/min", "time": TIME, "value": 70, "sequence": 1}


def after(milliseconds):
    return (datetime(2026, 3, 1, 8, tzinfo=UTC) + timedelta(milliseconds=milliseconds)).isoformat()


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from([0, 4, 1_000, 1_000, 1_000, 1_013, 60_000, 3_599_000, -2_000]),
            st.none() | st.integers(-5, 300) | st.floats(-1e9, 1e9),
            st.sampled_from(["Cel", "Cel", "[degF]", "beats"]),
        ),
        min_size=1,
        max_size=60,
    )
)
def test_a_fhir_client_finds_exactly_the_samples_that_were_exported(steps):
    rows, expected, offset = [], [], 0
    for number, (step, value, unit) in enumerate(steps):
        offset += step
        rows.append(f"bed-1,8310-5,{unit},{after(offset)},{'' if value is None else repr(value)},{number}\n")
        expected.append((at(TIME) + offset, value, None if value is None else unit))
    records = records_of("device,code,unit,time,value,sequence\n" + "".join(rows))
    assert Counter(samples_in(*records)) == Counter(expected)
    assert len({record["id"] for record in records}) == len(records)
    assert all(record["extension"] for record in records)


@pytest.mark.parametrize(
    "change",
    [
        {"device": "bed-2"},
        {"code": "8867-5"},
        {"unit": "/s"},
        {"time": "2026-03-01T08:00:00.001Z"},
        {"time": "2026-03-01T08:00:00+01:00"},
        {"value": 70.0000000001},
        {"value": None},
        {"sequence": 2},
        {"system": "urn:other"},
        {"status": "preliminary"},
        {"status": "artefact"},
        {"comparator": "<"},
        {"patient": "p2"},
        {"quality": {"signal": 0.2}},
    ],
    ids=str,
)
def test_changing_any_member_of_a_line_changes_the_commitment(change):
    changed = LINE | change
    (before,), (as_line,) = streams_of(json.dumps(LINE)), streams_of(json.dumps(changed))
    assert leaf_of(b"salt", as_line) != leaf_of(b"salt", before)
    if "quality" not in change:
        cells = ["" if cell is None else str(cell) for cell in changed.values()]
        assert streams_of(f"{','.join(changed)}\n{','.join(cells)}\n") == [as_line]


def test_details_appear_in_the_standard_elements():
    (record,) = records_of(
        "device,code,system,unit,time,value,status,Signal quality\n"
        f"bed-1,147842,urn:iso:std:iso:11073:10101,/min,{TIME},< 30,Entered-in-error,poor\n"
    )
    assert record["code"] == {"coding": [{"system": "urn:iso:std:iso:11073:10101", "code": "147842"}]}
    assert (record["status"], record["note"]) == ("entered-in-error", [{"text": "signal quality: poor"}])
    assert (record["valueQuantity"]["comparator"], record["valueQuantity"]["value"]) == ("<", 30)


def test_nothing_is_claimed_that_the_sender_did_not_say():
    (record,) = records_of(json.dumps(LINE | {"code": "HR", "unit": "bpm", "status": "artefact"}))
    assert (record["code"], record["valueQuantity"]) == ({"coding": [{"code": "HR"}]}, {"value": 70, "unit": "bpm"})
    assert (record["status"], record["note"]) == ("unknown", [{"text": "status: artefact"}])


def test_evenly_spaced_samples_share_one_observation_for_each_hour():
    records = records_of(HEADER + "".join(f"bed-1,8867-4,/min,{after(20_000 * step)},70\n" for step in range(200)))
    assert [len(samples_in(record)) for record in records] == [180, 20]


def test_the_records_of_an_irregular_waveform_grow_in_proportion_to_its_samples():
    """Each record carries its minute as proof, so that minute must stay short."""
    rows = [f"bed-1,131329,mV,{after(4 * step + step % 2)},{step % 97}\n" for step in range(1_000)]
    streams = streams_of(HEADER + "".join(rows))
    assert sum(len(one.values) for one in streams) == 1_000
    assert max(len(encode(one)) for one in streams) < 200


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        ("46082.3333,70", "spreadsheet"),
        ("20260301,70", "spreadsheet"),
        ("01/03/2026 08:00,70", "spreadsheet"),
        ("2026-03-01,70", "spreadsheet"),
        ("2026-03-01 08:00:00,70", "needs a zone"),
        (",70", "time is missing"),
        (f"{TIME},NaN", "not a number"),
        (f"{TIME},120/80", "not a number"),
        (f"{TIME},---", "not a number"),
    ],
)
def test_a_row_with_no_single_meaning_is_refused_by_its_line(row, reason):
    with pytest.raises(InvalidInput, match=f"export, line 2: .*{reason}"):
        streams_of(f"{HEADER}bed-1,8867-4,/min,{row}\n")


@pytest.mark.parametrize("values", [("36,6", "1.072"), ("1.072", "36,6")])
def test_a_point_among_decimal_commas_is_not_guessed_at(values):
    with pytest.raises(InvalidInput, match="may separate thousands"):
        streams_of("device;code;time;value\n" + "".join(f"bed-1;8867-4;{TIME};{value}\n" for value in values))


def test_unix_time_is_understood():
    assert streams_of(f"{HEADER}bed-1,8867-4,/min,1772352000,70\n")[0].start_ms == at(TIME)


def test_no_column_hides_another():
    with pytest.raises(InvalidInput, match="'value' twice"):
        streams_of(f"device,code,time,value,Value\nbed-1,8867-4,{TIME},70,80\n")
    (record,) = records_of(f"device,code,time,value,,\nbed-1,8867-4,{TIME},70,left,arm\n")
    assert record["note"] == [{"text": "column 5: left"}, {"text": "column 6: arm"}]
