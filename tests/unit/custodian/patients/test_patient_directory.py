"""Every way of naming a patient leads to the same identity, and twins are found."""

import sqlite3
from contextlib import closing
from itertools import permutations
from pathlib import Path

import pytest

from p2pledger.custodian.naming import changes as naming_changes
from p2pledger.custodian.naming.naming import require_adt_systems, require_server
from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import Demographics, PatientRecord
from p2pledger.custodian.patients.directory import PatientDirectory, SeveralPatients, TypedNumber, only_one
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import PeopleTable, Person, identifiers_in
from p2pledger.custodian.patients.patient_resource import patient_resource
from p2pledger.custodian.patients.survey import survey, unsurveyed
from p2pledger.custodian.service.database import Tables
from p2pledger.records.batch_index import IndexSettings
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.vault import Vault
from p2pledger.records.wire.enrolment_wire import DetailedEntry
from tests.support.client import readers
from tests.support.client.readers import Ward
from tests.unit.custodian.patients.test_enrolment_rows import CUSTODIAN, MRN, NATIONAL, SERVER

ANN, BEN = Demographics("Ott-Müller, Ann Marie", "1980-03-14"), Demographics("Roth, Ben", "1955-01-02")


class Registry:
    def __init__(self, folder, recorded=None):
        if recorded:
            with closing(sqlite3.connect(folder / "office.db")) as store:
                store.executescript(Path(__file__).with_name(recorded).read_text())
        self.tables = Tables(folder / "office.db", CUSTODIAN)
        self.directory = PatientDirectory(self.tables, CUSTODIAN)

    def do(self, work):
        with self.tables.transaction() as rows:
            return work(EnrolmentRows(rows, CUSTODIAN))

    def admit(self, number, person=ANN, *others, system=MRN):
        record = PatientRecord([(system, number), *others], person, frozenset({system}))
        return self.do(lambda patients: Admissions(patients).admit(record))

    def see(self, name, number, person=ANN, server=SERVER):
        self.do(lambda patients: require_server(patients.rows, server))
        entry = DetailedEntry(name, ((MRN, number),), name=person.name, born=person.born)
        return self.do(lambda patients: patients.enrol(server, [entry]))[0].pid

    def at_desk(self, number):
        record = PatientRecord([(*self.directory.systems_for_new(), number)])
        return next(iter(self.find(number)), None) or self.do(lambda patients: Admissions(patients).admit(record))

    def find(self, text):
        return [one.pid for one in self.directory.find(TypedNumber.parse(text))]

    def twins(self):
        return self.do(lambda patients: patients.twins.count_undecided())

    def bound_by(self, pid):
        return self.do(lambda patients: patients.reviews.binding(pid))


@pytest.fixture
def registry(tmp_path):
    return Registry(tmp_path)


@pytest.mark.parametrize("order", [*permutations(range(3))])
def test_desk_admission_and_gateway_meet_in_any_order(registry, order):
    require_adt_systems(registry.tables, {"CITY": MRN}, frozenset({MRN}))
    ways = lambda: registry.at_desk("7"), lambda: registry.admit("7"), lambda: registry.see("ann", "7")
    (pid,) = {ways[one]() for one in order}
    assert [registry.find(text) for text in ("7", f"{MRN}/|7", " ann ")] == [[pid]] * 3
    assert (registry.directory.number(pid), registry.twins(), unsurveyed(registry.tables)) == ("7", 0, 0)


def test_one_value_in_two_systems_is_two_patients_until_they_are_merged(registry):
    ben, ann = registry.admit("8", BEN, (NATIONAL, "7")), registry.admit("7")
    assert (registry.find("7"), registry.find(f"{NATIONAL}|7"), registry.bound_by(ann)) == ([ann, ben], [ben], [])
    assert [registry.directory.all_identifiers("", one)[:1] for one in "78"] == [[], [(MRN, "8")]]
    with pytest.raises(SeveralPatients, match=NATIONAL):
        only_one(registry.directory.find(TypedNumber(None, "7")))
    registry.do(lambda patients: patients.decide(ann, ben, is_merged=True))
    assert registry.find("7") == [ann]


