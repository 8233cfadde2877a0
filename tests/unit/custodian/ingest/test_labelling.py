"""A house's own tables and its own program judge what is sensitive, and its manifests say so."""

import dataclasses
import json
from pathlib import Path

import pytest

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.relabelling import may_need_labels, relabelled, withhold
from p2pledger.custodian.ingest.seal import PreparedBatch, prepare_bundle
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.batch_index import IndexSettings
from p2pledger.records.objects.objects import DirectoryStore
from p2pledger.records.patient_export import own_batches
from p2pledger.records.vault import Vault
from tests.unit.custodian.ingest.test_ingest import CUSTODIAN, ORIGIN, PATIENT

LOCAL = "https://hospital.example/codes"


def taken_in(folder: Path) -> PreparedBatch:
    """A patient with two conditions in codes of the hospital."""
    conditions = [
        {"resourceType": "Condition", "code": {"coding": [{"system": LOCAL, "code": code}]}} for code in ("A1", "B1")
    ]
    entries = [{"resource": one} for one in ({"resourceType": "Patient", "id": "p"}, *conditions)]
    origin = dataclasses.replace(ORIGIN, judges=LabellingPolicy.of_folder(folder))
    return prepare_bundle(json.dumps({"resourceType": "Bundle", "entry": entries}, indent=1).encode(), origin, PATIENT)


def labels(prepared: PreparedBatch) -> list[tuple[str, ...]]:
    return [entry.labels for entry in prepared.manifest.entries]


def program(folder: Path, text: str) -> None:
    path = folder / "ask"
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o700)


def test_without_a_folder_our_table_judges_alone(tmp_path: Path) -> None:
    made = taken_in(tmp_path / "labels")
    assert (labels(made), made.unjudged) == ([("N",)] * 3, 2)
    assert made.manifest.judges == ("p2pledger-4",)


def test_tables_and_value_sets_are_read_and_named(tmp_path: Path) -> None:
    """As a spreadsheet saves them; the names stay when records are erased."""
    (tmp_path / "own.csv").write_text(f"system;code;label\n{LOCAL};A*;PSY\n", "utf-16")
    value_set = {"resourceType": "ValueSet", "expansion": {"contains": [{"system": LOCAL, "code": "B1"}]}}
    (tmp_path / "HIV.hospital.json").write_text(json.dumps(value_set))
    made = taken_in(tmp_path)
    assert (labels(made), made.unjudged) == ([("N",), ("PSY", "R"), ("HIV", "R")], 0)
    assert [name.split("@")[0] for name in made.manifest.judges] == ["HIV.hospital.json", "own.csv", "p2pledger-4"]
    assert made.manifest.without([1]).judges == made.manifest.judges


def test_a_program_is_asked_about_each_record(tmp_path: Path) -> None:
    """One a line, whatever the file's line ends; an empty answer says that it does not know."""
    program(
        tmp_path,
        """while read -r line; do case $line in *A1*) echo PSY+SDV;; *Patient*) echo N;; *) echo;; esac; done""",
    )
    made = taken_in(tmp_path)
    assert (labels(made), made.unjudged) == ([("N",), ("PSY", "R", "SDV"), ("N",)], 1)
    assert made.manifest.judges[0].startswith("ask@")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("echo no service >&2; exit 3", "failed with status 3: no service"),
        ("echo N", "was asked about 3 records and answered 1 line"),
        ("echo N; echo SECRET; echo N", "line 2: 'SECRET' is not an HL7 sensitivity code"),
    ],
)
def test_a_program_that_does_not_answer_stops_it(tmp_path: Path, text: str, reason: str) -> None:
    program(tmp_path, text)
    with pytest.raises(InvalidInput, match=reason):
        taken_in(tmp_path)


def test_nothing_in_the_folder_is_passed_over(tmp_path: Path) -> None:
    (tmp_path / "codes.xlsx").write_bytes(b"PK")
    with pytest.raises(InvalidInput, match=r"codes\.xlsx is not a code table"):
        taken_in(tmp_path)


def test_records_that_turn_out_to_be_more_sensitive_are_withheld(tmp_path: Path) -> None:
    """After a change of the tables, with what refers to them; readers get nothing of them any more, and all else."""
    made = taken_in(tmp_path / "labels")
    vault = Vault(tmp_path / "vault", CUSTODIAN.box, withheld=tmp_path / "labels" / ".withheld")
    vault.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
    assert list(relabelled(vault, PATIENT.pid, LabellingPolicy())) == []
    (tmp_path / "labels").mkdir()
    (tmp_path / "labels" / "own.csv").write_text(f"{LOCAL},A1,HIV\n")
    (found,) = relabelled(vault, PATIENT.pid, LabellingPolicy.of_folder(tmp_path / "labels"))
    assert (found.ref, found.entry.labels, found.labels) == (made.manifest.ref(1), ("N",), ("HIV", "R"))
    assert may_need_labels(vault, PATIENT.pid, LabellingPolicy.of_folder(tmp_path / "labels"))
    withhold(tmp_path / "labels" / ".withheld", [found.ref], vault.withheld())
    assert not may_need_labels(vault, PATIENT.pid, LabellingPolicy.of_folder(tmp_path / "labels"))
    for reader in (vault, vault.over(vault.store)):
        with pytest.raises(Rejected, match="its custodian withholds it") as refused:
            reader.sealed_records([made.manifest.ref(2), found.ref])
        assert refused.value.code is Code.E_LABEL
    with pytest.raises(Rejected, match="E_CAPSULE"):
        vault.sealed_records([made.manifest.ref(2)])
    assert LabellingPolicy.of_folder(tmp_path / "labels").tables


def test_relabelling_finds_the_records_of_a_visit_whose_diagnosis_came_later(tmp_path: Path) -> None:
    patient, visit = {"subject": {"reference": "Patient/p"}}, {"encounter": {"reference": "Encounter/e"}}
    code = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10", "code": "F32.1"}]}
    kinds = ("MedicationRequest", "CarePlan", "Observation")
    first = [{"resourceType": "Encounter", "id": "e"}, *({"resourceType": kind, **visit} for kind in kinds)]
    vault = Vault(tmp_path / "vault", CUSTODIAN.box)
    for records in (first, [{"resourceType": "Condition", "code": code, **visit}]):
        entries = [{"resource": {**one, **patient}} for one in records]
        made = prepare_bundle(json.dumps({"resourceType": "Bundle", "entry": entries}).encode(), ORIGIN, PATIENT)
        vault.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
    found = {one.entry.resource_type: one.labels for one in relabelled(vault, PATIENT.pid, LabellingPolicy())}
    assert found == dict.fromkeys(("Encounter", "MedicationRequest", "CarePlan"), ("PSY", "R"))


def test_a_chart_is_judged_anew_with_one_look_at_each_manifest(tmp_path: Path) -> None:
    """A manifest is as long as its batch: reading it for each record would take hours for a large one."""
    made = taken_in(tmp_path / "labels")
    looks: list[bytes] = []

    class Watched(DirectoryStore):
        def get(self, name: bytes) -> bytes:
            looks.append(name)
            return super().get(name)

    store = Watched(tmp_path / "vault")
    vault = Vault(store, CUSTODIAN.box, index=IndexSettings())  # As in a home, it indexes a batch as it stores it.
    vault.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
    list(relabelled(vault, PATIENT.pid, LabellingPolicy()))
    own_batches(store, PATIENT.pid, [CUSTODIAN.box])
    assert looks.count(made.operation.batch_id) == 2
