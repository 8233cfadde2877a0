"""Reading through the gateway: what consents allow leaves, after the chain has decided it (F-38)."""

import json
import re

import httpx2
import pytest

from p2pledger.client.drafts import Draft
from p2pledger.custodian.staff import registration as staff
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.health.consent.evaluator import role_handle
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Millis, Nonce
from p2pledger.wallet.consents import Scope, grant_consent
from tests.unit.gateway.place import HOUR_MS, Place, ids, observation

pytestmark = pytest.mark.slow

HIV = {"meta": {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}}


async def test_a_consent_shows_records_and_leaves_a_line_in_the_log(place: Place) -> None:
    """Staff on the list is enrolled at its first request; each answer stands in the patient's log."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    place.consent("ann")
    answer = await place.get("Observation?patient=ann")
    assert ids(answer) == ["pulse"]
    assert answer.json()["total"] == 1
    assert [(line.decision, line.purpose, line.n_records) for line in place.log("ann")] == [(0, "TREAT", 1)]


@pytest.mark.smoke
async def test_who_may_see_nothing_is_refused_and_logged(place: Place) -> None:
    """A denied access stands in the patient's log, and nobody's id gets the same answer."""
    place.patient("ann", observation("pulse"))
    denied, unknown = await place.get("Observation?patient=ann"), await place.get("Observation?patient=nobody")
    assert (denied.status_code, denied.content) == (403, unknown.content)
    assert [line.decision for line in place.log("ann")] == [Code.E_NO_CONSENT]
    linking = {f"/Patient?link=Patient%2F{name}&_count=500" for name in ("ann", "nobody")}
    asked = {one for one in place.behind.asked if not one.startswith("/Patient?_lastUpdated=")}
    assert asked == {"/Patient/ann", "/Patient/nobody", *linking}  # No record is fetched.


@pytest.mark.smoke
async def test_after_a_consent_was_revoked_nothing_is_shown(place: Place) -> None:
    """From the next request on."""
    place.patient("ann", observation("pulse"))
    card = place.consent("ann")
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    place.revoke("ann", card)
    assert (await place.get("Observation?patient=ann")).status_code == 403


@pytest.mark.parametrize(
    "path",
    [
        "Observation/virus",
        "Observation/virus/_history",
        "Observation/virus/_history/1",
        "Observation?patient=ann",
        "Observation?patient=ann&code=8867-4",
        "Observation?patient=ann&_summary=count",
        "Observation?patient=ann&_count=1",
        "Patient/ann/$everything",
        "Patient/ann/$everything?_type=Observation",
    ],
)
async def test_a_hidden_record_leaves_no_trace(place: Place, path: str) -> None:
    """Two hospitals that differ in one record, which the caller may not see, give the same answer to everything."""
    place.patient("ann", observation("pulse"), observation("weight"))
    place.consent("ann")
    without = await place.get(path)
    place.behind.put({"subject": {"reference": "Patient/ann"}, **observation("virus", **HIV)})
    with_it = await place.get(path)
    assert (without.status_code, shown(without)) == (with_it.status_code, shown(with_it))


async def test_who_asks_for_a_hidden_record_stands_in_the_log_soon_after(place: Place) -> None:
    """Once a minute for records of a kind: programs that follow all links would be shut out by the chain."""
    place.patient("ann", *(observation(name, **HIV) for name in ("virus", "load")), observation("pulse"))
    place.consent("ann")
    found = [await place.get(f"Observation/{name}") for name in ("virus", "load", "pulse")]
    assert ([one.status_code for one in found], len(place.running.journal)) == ([404, 404, 200], 1)
    await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    lines = [(line.decision, len(line.labels) > 0) for line in place.log("ann")]
    assert lines == [(Code.OK, False), (Code.E_LABEL, True)]


def shown(answer: httpx2.Response) -> object:
    """The answer, but for the random characters of a sealed link."""
    return re.sub(r"_page=[\w%-]+", "_page=…", answer.text), {**answer.headers, "date": "", "content-length": ""}


async def test_a_wrong_purpose_tells_nothing_either(place: Place) -> None:
    """It is refused before anybody looks for the record or the patient, and leaves no line in the log."""
    place.patient("ann", observation("virus", **HIV))
    for there, nowhere in (
        ("Observation/virus", "Observation/none"),
        ("Observation/virus/_history", "Observation/none/_history"),
        ("Observation?patient=ann", "Observation?patient=nobody"),
    ):
        found = [await place.get(path, **{"Purpose-Of-Use": "curiosity"}) for path in (there, nowhere)]
        assert [(one.status_code, one.content) for one in found] == [(400, found[0].content)] * 2, there
    assert (await place.get("Organization", **{"Purpose-Of-Use": "curiosity"})).status_code == 200


async def test_a_record_is_as_sensitive_as_what_it_refers_to(place: Place) -> None:
    """Also where only the record is asked for, and neither says so itself nor comes with what does."""
    condition = {"resourceType": "Condition", "id": "illness", **HIV}
    claim = {
        "resourceType": "Claim",
        "id": "bill",
        "diagnosis": [{"diagnosisReference": {"reference": "Condition/illness"}}],
    }
    place.patient("ann", condition, claim, {"resourceType": "Claim", "id": "other"})
    place.behind.put({**claim, "patient": {"reference": "Patient/ann"}})
    place.consent("ann")
    assert ids(await place.get("Claim?patient=ann")) == ["other"]
    assert (await place.get("Claim/bill")).status_code == 404


async def test_records_of_somebody_else_end_the_request(place: Place) -> None:
    """An upstream server that answers with another patient's record gets nothing passed on."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    place.behind.is_lying = True
    place.patient("ben", observation("secret"))
    answer = await place.get("Observation?patient=ann")
    assert answer.status_code == 502
    assert "secret" not in answer.text


