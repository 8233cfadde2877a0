"""A reader gets a chart in pages, and learns what the permission covers without learning what exists."""

import dataclasses
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.client.patients import patient_consents
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.patient_resource import patient_resource
from p2pledger.custodian.reads.chart_pages import page_of, page_within, windows_within
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.records.commitments import RecordRef
from p2pledger.portal.staff.patient_names import PatientNames, search_words
from p2pledger.primitives.codec import encode
from p2pledger.records.own_records import own_parts
from p2pledger.records.wire.custodian_wire import AllowedPart, AllowedRecord, PageReply
from p2pledger.records.wire.patient_wire import PieceMark
from p2pledger.records.wire.summary_wire import ListPage, RecordWindow
from p2pledger.service.role_limits import RoleLimits
from tests.support.client.readers import PHYSICIAN, Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import PID

pytestmark = pytest.mark.slow


@pytest.fixture
def hospital(tmp_path: Path) -> StagedCustodian:
    tmp_path.chmod(0o700)
    return StagedCustodian(Ward(tmp_path), tmp_path)


def window(name: str, skip: int = 0, count: int = 5) -> RecordWindow:
    return RecordWindow((name,), (), skip, count)


async def page(service: CustodianClient, *windows: RecordWindow) -> PageReply:
    question = ListPage(PHYSICIAN.organisation, PID, "TREAT", windows)
    return await service.links.ask(service.address, question, PageReply, PHYSICIAN.signing)


async def test_pages_have_each_allowed_record_once_and_hidden_records_look_like_none(hospital: StagedCustodian) -> None:
    allergies = hospital.ward.chart.of_classes("allergy")
    hospital.ward.consent(allergies)
    async with hospital.open() as service:
        reply = await page(service, window("allergy"), window("allergy", 5), window("medication"), window("document"))
    first, second, hidden, absent = reply.windows
    assert sorted(map(str, first.records + second.records)) == sorted(map(str, allergies.refs))
    assert (first.has_more, second.has_more, first.coverage) == (True, False, "limited")
    assert hidden == absent and hidden.coverage == "none"


@pytest.mark.parametrize(
    ("terms", "coverage"),
    [({}, "full"), ({"labels": ()}, "limited"), ({"exceptions": (PolicyException(labels=(bytes(16),)),)}, "limited")],
)
async def test_coverage_is_full_only_if_nothing_can_be_hidden(
    hospital: StagedCustodian, terms: Any, coverage: str
) -> None:
    hospital.ward.consent(hospital.ward.chart, **{"compartments": None, "labels": None, **terms})
    async with hospital.open() as service:
        assert (await page(service, window("document"))).windows[0].coverage == coverage


async def test_coverage_is_never_full_under_a_policy(
    hospital: StagedCustodian, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def with_policy(*arguments: Any) -> Any:
        return dataclasses.replace(await patient_consents(*arguments), outage_rule="deny")

    monkeypatch.setattr("p2pledger.custodian.reads.deciding_state.patient_consents", with_policy)
    hospital.ward.consent(hospital.ward.chart, compartments=None, labels=None)
    async with hospital.open() as service:
        assert (await page(service, window("document"))).windows[0].coverage == "limited"


def test_an_emergency_takes_a_further_access_only_for_essential_records() -> None:
    def record(index: int) -> AllowedRecord:
        name = "medication" if index < 300 else "laboratory"
        return AllowedRecord(RecordRef(PID, index), "", None, str(1000 + index), 202401, name, PID, (), (), (), None)

    part = AllowedPart(None, False, False, tuple(map(record, range(1_400))))
    medicines, results = replace(window("medication", count=500), is_essential=True), window("laboratory", count=500)
    reply = page_of([part], [medicines, results], "BTG", {})
    assert [len(one.records) for one in reply.parts] == [256, 256]
    assert [(len(one.records), one.has_more) for one in reply.windows] == [(300, False), (212, True)]
    assert reply.windows[1].records[0].index == 1_399, "the newest result comes first"


def test_a_page_within_a_roles_limits_never_claims_that_nothing_is_recorded() -> None:
    kinds = [("Claim", 202401, "billing"), ("Claim", 201901, "billing"), ("AllergyIntolerance", 202401, "allergy")]
    records = [
        AllowedRecord(RecordRef(PID, at), kind, None, str(month), month, name, PID, (), (), (), None)
        for at, (kind, month, name) in enumerate(kinds)
    ]
    role, part = RoleLimits(frozenset({"Claim"}), 202301), AllowedPart(None, False, False, tuple(records))
    windows = windows_within(role, [window("billing"), window("allergy")])
    reply = page_within(role, page_of([part], windows, "HPAYMT", {"billing": "full", "allergy": "full"}))
    assert [one.records for one in reply.parts] == [(records[0],)]
    assert [(len(one.records), one.coverage) for one in reply.windows] == [(1, "limited"), (0, "none")]


def test_a_patient_can_fetch_only_the_manifests_or_only_some_records(hospital: StagedCustodian) -> None:
    vault, prepared, start = hospital.ward.vault, hospital.ward.prepared, PieceMark(bytes(16), 0, 0)
    manifests = own_parts(vault, PID, start, wanted=frozenset())
    assert [data for _, data in manifests.parts] == [prepared.sealed_manifest, encode(tuple(range(182)))]
    wanted = frozenset({prepared.manifest.ref(7)})
    assert own_parts(vault, PID, start, wanted=wanted).parts == (own_parts(vault, PID, start).parts[8],)
    assert own_parts(vault, bytes(16), start, wanted=wanted).parts == ()


async def test_a_name_is_found_by_its_beginnings_until_its_record_is_gone(hospital: StagedCustodian) -> None:
    names = PatientNames(hospital.ward.vault)
    assert (await names.candidates(search_words("BÍNS, fid"))).pids == [PID]
    assert (await names.candidates(search_words("Bins 1800"))).pids == []
    assert set(await names.describe(PID)) == {"resourceType", "name", "birthDate", "gender"}
    hospital.ward.vault.drop_batch(hospital.ward.prepared.manifest.batch_id)
    assert await names.describe(PID) is None


def test_the_desk_sees_the_name_but_not_the_address_of_a_withheld_patient(
    hospital: StagedCustodian, monkeypatch: pytest.MonkeyPatch
) -> None:
    vault, manifest = hospital.ward.vault, hospital.ward.prepared.manifest
    assert "address" in patient_resource(vault, [manifest])
    refs = frozenset(str(manifest.ref(one.index)) for one in manifest.entries)
    monkeypatch.setattr(vault, "withheld", lambda: refs)
    assert set(patient_resource(vault, [manifest])) == {"name", "birthDate"}
