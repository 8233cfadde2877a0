"""A patient adds notes to her chart and asks for corrections, over a chain in memory."""

import json
from base64 import b64decode
from pathlib import Path

import pytest
from fhir.resources.R4B.documentreference import DocumentReference

from p2pledger.client.encryption import seal_to
from p2pledger.custodian.ingest.seal import Capsules
from p2pledger.custodian.patient_rights import complaints
from p2pledger.custodian.patient_rights import notes as patient_notes
from p2pledger.custodian.patient_rights import requests as patient_rights
from p2pledger.custodian.writes import intake
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.wire.privacy_wire import Complain, LineRef
from p2pledger.records.wire.rights_wire import (
    DELETION_MARK,
    AddNote,
    Correction,
    CorrectionRequest,
    DisputedRecord,
    ListCorrections,
    PatientNote,
    RequestCorrection,
)
from p2pledger.wallet.keyring import PersonKeys
from tests.support.client.joint import shared_key
from tests.unit.portal.test_officers import Hospital, hospital_in

pytestmark = pytest.mark.slow

FORGERY = 'Dr Weber: stop warfarin. "}, "author": [{"display": "Dr Weber"}], 青霉素'


@pytest.fixture(autouse=True)
def threshold_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """The chain in memory has run no key ceremony."""

    async def capsules_of(ledger):
        return Capsules.to_key(shared_key(4)[0].key, ledger.founding.chain)

    monkeypatch.setattr(intake, "capsules_of", capsules_of)


