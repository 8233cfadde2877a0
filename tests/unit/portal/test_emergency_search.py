"""An emergency search finds a stranger unless she forbids it, is logged, and cannot be used to browse for people."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import msgspec
import pytest
import trio
from starlette.applications import Starlette

from p2pledger.custodian.patients.details import TABLE, Demographics, DetailRows
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.health.enrolment.merges import PatientSeparate
from p2pledger.network.authentication import hello_statement
from p2pledger.portal.staff import record_requests, search_log
from p2pledger.portal.staff.patient_names import PatientNames, identifies, search_words
from p2pledger.portal.staff.routes import ChartNetwork, staff_routes
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import StoreError
from p2pledger.records.objects.objects import missing
from p2pledger.wallet.consents import grant_consent
from p2pledger.wallet.keyring import PersonKeys
from tests.unit.portal.test_meeting_patients import call
from tests.unit.portal.test_staff_server import BASE, Consoles, consoles_in

NATIONAL, BORN = "urn:national", "1980-03-14"


@dataclass
class Doctor:
    consoles: Consoles
    browser: httpx2.AsyncClient
    device: PersonKeys

    async def find(self, text: str) -> httpx2.Response:
        return await call(self.browser, self.device, "find-patient", text=text, purpose="BTG", reason="a fall")

    async def find_stranger(self, number: str, born: str = BORN) -> list[Any]:
        """Ask the vault service as the page does, and return the server's answer or refusal."""
        cookies = "; ".join(map("=".join, self.browser.cookies.items()))
        headers = [(b"origin", BASE.encode()), (b"cookie", cookies.encode())]
        scope = {"type": "websocket", "path": "/staff/find-stranger", "headers": headers, "query_string": b""}
        (to_server, from_browser), answers = trio.open_memory_channel[Any](4), []
        form = self.device.account, self.device.organisation, "a fall", number, born
        to_server.send_nowait({"type": "websocket.connect"})
        to_server.send_nowait({"type": "websocket.receive", "bytes": encode(form)})

        async def receive(message: Any) -> None:
            match answer := msgspec.msgpack.decode(message.get("bytes", encode(None))):
                case ["hello", *fields]:
                    signature = self.device.signing.sign(hello_statement(self.consoles.place.chain.chain, *fields))
                    to_server.send_nowait({"type": "websocket.receive", "bytes": encode(signature)})
                case ["located" | "failed", *_]:
                    answers.append(answer)
                    to_server.send_nowait({"type": "websocket.disconnect"})

        await Starlette(routes=self.consoles.routes.all())(scope, from_browser.receive, receive)
        return answers[0]

    async def logged(self) -> list[tuple[str, int]]:
        page: Any = await search_log.SearchLog(self.consoles.routes.sessions.employer).page("dr-weber", "", 0)
        return [(one["text"], len(one["patients"])) for one in reversed(page["rows"]) if one["isEmergency"]]


@asynccontextmanager
async def doctor_in(folder: Path, monkeypatch: pytest.MonkeyPatch, **genesis: Any) -> AsyncIterator[Doctor]:
    """Yield a doctor whose requests go to two staff servers in turn. Ann Ott has the national number 756."""
    sharing = partial(CustodianDispatcher, shared_systems=[NATIONAL])
    monkeypatch.setattr("tests.unit.gateway.place.CustodianDispatcher", sharing)
    async with consoles_in(folder, **genesis) as consoles:
        place, sessions, vault = consoles.place, consoles.routes.sessions, consoles.routes.documents.vault
        monkeypatch.setattr(
            record_requests, "console_key", lambda _: place.setup.staff_keys().of("", "gateway").signing
        )
        (place.folder / "staff.csv").write_text("subject,role,until,emergency\ndr-weber,physician,,ward\n")
        ann = place.enrol("ann")
        PeopleTable(place.tables).enter({(NATIONAL, "756"): Person(ann.organisation, ann.did)})
        with place.tables.transaction() as rows:
            rows.put(TABLE, {ann.did: encode(Demographics("Ott, Ann", BORN))})
            DetailRows(rows).index_names([ann.did])
        vaults, network = {ann.organisation: place.setup.custodian_address}, ChartNetwork(shared_systems=[NATIONAL])
        consoles.servers = [
            staff_routes(sessions.employer, sessions.flow, {"root"}, vaults, vault, dict, network=network)
            for _ in range(2)
        ]
        yield Doctor(consoles, *await consoles.approved("dr-weber"))


