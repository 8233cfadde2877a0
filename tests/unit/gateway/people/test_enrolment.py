"""A hospital enrols its patients by itself: at first sight, in bulk, and at its desk."""

import json
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace
from starlette.requests import Request

from p2pledger.custodian.adt.mllp import Frame
from p2pledger.custodian.adt.receiver import Receiver
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.details import PatientRecord
from p2pledger.custodian.patients.enrolment_rows import WAITING
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.patients.reviews import Review
from p2pledger.gateway import bulk_enrolment
from p2pledger.gateway.disclosure.journal import sender as journal_sender
from p2pledger.gateway.upstream.traits import PROFILES, ServerTraits
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.consent.proxies import is_deceased
from p2pledger.health.enrolment.merges import PatientSeparate
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.identity.directory import identity_of
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.home.config import AdtSection
from p2pledger.primitives.errors import Code, Unavailable
from p2pledger.wallet.enrolment import objection
from tests.support.custodian.adt_feed import message, pid
from tests.unit.gateway.enrolling import MRN, Hospital, first_day, hospital_in, link, peer_activity, person
from tests.unit.gateway.place import PATIENT, ids

pytestmark = pytest.mark.slow
FIRST = {"meta": {"versionId": "1"}}


@pytest.fixture
async def hospital(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hospital]:
    async with hospital_in(tmp_path, monkeypatch) as made:
        yield made


def enrolled_on_chain(hospital: Hospital) -> int:
    return len([*hospital.place.chain.state.scan(state_keys.PATIENT_STATUS)])


async def test_the_first_day_of_a_hospital(hospital: Hospital) -> None:
    async def store(resources: Sequence[dict[str, Any]]) -> None:
        for resource in resources:
            hospital.place.behind.put(resource)

    await first_day(hospital, store, patients=30)


async def test_only_real_patients_are_enrolled_and_each_only_once(hospital: Hospital) -> None:
    hospital.has("ann", "ben")
    hospital.place.behind.put(peer_activity("ghost"))
    assert (await hospital.pulses("ghost")).status_code == 403
    assert (await hospital.place.get("Observation/pulse-ghost")).status_code == 404
    assert (await hospital.pulses("ann", who="stranger")).status_code == 403
    assert enrolled_on_chain(hospital) == 0

    async def read() -> None:
        assert ids(await hospital.pulses("ann")) == ["pulse-ann"]

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(read)
    assert enrolled_on_chain(hospital) == 1
    assert (await hospital.place.get("Observation/pulse-ben")).status_code == 200
    assert hospital.log("ben") == [("TREAT", Code.OK)]


@pytest.mark.parametrize("rules", [2, 3])
async def test_the_glass_breaks_for_a_new_patient_without_a_quorum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rules: int
) -> None:
    """Another process finishes the enrolment, as after a crash, and only then is the access sent."""
    async with hospital_in(tmp_path, monkeypatch, rules=rules) as hospital:
        place = hospital.place
        hospital.has("ann", "ben")
        await hospital.pulses("ben")
        object.__setattr__(place.running.directory.enrolment, "wait_s", 0)
        place.node.is_stuck = True
        answer = await hospital.in_emergency("Observation?patient=ann")
        assert (ids(answer), "later" in answer.headers["warning"]) == (["pulse-ann"], True)
        place.node.is_stuck = False
        await hospital.send_journal()
        assert (len(place.running.journal), identity_of(hospital.pid("ann"), place.chain.state)) == (1, None)
        await hospital.registry.sender.send_all()
        await hospital.send_journal()
        assert hospital.log("ann") == [("BTG", Code.OK)]
        assert (len(place.running.journal), place.running.journal.contradicted, place.tables.count(WAITING)) == (
            0,
            0,
            0,
        )


