"""`record ingest` refuses records that contradict a chart or a registration, and takes corrections."""

import json
from itertools import count

import pytest

from p2pledger.custodian.patients.details import Demographics
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import Person
from p2pledger.custodian.service.database import custodian_of, open_tables
from tests.support.cda import cda
from tests.support.client.town import run, said

pytestmark = pytest.mark.slow
MRN, NUMBERS = "urn:oid:2.999.9", count(1001)
FAMILY = {"system": "https://insurer.example", "value": "family-7"}


def admit(town, family, born):
    """Register a patient as an admission does, and return her pid and her Patient resource."""
    number, custodian = str(next(NUMBERS)), custodian_of(town.homes[0])
    pid = bytes.fromhex(town.enrol(f"{number}.wallet", "patient"))
    with open_tables(town.homes[0], custodian).transaction() as rows:
        patients = EnrolmentRows(rows, custodian)
        patients.details.note_record_systems(frozenset({MRN}))
        patients.index.enter(dict.fromkeys([(MRN, number), (*FAMILY.values(),)], Person(custodian.organisation, pid)))
        patients.details.update(pid, Demographics(f"{family}, Kim", born))
    details = {"name": [{"family": family, "given": ["Kim"]}], "birthDate": born}
    numbers = [{"system": MRN, "value": number}, FAMILY]
    return pid.hex(), {"resourceType": "Patient", "id": number, "identifier": numbers, **details}


def result(**subject):
    return {"resourceType": "Observation", "id": "o", "status": "final", "code": {"text": "x"}, "subject": subject}


def ingest(town, resources, *options, expect=0):
    file = town.file("chart.ndjson", "".join(json.dumps(one) + "\n" for one in resources))
    return ingest_file(town, file, *options, expect=expect)


def letter_about(town, patient):
    """Write a CDA document with the patient's record number and date of birth."""
    born = f'<patient><birthTime value="{patient["birthDate"].replace("-", "")}"/></patient></patientRole>'
    return town.file("letter.xml", cda().decode().replace("A7", patient["id"]).replace("</patientRole>", born))


def ingest_file(town, file, *options, expect=0):
    done = run("record", "ingest", "--without-release", file, *options, *town.as_organisation(), expect=expect)
    return said(done) if expect else done.stderr


def test_another_persons_records_enter_neither_a_new_chart_nor_a_filled_one(town):
    (_, his), (pid, hers) = admit(town, "Horn", "1978-03-04"), admit(town, "Neu", "1990-01-01")
    stranger = {"resourceType": "Patient", "id": "x"}
    for right in (hers, result(reference=f"Patient/{hers['id']}")):
        height = town.chain.height
        for wrong in (
            his,
            {**stranger, "name": his["name"], "birthDate": his["birthDate"], "identifier": [FAMILY]},
            {**his, "name": [{"family": "Neu", "given": ["Tom"]}], "birthDate": hers["birthDate"]},
            {**stranger, "identifier": his["identifier"]},
            result(type="Patient", identifier=his["identifier"][0]),
        ):
            assert "add --yes" in ingest(town, [wrong], "--patient", pid, expect=2)
        assert town.chain.height == height
        assert "warning" not in ingest(town, [right], "--patient", pid)
    assert "warning" in ingest(town, [his], "--patient", pid, "--yes")


def test_a_wedding_a_corrected_birth_and_a_new_insurance_need_no_confirmation(town, monkeypatch):
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: True)
    pid, hers = admit(town, "Alt", "1980-01-01")
    insured = [hers["identifier"][0], {**FAMILY, "value": "8"}]
    for change in ({"name": [{"family": "Jung"}]}, {"birthDate": "1980-10-01"}, {"identifier": insured}):
        hers |= change
        assert ("warning" in ingest(town, [hers], "--patient", pid)) == ("identifier" not in change)


def test_records_that_may_be_hers_are_stored_with_a_warning(town):
    _, duplicate = admit(town, "Neu", "1990-01-01")
    married = [{"family": "Jung", "given": ["Kim"]}, {"use": "maiden", "family": "Neu", "given": ["Kim"]}]
    for change in (
        {"id": "x"},
        {"id": "x", "identifier": [], "name": [{"family": "Jung", "given": ["Kim"]}]},
        {"id": "x", "identifier": [FAMILY], "birthDate": "1990-10-01"},
        {"id": "x", "identifier": [{"system": MRN, "value": "77"}]},
        {"name": [{"family": "Identified"}], "birthDate": "1985-05-05"},
        {"id": "x", "identifier": [], "name": married, "birthDate": "1990-10-01"},
        {**duplicate, "name": married},
        duplicate,
    ):
        pid, hers = admit(town, "Neu", "1990-01-01")
        ingest(town, [hers], "--patient", pid)
        assert "warning" in ingest(town, [hers | change], "--patient", pid)
    pid, _ = admit(town, "Roth", "1960-01-01")
    assert "have the number of" in ingest(town, [result(reference=f"Patient/{duplicate['id']}")], "--patient", pid)


