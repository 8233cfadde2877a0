"""A patient's requests to the custodian service, and the privacy officer's calls, over a chain in memory."""

import csv
import io
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio
from msgspec.structs import replace
from starlette.applications import Starlette

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.log_gaps import PartialLog, check_partial_log
from p2pledger.custodian.access_log.explanations import classes_in, line_at
from p2pledger.custodian.erasure.steps import EraseLetter
from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.custodian.patient_rights import complaints
from p2pledger.custodian.patient_rights.privacy import PrivacyRequests
from p2pledger.demo.records import bundle_of
from p2pledger.health.access import leases
from p2pledger.portal.names import read_names, sign_names
from p2pledger.portal.staff import officer_documents
from p2pledger.portal.staff.directory import NamePublisher
from p2pledger.portal.staff.officer import access_log, log_follower
from p2pledger.portal.staff.officer.calls import OfficerCalls
from p2pledger.portal.staff.officer.log_index import LogFilter, LogIndex
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.manifest import label_handle
from p2pledger.records.wire.connection import open_vault
from p2pledger.records.wire.privacy_wire import (
    Complain,
    ExplainLines,
    GetScope,
    KeepErasureLetter,
    KeepStaffNames,
    LineRef,
)
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys, Wallet
from tests.unit.gateway.place import Place
from tests.unit.portal.test_staff_server import BASE, Consoles, consoles_in
from tests.unit.records.audit.test_accounting import line


@dataclass
class Hospital:
    consoles: Consoles
    place: Place
    calls: OfficerCalls
    officer: tuple[httpx2.AsyncClient, PersonKeys]

    async def post(self, call: str, status: int = 200, by: Any = None, **body: Any) -> httpx2.Response:
        browser, device = by or self.officer
        app = httpx2.ASGITransport(Starlette(routes=self.consoles.routes.all(self.calls.all())))
        http = httpx2.AsyncClient(transport=app, base_url=BASE, headers=browser.headers, cookies=browser.cookies)
        answer = await http.post(f"/staff/{call}", json={"account": device.account.hex(), **body})
        assert answer.status_code == status, answer.text
        return answer

    async def readers(self, **search: Any) -> list[str]:
        return [row["reader"] for row in (await self.post("log", search=search)).json()["rows"]]

    async def at_vault(self, person: PersonKeys, request: Any) -> Any:
        async with open_vault(self.place.setup.custodian_address, person.signing, self.place.chain.chain) as vault:
            return await vault.ask(request, object)

    async def refusal(self, person: PersonKeys, request: Any) -> Code:
        with pytest.raises(Rejected) as refused:
            await self.at_vault(person, request)
        return refused.value.code

    async def asks(self, reader: PersonKeys, patient: PersonKeys) -> None:
        chain, until_ms = self.place.chain.chain, self.place.chain.now_ms + 60_000
        handles = [self.place.organisation.custodian.handle(patient.did, "compartment", "allergy")]
        request = request_access(
            reader, chain, pid=patient.did, compartments=handles, purpose="TREAT", not_after_ms=until_ms
        )
        await self.place.running.ledger.as_account(reader.signing).submit(request)

    async def publish_names(self) -> None:
        await NamePublisher(self.consoles.routes.sessions.employer, {}).publish()


@asynccontextmanager
async def hospital_in(folder: Path, **genesis: Any) -> AsyncIterator[Hospital]:
    async with consoles_in(folder, **genesis) as consoles:
        routes, place = consoles.routes, consoles.place
        calls = OfficerCalls(routes.sessions.employer, routes.devices, routes.documents.vault, place.home)
        yield Hospital(consoles, place, calls, await consoles.approved("audit", "auditor"))