@pytest.mark.usefixtures("without_leases")
async def test_a_long_answer_comes_in_pages_that_only_its_reader_can_turn(place: Place) -> None:
    """Pages hold what may be seen, each with an access of its own."""
    place.patient("ann", *(observation(f"o{number}", **(HIV if number % 2 else {})) for number in range(10)))
    place.consent("ann")
    first = await place.get("Observation?patient=ann&_count=3")
    (following,) = [link["url"] for link in first.json()["link"] if link["relation"] == "next"]
    path = following.removeprefix(f"{place.url}/")
    second = await place.get(path)
    assert (ids(first), ids(second)) == (["o0", "o2", "o4"], ["o6", "o8"])
    assert first.json()["total"] == second.json()["total"] == 5
    assert [line.n_records for line in place.log("ann")] == [3, 2]
    assert (await place.get(path, "clerk")).status_code == 400


async def test_addresses_lead_to_the_gateway_and_tokens_stay_here(place: Place) -> None:
    """Clients never learn where the upstream server is, and it never sees their tokens."""
    place.patient("ann")
    upstream = place.running.upstream.base
    place.behind.put(
        {**observation("pulse", valueQuantity={"value": 1}), "subject": {"reference": f"{upstream}/Patient/ann"}}
    )
    place.consent("ann")
    answer = await place.get("Observation/pulse")
    assert answer.json()["subject"]["reference"] == f"{place.url}/Patient/ann"
    assert {headers.get("authorization") for headers in place.behind.headers} == {None}


async def test_numbers_leave_as_they_were_written(place: Place) -> None:
    """1.50 is no 1.5: bytes are passed on, not values."""
    place.patient("ann")
    data = json.dumps({**observation("pulse"), "subject": {"reference": "Patient/ann"}, "valueQuantity": {}})
    record = data.replace('"valueQuantity": {}', '"valueQuantity": {"value": 1.50}').encode()
    place.behind.records["Observation", "pulse"] = ExtractedResource(0, record, json.loads(record))
    place.consent("ann")
    assert (await place.get("Observation/pulse")).content == record


async def test_patients_see_their_own_chart_without_a_line(place: Place) -> None:
    """It is no disclosure; and of nobody else they see anything."""
    place.patient("ann", observation("virus", **HIV))
    place.patient("ben", observation("pulse"))
    own = place.token("ann@example", "patient/*.rs", fhirUser="Patient/ann")
    answer = await place.http.get(f"{place.url}/Observation?patient=ann", headers=own)
    other = await place.http.get(f"{place.url}/Observation/pulse", headers=own)
    assert (ids(answer), other.status_code, place.log("ann")) == (["virus"], 404, [])


async def test_without_a_quorum_staff_goes_on_and_the_log_has_it_later(place: Place) -> None:
    """Our own node's last state decides, the answer says so, and the line comes as soon as the chain moves."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    place.consent("ann")
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    place.node.is_stuck = True
    answer = await place.get("Observation?patient=ann")
    assert (ids(answer), "later" in answer.headers["warning"]) == (["pulse"], True)
    assert not await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    assert (len(place.log("ann")), len(place.running.journal)) == (1, 1)
    place.node.is_stuck = False
    assert await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    assert ([line.decision for line in place.log("ann")], len(place.running.journal)) == ([0, 0], 0)


async def test_who_first_signs_in_without_a_quorum_goes_on_as_well(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The hospital enters the person on the chain as soon as that moves, and only then are the accesses sent."""
    monkeypatch.setattr(staff, "REGISTER_WAIT_S", 0.1)
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    place.node.is_stuck = True
    answer = await place.get("Observation?patient=ann")
    assert (ids(answer), "later" in answer.headers["warning"]) == (["pulse"], True)
    place.node.is_stuck = False
    journal, ledger, setup = place.running.journal, place.running.ledger, place.organisation
    await send_once(place.running.directory.custodian, ledger, journal)
    assert (len(journal), place.log("ann")) == (1, [])
    custodian = ledger.as_account(setup.account)
    directory = staff.Staff(lambda: custodian, lambda: setup, place.tables, place.folder / "staff.csv")
    issue = staff.StaffCredentials.issue_or_renew

    async def issue_after_a_round(*arguments):
        """The person is registered by now, but the chain would deny a reader without a role."""
        await send_once(place.running.directory.custodian, ledger, journal)
        return await issue(*arguments)

    monkeypatch.setattr(staff.StaffCredentials, "issue_or_renew", issue_after_a_round)
    await directory.load_deferred()
    await directory.submit_deferred()
    await send_once(place.running.directory.custodian, ledger, journal)
    assert ([line.decision for line in place.log("ann")], len(journal), journal.contradicted) == ([0], 0, 0)