async def test_the_gateway_follows_links_on_the_upstream_server(hospital: Hospital) -> None:
    """The server has moved the duplicate's record to the survivor, so only the link can bring the objection along."""
    place = hospital.place
    hospital.has("ann", "twin")
    form = json.loads((await hospital.directory("object", "Patient/twin", *hospital.form())).stdout)["objection"]
    assert ids(await hospital.pulses("ann")) == ["pulse-ann"]
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    assert (await place.get("Observation/pulse-ann")).status_code == 404
    assert (await hospital.pulses("ann")).status_code == 403

    await hospital.directory("withdraw", "Patient/twin", form, *hospital.form())
    first = await place.get("Observation?patient=twin&_sort=_id&_count=1")
    following = next(one["url"] for one in first.json()["link"] if one["relation"] == "next")
    second = await place.http.get(following, headers=place.token())
    assert (first.json()["total"], ids(first), ids(second)) == (2, ["pulse-ann"], ["pulse-twin"])
    own = await hospital.pulses("ann", **place.token(scope="patient/*.rs", patient="ann"))
    assert ("pulse-twin" in own.text, "merged with another" in own.text) == (False, True)

    place.behind.put(person("ann"))
    assert (ids(await hospital.pulses("twin")), hospital.status("ann").merged) == (["pulse-twin"], ())
    place.behind.put(person("twin", link=[link("replaced-by", "ann")]))
    assert len(ids(await hospital.pulses("twin"))) == 2
    await hospital.directory("separate", "Patient/ann", "Patient/twin")
    assert (ids(await hospital.pulses("twin")), hospital.status("ann").merged) == (["pulse-twin"], ())


@pytest.mark.parametrize("is_enrolled", [True, False])
async def test_an_objection_crosses_a_merge_without_a_quorum(
    hospital: Hospital, monkeypatch: pytest.MonkeyPatch, is_enrolled: bool
) -> None:
    async def still_waiting(*_: object) -> bool:
        return False

    monkeypatch.setattr(journal_sender, "send_once", still_waiting)  # In the background, it could end the outage.
    place = hospital.place
    hospital.has("ann", "twin", "ben")
    await hospital.directory("object", "Patient/twin", *hospital.form())
    assert (await hospital.pulses("ann" if is_enrolled else "ben")).status_code == 200
    object.__setattr__(place.running.directory.enrolment, "wait_s", 0)
    place.node.is_stuck = place.running.decisions.is_degraded = True
    for timeouts in place.node.timeouts:  # No request waits for a decision, so none needs a short timeout.
        object.__setattr__(timeouts, "total_s", PATIENT.total_s)
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    assert (await place.get("Observation/pulse-ann")).status_code == 404
    assert (await hospital.pulses("ann")).status_code == 403
    assert {*ids(await hospital.in_emergency("Observation?patient=ann"))} == {"pulse-ann", "pulse-twin"}


def object_with_wallet(hospital: Hospital, name: str, **changes: Any) -> None:
    """Register a patient with her own wallet, who objects to everything unless `changes` say otherwise."""
    keys = hospital.place.patient(name)
    hospital.place.submit(keys, replace(objection(keys.did, bytes([1]) * 32, 0), **changes))


async def test_the_gateway_applies_a_duplicates_objection_on_version_2(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=2) as hospital:
        hospital.has("twin")
        object_with_wallet(hospital, "ann")
        assert ids(await hospital.pulses("twin")) == ["pulse-twin"]
        await hospital.directory("merge", "Patient/ann", "Patient/twin")
        assert (await hospital.pulses("twin")).status_code == 403
        assert (await hospital.place.get("Observation/pulse-twin")).status_code == 404
        await hospital.directory("separate", "Patient/ann", "Patient/twin")
        assert ids(await hospital.pulses("twin")) == ["pulse-twin"]


async def test_a_duplicates_excluded_period_hides_records_with_an_unreadable_date(hospital: Hospital) -> None:
    hospital.has("twin")
    hospital.place.behind.put(peer_activity("twin", effectiveDateTime="1899-12-30") | {"id": "odd"})
    excluded = (PolicyException(months=(199001, 199012)),)
    object_with_wallet(hospital, "ann", base="permit", purposes=("TREAT",), exceptions=excluded)
    await hospital.directory("merge", "Patient/ann", "Patient/twin")
    assert ids(await hospital.pulses("twin")) == ["pulse-twin"]


async def test_no_write_of_a_link_or_an_identifier_changes_whose_consents_apply(hospital: Hospital) -> None:
    hospital.has("ann", "ben")
    linked = person("ann", link=[link("replaces", "ben")], **FIRST)
    entry = {"resource": linked, "request": {"method": "PUT", "url": "Patient/ann"}}
    bundle = {"resourceType": "Bundle", "type": "transaction", "entry": [entry]}
    writes = [("PUT", "Patient/ann", linked), ("POST", "Patient", linked), ("POST", "", bundle)]
    assert [(await hospital.send(*one)).status_code for one in writes] == [422] * 3
    await hospital.directory("merge", "Patient/ann", "Patient/ben")
    assert (await hospital.send(*writes[0])).status_code == 200
    assert (await hospital.send("PUT", "Patient/ann", person("ann"), **{"If-Match": 'W/"2"'})).status_code == 422

    admitted = await hospital.registry.enrol([(MRN, "eve")])
    hospital.has("eve")
    squatter = await hospital.send("POST", "Patient", person("eve"))
    assert hospital.pid(squatter.headers["location"].rpartition("/")[2]) != hospital.pid("eve") == admitted
    own = hospital.place.token("eve@example", "patient/*.cruds", fhirUser="Patient/eve")
    assert (await hospital.send("PUT", "Patient/eve", person("eve", **FIRST), **own)).status_code == 403


