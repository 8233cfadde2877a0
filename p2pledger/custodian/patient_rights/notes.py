"""Store the note of a patient or her proxy in her chart, in a form that no reader can take for a clinician's.

The writer supplies only the text. The type, author, date and id are ours, so a note can neither imitate nor replace
another record. It is ingested like any record, so consents, the access log, replicas and erasure apply to it.
"""

import json
from base64 import b64encode
from dataclasses import dataclass

import trio

from p2pledger.client.times import instant
from p2pledger.custodian.writes.intake import RecordIntake
from p2pledger.health.fhir.authorship import PATIENT_REPORTED, PROXY_REPORTED
from p2pledger.health.fhir.identity import is_server_id
from p2pledger.health.fhir.sensitivity import coding_of
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.wire.custodian_wire import TakeIn
from p2pledger.records.wire.rights_wire import PatientNote

NOTES_MAX = 200
"""A patient's notes with all their versions, each a transaction that the organisation signs. Her proxies together have
as many again."""
_LOCK = "patient notes"
_PROXY_ID_SYSTEM = "urn:p2pledger:proxy"
_PATIENT_NOTE = {"system": "http://loinc.org", "code": "51855-5", "display": "Patient Note"}


@dataclass(frozen=True, slots=True)
class PatientNotes:
    """Adds notes to the charts in one organisation's vault."""

    intake: RecordIntake

    async def add(self, note: PatientNote) -> None:
        """Ingest a note. Raises InvalidInput if it is empty, Rejected(E_QUOTA), or what `RecordIntake.take` raises."""
        if not note.text.strip():
            raise InvalidInput("the note is empty")
        async with self.intake.people.tables.locks.hold(_LOCK, note.pid):
            patient = await trio.to_thread.run_sync(self._subject_if_room, note.pid, _id_prefix(note))
            resource = _document(note, patient, self.intake.ledger().time.now_ms())
            await self.intake.take(TakeIn(json.dumps(resource).encode(), ((patient, note.pid),)))

    def _subject_if_room(self, pid: bytes, prefix: str) -> str:
        """Return the id by which the chart's records refer to the patient. Raises Rejected(E_QUOTA)."""
        entries = [entry for manifest in self.intake.vault.chart(pid) for entry in manifest.entries]
        if sum((entry.fhir_id or "").startswith(prefix) for entry in entries) >= NOTES_MAX:
            raise Rejected(Code.E_QUOTA, f"the chart already has {NOTES_MAX} notes: ask for some to be deleted")
        names = (entry.fhir_id for entry in entries if entry.resource_type == "Patient")
        return next((name for name in names if name and is_server_id(name)), pid.hex())


def _id_prefix(note: PatientNote) -> str:
    return "patient-note-" if note.proxy is None else "proxy-note-"


def _id_of(note: PatientNote) -> str:
    """Return an id that no other writer can choose. Readers see it, and a record with the same id would replace it."""
    return _id_prefix(note) + (note.id if note.proxy is None else sha256(note.proxy + note.id)[:16]).hex()


def _document(note: PatientNote, patient: str, now_ms: int) -> dict[str, object]:
    """Return a DocumentReference. Other systems show different parts of one, so each part says who wrote it."""
    path = "rights.note.heading" if note.proxy is None else "rights.proxy.heading"
    heading = " / ".join(dict.fromkeys(language.say(path) for language in (Language(note.language), ENGLISH)))
    content = b64encode(f"{heading}\n\n{note.text}".encode()).decode()
    reference = {"reference": f"Patient/{patient}"}
    tag = PATIENT_REPORTED if note.proxy is None else PROXY_REPORTED
    return {
        "resourceType": "DocumentReference",
        "id": _id_of(note),
        "meta": {"tag": [tag], **({"security": [coding_of("R")]} if note.is_sensitive else {})},
        "status": "current",
        "type": {"coding": [_PATIENT_NOTE]},
        "subject": reference,
        "date": instant(now_ms),
        "author": [reference if note.proxy is None else _proxy_reference(note.proxy)],
        "description": heading,
        "content": [{"attachment": {"contentType": "text/plain;charset=utf-8", "data": content, "title": heading}}],
    }


def _proxy_reference(proxy: bytes) -> dict[str, object]:
    """Name a proxy by their id on the chain. The vault knows no name for them, and the patient's portal does."""
    identifier = {"system": _PROXY_ID_SYSTEM, "value": proxy.hex()}
    return {"type": "RelatedPerson", "identifier": identifier, "display": f"Proxy {proxy[:4].hex()}"}
