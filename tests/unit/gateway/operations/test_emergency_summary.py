"""A patient's emergency summary opens with the chain and without it, and stands in the log either way (F-17)."""

from base64 import b64decode
from collections.abc import AsyncIterator

import httpx2
import pytest
import trio
from msgspec.structs import replace

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.primitives.errors import Code
from p2pledger.records.emergency import seal_summary
from p2pledger.wallet.consents import grant_consent
from tests.unit.gateway.people.test_staff_readers import (
    break_glass,
    emergency_group,
    fail,
    lose_quorum,
    restart,
    suspend,
    unlist,
)
from tests.unit.gateway.place import HOUR_MS, Place

pytestmark = pytest.mark.slow

SUMMARY = b'{"resourceType":"Bundle","type":"document"}'


@pytest.fixture
async def ward(place: Place) -> AsyncIterator[Place]:
    """One of its doctors may break the glass; Ann has left a summary with the hospital, Ben has not."""
    rows = ["subject,role,until,emergency", "gateway,clerk,,", "dr-weber,physician,,er", "dr-klein,physician,,"]
    (place.folder / "staff.csv").write_text("\n".join(rows) + "\n")
    ann, setup, chain = place.patient("ann"), place.organisation, place.chain
    place.patient("ben")
    capsule = seal_summary(ann, setup.organisation, chain.chain, setup.custodian.box.public, SUMMARY, chain.now_ms)
    await shelf(place).keep(place.running.ledger.as_account(setup.account), capsule)
    yield place


def shelf(place: Place) -> EmergencyStore:
    setup = place.organisation
    tables, keys = Tables(place.home.layout.office_tables, setup.custodian), (setup.organisation, setup.custodian.box)
    return EmergencyStore(place.folder / "emergency", place.chain.chain, *keys, tables=tables)


