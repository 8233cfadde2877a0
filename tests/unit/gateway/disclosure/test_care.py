"""Three properties of care, which come from the guarantees and use no model of the product's rules.

Each case is a ward. Its generator notes which visit it has made each record for, however the two are linked.
"""

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import httpx2
import pytest

from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.primitives.errors import Code
from tests.support.client.readers import CUSTODIAN
from tests.support.consents import consent, data, deny, labels, permit
from tests.support.health.world import BERG, PID
from tests.support.ledger.ledger import id16, key
from tests.unit.gateway.enrolling import Hospital, hospital_in
from tests.unit.gateway.labels.test_belonging import restrict
from tests.unit.gateway.operations.test_consents import asked, sign
from tests.unit.gateway.vaults import SYSTEM, VaultPlace, vault_place

pytestmark = pytest.mark.slow

Resource = dict[str, Any]
Get = Callable[[str], Awaitable[httpx2.Response]]
_DIAGNOSES = ("K35.8", "F05.9", "F03", "F32.9", "F41.1", "F10.2", "B20")
_TYPES = ("Encounter", "Condition", "Flag", "Task", "DiagnosticReport", "Observation")
_WARD_LIST = "Encounter?location=Location/ward&status=in-progress"
_SEEDS = [
    pytest.param(one, marks=pytest.mark.slow if one < 2 else pytest.mark.extended("privacy")) for one in range(30)
]


def _visit(random: Random, patient: str, name: str, status: str) -> list[Resource]:
    """Return a visit and its records, whose ids all begin with the visit's."""

    def record(kind: str, **more: Any) -> Resource:
        about = {"for" if kind == "Task" else "subject": {"reference": f"Patient/{patient}"}}
        return {"resourceType": kind, "id": f"{name}-{kind}", "identifier": [number(kind)], **about, **more}

    def number(kind: str) -> Resource:
        return {"system": "urn:number", "value": f"{name}-{kind}"}

    def to(kind: str) -> Resource:
        return random.choice([{"reference": f"{kind}/{name}-{kind}"}, {"type": kind, "identifier": number(kind)}])

    code = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10", "code": random.choice(_DIAGNOSES)}]}
    on_visit, on_diagnosis = {"diagnosis": [{"condition": to("Condition")}]}, {"encounter": to("Encounter")}
    on_visit, on_diagnosis = random.choice([(on_visit, {}), ({}, on_diagnosis), (on_visit, on_diagnosis)])
    on_visit |= random.choice([{}, {"reasonCode": [code]}, {"text": {"div": "<div>Admitted</div>"}}])
    on_visit |= {"class": {"code": "IMP"}, "location": [{"location": {"reference": "Location/ward"}}]}
    on_result = random.choice([{}, {"encounter": to("Encounter")}, {"encounter": {"display": "Ward 7"}}])
    return [
        record("Encounter", status=status, **on_visit),
        record("Condition", code=code, **on_diagnosis),
        *(record(kind, encounter=to("Encounter")) for kind in ("Flag", "Task")),
        record("DiagnosticReport", encounter=to("Encounter"), result=[to("Observation")]),
        record("Observation", **on_result),
    ]


@dataclass(frozen=True)
class _Answer:
    records: dict[str, Resource]
    is_incomplete: bool


async def _search(get: Get, search: str) -> _Answer:
    reply = await get(search)
    assert reply.status_code == 200, reply.text
    found = [one["resource"] for one in reply.json().get("entry", ())]
    has_warning = any(issue["severity"] == "warning" for one in found for issue in one.get("issue", ()))
    return _Answer({one["id"]: one for one in found if "issue" not in one}, has_warning)


async def _chart(get: Get, patient: str) -> list[_Answer]:
    return [await _search(get, f"{kind}?patient={patient}") for kind in _TYPES]


def _check_losses(before: _Answer, after: _Answer) -> None:
    """She has named only her old visit."""
    assert not [one for one in after.records if one.startswith("old-")]
    assert after.is_incomplete or all(one.startswith("old-") for one in before.records.keys() - after.records.keys())