@pytest.mark.slow
async def test_a_complaint_is_answered_once_and_only_its_patient_sees_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(complaints, "OPEN_MAX", 1)
    async with hospital_in(tmp_path) as hospital:
        anna, ben, doctor = (
            hospital.place.enrol("anna"),
            hospital.place.enrol("ben"),
            await hospital.consoles.approved("dr-weber"),
        )
        first, second, missing = (LineRef(anna.did, number) for number in (1, 2, 3))
        for _ in range(2):
            await hospital.asks(doctor[1], anna)
            await hospital.at_vault(anna, Complain(anna.did, first, "Who?"))
        await hospital.publish_names()
        for ref, code in ((first, Code.E_DUP), (second, Code.E_QUOTA), (missing, Code.E_NOT_FOUND)):
            assert await hospital.refusal(anna, Complain(anna.did, ref, "")) is code
        for pid in (anna.did, ben.did):
            assert await hospital.refusal(ben, Complain(pid, second, "")) is Code.E_ROLE
            assert await hospital.refusal(ben, ExplainLines(pid, (first,))) is Code.E_ROLE
            assert await hospital.refusal(ben, GetScope(pid, first)) is Code.E_ROLE

        assert [one["text"] for one in (await hospital.post("complaints", isAnswered=False)).json()["complaints"]] == [
            "Who?"
        ]
        answer = {"pid": anna.did.hex(), "sequence": 1, "verdict": "justified", "text": "Your surgeon."}
        await hospital.post("complaint-answer", 403, doctor, **answer)
        await hospital.post("complaint-answer", **answer)
        await hospital.post("complaint-answer", 400, **answer)
        (found,) = (await hospital.at_vault(anna, ExplainLines(anna.did, (first,)))).lines
        assert (found.name.name, found.roles, found.classes) == ("Dr-Weber", ("physician",), ("allergy",))
        assert (found.complaint.answer.text, found.complaint.answer.officer) == ("Your surgeon.", "Audit")
        await hospital.at_vault(anna, Complain(anna.did, second, ""))


