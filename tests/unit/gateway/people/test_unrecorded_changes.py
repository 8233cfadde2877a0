"""A chart opens under its duplicates' restrictions while the database cannot store its Patient's changes."""

import sqlite3
from contextlib import closing

import pytest

from p2pledger.custodian.patients import enrolment
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.wire.enrolment_wire import EnrolForRead
from tests.unit.gateway.enrolling import MRN, hospital_in, link, person
from tests.unit.gateway.place import ids
from tests.unit.portal.test_duplicate_bans import ban, refuse_writes

pytestmark = pytest.mark.slow
PULSES, WARD = "Observation?patient=ann", "Observation?_id=pulse-ann,pulse-ben"
LINKED = {"link": [link("replaces", "twin")]}
RENUMBERED = {"identifier": [{"system": MRN, "value": "ann"}, {"system": MRN, "value": "twin", "use": "old"}]}


@pytest.fixture
async def hospital(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch, rules=4) as made:
        made.has("ann", "twin", "ben", "unenrolled")
        for name in ("ann", "twin", "ben"):
            assert (await made.pulses(name)).status_code == 200
        yield made


async def test_the_chart_opens_and_its_changes_are_recorded_later(hospital, monkeypatch):
    place, patients = hospital.place, hospital.place.running.directory.enrolment
    links = [link("replaces", "twin"), link("replaces", "unenrolled")]
    changed = person("ann", link=links, identifier=[{"system": MRN, "value": "new"}], meta={"versionId": "1"})
    with monkeypatch.context() as outage:
        refuse_writes(outage)
        place.behind.put(changed)
        for answer in (await hospital.in_emergency(PULSES), await place.get(PULSES)):
            assert sorted(ids(answer)) == ["incomplete", "pulse-ann", "pulse-twin"]
            assert "merged chart may be missing" in answer.text and "total" not in answer.json()
        assert (await hospital.pulses("unenrolled")).status_code == 503
        assert (await hospital.send("PUT", "Patient/ann", changed | {"gender": "female"})).status_code == 503
        with pytest.raises(Unavailable):
            await patients.enrol("ann")
        await patients.record_changes()
    await patients.record_changes()
    assert {*await hospital.registry.group(hospital.pid("ann"))} == {hospital.pid("twin"), hospital.pid("unenrolled")}
    assert await hospital.registry.read(lambda rows: rows.own((MRN, "new"))) == hospital.pid("ann")
    answer = await place.get(PULSES)
    assert len(ids(answer)) == 3 and "may be missing" not in answer.text


@pytest.mark.parametrize(("change", "has_writes"), [(LINKED, False), (RENUMBERED, False), (RENUMBERED, True)])
async def test_a_duplicates_objection_holds_from_the_first_request(hospital, monkeypatch, change, has_writes):
    await hospital.directory("object", "Patient/twin", *hospital.form())
    if not has_writes:
        refuse_writes(monkeypatch)
    hospital.place.behind.put(person("ann", **change))
    assert ids(await hospital.place.get(WARD)) == ["pulse-ben"]
    assert (await hospital.place.get(PULSES)).status_code == 403
    assert (await hospital.place.get("Observation/pulse-ann")).status_code == 404
    assert "pulse-ann" in ids(await hospital.in_emergency(PULSES))


async def test_a_write_lock_shuts_no_chart_and_a_later_ban_holds(hospital, monkeypatch):
    place, other = hospital.place, hospital.place.patient("other")
    monkeypatch.setattr(enrolment, "_WRITE_S", 0.05)
    with closing(sqlite3.connect(place.tables.location.file)) as locker:
        locker.execute("BEGIN IMMEDIATE")
        for change in ({"name": [{"family": "Newname"}]}, {"link": [link("replaces", "other")]}):
            place.behind.put(person("ann", **change))
            assert ids(await place.get(PULSES)) == ["pulse-ann"]
        chart = await place.running.directory.chart(hospital.pid("ann"))
        ban(place, other)
        assert (await hospital.in_emergency(PULSES)).status_code == 403
        assert not await chart.judge.chain.is_current(), "a lease must not keep this chart"


async def test_only_the_glass_opens_an_admitted_patient_whose_fhir_id_cannot_be_stored(hospital, monkeypatch):
    place, pid = hospital.place, await hospital.registry.enrol([(MRN, "eve")])
    ban(place, place.patient("other"))
    hospital.has("eve")
    with monkeypatch.context() as outage:
        refuse_writes(outage)
        for path in ("Observation/pulse-eve", "Observation?patient=eve"):
            assert "pulse-eve" in (answer := await hospital.in_emergency(path)).text and answer.status_code == 200
            assert (await place.get(path)).status_code == 503
        assert (await hospital.in_emergency("Patient/eve/$summary")).status_code == 200
        assert (await hospital.in_emergency("Observation?patient=unenrolled")).status_code == 503
        place.behind.put(person("eve", link=[link("replaces", "other")]))
        assert (await hospital.in_emergency("Observation?patient=eve")).status_code == 403
    await place.running.directory.enrolment.record_changes()
    assert hospital.pid("eve") == pid and ("BTG", Code.OK) in hospital.log("eve")


async def test_beside_an_older_vault_service_the_chart_stays_shut(hospital, monkeypatch):
    answer = CustodianDispatcher.answer

    async def as_released(service, caller, request):
        if isinstance(request, EnrolForRead):
            raise Rejected(Code.E_FORMAT, "unknown request")
        return await answer(service, caller, request)

    monkeypatch.setattr(CustodianDispatcher, "answer", as_released)
    hospital.place.behind.put(person("ann", **LINKED))
    with monkeypatch.context() as outage:
        refuse_writes(outage)
        assert (await hospital.in_emergency(PULSES)).status_code == 503
    assert sorted(ids(await hospital.place.get(PULSES))) == ["pulse-ann", "pulse-twin"]