def test_one_run_puts_two_ids_into_an_empty_chart_but_not_two_people(town):
    pid = town.enrol("empty.wallet", "patient")
    hers = {"resourceType": "Patient", "id": "a", "name": [{"family": "Neu"}], "birthDate": "1990"}
    his = {"resourceType": "Patient", "id": "b", "name": [{"family": "Horn"}], "birthDate": "1978"}
    both = f"--patient=a={pid}", f"--patient=b={pid}"
    assert "add --yes" in ingest(town, [hers, his], *both, expect=2)
    assert "warning: both a and b" in ingest(town, [hers, hers | {"id": "b"}], *both)


@pytest.mark.parametrize(("born", "status"), [("1960-01-01", 2), ("1970-01-01", 0)])
def test_a_document_with_another_number_is_refused_if_the_registered_birth_differs_too(town, born, status):
    pid, letter = admit(town, "Roth", born)[0], letter_about(town, {"id": "A7", "birthDate": "1970-01-01"})
    assert "differs from the registration" in ingest_file(town, letter, "--patient", pid, expect=status)


def test_another_patients_document_is_refused_although_they_were_born_on_one_day(town):
    (_, his), (pid, _) = admit(town, "Horn", "1990-01-01"), admit(town, "Neu", "1990-01-01")
    assert "has the number of" in ingest_file(town, letter_about(town, his), "--patient", pid, expect=2)


def test_her_document_with_a_new_insurance_number_is_stored_with_a_warning(town):
    pid, hers = admit(town, "Neu", "1990-01-01")
    hers["identifier"].append({"system": "urn:oid:2.999.7", "value": "earlier"})
    ingest(town, [hers], "--patient", pid)
    ingest_file(town, letter_about(town, hers | {"birthDate": "1960-01-01"}), "--patient", pid, expect=2)
    assert "warning" in ingest_file(town, letter_about(town, hers), "--patient", pid)


def test_records_with_only_the_number_of_her_duplicate_are_stored_with_a_warning(town):
    (_, duplicate), (pid, _) = admit(town, "Neu", "1990-01-01"), admit(town, "Neu", "1990-01-01")
    assert "warning" in ingest(town, [result(type="Patient", identifier=duplicate["identifier"][0])], "--patient", pid)
    assert "warning" in ingest_file(town, letter_about(town, duplicate), "--patient", pid)


def test_a_merge_makes_the_records_of_the_other_identity_hers(town):
    (other, earlier), (pid, hers) = admit(town, "Alt", "1990-01-01"), admit(town, "Neu", "1990-01-01")
    ingest(town, [hers], "--patient", pid)
    ingest_file(town, letter_about(town, earlier), "--patient", pid, expect=2)
    ingest(town, [earlier], "--patient", pid, expect=2)
    custodian = custodian_of(town.homes[0])
    with open_tables(town.homes[0], custodian).transaction() as rows:
        EnrolmentRows(rows, custodian).merges.decide(bytes.fromhex(pid), bytes.fromhex(other), is_merged=True)
    assert "warning" in ingest_file(town, letter_about(town, earlier), "--patient", pid)
    assert "warning" in ingest(town, [earlier], "--patient", pid)


def test_her_records_from_another_server_are_stored_with_a_warning(town):
    pid, hers = admit(town, "Neu", "1990-01-01")
    ingest(town, [hers], "--patient", pid, "--source=https://a.example/fhir")
    assert "warning" in ingest(town, [hers | {"active": True}], "--patient", pid, "--source=https://b.example/fhir")


def test_an_unidentified_patient_may_turn_out_to_be_a_registered_one(town):
    (_, his), (pid, unknown) = admit(town, "Horn", "1978-03-04"), admit(town, "Unknown", "1900-01-01")
    both = his | {"identifier": [*his["identifier"], unknown["identifier"][0]]}
    assert "another name and date of birth" in ingest(town, [both], "--patient", pid)