async def test_patients_are_created_in_all_the_ways_that_clients_use(hospital: Hospital) -> None:
    condition = {"If-None-Exist": f"identifier={MRN}|ann"}
    twice = [await hospital.send("POST", "Patient", person("ann"), **condition) for _ in range(2)]
    assert [one.status_code for one in twice] == [201, 200]
    assert twice[0].headers["location"] == twice[1].headers["location"]
    assert [(await hospital.send("PUT", "Patient/ben", person("ben"))).status_code for _ in range(2)] == [201, 200]
    entries = [
        {"fullUrl": "urn:uuid:1", "resource": person("eve"), "request": {"method": "POST", "url": "Patient"}},
        {
            "resource": peer_activity("x") | {"subject": {"reference": "urn:uuid:1"}},
            "request": {"method": "POST", "url": "Observation"},
        },
    ]
    done = await hospital.send("POST", "", {"resourceType": "Bundle", "type": "transaction", "entry": entries})
    patient = done.json()["entry"][0]["response"]["location"]
    assert len(ids(await hospital.pulses(patient))) == 1


@pytest.mark.parametrize("batch", [3, 2_000])
async def test_a_bulk_run_continues_after_a_failure_and_reports_what_it_cannot_enrol(
    hospital: Hospital, monkeypatch: pytest.MonkeyPatch, batch: int
) -> None:
    place, is_meant = hospital.place, hospital.place.behind.is_meant
    hospital.has(*(f"p{number}" for number in range(8)))
    place.behind.put(person("p0", link=[link("replaced-by", "p7")]))
    place.behind.put(person("not an id"))
    place.behind.put(person("p1", id="copy"))
    place.behind.put(person("p6", link=[{"type": "replaces", "other": {"display": "an old record"}}]))
    monkeypatch.setitem(PROFILES, "generic", ServerTraits(page_size=3))
    monkeypatch.setattr(bulk_enrolment, "_BATCH", batch)

    def fails_on_the_third_page(one: ExtractedResource, request: Request) -> bool:
        if request.query_params.get("_start") == "6":
            raise OSError("the upstream server has crashed")
        return is_meant(one, request)

    with monkeypatch.context() as patched:
        patched.setattr(place.behind, "is_meant", fails_on_the_third_page)
        failed = await hospital.command("gateway", "enrol", place.folder, expect=75)
    assert "again to continue" in str(failed.exception)
    assert [one.pid for one in hospital.status("p0").merged] == [hospital.pid("p7")]
    place.behind.asked.clear()
    done = await hospital.command("gateway", "enrol", place.folder, "--output", "jsonl", expect=1)
    assert "_start=6" in place.behind.asked[0]
    findings = [(row["record"], row["result"]) for row in map(json.loads, done.stdout.splitlines())]
    assert findings == [("Patient/p6", "enrolled"), ("result 9", "not enrolled"), ("Patient/copy", "enrolled")]
    assert "10 records read: 9 newly enrolled, 1 not enrolled, 2 to look into" in done.stderr
    assert (enrolled_on_chain(hospital), place.running.store.count("positions")) == (9, 0)
    async with place.running.store.locks.hold("bulk enrolment"):
        assert "is running" in str((await hospital.command("gateway", "enrol", place.folder, expect=78)).exception)


async def test_the_desk_is_warned_of_an_objection_until_it_is_withdrawn(hospital: Hospital) -> None:
    hospital.has("ann")
    form = json.loads((await hospital.directory("object", "Patient/ann", *hospital.form())).stdout)["objection"]
    consent = ["consent", "Patient/ann", "--purpose", "treatment", *hospital.form()]
    assert f"warning: the objection {form} still holds" in (await hospital.directory(*consent)).stderr
    await hospital.directory("withdraw", hospital.pid("ann").hex(), form, *hospital.form())
    assert "warning" not in (await hospital.directory(*consent)).stderr