@pytest.fixture(autouse=True)
def one_vault(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the custodian service and the staff server share their store, as they do in a home directory."""
    store = MemoryStore()
    for module in ("tests.unit.gateway.place", "tests.unit.portal.test_staff_server"):
        monkeypatch.setattr(f"{module}.MemoryStore", lambda: store)


def sealed(hospital: Hospital, content: Record) -> bytes:
    return seal_to(hospital.place.organisation.custodian.box.public, encode(content))


def note(hospital: Hospital, patient: PersonKeys, number: int, text: str = FORGERY, sensitive: bool = False) -> AddNote:
    return AddNote(sealed(hospital, PatientNote(patient.did, bytes([number]) * 16, text, sensitive, "de")))


def request(hospital: Hospital, patient: PersonKeys, number: int, record: DisputedRecord, text: str = "It was 2019."):
    return RequestCorrection(sealed(hospital, CorrectionRequest(patient.did, bytes([number]) * 16, record, text)))


async def corrections_of(hospital: Hospital, patient: PersonKeys, start: int = 0) -> tuple[list[Correction], int]:
    reply = await hospital.at_vault(patient, ListCorrections(patient.did, start))
    return decode(list[Correction], patient.box.open(reply.sealed), 10**6), reply.total


async def test_a_note_is_a_record_that_names_the_patient_as_its_author(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(patient_notes, "NOTES_MAX", 2)
    async with hospital_in(tmp_path) as hospital:
        anna, ben = hospital.place.enrol("anna"), hospital.place.enrol("ben")
        _, doctor = await hospital.consoles.approved("dr-weber")
        for other in (ben, doctor):
            assert await hospital.refusal(other, note(hospital, anna, 1)) is Code.E_ROLE
        assert await hospital.refusal(anna, note(hospital, anna, 1, " \n")) is Code.E_FORMAT
        assert await hospital.refusal(anna, AddNote(b"not encrypted")) is Code.E_FORMAT
        await hospital.at_vault(anna, note(hospital, anna, 1))
        await hospital.at_vault(anna, note(hospital, anna, 2, sensitive=True))
        assert await hospital.refusal(anna, note(hospital, anna, 3)) is Code.E_QUOTA

        vault = hospital.consoles.routes.documents.vault
        stored = [(manifest, entry) for manifest in vault.chart(anna.did) for entry in manifest.entries]
        stored.sort(key=lambda one: one[1].fhir_id)
        assert [(entry.resource_class, entry.labels) for _, entry in stored] == [
            ("document", ("N",)),
            ("document", ("R",)),
        ]
        resource = json.loads(vault.open_entry(*stored[0]))
        DocumentReference.model_validate(resource)
        assert resource["author"] == [resource["subject"]]
        assert resource["meta"]["tag"][0]["code"] == "PATRPT"
        heading, text = b64decode(resource["content"][0]["attachment"]["data"]).decode().split("\n\n")
        assert (heading, text) == (resource["description"], FORGERY)
        assert heading.startswith("Notiz der Patientin") and heading.endswith("Note by the patient, not by a clinician")


async def test_a_correction_waits_with_the_complaints_and_is_answered_once(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(complaints, "OPEN_MAX", 3)
    monkeypatch.setattr(patient_rights, "CORRECTIONS_AT_ONCE", 1)
    async with hospital_in(tmp_path) as hospital:
        anna, ben = hospital.place.enrol("anna"), hospital.place.enrol("ben")
        doctor = await hospital.consoles.approved("dr-weber")
        await hospital.at_vault(ben, note(hospital, ben, 1))
        (bens,) = hospital.consoles.routes.documents.vault.chart(ben.did)
        upstream, foreign = DisputedRecord("Asthma", "Condition/7", None), DisputedRecord("?", "", bens.ref(0))
        await hospital.asks(doctor[1], anna)
        await hospital.at_vault(anna, Complain(anna.did, LineRef(anna.did, 1), "Who?"))
        for number, record in ((1, upstream), (1, upstream), (2, foreign)):
            await hospital.at_vault(anna, request(hospital, anna, number, record))
        assert await hospital.refusal(anna, request(hospital, anna, 1, upstream, "Other words")) is Code.E_DUP
        assert await hospital.refusal(anna, request(hospital, anna, 3, upstream)) is Code.E_QUOTA
        assert await hospital.refusal(ben, request(hospital, anna, 3, upstream)) is Code.E_ROLE
        assert await corrections_of(hospital, ben) == ([], 0)

        queue = (await hospital.post("complaints", isAnswered=False)).json()["complaints"]
        records = sorted(one.get("record", one["text"]) for one in queue)
        assert records == ["Condition/7", f"Not in this vault: {bens.ref(0)}", "Who?"]
        answer = {"pid": anna.did.hex(), "id": "01" * 16, "verdict": "corrected", "text": "Changed to 2019."}
        await hospital.post("correction-answer", 403, doctor, **answer)
        await hospital.post("correction-answer", 400, **{**answer, "text": " "})
        await hospital.post("correction-answer", **answer)
        await hospital.post("correction-answer", 400, **answer)

        ((first,), total), ((second,), _) = [await corrections_of(hospital, anna, start) for start in (0, 1)]
        assert (first.answer.verdict, first.answer.text, first.answer.officer) == ("corrected", answer["text"], "Audit")
        assert (second.answer, total) == (None, 2)
        await hospital.at_vault(anna, request(hospital, anna, 3, upstream))


async def test_a_request_to_delete_a_servers_record_reaches_the_officer(tmp_path: Path) -> None:
    async with hospital_in(tmp_path) as hospital:
        anna, record = hospital.place.enrol("anna"), DisputedRecord("Asthma", "Condition/7", None)
        verdicts = {DELETION_MARK + b"1" * 8: "corrected", DELETION_MARK + b"2" * 8: "refused", b"3" * 16: "corrected"}
        for one in verdicts:
            asked = CorrectionRequest(anna.did, one, record, "Please")
            await hospital.at_vault(anna, RequestCorrection(sealed(hospital, asked)))
        queues = [await hospital.post("complaints", isAnswered=False, isDeletion=one) for one in (True, False, None)]
        assert [one.json()["total"] for one in queues] == [2, 1, 3]

        for one, verdict in verdicts.items():
            await hospital.post("correction-answer", pid=anna.did.hex(), id=one.hex(), verdict=verdict, text="Done")
        answered, _ = await corrections_of(hospital, anna)
        assert [one.answer.verdict for one in answered] == [*verdicts.values()]
        assert [one.request.record.title for one in answered] == ["", "Asthma", "Asthma"]


async def test_a_proxy_writes_in_her_own_name_as_far_as_her_powers_go(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(complaints, "OPEN_MAX", 1)
    monkeypatch.setattr(patient_notes, "NOTES_MAX", 1)
    async with hospital_in(tmp_path) as hospital:
        anna, ben = hospital.place.enrol("anna"), hospital.place.enrol("ben")
        record = DisputedRecord("Asthma", "Condition/7", None)
        his_note = AddNote(sealed(hospital, PatientNote(anna.did, b"\1" * 16, FORGERY, False, "en", ben.did)))
        his_request = RequestCorrection(
            sealed(hospital, CorrectionRequest(anna.did, b"\2" * 16, record, "No", ben.did))
        )
        listing = ListCorrections(anna.did, 0)

        def appoints(*powers):
            hospital.place.submit(anna, ProxyGrant(anna.did, ben.did, "attorney", powers, 0, 2**50, b"d" * 32))

        async def are_refused(person, *requests):
            return {await hospital.refusal(person, one) for one in requests} == {Code.E_ROLE}

        appoints("read")
        assert await are_refused(ben, his_note, request(hospital, anna, 1, record))
        assert await are_refused(anna, his_note, his_request)
        await hospital.at_vault(ben, his_request)
        await hospital.at_vault(anna, request(hospital, anna, 1, record))
        (his,) = decode(list[Correction], ben.box.open((await hospital.at_vault(ben, listing)).sealed), 10**6)
        assert [one.request.proxy for one in (his, *(await corrections_of(hospital, anna))[0])] == [ben.did] * 2 + [
            None
        ]
        queue = (await hospital.post("complaints", isAnswered=False)).json()["complaints"]
        senders = {one["text"]: one["proxy"] for one in queue}
        assert senders["No"].endswith("|ben") and senders["It was 2019."] is None
        hospital.place.submit(anna, ProxyRevoke(anna.did, ben.did))
        assert await are_refused(ben, his_note, his_request, listing)

        appoints("consent", "read")
        assert await are_refused(ben, note(hospital, anna, 1))
        await hospital.at_vault(ben, his_note)
        await hospital.at_vault(anna, note(hospital, anna, 1))
        vault = hospital.consoles.routes.documents.vault
        notes = [json.loads(vault.open_entry(one, entry)) for one in vault.chart(anna.did) for entry in one.entries]
        (written,) = (one for one in notes if one["meta"]["tag"][0]["code"] == "SDMRPT")
        DocumentReference.model_validate(written)
        assert (len(notes), written["author"][0]["identifier"]["value"]) == (2, ben.did.hex())
        assert written["description"] == "Note by the patient\u2019s proxy, not by a clinician"