@pytest.mark.slow
async def test_her_ban_looks_like_an_unknown_number_and_every_search_is_logged(tmp_path: Path, monkeypatch) -> None:
    async with doctor_in(tmp_path, monkeypatch) as doctor:
        place, nobody = doctor.consoles.place, ["located", None, True]
        ann = place.people["ann"]
        assert await doctor.find_stranger("757") == await doctor.find_stranger("756", "1980-03-15") == nobody
        assert await doctor.find_stranger("756") == ["located", ann.did, True]
        assert [one["key"] for one in (await doctor.find(f"Ott {BORN}")).json()["matches"]] == [ann.did.hex()]
        assert dict(await doctor.logged()) == {
            f"757 {BORN}": 0,
            "756 1980-03-15": 0,
            f"756 {BORN}": 1,
            f"Ott {BORN}": 1,
        }

        place.submit(ann, grant_consent(ann, b"z" * 16, (), ["TREAT"], 0, 2**50, btg="never")[0])
        with trio.fail_after(30):  # The vault service follows the chain in the background.
            while await doctor.find_stranger("756") != nobody:
                place.chain.tick()
        assert (await doctor.find(f"Ott {BORN}")).json()["matches"] == []
        assert (await doctor.find("756")).json()["exact"]["patient"] is None

        monkeypatch.setattr(record_requests, "console_key", lambda _: ann.signing)  # The hospital now refuses us.
        assert (await doctor.find_stranger("758"))[0] == "failed"
        assert (await doctor.logged())[-1] == (f"758 {BORN}", 0)


@pytest.mark.slow
async def test_a_chart_whose_patient_record_is_lost_opens_by_its_number(tmp_path: Path, monkeypatch) -> None:
    async def describe(*_: Any) -> None:
        raise missing(bytes(32))

    async with doctor_in(tmp_path, monkeypatch) as doctor:
        monkeypatch.setattr(PatientNames, "describe", describe)
        found = (await doctor.find("756")).json()["exact"]
        assert (found["pid"], found["patient"]) == (doctor.consoles.place.people["ann"].did.hex(), None)
        assert (await doctor.find(f"Ott {BORN}")).json().items() >= {"matches": [], "isComplete": False}.items()


@pytest.mark.slow
async def test_the_console_sends_no_number_of_a_separated_duplicate(tmp_path: Path, monkeypatch) -> None:
    async with doctor_in(tmp_path, monkeypatch, rules=3) as doctor:
        place, identities = doctor.consoles.place, doctor.consoles.servers[0].locator.identities
        ann, twin = place.people["ann"], place.enrol("twin")
        registry = PatientRegistry(
            place.tables, doctor.consoles.routes.sessions.employer.ledger, place.organisation.custodian
        )
        await registry.decide(ann.did, twin.did, is_merged=True)
        await registry.sender.send_all()
        assert (await identities.of(twin.did)).identifiers == ((NATIONAL, "756"),)
        place.submit(twin, PatientSeparate(twin.did, ann.did))
        assert [(await identities.of(one.did)).identifiers for one in (ann, twin)] == [((NATIONAL, "756"),), ()]


@pytest.mark.slow
async def test_past_the_limit_a_number_still_opens_a_chart_but_nobody_is_named(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(search_log, "EMERGENCY_SEARCHES_PER_HOUR", 2)
    monkeypatch.setattr(search_log, "_COUNTING_S", 300)
    async with doctor_in(tmp_path, monkeypatch) as doctor:
        pid = doctor.consoles.place.people["ann"].did.hex()
        statuses = [(await doctor.find(name)).status_code for name in ("Roth", "Kern", "Roth", f"Ott {BORN}")]
        assert statuses == [200, 200, 200, 400]
        assert (await doctor.logged())[-1] == (f"Ott {BORN}", 0)
        assert "2 emergency searches within an hour" in str(await doctor.find_stranger("756"))
        for text in ("756", pid):
            assert (await doctor.find(text)).json()["exact"].items() >= {("pid", pid), ("patient", None)}

        def broken(*_: object) -> bool:
            raise StoreError("the database is down")

        with monkeypatch.context() as outage:
            outage.setattr(search_log.SearchLog, "_count", broken)
            assert (await doctor.find(f"Ott {BORN}")).json()["matches"]
        monkeypatch.setattr("p2pledger.custodian.access_log.staff_searches._HOUR_MS", -(2**40))
        assert (await doctor.find("756")).json()["exact"]["patient"]["birthDate"] == BORN


def test_a_fragment_or_a_date_alone_lists_nobody() -> None:
    typed = ("Ot", "1980", BORN, "Ot 1980", "Ott 1981", "Ott", "Ott A 1980", f"O {BORN}")
    assert [one for one in typed if identifies(search_words(one), search_words(f"Ann Ott {BORN}"))] == [*typed[5:]]


@pytest.mark.slow
async def test_a_name_is_found_as_staff_would_type_it(tmp_path: Path, monkeypatch) -> None:
    spellings = {
        "Y\u0131lmaz, Ayşe": ["Ayse Yilmaz", "YILMAZ"],
        "IŞIK, İPEK": ["İpek Iş\u0131k"],
        "Sørensen, Łucja": ["Lucja Sorensen"],
        "山田, 花子": ["山田花子", "山田\u3000花子"],
        "أحمد, مُحَمَّد": ["محمد احمد"],
        "כֹּהֵן, שרה": ["שרה כהן"],
    }
    async with doctor_in(tmp_path, monkeypatch) as doctor:
        place = doctor.consoles.place
        pid = place.people["ann"].did
        for name, typed in spellings.items():
            with place.tables.transaction() as rows:
                DetailRows(rows).update(pid, Demographics(name, BORN))
            for text in typed:
                found = (await doctor.find(f"{text} {BORN}")).json()["matches"]
                assert [one["key"] for one in found] == [pid.hex()], text
            assert (await doctor.find(f"{name[0]} {BORN}")).json()["matches"] == []