def test_a_family_number_lists_everybody_who_gave_it(registry):
    pids = [registry.admit(number, who, (NATIONAL, "756")) for number, who in (("1", ANN), ("2", BEN))]
    assert (registry.find("756"), registry.twins()) == (pids, 0)


def test_a_number_typed_before_any_system_was_known_neither_joins_nor_refuses_an_admission(registry):
    typed, admitted = registry.at_desk("7"), registry.admit("7")
    assert (registry.bound_by(admitted), registry.twins()) == ([typed], 1)
    registry.do(lambda patients: patients.reviews.tell_apart(typed, admitted, "clerk"))
    registry.admit("7")
    assert (registry.bound_by(admitted), registry.twins()) == ([], 0)


def test_a_patient_whose_fhir_id_was_imported_is_found_and_admitted_by_her_number(registry):
    pid = b"w" * 16
    PeopleTable(registry.tables).enter({(SERVER, "ann"): Person(CUSTODIAN.organisation, pid)})
    registry.see("ann", "typo")
    registry.see("ann", "7")
    assert (registry.find("typo"), registry.find("7"), registry.admit("7")) == ([], [pid], pid)


def test_only_a_whole_family_name_with_the_date_of_birth_finds_somebody(registry):
    pids = [registry.admit("1"), registry.see("namesake", "2")]
    for text in ("ann muller 1980-03-14", "1980-03-14 Ott-Müller, Ann Marie"):
        assert registry.directory.find_by_name(text) == (pids, True)
    for text in ("Ann Ott", "Ann 1980-03-14", "Ot 1980-03-14", "1980-03-14", "Eva Ott 1980-03-14", "Ott 1980-03-15"):
        assert registry.directory.find_by_name(text) == ([], True)


def test_a_declared_server_recognises_patients_by_record_number_or_else_as_twins(registry):
    ann, ben = registry.see("ann", "1"), registry.see("ben", "2", BEN)
    naming_changes.add_server(registry.tables, "https://lab", None)
    assert (registry.bound_by(registry.see("b", "2", BEN, "https://lab")), registry.twins()) == ([ben], 1)
    naming_changes.add_server(registry.tables, "https://new", MRN)
    assert registry.see("a", "1", server="https://new") == ann
    assert registry.see("mistyped", "1", BEN, "https://lab") != ann


async def test_the_twins_of_release_0_4_0_go_on_the_review_list(tmp_path):
    """They came from the desk without --people and with a misspelt one, and from a new address of the FHIR server."""
    registry = Registry(tmp_path, "twins_of_0.4.0.sql")
    assert (len(registry.find("1")), unsurveyed(registry.tables)) == (3, 7)
    await survey(registry.tables, CUSTODIAN, Vault(MemoryStore(), CUSTODIAN.box))
    assert (registry.twins(), unsurveyed(registry.tables)) == (3, 0)
    for chart, twin in ((f"{MRN}|1", "|1"), (f"{MRN}|3", "urn:misspelt|3"), ("https://moved|ben", f"{SERVER}|ben")):
        assert registry.bound_by(*registry.find(chart)) == registry.find(twin)
    assert registry.directory.find_by_name("Ann Ott 1980-03-14")[0] == registry.find(f"{MRN}|1")
    assert registry.bound_by(registry.admit("4", BEN)) == registry.find("|4")


@pytest.mark.slow
async def test_a_number_in_the_vault_finds_its_patient_until_the_record_is_gone(registry, tmp_path):
    tmp_path.chmod(0o700)
    ward = Ward(tmp_path)
    vault = Vault(ward.vault.store, readers.CUSTODIAN.box, index=IndexSettings(registry.tables))
    manifest, resource = ward.prepared.manifest, patient_resource(vault, [ward.prepared.manifest])
    system, value = identifiers_in([resource])[-1]
    await survey(registry.tables, CUSTODIAN, vault)
    assert registry.find(value) == [manifest.pid]
    vault.drop_batch(manifest.batch_id)
    assert registry.find(value) == []
    vault.put_batch(manifest.batch_id, ward.prepared.sealed_manifest, {})
    assert registry.do(lambda patients: patients.listed_holder((system, value), BEN)) is None
    assert registry.admit(value, Demographics("", resource["birthDate"]), system=system) == manifest.pid
    assert registry.directory.label(manifest.pid, vault).born == resource["birthDate"]
