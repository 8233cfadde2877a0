"""A patient is found by her present number, wherever it was entered or corrected, and by those of merged identities."""

from dataclasses import replace

import pytest

from p2pledger.custodian.patients import shared_identities
from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import Demographics, PatientRecord
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.shared_identities import SharedIdentities
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import StoreError
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.vault import Vault
from p2pledger.records.wire.discovery_wire import SharedIdentity
from p2pledger.records.wire.enrolment_wire import PatientEntry
from tests.unit.custodian.patients.test_enrolment_rows import CUSTODIAN, MRN, SERVER

SSN, BORN = "http://hl7.org/fhir/sid/us-ssn", "1980-02-03"
WRONG, RIGHT = (SSN, "523-41-0001"), (SSN, "523-41-0002")


def record(number, *identifiers, **more):
    return PatientRecord([(MRN, number), *identifiers], Demographics("Ott, Ann", BORN), frozenset({MRN}), **more)


class Hospital:
    """An identifier table, and a vault whose charts have the Patient resources in `in_vault`."""

    def __init__(self, tmp_path, monkeypatch):
        self.tables, self.in_vault = Tables(tmp_path / "office.db", CUSTODIAN), {}
        self.vault = Vault(MemoryStore(), CUSTODIAN.box)
        monkeypatch.setattr(Vault, "chart", lambda _, pid: self.in_vault.get(pid, ()))
        monkeypatch.setattr(shared_identities, "patient_resource", self._resource)
        self.identities = SharedIdentities(self.tables, self.vault, CUSTODIAN.organisation, [SSN])

    @staticmethod
    def _resource(_, listed):
        if isinstance(listed, Exception):
            raise listed
        return {"identifier": [{"system": system, "value": value} for system, value in listed]}

    def change(self, change):
        with self.tables.transaction() as rows:
            return change(EnrolmentRows(rows, CUSTODIAN))

    def admit(self, *named, **more):
        return self.change(lambda patients: Admissions(patients).admit(record(*named, **more)))

    def read_from_server(self, number, *identifiers):
        self.change(lambda patients: patients.enrol(SERVER, [PatientEntry(number, ((MRN, number), *identifiers))]))

    async def numbers(self, pid, on_server=None):
        return [*(await self.identities.in_systems(pid, [SSN], on_server)).identifiers]


@pytest.fixture
def hospital(tmp_path, monkeypatch):
    return Hospital(tmp_path, monkeypatch)


@pytest.mark.parametrize(("corrected", "withdrawn"), [([RIGHT], []), ([], [SSN])])
async def test_a_correction_holds_against_a_patient_resource_that_is_out_of_date(hospital, corrected, withdrawn):
    ann = hospital.admit("1", WRONG)
    hospital.in_vault[ann] = [WRONG]
    hospital.admit("1", *corrected, is_correction=True, withdrawn=frozenset(withdrawn))
    assert await hospital.numbers(ann) == corrected
    hospital.read_from_server("1", WRONG)
    assert await hospital.numbers(ann) == await hospital.numbers(ann, [WRONG]) == corrected
    assert await hospital.identities.holders([WRONG]) == []
    hospital.admit("1", WRONG, is_correction=True)
    assert await hospital.numbers(ann) == [WRONG], "the correction was the mistake"


async def test_a_correction_on_the_fhir_server_holds_at_once(hospital):
    ann, ben = hospital.admit("1", WRONG), hospital.admit("2")
    assert await hospital.numbers(ann, [RIGHT]) == [RIGHT]
    assert await hospital.numbers(ann, []) == [WRONG], "only the admission has brought a number"
    hospital.read_from_server("2", RIGHT)
    assert (await hospital.numbers(ben), await hospital.numbers(ben, [])) == ([RIGHT], [])


async def test_numbers_that_contradict_each_other_find_no_chart_and_cast_doubt(hospital):
    ann = hospital.admit("1", RIGHT)
    hospital.in_vault[ann] = [WRONG]
    assert await hospital.numbers(ann) == []
    assert await hospital.identities.holders([RIGHT]) == [ann]
    assert not await hospital.identities.is_one_person([ann], SharedIdentity((RIGHT,), BORN))


async def test_a_corrected_typo_gives_the_number_back_to_its_owner(hospital):
    owner, ann = hospital.admit("1", WRONG), hospital.admit("2", WRONG)
    assert (await hospital.numbers(owner), await hospital.identities.holders([WRONG])) == ([], [owner, ann])
    hospital.admit("2", RIGHT, is_correction=True)
    assert (await hospital.numbers(owner), await hospital.identities.holders([WRONG])) == ([WRONG], [owner])
    assert await hospital.numbers(ann, [WRONG]) == [], "her Patient on the server still has the typo"


async def test_every_identity_of_a_merged_patient_has_the_numbers_of_all(hospital):
    arrival, known = replace(record("2"), person=Demographics()), record("1", RIGHT)
    hospital.admit("1", RIGHT)
    survivor, _ = hospital.change(lambda patients: Admissions(patients).merge(arrival, record("1")))
    assert await hospital.identities.of(survivor) == SharedIdentity((RIGHT,), BORN)
    hospital.change(lambda patients: Admissions(patients).separate(arrival, replace(known, identifiers=[(MRN, "1")])))
    assert await hospital.identities.of(survivor) == SharedIdentity()


@pytest.mark.parametrize(("stored", "asked"), [("523-41-0002", "523410002"), ("523410002", "523 41 0002")])
async def test_separators_do_not_matter(hospital, stored, asked):
    ann = hospital.admit("1", (SSN, stored))
    hospital.in_vault[ann] = [(SSN, asked)]
    assert await hospital.identities.holders([(SSN, asked)]) == [ann]
    assert await hospital.identities.is_one_person([ann], SharedIdentity(((SSN, asked),), BORN))


async def test_the_table_serves_while_the_vault_fails(hospital):
    ann, ben = hospital.admit("1", RIGHT), hospital.admit("2")
    hospital.in_vault = dict.fromkeys((ann, ben), StoreError("the vault's folder is missing"))
    assert await hospital.identities.of(ann) == SharedIdentity((RIGHT,), BORN)
    with pytest.raises(StoreError):
        await hospital.identities.of(ben)