async def test_the_desk_records_forms_and_deaths_and_refuses_what_is_incomplete(hospital: Hospital) -> None:
    place = hospital.place
    hospital.has("ann")
    place.behind.put(peer_activity("ann", id="virus", meta={"security": [{"code": "R"}]}))
    consent = ["consent", "Patient/ann", "--purpose", "treatment", "--sensitive"]
    for arguments, said in (
        ([*consent, *hospital.form("stranger")], "staff list"),
        ([*consent, *hospital.form()[:2]], "a clerk must vouch"),
        (["show", "Patient/nobody"], "neither the upstream server"),
        (["show", f"{MRN}|nobody"], "not enrolled"),
        (["merge", "Patient/ann", f"{MRN}|ann"], "nothing to merge"),
        (["claim-code", "Patient/ann", "--for", "1y"], "at most 90 days"),
    ):
        assert said in str((await hospital.directory(*arguments, expect=2)).exception)
    assert ids(await hospital.pulses("ann")) == ["pulse-ann"]
    recorded = json.loads((await hospital.directory(*consent, *hospital.form())).stdout)["consent"]
    assert ids(await hospital.pulses("ann")) == ["pulse-ann", "virus"]
    shown = json.loads((await hospital.directory("show", hospital.pid("ann").hex())).stdout)
    assert (shown["state"], shown["paper forms"]) == ("enrolled, not claimed", [f"consent {recorded} (in force)"])

    await hospital.registry.apply(lambda desk: [desk.report_death(PatientRecord([(MRN, "ann")]), b"form", "2027-01")])
    (listed,) = json.loads((await hospital.directory("deaths")).stdout)
    assert listed["died"] == "2027-01" and f"{MRN}|ann" in listed["numbers"]
    assert "reported dead" in str((await hospital.directory("claim-code", "Patient/ann", expect=2)).exception)
    draft, signed, other = place.folder / "deaths", place.folder / "signed", place.homes[1]
    await hospital.directory("deaths", "--with", other.card.name, "--to", draft)
    await hospital.command("tx", "sign", draft, "--to", signed, "--home", other.layout.root, *hospital.node)
    await hospital.command("tx", "submit", signed, "--home", other.layout.root, *hospital.node)
    assert is_deceased(hospital.pid("ann"), place.chain.state)
    assert json.loads((await hospital.directory("deaths")).stdout) == []
    assert "second member" in (await hospital.directory("alive", "Patient/ann")).stderr
    assert [one["deceased"] for one in json.loads((await hospital.directory("deaths")).stdout)] == [False]


@pytest.mark.parametrize("is_withdrawn_first", [False, True])
async def test_a_strangers_death_is_not_hers_after_her_own_separation(hospital: Hospital, is_withdrawn_first) -> None:
    async def listed() -> dict[bytes, bool]:
        rows = json.loads((await hospital.directory("deaths")).stdout)
        return {bytes.fromhex(one["pid"]): one["deceased"] for one in rows}

    place = hospital.place
    ann, stranger = place.patient("ann"), place.patient("stranger").did
    await hospital.registry.decide(ann.did, stranger, is_merged=True)
    await hospital.registry.sender.send_all()
    await hospital.registry.change(lambda patients: patients.deaths.note(stranger, b"form", "2027-01"))
    assert await listed() == {ann.did: True, stranger: True}
    place.submit(ann, PatientSeparate(ann.did, stranger))
    if is_withdrawn_first:
        await hospital.directory("alive", ann.did.hex())
    assert await listed() == {stranger: True}


async def test_a_stranger_gets_a_claim_code_once_the_reported_patient_has_separated(hospital: Hospital) -> None:
    ann = hospital.place.patient("ann")
    hospital.has("ben")
    await hospital.directory("show", "Patient/ben")
    await hospital.registry.decide(ann.did, hospital.pid("ben"), is_merged=True)
    await hospital.registry.sender.send_all()
    await hospital.registry.change(lambda patients: patients.deaths.note(ann.did, b"form", "2027-01"))
    assert "reported dead" in str((await hospital.directory("claim-code", "Patient/ben", expect=2)).exception)
    hospital.place.submit(ann, PatientSeparate(ann.did, hospital.pid("ben")))
    assert len(json.loads((await hospital.directory("claim-code", "Patient/ben")).stdout)) == 1


