"""Exports are stored whole or not at all, each patient gets exactly their own samples, and old data still works."""

import base64
import json
from pathlib import Path

import pytest

from p2pledger.applications.vitals.anchors import SampleProof, check_proof, prove
from p2pledger.applications.vitals.beds import Unfiled, read_stays, unused_columns
from p2pledger.applications.vitals.exports import take_exports
from p2pledger.applications.vitals.filing import VitalsFiling
from p2pledger.applications.vitals.minutes import decode_any_release
from p2pledger.applications.vitals.observations import ProvenMinute, minutes_in
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput
from tests.support.client.chain import Chain
from tests.unit.applications.vitals.filed import HEADER, at, samples_in, valid
from tests.unit.applications.vitals.test_collector import START
from tests.unit.applications.vitals.test_fhir_input import observation, quantity, sampled
from tests.unit.applications.vitals.test_minutes import folder_in

BEDS = "device,patient,from,until\n"
CHANGE = "2026-03-01T12:00:30Z"


def rows(*times):
    return HEADER + "".join(f"bed-1,8867-4,/min,2026-03-01T{time}Z,{value}\n" for value, time in enumerate(times))


def take(root, *exports, **options):
    paths = [root / f"export-{number}" for number in range(len(exports))]
    for path, export in zip(paths, exports, strict=True):
        path.write_text(export)
    folder = folder_in(root)
    summary = take_exports(folder, paths, START, **options)
    for number in folder.unproven():
        folder.keep_proof(number, b"receipt")
    return summary


def file(root, beds):
    filing = VitalsFiling(folder_in(root), read_stays(beds, "beds.csv"))
    records = valid(filing.observations(b"key"))
    filing.remove_filed()
    return filing, records


def values(records, patient):
    own = [one for one in records if one["subject"]["reference"] == f"Patient/{patient}"]
    return [value for _, value, _ in samples_in(*own)]


def test_a_change_of_bed_divides_an_export_even_within_a_minute(tmp_path):
    """No proof may carry the other patient's samples, so those of the shared minute have none."""
    take(tmp_path, rows("08:00:00", "12:00:29", "12:00:30", "15:00:00"))
    filing, records = file(tmp_path, f"{BEDS}bed-1,p1,-,{CHANGE}\nbed-1,p2,{CHANGE},-\n")
    assert (values(records, "p1"), values(records, "p2"), filing.unprovable) == ([0, 1], [2, 3], 2)
    proofs = [decode(ProvenMinute, data, 2**20) for one in records for data in minutes_in(one)]
    assert [one.stream.values for one in proofs] == [(0,), (3,)]
    assert folder_in(tmp_path).minutes() == []


def test_samples_without_a_patient_wait_and_are_filed_once(tmp_path):
    take(tmp_path, rows("12:00:29", "12:00:30", "15:00:00"))
    first = f"{BEDS}bed-1,p1,-,{CHANGE}\n"
    filing, records = file(tmp_path, first)
    assert (values(records, "p1"), filing.unfiled) == ([0], {(Unfiled.NOBODY, "bed-1"): 2})
    _, records = file(tmp_path, f"{first}bed-1,p2,{CHANGE},-\n")
    assert (values(records, "p1"), values(records, "p2")) == ([], [1, 2])


@pytest.mark.parametrize(
    ("subject", "name"),
    [({"reference": "https://other.example/Patient/p2"}, "p2"), ({"identifier": {"value": "MRN-7"}}, "MRN-7")],
)
def test_an_observation_about_somebody_else_is_not_filed_until_the_bed_list_agrees(tmp_path, subject, name):
    take(tmp_path, json.dumps(observation(subject=subject, valueQuantity=quantity(80))))
    filing, records = file(tmp_path, f"{BEDS}bed-1,p1,-,-\n")
    assert (records, filing.unfiled) == ([], {(Unfiled.OTHER_SUBJECT, "Device/bed-1"): 1})
    _, records = file(tmp_path, f"device,patient,from,until,subject\nbed-1,p1,-,-,{name}\n")
    assert values(records, "p1") == [80]


