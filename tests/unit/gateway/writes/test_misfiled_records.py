"""A record is refused if its patient number, visit or result number is certainly another patient's, and only then."""

from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.reads.record_ids import RecordIds
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.time_budgets import sharing_budgets
from p2pledger.gateway.writes.misfiled_records import MisfiledRecords
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.id_rows import VARIOUS, IdRows, IdUse
from p2pledger.service.http.errors import RequestError
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.enrolling import hospital_in
from tests.unit.gateway.labels.test_stay_copies import erase
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_everyday_writes import to
from tests.unit.gateway.writes.test_feeds import BEN, program
from tests.unit.gateway.writes.test_overlay_write import ANN, FIRST, bundle, send

pytestmark = pytest.mark.slow


def number(value, system="urn:mrn", **more):
    return {"system": system, "value": value, **more}


def patient(name, *numbers):
    return {"resourceType": "Patient", "id": name, "identifier": [*numbers], "birthDate": "1980-03-14"}


def stay(name, **more):
    return {"resourceType": "Encounter", "id": name, "identifier": [number(name, "urn:visit")], **BEN, **more}


def with_number(*given):
    return {"subject": to("Patient/ann") | {"identifier": number(*given)}}


def in_visit(name):
    return {"encounter": to(f"Encounter/{name}")}


def by_number(name):
    return {"encounter": {"identifier": number(name, "urn:visit")}}


HIS, DONATION, HERS = (one * 16 for one in ("a1", "b2", "c3"))
OF_BEN = [
    patient("ben", number("2"), number("3"), number("4", use="old"), number("5", "urn:insurer")),
    *(stay(one) for one in (HIS, DONATION, "7")),
]
OF_ANN = [
    patient("ann", number("1"), number("3", use="old")),
    stay(HERS, partOf=to(f"Encounter/{DONATION}"), **ANN),
    finding("k", **FIRST),
]
MISFILED = (with_number("2"), in_visit(HIS))


async def check_refused(ask, *more, chart=""):
    for wrong in (*MISFILED, *more):
        patch = [{"op": "add", "path": f"/{name}", "value": value} for name, value in wrong.items()]
        for request in (
            ("POST", "Observation", finding("x", **wrong)),
            ("PUT", "Observation/k", finding("k", **wrong)),
            ("PATCH", f"Observation/k{chart}", patch),
            ("POST", "", bundle(("POST", "Observation", finding("x", **wrong)))),
        ):
            answer = await ask(*request)
            assert (answer.status_code, "another patient" in answer.text) == (422, True), (request, answer.text)
    of_adult = finding("x", "1980-03-14", effectiveDateTime="2001-01-01", **in_visit(HIS))
    assert (await ask("POST", "Observation", of_adult)).status_code == 422
    result = "POST", "Observation", finding("x", encounter=to("urn:uuid:0"))
    for owner, status in ((BEN, 422), (ANN, 200)):
        assert (
            await ask("POST", "", bundle(("POST", "Encounter", stay("new", **owner)), result))
        ).status_code == status


async def check_stored(ask, *cases):
    for case in cases:
        answer = await ask("POST", "Observation", finding("x", **case))
        assert answer.status_code == 201, (case, answer.text)


async def check_uncertain(ask):
    await check_stored(ask, *map(with_number, "1349"), with_number("2", "urn:other"), with_number("5", "urn:insurer"))
    await check_stored(ask, in_visit(HERS), in_visit(DONATION), by_number("unknown"))
    newborn, donor = {"effectiveDateTime": "1980-03-15T08:00:00Z"}, {"focus": [{"display": "donor"}]}
    await check_stored(ask, in_visit(HIS) | newborn, in_visit(HIS) | donor)


async def check_moved(feed):
    """A source can move a record of the types without a `status` too, once it has retracted the misfiled one."""
    unverified = {"verificationStatus": {"coding": [{"code": "entered-in-error"}]}}
    for kind, element, retraction in (
        ("AllergyIntolerance", "patient", unverified),
        ("Goal", "subject", {"lifecycleStatus": "entered-in-error"}),
    ):
        for name, more, status in (("ben", {}, 201), ("ann", {}, 422), ("ben", retraction, 200), ("ann", {}, 201)):
            record = {"resourceType": kind, "identifier": [number("8", "urn:lab")], element: to(f"Patient/{name}")}
            answer = await feed("PUT", f"{kind}?identifier=urn:lab|8", record | more)
            assert answer.status_code == status, (kind, answer.text)


async def test_lookups_that_hang_leave_time_for_the_write(autojump_clock):
    stored = SimpleNamespace(search=lambda *_: trio.sleep_forever())
    with trio.fail_after(10), sharing_budgets():
        for name in "12345":
            item = SimpleNamespace(resource=finding("x", **by_number(f"visit-{name}")))
            await MisfiledRecords(stored, {}, {}).check("ann", item, None)
    assert trio.current_time() == 2.5