async def test_a_suspended_reader_who_has_returned_counts_as_unknown_until_the_chain_has_resumed_them(
    place: Place,
) -> None:
    """Otherwise the gateway would send the accesses that it has journalled for them, and the chain would deny those."""
    place.patient("ann", observation("pulse"))
    await place.get("Observation?patient=ann")
    custodian, setup = place.running.ledger.as_account(place.organisation.account), place.organisation
    directory = staff.Staff(lambda: custodian, lambda: setup, place.tables, place.folder / "staff.csv")
    place.staff("clerk,clerk,", "audit,auditor,")
    assert await directory.check() == 1
    keys = place.setup.staff_keys().of(place.setup.config.tokens.issuer, "dr-weber")
    account, registration = keys.account, keys.registration("practitioner", bytes(32))
    draft = Draft.new(custodian.founding.chain, account, Nonce(1), Millis(place.chain.now_ms), [registration], [])
    place.tables.put(staff._WAITING_KEYS, {account: b"dr-weber"})
    for deferred, code in ((b"", Code.E_SUSPENDED), (draft.dump().encode(), Code.E_UNKNOWN_ACTOR)):
        place.tables.put(staff.WAITING, {b"dr-weber": deferred})
        with pytest.raises(Rejected) as refusal:
            await place.running.directory.custodian.reader(account)
        assert refusal.value.code is code


@pytest.mark.usefixtures("without_leases")
async def test_a_role_that_is_new_in_an_outage_reaches_the_chain_before_the_accesses(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    place.staff("dr-weber,nurse,")
    place.patient("ann", observation("pulse"))
    await place.get("Observation?patient=ann")
    place.staff("dr-weber,physician,")
    place.chain.now_ms += 25 * HOUR_MS
    place.chain.tick()
    place.chain.tick()
    ann, now_ms = place.people["ann"], place.chain.now_ms
    terms = role_handle("physician"), (), ("TREAT",), now_ms - 1000, now_ms + HOUR_MS
    grant, card = grant_consent(ann, *terms, kind="role", scope=Scope(labels=()))
    place.submit(ann, grant)
    place.tables.put("cards", {ann.did: encode((card.dump(),))})
    running, setup = place.running, place.organisation
    await send_once(running.directory.custodian, running.ledger, running.journal)
    with monkeypatch.context() as patch:
        patch.setattr(staff, "REGISTER_WAIT_S", 0.3)
        place.node.is_stuck = True
        assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
        place.node.is_stuck = False
    await send_once(running.directory.custodian, running.ledger, running.journal)
    custodian = running.ledger.as_account(setup.account)
    directory = staff.Staff(lambda: custodian, lambda: setup, place.tables, place.folder / "staff.csv")
    await directory.load_deferred()
    await directory.submit_deferred()
    await send_once(running.directory.custodian, running.ledger, running.journal)
    assert (place.log("ann")[-1].decision, len(running.journal), running.journal.contradicted) == (Code.OK, 0, 0)


async def test_what_the_chain_denies_afterwards_is_kept_for_the_privacy_officer(place: Place) -> None:
    """A consent was revoked while nobody could hear of it."""
    place.patient("ann", observation("pulse"))
    card = place.consent("ann")
    await place.get("Observation?patient=ann")
    place.node.is_stuck = True
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    place.revoke("ann", card)
    place.node.is_stuck = False
    await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    assert (len(place.running.journal), place.running.journal.contradicted) == (0, 1)


async def test_a_record_that_names_its_patient_by_the_gateways_address_is_hers(place: Place) -> None:
    """Her consents decide, it inherits labels along such references, and clients get the address back unchanged."""
    ann = {"reference": f"{place.url}/Patient/ann/_history/1"}
    place.patient(
        "ann",
        {"resourceType": "Condition", "id": "plain"},
        {"resourceType": "Condition", "id": "secret", **HIV},
        observation("pulse", subject=ann, focus=[{"reference": f"{place.url}/Condition/plain"}]),
        observation("virus", subject=ann, focus=[{"reference": f"{place.url}/Condition/secret"}]),
    )
    place.behind.is_lying = True  # Unlike a real server, this one does not know the public address as its own.
    assert (await place.get("Observation/pulse")).status_code != 200
    place.consent("ann")
    answer = await place.get("Observation?patient=ann")
    assert ids(answer) == ["pulse"]
    assert answer.json()["entry"][0]["resource"]["subject"] == ann
    named = {"name": "patient", "valueReference": ann}
    body = json.dumps({"resourceType": "Parameters", "parameter": [named]})
    assert (await place.http.post(f"{place.url}/Patient/$export", headers=place.token(), content=body)).is_success