@pytest.fixture
async def hospital(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hospital]:
    (tmp_path / "gateway").mkdir(0o700)
    (tmp_path / "gateway" / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with hospital_in(tmp_path, monkeypatch, rules=4) as made:
        yield made


@pytest.mark.parametrize("seed", _SEEDS)
async def test_privacy_costs_only_the_care_that_she_chose(hospital: Hospital, seed: int) -> None:
    random, place, patients = Random(seed), hospital.place, ("ann", "ben", "arrival")
    place.patient("ann", *_visit(random, "ann", "old", "finished"))
    hospital.has("ben", "arrival")
    for record in (one for patient in patients for one in _visit(random, patient, patient, "in-progress")):
        place.behind.put(record)

    # An inpatient of an ordinary ward who has restricted nothing is on its list, with his flags and tasks.
    ward, charts = await _search(place.get, _WARD_LIST), {one: await _chart(place.get, one) for one in patients}
    assert not any(one.is_incomplete for one in (ward, *charts["ann"]))
    assert ward.records.keys() == {f"{one}-Encounter" for one in patients}
    for patient, chart in charts.items():
        assert {f"{patient}-Flag", f"{patient}-Task"} <= {name for one in chart for name in one.records}

    # A restriction or a merge hides nothing that she did not name, unless the answer says so.
    made = await asked(
        place, "POST", "Consent", consent(permit(deny(**data("related", "Encounter/old-Encounter")), **labels("N")))
    )
    await sign(place, "ann", made.json()["id"])
    for before, after in zip(charts["ann"], await _chart(place.get, "ann"), strict=True):
        _check_losses(before, after)
    assert await _search(place.get, _WARD_LIST) == ward
    assert "closes the other chart" in (await hospital.directory("merge", "Patient/ann", "Patient/arrival")).stderr
    for before, after in zip(charts["arrival"], await _chart(place.get, "ann"), strict=True):
        _check_losses(before, after)
    _check_losses(ward, later := await _search(place.get, _WARD_LIST))
    assert "merged" in (await place.get("Flag?patient=arrival")).text

    # One patient's choice changes no answer about another.
    assert later.records["ben-Encounter"] == ward.records["ben-Encounter"]
    assert await _chart(place.get, "ben") == charts["ben"]

    # The desk reopens the closed chart, and her visit stays hidden.
    assert "reopens the chart" in (await hospital.directory("separate", "Patient/ann", "Patient/arrival")).stderr
    assert await _chart(place.get, "arrival") == charts["arrival"]
    assert "old-Encounter" not in (await _search(place.get, "Encounter?patient=ann")).records


async def admit(place: VaultPlace, folder: Path, patient: str, records: list[Resource]) -> None:
    chain, pid = place.hospital.ward.chain, id16(patient)
    chain.register(patient, "patient", BERG, "Berg")
    PeopleTable(Tables(folder / "office.db", CUSTODIAN)).enter({(SYSTEM, patient): Person(id16("Berg"), pid)})
    terms = chain.consent(consent_id=id16(f"of {patient}"), pid=pid, compartments=None, labels=(), actor_commits=())
    assert chain.submit(key(patient), terms) == Code.OK
    chain.tick()
    for some in (records[:3], records[3:]):
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in some]}
        await place.custodian.take_in(json.dumps(bundle).encode(), [(patient, pid)])


@pytest.mark.parametrize("seed", _SEEDS[1:16])
async def test_the_same_holds_in_a_vault(tmp_path: Path, seed: int) -> None:
    """A vault is searched chart by chart, and its labels must not depend on the order in which records arrive."""
    (tmp_path / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with vault_place(tmp_path, 4, sample=False) as place:
        random, get, chain = Random(seed), partial(place.ask, "GET"), place.hospital.ward.chain
        await place.take(*_visit(random, "ann", "old", "finished"), *_visit(random, "ann", "ann", "in-progress"))
        for patient in ("ben", "arrival"):
            await admit(place, tmp_path, patient, random.sample(_visit(random, patient, patient, "in-progress"), 6))
        charts = {one: await _chart(get, one) for one in ("ann", "ben", "arrival")}
        for patient, chart in charts.items():
            assert not any(one.is_incomplete for one in chart)
            assert (await _search(get, f"{_WARD_LIST}&patient={patient}")).records.keys() == {f"{patient}-Encounter"}
            assert {f"{patient}-Flag", f"{patient}-Task"} <= {name for one in chart for name in one.records}

        restrict(place, "Encounter/old-Encounter")
        for before, after in zip(charts["ann"], await _chart(get, "ann"), strict=True):
            _check_losses(before, after)
        chain.nonces[BERG.public] = max(nonce for _, nonce in chain.receipts)  # The vault service has used this key.
        assert chain.submit(BERG, PatientMerge(PID, id16("arrival"))) == Code.OK
        chain.tick()
        for before, after in zip(charts["arrival"], await _chart(get, "ann"), strict=True):
            _check_losses(before, after)
        assert "merged" in (await get("Flag?patient=arrival")).text

        assert await _chart(get, "ben") == charts["ben"]