@pytest.mark.slow
async def test_the_log_has_the_own_patients_and_staff_and_nobody_else(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(access_log, "EXPORT_ROWS_MAX", 3)
    async with hospital_in(tmp_path) as hospital:
        place, other = hospital.place, hospital.place.homes[1]
        lakeside = OrganisationWallet.load(other.card.organisation, other.layout.office)
        anna, ben, theirs = place.enrol("anna"), *(Wallet(bytes([n]) * 32).at(lakeside.organisation) for n in (1, 2))
        for person, kind in ((ben, "patient"), (theirs, "practitioner")):
            place.chain.run(
                place.chain.signed(person.signing, person.registration(kind, bytes(32)), cosigners=[lakeside.account])
            )
        (_, laptop), (_, tablet) = [await hospital.consoles.approved("dr-weber") for _ in range(2)]
        (place.folder / "staff.csv").write_text(
            "subject,role,until,Display name\ndr-weber,physician,,Jörg Weber\naudit,auditor,,\n"
        )
        await hospital.publish_names()
        service = PrivacyRequests(
            place.tables, hospital.consoles.routes.sessions.employer.ledger, place.organisation.custodian
        )
        (name,) = read_names(
            sign_names(lakeside.account, lakeside.organisation, place.chain.chain, [(theirs.did, "=Keller")])
        )
        await service.answer(KeepStaffNames((name,)))
        with pytest.raises(Rejected, match="not signed"):
            await service.answer(KeepStaffNames((replace(name, name="Somebody else"),)))

        await hospital.asks(laptop, anna)
        middle_ms = place.log("anna")[0].time_ms + 1
        for reader, patient in ((theirs, ben), (tablet, ben), (theirs, anna)):
            await hospital.asks(reader, patient)
        assert await hospital.readers() == ["=Keller", "Jörg Weber", "Jörg Weber"]
        assert (
            await hospital.readers(employee="WEBER, jörg")
            == await hospital.readers(employee="dr-weber")
            == ["Jörg Weber"] * 2
        )
        assert (
            await hospital.readers(patient=ben.did.hex())
            == await hospital.readers(beforeMs=middle_ms)
            == ["Jörg Weber"]
        )
        assert await hospital.readers(patient=anna.did.hex(), fromMs=middle_ms) == ["=Keller"]
        assert await hospital.readers(onlyEmergencies=True) == []
        await hospital.post("accounting", patient=anna.did.hex(), form="json")
        traces = (await hospital.post("searches", patient=anna.did.hex())).json()["rows"]
        assert {f"AuditEvent {anna.did.hex()}", f"$accounting {anna.did.hex()}"} <= {one["text"] for one in traces}
        await hospital.post("case", 400, pid=ben.did.hex(), which=1)
        lines = (await hospital.post("log", search={})).json()["rows"]
        cases = [(await hospital.post("case", pid=one["pid"], which=one["sequence"])).json() for one in lines]
        assert [one["subject"] for one in cases] == [None, "dr-weber", "dr-weber"]
        for search in ({"employee": "nobody"}, {"patient": "7"}, {"fromMs": 2, "beforeMs": 1}, {"ward": "3"}):
            await hospital.post("log", 400, search=search)

        rows = list(
            csv.DictReader(io.StringIO((await hospital.post("log-export", search={})).content.decode("utf-8-sig")))
        )
        assert [(row["reader"], row["classes"]) for row in rows] == [
            ("'=Keller", "allergy"),
            ("Jörg Weber", "allergy"),
            ("Jörg Weber", "allergy"),
        ]
        await hospital.asks(laptop, anna)
        assert "shorter periods" in (await hospital.post("log-export", 400, search={})).text


@pytest.mark.slow
async def test_a_block_that_is_executed_but_not_stored_yet_is_not_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hospital_in(tmp_path) as hospital:
        anna, status = hospital.place.enrol("anna"), LedgerClient.status

        async def ahead(ledger: LedgerClient) -> Any:
            found = await status(ledger)
            return replace(found, executed=found.executed + 1)

        with monkeypatch.context() as patched:
            patched.setattr(LedgerClient, "status", ahead)
            await hospital.calls.follower.catch_up()
        await hospital.asks(anna, anna)
        page = (await hospital.post("log", search={})).json()
        assert (page["total"], page["fromMs"]) == (1, 0)


@pytest.mark.slow
async def test_a_search_fails_clearly_while_no_node_answers(tmp_path, monkeypatch):
    async def silent(ledger):
        await trio.lowlevel.checkpoint()  # The time for catching up runs out first.
        raise Unavailable("10.0.0.1:7421 has not answered in time")

    async with hospital_in(tmp_path) as hospital:
        anna = hospital.place.enrol("anna")
        await hospital.asks(anna, anna)
        with monkeypatch.context() as patched:
            patched.setattr(access_log, "_CATCH_UP_S", 0)
            patched.setattr(LedgerClient, "status", silent)
            for call in ("log", "log-export"):
                said = (await hospital.post(call, 503, search={})).text
                assert "Search by patient" in said and "10.0.0.1" not in said
        assert await hospital.readers() == ["The patient"]


@pytest.mark.slow
async def test_pruned_blocks_are_admitted_and_a_search_by_patient_is_still_whole(tmp_path: Path) -> None:
    async with hospital_in(tmp_path) as hospital:
        anna, receipts = hospital.place.enrol("anna"), hospital.place.chain.receipts
        await hospital.asks(anna, anna)
        receipts.update({key: one.pruned() for key, one in receipts.items()})
        page = (await hospital.post("log", search={})).json()
        assert page["total"] == 0 and page["fromMs"] > hospital.place.log("anna")[0].time_ms
        assert await hospital.readers(patient=anna.did.hex()) == ["The patient"]


@pytest.mark.slow
async def test_an_officer_deletes_exactly_the_records_that_are_not_kept(tmp_path: Path) -> None:
    async with hospital_in(tmp_path) as hospital:
        place, routes = hospital.place, hospital.consoles.routes
        luigi, custodian, ledger = place.enrol("luigi"), place.organisation.custodian, routes.sessions.employer.ledger()
        batch = prepare_bundle(bundle_of("Luigi"), IngestContext(custodian), luigi.patient)
        routes.documents.vault.put_batch(batch.operation.batch_id, batch.sealed_manifest, batch.objects)
        await ledger.submit(batch.operation)
        letter, other = (EraseLetter.of(luigi.did, [batch.manifest.ref(n) for n in some]) for some in ((4, 5, 6), (7,)))
        place.submit(luigi, letter.request("patient"), other.request("patient"))
        about = {"erasure": letter.erase_id.hex()}
        assert "letter is missing" in (await hospital.post("deletion-accept", 400, **about)).text
        wrong, right = (
            KeepErasureLetter(luigi.did, letter.erase_id, one.sealed(custodian.box.public)) for one in (other, letter)
        )
        assert await hospital.refusal(luigi, wrong) is Code.E_COMMIT_MISMATCH
        await hospital.at_vault(luigi, right)
        await hospital.post("deletion-resume", 400, **about)  # It is undecided, so its letter must stay.
        found = (await hospital.post("deletion", **about)).json()
        assert (found["patientName"], len(found["records"])) == ("Luigi Wiegand", 3)

        for kept in ([], [-1], [3], [0, 1, 2]):
            await hospital.post("deletion-accept", 400, **about, kept=kept, basis="legal-hold")
        await hospital.post("deletion-accept", **about, kept=[1], basis="legal-hold")
        await hospital.post("deletion-refuse", 400, **about, basis="legal-hold")
        await hospital.post("deletion-refuse", erasure=other.erase_id.hex(), basis="retention-law")
        decisions = {
            one.decided.terms.verdict: [part.indices for part in one.decided.terms.parts]
            for one in await ledger.erasures(luigi.did)
        }
        assert decisions == {"partial": [(4, 6)], "refuse": []}
        found = (await hospital.post("deletion", **about)).json()
        assert (found["records"], found["decidedBy"]) == (None, "Audit")


@pytest.mark.slow
@pytest.mark.parametrize("tells_reasons", [False, True])
def test_the_class_of_every_sample_record_is_found_from_its_handles(tells_reasons: bool) -> None:
    custodian = OrganisationWallet.of_seeds(bytes(16), bytes(32), bytes(32)).custodian
    patient = Wallet(bytes(32)).at(custodian.organisation)
    bundle = json.loads(bundle_of("Luigi"))
    for entry, code in zip(bundle["entry"][-9::3], ("HIV", "PSYTHPN", "ETHUD"), strict=True):
        entry["resource"]["meta"] = {
            "security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": code}]
        }
    manifest = prepare_bundle(
        json.dumps(bundle).encode(), IngestContext(custodian, tells_reasons=tells_reasons), patient.patient
    ).manifest
    entries = manifest.entries
    labels = tuple(
        {label_handle(custodian, patient.did, label) for one in entries for label in one.labels if label != "N"}
    )
    assert labels, "some of the records are sensitive"
    for one in entries:
        asked = replace(line("asked"), pid=patient.did, compartments=(one.compartment,), labels=labels)
        assert classes_in(asked, custodian) == (one.resource_class,)