async def summary(place: Place, patient: str = "ann", who: str = "dr-weber") -> httpx2.Response:
    headers = {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}
    token = place.token(who, amr=["otp"], auth_time=place.chain.now_ms // 1000)
    return await place.http.get(f"{place.url}/Patient/{patient}/$summary", headers=token | headers)


async def test_with_a_quorum_the_chain_decides(ward: Place) -> None:
    """It is broken glass like any other, for those who may break it."""
    answer = await summary(ward)
    assert (answer.status_code, answer.content, "warning" in answer.headers) == (200, SUMMARY, False)
    assert [(line.purpose, line.decision) for line in ward.log("ann")] == [("BTG", 0)]
    refused = [await summary(ward, who="dr-klein"), await ward.get("Patient/ann/$summary")]
    assert [one.status_code for one in refused] == [403, 403]
    assert [line.decision for line in ward.log("ann")] == [0, Code.E_NO_CONSENT]


async def test_without_a_quorum_the_custodian_opens_it_and_logs_it_later(ward: Place) -> None:
    """The reader has signed for it before."""
    await summary(ward)
    ward.node.is_stuck = True
    answer = await summary(ward)
    assert (answer.status_code, answer.content, "later" in answer.headers["warning"]) == (200, SUMMARY, True)
    assert (len(shelf(ward).unanchored()), len(ward.log("ann"))) == (1, 1)
    ward.node.is_stuck = False
    assert await shelf(ward).anchor(ward.running.ledger.as_account(ward.organisation.account)) == 1
    assert [(line.purpose, line.decision) for line in ward.log("ann")] == [("BTG", Code.OK)] * 2


async def test_two_at_the_same_time_get_an_entry_each(ward: Place) -> None:
    """None of them is lost."""
    await summary(ward)
    ward.node.is_stuck = True
    answers = list[int]()

    async def one() -> None:
        answers.append((await summary(ward)).status_code)

    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(one)
    assert (answers, [one.number for one in shelf(ward).unanchored()]) == ([200, 200], [1, 2])


async def test_without_a_deposited_summary_the_records_are_summarised(ward: Place) -> None:
    found = await summary(ward, "ben")
    assert (found.json()["type"], (await summary(ward, "nobody")).status_code) == ("document", 404)
    assert {(line.purpose, line.decision) for line in ward.log("ben")} == {("BTG", Code.OK)}


async def test_a_summary_in_plain_text_comes_out_of_a_batch_as_a_binary(ward: Place) -> None:
    cem, setup, chain = ward.patient("cem"), ward.organisation, ward.chain
    capsule = seal_summary(
        cem, setup.organisation, chain.chain, setup.custodian.box.public, b"penicillin", chain.now_ms
    )
    await shelf(ward).keep(ward.running.ledger.as_account(setup.account), capsule)
    token = ward.token("dr-weber", amr=["otp"], auth_time=chain.now_ms // 1000)
    headers = {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious", "Content-Type": "application/fhir+json"}
    entries = [{"request": {"method": "GET", "url": "Patient/cem/$summary"}}]
    batch = {"resourceType": "Bundle", "type": "batch", "entry": entries}
    (entry,) = (await ward.http.post(ward.url, json=batch, headers=token | headers)).json()["entry"]
    assert (entry["response"]["status"], b64decode(entry["resource"]["data"])) == ("200", b"penicillin")


@pytest.mark.parametrize(("failing", "status"), [(None, 403), ("chart_names", 503), ("cosign_emergency", 503)])
async def test_no_outage_opens_the_summary_of_a_patient_who_forbids_it(ward, monkeypatch, failing, status):
    ann, now_ms = ward.people["ann"], ward.chain.now_ms
    ward.submit(ann, grant_consent(ann, b"z" * 16, (), ["TREAT"], now_ms, now_ms + HOUR_MS, btg="never")[0])
    assert (await summary(ward, "ben")).status_code == 200
    ward.node.is_stuck = True
    if failing:
        monkeypatch.setattr(CustodianClient, failing, fail)
    assert ((await summary(ward)).status_code, len(shelf(ward).unanchored())) == (status, 0)
    assert (len(ward.running.journal), ward.running.journal.shown) == (int(status == 403), 0)


async def test_a_suspended_reader_opens_no_summary(ward):
    assert (await summary(ward)).status_code == 200
    await suspend(ward, "dr-weber")
    assert (await summary(ward)).status_code == 403
    ward.node.is_stuck = True
    assert ((await summary(ward)).status_code, len(shelf(ward).unanchored())) == (403, 0)


@pytest.mark.parametrize("is_back", [False, True], ids=["new", "listed again"])
async def test_a_reader_whose_registration_waits_for_a_quorum_is_told_to_ask_a_colleague(ward, monkeypatch, is_back):
    if is_back:
        assert (await summary(ward)).status_code == 200
        rows = (ward.folder / "staff.csv").read_text()
        await unlist(ward)
        (ward.folder / "staff.csv").write_text(rows)
    lose_quorum(ward, monkeypatch)
    assert [(await summary(ward, who=who)).status_code for who in ("dr-weber", "dr-klein")] == [503, 403]
    token = ward.token(amr=["otp"], auth_time=ward.chain.now_ms // 1000)
    read = await ward.get("Patient/ann", **token, **{"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"})
    assert (read.status_code, "Ask a colleague" in read.text) == (503, True)


async def test_the_copy_tells_whether_a_reader_is_one_whom_the_patient_has_named(ward, monkeypatch):
    """Only Ann has left a summary. A missing record gets the same answer as a hidden one."""
    paths = ("Patient/ann/$summary", "Patient/ben/$summary", "Observation?patient=ben", "Patient/ben", "Patient/nobody")
    now_ms = ward.chain.now_ms

    async def statuses():
        restart(ward)
        return [(await break_glass(ward, path)).status_code for path in paths]

    async def grant(group, btg):
        for patient in (ward.people["ann"], ward.people["ben"]):
            terms, card = grant_consent(patient, group, (), ["TREAT"], now_ms, now_ms + HOUR_MS, kind="group")
            ward.submit(patient, replace(terms, btg=btg, btg_commits=terms.actor_commits * (btg == "named")))
            await ward.running.directory.custodian.keep_card(card)

    monkeypatch.setattr(CustodianClient, "reader", fail)
    await grant(emergency_group(ward, "er"), "named")
    assert await statuses() == [200, 200, 200, 200, 404]
    await grant(b"z" * 16, "never")
    assert await statuses() == [403, 403, 403, 404, 404]
    await send_once(ward.running.directory.custodian, ward.running.ledger, ward.running.journal)
    assert {ward.log(name)[-1].decision for name in ("ann", "ben")} == {Code.E_BTG_FORBIDDEN}