def test_an_observation_that_outlasts_a_stay_is_held_back(tmp_path):
    wave = observation(effectiveDateTime="2026-03-01T12:00:29Z", valueSampledData=sampled(period=500, data="1 2 E"))
    take(tmp_path, json.dumps(wave))
    filing, records = file(tmp_path, f"{BEDS}bed-1,p1,-,{CHANGE}\nbed-1,p2,{CHANGE},-\n")
    assert (records, list(filing.unfiled)) == ([], [(Unfiled.SEVERAL, "Device/bed-1")])
    assert len(file(tmp_path, f"{BEDS}bed-1,p1,-,{CHANGE}\nbed-1,p1,{CHANGE},-\n")[1]) == 1


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        (f"bed-1,p1,{CHANGE},2026-03-01T08:00:00Z", "line 2: the stay ends before it begins"),
        ("bed-1,p1,46082.5,-", "line 2: 'from' must be a time with a zone"),
        ("bed-1,p1,-,2026-03-01", "line 2: 'until' must be a time with a zone"),
        ("bed-1,p1,-,-\nDevice/bed-1,p2,-,-", "lines 2 and 3: device 'bed-1' has two patients"),
    ],
)
def test_a_bed_list_that_cannot_be_right_is_refused(row, reason):
    with pytest.raises(InvalidInput, match=reason):
        read_stays(f"{BEDS}{row}\n", "beds.csv")


def test_the_unused_columns_of_a_bed_list_are_named():
    assert unused_columns('Ward 4\r\n"Device";Patient;From;Until;Cancelled;\r\n') == ["cancelled"]


def test_a_long_export_becomes_several_anchors_unless_a_line_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pledger.applications.vitals.exports.ANCHOR_WEIGHT_MAX", 2)
    export = rows(*(f"08:00:0{second}" for second in range(5)))
    for bad, reason in ((rows("25:00:00"), "export-1, line 2"), (HEADER, "no sample in export-1")):
        with pytest.raises(InvalidInput, match=reason):
            take(tmp_path, export, bad)
    assert folder_in(tmp_path).minutes() == []
    assert (take(tmp_path, export).samples, folder_in(tmp_path).minutes()) == (5, [1, 2, 3])
    (record,) = file(tmp_path, f"{BEDS}bed-1,p1,-,-\n")[1]
    assert values([record], "p1") == [0, 1, 2, 3, 4]


def test_an_export_is_ingested_twice_only_on_request(tmp_path):
    take(tmp_path, rows("08:00:00"))
    file(tmp_path, f"{BEDS}bed-1,p1,-,-\n")
    summary = take(tmp_path, rows("08:00:00"))
    assert (summary.known_files, summary.faults["repeated"], folder_in(tmp_path).minutes()) == (["export-0"], 1, [])
    take(tmp_path, rows("08:00:00"), again=True)
    assert folder_in(tmp_path).minutes() == [2]


def test_what_release_0_2_0_wrote_still_opens_files_and_verifies(tmp_path):
    recorded = json.loads(Path(__file__).with_name("release_0_2_0.json").read_text())
    (tmp_path / "vitals").mkdir(mode=0o700)
    for name, content in recorded["folder"].items():
        (tmp_path / "vitals" / name).write_bytes(base64.b64decode(content))
    proof, pulses = base64.b64decode(recorded["proof"]), [(START - 3_000, 60), (START - 2_000, 61), (START - 1_000, 62)]
    assert check_proof(proof)[0].samples == pulses
    folder, founding = folder_in(tmp_path), Chain(rules=2).founding
    with folder.taking() as collector:
        assert [one.samples for one in collector.close(START)] == [[(START, 63)]]

    _, records = file(tmp_path, f"{BEDS}bed-1,P1,-,-\nbed-2,P2,-,-\n")
    temperatures = [(at("2026-09-21T10:13:20Z"), 36.5), (at("2026-09-21T10:18:20Z"), 37.25), (START, 38)]
    assert [(time, value) for time, value, _ in samples_in(*records)] == temperatures + pulses
    assert decode_any_release(SampleProof, proof).minute.gateway == folder.gateway
    for record, expected in ((recorded["record"], pulses), (records[0], temperatures), (records[-1], pulses)):
        (data,) = minutes_in(record)
        assert check_proof(prove(founding, (), folder, decode(ProvenMinute, data, 2**20)))[0].samples == expected