async def test_on_a_fhir_server(place, monkeypatch):
    for name in ("ann", "ben"):
        place.patient(name)
        place.consent(name)
    old = finding("old", **FIRST, **with_number("2"), **in_visit(HIS))
    for one in (*OF_ANN, *OF_BEN, stay("hidden", **HIV), old):
        place.behind.put(one)
    feed, doctor = partial(send, place, **program(place)), partial(send, place)
    for ask in (feed, doctor):
        await check_refused(ask, by_number(HIS), in_visit("7"))
        await check_uncertain(ask)
    assert (await doctor("PUT", "Observation/old", old | {"status": "entered-in-error"})).status_code == 200
    for naming, status in ((in_visit, 422), (by_number, 201)):
        hidden, none = [await doctor("POST", "Observation", finding("x", **naming(x))) for x in ("hidden", "none")]
        assert (hidden.status_code, hidden.json().get("issue")) == (status, none.json().get("issue"))
        assert (await feed("POST", "Observation", finding("x", **naming("hidden")))).status_code == 422
    await check_moved(feed)

    async def fail(*_):
        raise RequestError(NO_UPSTREAM)

    monkeypatch.setattr(UnfilteredRecords, "search", fail)
    await check_stored(feed, with_number("2"), by_number(HIS))


async def test_merged_patients_on_a_fhir_server_are_one(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch, rules=4) as hospital:
        for one in (*OF_ANN, *OF_BEN):
            hospital.place.behind.put(one)
        await hospital.directory("merge", "Patient/ann", "Patient/ben")
        await check_stored(partial(send, hospital.place, **program(hospital.place)), *MISFILED, by_number(HIS))


@asynccontextmanager
async def two_charts(folder):
    async with vault_place(folder, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await admit(place, folder, "ben", OF_BEN)
        await place.take(*OF_ANN)
        yield place, partial(place.ask, who="feed", scope="system/*.cu")


async def test_in_a_vault(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as (place, feed):
        await check_refused(feed, chart="?patient=ann")
        for wrong in MISFILED:
            assert (await place.ask("POST", "Observation", finding("x", **wrong))).status_code == 422
        await check_uncertain(feed)
        await check_stored(feed, in_visit("7"), in_visit("d" * 32))
        place.claims = {"patient": "ann", "fhirUser": "Patient/ann"}  # She must not learn who else is a patient.
        await check_stored(partial(place.ask, who="ann", scope="patient/*.c"), *MISFILED)
        place.claims = {}
        with monkeypatch.context() as patch:
            patch.setattr(RecordIds, "_catch_up", lambda _: False)
            await place.take(old := finding("old", **in_visit(HIS)))
        assert (await feed("PUT", "Observation/old", old | {"status": "entered-in-error"})).status_code == 200
        with Tables(tmp_path / "office.db", CUSTODIAN).transaction() as rows:
            MergeRows(rows).decide(PID, id16("ben"), is_merged=True)
        await check_stored(feed, *MISFILED)


async def test_a_source_does_not_file_one_result_in_two_charts_of_a_vault(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as (place, feed):

        async def put(value, elements, ask=feed, condition=""):
            result = finding("x", identifier=[number(value, "urn:lab")], **elements)
            del result["id"]
            return (await ask("PUT", f"Observation?identifier=urn:lab|{value}{condition}", result)).status_code

        steps = (BEN, ANN, BEN | {"status": "entered-in-error"}, ANN, ANN)
        assert [await put("1", one) for one in steps] == [201, 422, 200, 201, 200]
        assert [await put(one, BEN) for one in "234"] == [201] * 3
        assert [await put("2", ANN, place.ask), await put("3", ANN, condition="&patient=ann")] == [201] * 2
        await check_moved(feed)

        async def as_released(*_):
            raise Rejected(Code.E_FORMAT, "unknown request")

        monkeypatch.setattr(CustodianClient, "find_unretracted", as_released)
        assert await put("4", ANN) == 201


async def test_an_erased_result_or_visit_is_no_longer_anybodys(tmp_path):
    async with two_charts(tmp_path) as (place, feed):
        result, path = finding("x", identifier=[number("9", "urn:lab")]), "Observation?identifier=urn:lab|9"
        del result["id"]
        stored = await feed("PUT", path, result)
        for name in (stored.headers["location"].partition("Observation/")[2][:32], HERS):
            await erase(place, tmp_path, name)
        assert (await feed("PUT", path, result | BEN | in_visit(HERS))).status_code == 201
        with place.hospital.ward.vault.index.tables.reading() as rows:
            assert [*IdRows(rows).uses([f"Encounter/{HERS}"]).values()] == [IdUse(VARIOUS)]
