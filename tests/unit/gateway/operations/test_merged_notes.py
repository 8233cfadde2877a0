"""The newest emergency note of a patient's merged identities opens under either id."""

import inspect
from types import SimpleNamespace

import pytest
import trio

from p2pledger.cli.access_log import emergency
from p2pledger.cli.records import record_read
from p2pledger.custodian.backup.restore_comparison import Restore
from p2pledger.custodian.backup.restore_losses import accept_losses
from p2pledger.custodian.emergency.store import CAPSULES
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.patients.reviews import Review, ReviewRows
from p2pledger.custodian.reads.lost_records import RESTORES
from p2pledger.gateway.api.responses.reply import FURTHER_NOTE, RESTORED_NOTE, UNCHECKED_NOTES
from p2pledger.gateway.federation.discovery import Demographics
from p2pledger.gateway.operations.reads import Reads
from p2pledger.health.enrolment.merges import PatientSeparate
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.emergency import seal_summary
from p2pledger.records.wire.discovery_wire import FindMerged, ListEmergencyNotes
from p2pledger.records.wire.enrolment_wire import ListWaitingPatients
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.wallet.consents import grant_consent
from tests.unit.gateway.enrolling import link, person
from tests.unit.gateway.operations.test_emergency_summary import shelf, summary
from tests.unit.gateway.place import Place, place_in

pytestmark = pytest.mark.slow
BTG = {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}


@pytest.fixture
async def ward(tmp_path):
    """Ann is merged with a twin, who has left a note."""
    async with place_in(tmp_path, rules=4) as place:
        (place.folder / "staff.csv").write_text(
            "subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,er\n"
        )
        for name in ("ann", "twin"):
            place.patient(name)
        leave_note(place, "twin", 2)
        place.behind.put(person("ann", link=[link("replaces", "twin")]))
        await place.running.directory.merged("ann")
        yield place


def leave_note(place: Place, name: str, made_ms: int) -> None:
    keys, patient = place.organisation, place.people[name]
    where = keys.organisation, place.chain.chain, keys.custodian.box.public
    place.tables.put(CAPSULES, {patient.did: seal_summary(patient, *where, f"by {name}".encode(), made_ms)})


async def opened(place: Place, name: str) -> tuple[str, bool]:
    answer = await summary(place, name)
    return answer.text, FURTHER_NOTE in answer.headers.get("warning", "")


async def test_the_newest_note_opens_in_its_own_log_and_a_further_one_is_mentioned(ward: Place) -> None:
    assert await opened(ward, "ann") == ("by twin", False)
    assert ([line.purpose for line in ward.log("twin")], ward.log("ann")) == (["BTG"], [])
    leave_note(ward, "ann", 1)
    assert [await opened(ward, name) for name in ("ann", "twin")] == [("by twin", True)] * 2
    leave_note(ward, "ann", 3)
    ward.node.is_stuck = True
    assert await opened(ward, "twin") == ("by ann", True)
    assert [one.pid for one in shelf(ward).unanchored()] == [ward.people["ann"].did]


async def test_a_note_has_its_date_and_warns_while_a_restore_may_have_lost_a_newer_one(ward: Place) -> None:
    async def described() -> tuple[str, bool]:
        headers = (await summary(ward, "ann")).headers
        return headers["last-modified"], RESTORED_NOTE in headers.get("warning", "")

    first, second, restore = "Thu, 01 Jan 1970 00:00:00 GMT", "Thu, 01 Jan 1970 00:00:09 GMT", Restore(1, 3, 2, 5_000)
    assert await described() == (first, False)
    ward.tables.put(RESTORES, restore.row())
    assert await described() == (first, True)
    leave_note(ward, "twin", 9_000)
    assert await described() == (second, False)
    leave_note(ward, "twin", 2)
    accept_losses(ward.home, ward.tables)
    assert await described() == (first, False)