def test_a_lease_is_one_row_even_if_its_close_was_indexed_first(tmp_path: Path) -> None:
    opening = replace(line("lease"), sequence=1, access_id=leases.LEASE + bytes(12), scope_commit=leases.NO_SCOPE)
    close = replace(opening, sequence=2, access_id=leases.close_id(opening.access_id), compartments=(), n_records=40)
    index = LogIndex(tmp_path / "index")
    for lines in ([close], [opening, close], [opening]):
        index.add(lines)
    assert list(index.lines(LogFilter())) == [replace(opening, n_records=40)]


@pytest.mark.slow
async def test_only_officers_see_who_searched_for_whom(tmp_path: Path) -> None:
    async with hospital_in(tmp_path) as hospital:
        anna, doctor = hospital.place.enrol("anna").did.hex(), await hospital.consoles.approved("dr-weber")
        clerk = await hospital.consoles.approved("clerk")
        for _ in range(2):
            await hospital.post("desk/find", by=clerk, patient=anna)
        await hospital.post("find-patient", by=doctor, text="Famous Person", purpose="TREAT", reason=None)

        async def texts(**wanted: object) -> list[str]:
            return [row["text"] for row in (await hospital.post("searches", **wanted)).json()["rows"]]

        assert await texts() == ["Famous Person", anna]
        assert await texts(subject="Dr-Weber") == ["Famous Person"]
        assert await texts(patient=anna) == await texts(patient=anna, subject="clerk") == [anna]
        assert await texts(start=1) == [anna]
        assert await texts(patient=anna, subject="dr-weber") == await texts(start=2) == []
        await hospital.post("searches", 403, doctor)


@pytest.mark.slow
async def test_a_lost_line_is_marked_and_stops_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def without_second(ledger: LedgerClient, pid: bytes) -> PartialLog:
        reply = hospital.place.chain.log_reply(pid)
        return check_partial_log(replace(reply, lines=(reply.lines[0], b"", reply.lines[2])), ledger.epochs.charters)

    async def unless_second(ledger: LedgerClient, ref: LineRef) -> Any:
        if ref.sequence == 2:
            raise Unavailable("this node lacks a line")
        return await line_at(ledger, ref)

    monkeypatch.setattr(log_follower, "line_at", unless_second)
    for module in (log_follower, officer_documents):
        monkeypatch.setattr(module, "available_log", without_second)
    async with hospital_in(tmp_path) as hospital:
        anna, (_, doctor) = hospital.place.enrol("anna"), await hospital.consoles.approved("dr-weber")
        for _ in range(3):
            await hospital.asks(doctor, anna)
        log, hers = hospital.calls._log, access_log.LogSearch(anna.did.hex())
        await log.follower.catch_up()
        everybody = await log.search(access_log.LogSearch(), 0)
        assert [row.sequence for row in everybody.rows] == [3, 1] and everybody.from_ms != 0
        (gap,) = (await log.search(hers, 0)).gaps
        assert gap.startswith("One entry from between") and gap in (await log.export(hers)).decode()
        for form in ("csv", "html"):
            text = (await hospital.consoles.routes.documents.accounting(anna.did.hex(), form)).decode()
            assert gap in text and "complete up to" not in text and "There were none" not in text