@pytest.mark.parametrize("is_separated", [False, True])
async def test_a_message_that_she_lives_withdraws_only_a_duplicates_death(hospital: Hospital, is_separated) -> None:
    place, registry = hospital.place, hospital.registry
    ann, other = place.patient("ann"), place.patient("other").did
    PeopleTable(place.tables).enter({(MRN, "1"): Person(ann.organisation, ann.did)})
    await registry.decide(ann.did, other, is_merged=True)
    await registry.sender.send_all()
    await registry.change(lambda patients: patients.deaths.note(other, b"form", "2027-01"))
    if is_separated:
        place.submit(ann, PatientSeparate(ann.did, other))
    receiver = Receiver(AdtSection(systems={"CITY": MRN}, listen="127.0.0.1:0"), registry, place.tables)
    assert b"MSA|AA" in await receiver.answer(Frame(message("A08", pid("1", indicator="N")).encode()))
    noted = await registry.read(lambda patients: [*filter(patients.deaths.is_noted, (ann.did, other))])
    assert noted == [other] * is_separated


async def test_the_desk_splits_an_identity_that_an_earlier_release_has_joined(hospital: Hospital) -> None:
    hospital.has("ann", "ben")
    await hospital.directory("object", "Patient/ann", *hospital.form())
    old, table = hospital.pid("ann"), PeopleTable(hospital.place.tables)
    table.enter({(MRN, "ben"): table.find(MRN, "ann")})
    assert [one["pid"] for one in json.loads((await hospital.directory("joined")).stdout)] == [old.hex()]
    await hospital.directory("split", f"{MRN}|ben")
    assert json.loads((await hospital.directory("joined")).stdout) == []
    assert (await hospital.pulses("ben")).status_code == 403 and hospital.pid("ben") != old
    listed = json.loads((await hospital.directory("review")).stdout)
    assert [(one["pid"], one["shares restrictions"]) for one in listed] == [
        (old.hex(), True),
        (hospital.pid("ben").hex(), True),
    ]
    refused = await hospital.directory("distinct", "Patient/ann", "Patient/ben", expect=2)
    assert "--document" in str(refused.exception)
    await hospital.directory("distinct", "Patient/ann", "Patient/ben", *hospital.form())
    assert [(await hospital.pulses(name)).status_code for name in ("ann", "ben")] == [403, 200]
    assert json.loads((await hospital.directory("review")).stdout) == []


async def test_version_2_enrols_and_does_the_rest_after_the_upgrade(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=2) as hospital:
        chain = hospital.place.chain
        hospital.has("ann", "twin", "ben")
        await hospital.command("gateway", "enrol", hospital.place.folder)
        assert "protocol version 3" in (await hospital.directory("merge", "Patient/ann", "Patient/twin")).stderr
        assert ids(await hospital.pulses("ann")) == ["pulse-ann", "pulse-twin"]
        for arguments in (["claim-code", "Patient/ann"], ["object", "Patient/ann", *hospital.form()]):
            assert "protocol version 3" in str((await hospital.directory(*arguments, expect=4)).exception)

        chain.adopt(3)
        chain.application = KNOWN[3]
        await hospital.registry.sender.ledger().update_epochs()
        await hospital.registry.sender.send_all()
        assert [hospital.status(name).is_unclaimed for name in ("ann", "twin", "ben")] == [True] * 3
        assert [one.pid for one in hospital.status("ann").merged] == [hospital.pid("twin")]
        assert hospital.log("twin") == [("TREAT", Code.OK)]
        assert len(json.loads((await hospital.directory("claim-code", "Patient/ann")).stdout)) == 2


async def test_a_possible_duplicates_objection_outlasts_the_vault_service(hospital: Hospital, monkeypatch) -> None:
    """The two were never merged, so only the gateway's cached reply ties them together."""

    async def fail(*_: object) -> None:
        raise Unavailable("the vault service is down")

    hospital.has("ann", "twin")
    assert ids(await hospital.pulses("ann")) == ["pulse-ann"]
    await hospital.directory("object", "Patient/twin", *hospital.form())
    review = Review(hospital.pid("ann"), hospital.pid("twin"), "shared identifier")
    await hospital.registry.change(lambda patients: patients.reviews.add(review, inherits=True))
    assert (await hospital.pulses("ann")).status_code == 403
    monkeypatch.setattr(CustodianClient, "chart_names", fail)
    assert (await hospital.pulses("ann")).status_code == 403