async def test_a_batch_and_a_token_for_one_patient_are_told_of_the_note_that_they_lack(ward: Place) -> None:
    claims = {"amr": ["otp"], "auth_time": ward.chain.now_ms // 1000}
    narrow = await ward.get("Patient/ann/$summary", **ward.token(scope="patient/*.rs", patient="ann", **claims), **BTG)
    assert narrow.json()["type"] == "document" and FURTHER_NOTE in narrow.headers["warning"]
    leave_note(ward, "ann", 1)
    entries = [{"request": {"method": "GET", "url": "Patient/ann/$summary"}}]
    batch, headers = {"resourceType": "Bundle", "type": "batch", "entry": entries}, ward.token(**claims) | BTG
    answer = await ward.http.post(ward.url, json=batch, headers=headers | {"Content-Type": "application/fhir+json"})
    assert FURTHER_NOTE in answer.text


@pytest.mark.parametrize("name", ["ann", "twin"])
async def test_the_ban_of_either_identity_keeps_the_note_shut(ward: Place, name: str) -> None:
    patient, now_ms = ward.people[name], ward.chain.now_ms
    ward.submit(patient, grant_consent(patient, bytes(16), (), ("TREAT",), now_ms - 1000, 2**50, btg="never")[0])
    answer = await summary(ward)
    assert (answer.status_code, "warning" in answer.headers) == (403, False)


@pytest.mark.parametrize("banning", [None, "bea", "double"])
async def test_a_new_duplicates_note_is_mentioned_only_if_it_could_be_opened(ward: Place, monkeypatch, banning) -> None:
    """That the chart has opened says nothing about the note. Here she bans the glass while her chart is read."""
    collect = Reads.summary

    async def then_ban(*given):
        collected = await collect(*given)
        if patient := ward.people.get(banning):
            period = ward.chain.now_ms - 1000, 2**50
            ward.submit(patient, grant_consent(patient, bytes(16), (), ("TREAT",), *period, btg="never")[0])
        return collected

    monkeypatch.setattr(Reads, "summary", then_ban)
    for name in ("bea", "double"):
        ward.patient(name)
    leave_note(ward, "double", 2)
    ward.behind.put(person("bea", link=[link("replaces", "double")]))
    answer = await summary(ward, "bea")
    assert (answer.json()["type"], FURTHER_NOTE in answer.headers.get("warning", "")) == ("document", banning is None)


@pytest.mark.parametrize("failing", ["chart", "pid_for"])
@pytest.mark.parametrize("has_note", [False, True])
async def test_a_failed_check_warns_whether_or_not_there_is_a_note(ward: Place, monkeypatch, has_note, failing) -> None:
    collect = Reads.summary

    async def unavailable(*_):
        raise Unavailable("the vault service has stopped")

    async def then_fail(*given):
        collected = await collect(*given)
        monkeypatch.setattr(type(ward.running.directory), failing, unavailable)
        return collected

    monkeypatch.setattr(Reads, "summary", then_fail)
    for name in ("bea", "double"):
        ward.patient(name)
    if has_note:
        leave_note(ward, "double", 2)
    ward.behind.put(person("bea", link=[link("replaces", "double")]))
    answer = await summary(ward, "bea")
    assert (answer.json()["type"], answer.headers["warning"]) == ("document", f'199 - "{UNCHECKED_NOTES}"')


@pytest.mark.parametrize("how", ["by the patient", "link removed", "under review"])
async def test_the_note_of_somebody_who_is_not_merged_stays_shut(ward: Place, how: str) -> None:
    ann, twin = ward.people["ann"], ward.people["twin"]
    if how == "by the patient":
        ward.submit(twin, PatientSeparate(twin.did, ann.did))
    elif how == "link removed":
        ward.behind.put(person("ann"))
    else:
        with ward.tables.transaction() as rows:
            MergeRows(rows).decide(ann.did, twin.did, is_merged=False)
            ReviewRows(rows).add(Review(ann.did, twin.did, "shared identifier"), inherits=True)
    assert (await summary(ward)).json()["type"] == "document"


async def test_her_own_separation_holds_while_another_merge_waits_for_the_chain(ward: Place) -> None:
    ann, twin, third = ward.people["ann"].did, ward.people["twin"], ward.patient("third").did
    ward.submit(twin, PatientSeparate(twin.did, ann))
    leave_note(ward, "third", 1)
    assert (await summary(ward)).json()["type"] == "document"
    ward.node.is_stuck = True
    with ward.tables.transaction() as rows:
        MergeRows(rows).decide(ann, third, is_merged=True)
    assert await opened(ward, "ann") == ("by third", False)
    assert [*await ward.running.directory.merged("ann")] == ["third"]


async def test_partners_get_no_number_of_a_duplicate_that_she_has_separated(ward: Place) -> None:
    ann, twin, number = ward.people["ann"].did, ward.people["twin"], ("https://numbers.example/national", "523-41")
    ward.behind.put(person("twin") | {"identifier": [{"system": number[0], "value": number[1]}]})
    PeopleTable(ward.tables).enter({number: Person(twin.organisation, twin.did)})
    ours = Demographics(ward.running.directory, ward.running.upstream)
    assert (await ours.of("ann", number[:1], "TREAT")).identifiers == (number,)
    ward.submit(twin, PatientSeparate(twin.did, ann))
    assert [(await ours.of(one, number[:1], "TREAT")).identifiers for one in ("ann", "twin")] == [(), (number,)]


async def test_an_index_names_no_duplicate_that_she_has_separated(ward: Place) -> None:
    ann, twin = ward.people["ann"].did, ward.people["twin"]
    given = SimpleNamespace(home=lambda: ward.home), SimpleNamespace(chart=lambda _: iter(["a batch"]))
    await summary(ward)  # The service brings its copy of the state up to date.
    assert record_read._warn_of_duplicates(*given, ann, "index") == (twin.did,)
    ward.submit(twin, PatientSeparate(twin.did, ann))
    await summary(ward)
    assert record_read._warn_of_duplicates(*given, ann, "index") == ()


async def test_a_vault_service_of_an_earlier_release_still_opens_her_own_note(ward: Place, monkeypatch) -> None:
    ask, asked = VaultConnectionPool.ask, set[type]()

    async def as_old_release(pool, address, request, *rest):
        asked.add(type(request))
        if isinstance(request, ListEmergencyNotes | FindMerged):
            raise Rejected(Code.E_FORMAT, "unknown request")
        return await ask(pool, address, request, *rest)

    monkeypatch.setattr(VaultConnectionPool, "ask", as_old_release)
    assert await opened(ward, "twin") == ("by twin", False)
    assert (await summary(ward)).json()["type"] == "document"
    directory = ward.running.directory
    assert await directory.custodian.with_duplicates(directory.people, ["ben"]) == ["ben"]
    assert await directory.custodian.waiting_patients([b"p" * 16]) == set()
    assert ListWaitingPatients in asked, "a refusal of the new requests must not stop those that the service knows"


async def test_the_command_opens_the_newest_and_says_how_to_open_the_other(ward: Place, monkeypatch, capsys) -> None:
    leave_note(ward, "ann", 1)
    caller = await ward.running.fhir.provider.caller(ward.token()["Authorization"])
    doctor, ann = (await ward.running.directory.member(caller)).keys, ward.people["ann"].did
    monkeypatch.setattr(emergency, "_summary_store_in_outages", lambda _: shelf(ward))
    said = list[str]()
    given = SimpleNamespace(home=lambda: ward.home, organisation=lambda: ward.organisation, persona=lambda: doctor)
    given.session = SimpleNamespace(now_ms=lambda: ward.chain.now_ms, say=said.append)
    for is_exact, text in ((False, "by twin"), (True, "by ann")):
        capsys.readouterr()
        await trio.to_thread.run_sync(inspect.unwrap(emergency.open_.callback), given, ann, "unconscious", is_exact)
        assert capsys.readouterr().out.endswith(text)
    assert any(f"open {ann.hex()} --exact" in one for one in said)
    assert sum(f"under the merged identity {ward.people['twin'].did.hex()}" in one for one in said) == 1
