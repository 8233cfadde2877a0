"""Routes for writing consents. Patients keep their own keys, so each consent waits for the patient's signature.

A posted consent is `proposed` and grants nothing. `$draft` returns what the wallet must sign. Patients can post
consents, and so can the organisation's clerks on their behalf.
"""

import json
import re
from dataclasses import dataclass
from typing import Any

from p2pledger.fhir.pcf import read_consent
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED, NO_SCOPE, NOT_FOUND
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.sources.ledger import LedgerRecords
from p2pledger.gateway.upstream.charts import in_charts
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, Upstream
from p2pledger.http.auth.scopes import Deed
from p2pledger.http.errors import Ended, Fault, IssueType
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.json_text import read_json
from p2pledger.records.consent_names import data_of
from p2pledger.vault.custodian_wire import ProposedConsent

_ID = re.compile(r"[0-9a-f]{32}")
_PATIENT = re.compile(r"Patient/([A-Za-z0-9.-]{1,64})")
_TARGET = re.compile(r"([A-Z][A-Za-z]+)/((?!\.+$)[A-Za-z0-9.-]{1,64})")
_NOT_IN_CHART = "This is not a record of this patient, or an author, on the FHIR server. Write it as Type/id."
_ELEMENT = re.compile(r"Consent(\.[A-Za-z]+(\[\d+\])?)+")
_ENDED = ("inactive", "rejected", "entered-in-error")
_REFUSED: dict[Code, tuple[int, IssueType, str]] = {
    Code.E_UNENFORCEABLE: (422, "not-supported", "The ledger cannot enforce this element of the consent."),
    Code.E_CONSENT_INCOMPLETE: (422, "invalid", "The consent lacks this element."),
    Code.E_FORMAT: (400, "invalid", "This is not a FHIR R4 Consent."),
    Code.E_QUOTA: (422, "too-costly", "Too many consents are waiting for this patient's signature."),
}


@dataclass(frozen=True, slots=True)
class WrittenConsent:
    """A Consent as somebody has sent it."""

    text: str
    resource: dict[str, Any]

    @staticmethod
    def parse(data: bytes) -> "WrittenConsent":
        """Raises Ended."""
        try:
            text = data.decode()
            resource = read_json(text, "a Consent")
        except (UnicodeDecodeError, InvalidInput) as error:
            raise _refusal(Code.E_FORMAT) from error
        if not isinstance(resource, dict) or resource.get("resourceType") != "Consent":
            raise _refusal(Code.E_FORMAT)
        return WrittenConsent(text, resource)

    @property
    def patient(self) -> str:
        """The id of whom it is about. Raises Ended."""
        about = self.resource.get("patient")
        found = _PATIENT.fullmatch(str(about.get("reference"))) if isinstance(about, dict) else None
        if found is None:
            raise _refusal(Code.E_CONSENT_INCOMPLETE, "Consent.patient")
        return found[1]

    @property
    def names_records(self) -> str | None:
        """The first element that names a record or its author. Only the patient's may: each is refused if not there."""
        parts = [("Consent.provision", self.resource.get("provision"))]
        for element, part in parts:  # which grows meanwhile
            if isinstance(part, dict):
                if part.get("data"):
                    return f"{element}.data[0].reference"
                inner = part.get("provision")
                parts += [(f"{element}.provision[{number}]", one) for number, one in enumerate(_list(inner))]
        return None


@dataclass(frozen=True, slots=True)
class ConsentHandler:
    """Takes consents down. All calls raise Ended."""

    directory: PeopleDirectory
    upstream: Upstream | None = None
    """The server that has the records, unless they are in a vault."""

    async def propose(self, enquiry: RecordQuery, data: bytes, replaced: str | None = None) -> ExtractedResource | None:
        """The Consent as it waits now. None where it says that the one it replaces has ended."""
        written = WrittenConsent.parse(data)
        deed: Deed = "c" if replaced is None else "u"
        if not enquiry.caller.scopes.let(deed, written.resource):
            raise Ended(NO_SCOPE)
        pid = await self._pid(enquiry, written.patient)
        if not enquiry.caller.is_patient and (element := written.names_records) is not None:
            raise _refusal(Code.E_UNENFORCEABLE, element)
        if replaced is not None and written.resource.get("status") in _ENDED:
            await self._end(pid, replaced)
            return None
        earlier = None if replaced is None else _id_in(replaced)
        try:
            propose = self.directory.office.propose
            if self.upstream is not None and written.names_records is not None:
                await _require_named(self.upstream, written)
                propose = self.directory.office.propose_upstream
            made = await propose(pid, f"Patient/{written.patient}", written.text, earlier)
        except Rejected as error:
            raise _told(error) from error
        return await self._one(enquiry, written.patient, made.hex())

    async def end(self, enquiry: RecordQuery, identifier: str) -> None:
        """Have the patient of the token asked to end a consent."""
        await self._end(await self._own(enquiry), identifier)

    async def read(self, enquiry: RecordQuery, identifier: str) -> ExtractedResource:
        """One of the consents of the patient whom the token names."""
        await self._own(enquiry)
        return await self._one(enquiry, str(enquiry.caller.patient), identifier)

    async def draft(self, enquiry: RecordQuery, identifier: str) -> str:
        """What the wallet of the patient whom the token names has to sign for it."""
        return (await self._waiting(await self._own(enquiry), identifier)).draft

    async def _one(self, enquiry: RecordQuery, patient: str, identifier: str) -> ExtractedResource:
        pid = await self._pid(enquiry, patient)
        records = LedgerRecords(self.directory.office, self.directory.ledger)
        every = await records.of_type(enquiry, "Consent", patient, pid, await self.directory.chart(pid))
        found = next((one for one in every if one.resource["id"] == identifier), None)
        if found is None:
            raise Ended(NOT_FOUND)
        return found

    async def _waiting(self, pid: bytes, identifier: str) -> ProposedConsent:
        wanted = _id_in(identifier)
        found = next((one for one in await self.directory.office.proposed(pid) if one.consent_id == wanted), None)
        if found is None:
            raise Ended(NOT_FOUND)
        return found

    async def _end(self, pid: bytes, identifier: str) -> None:
        try:
            await self.directory.office.propose_end(pid, _id_in(identifier))
        except Rejected as error:
            raise _told(error) from error

    async def _own(self, enquiry: RecordQuery) -> bytes:
        """Of the patient whom the token names: an id of a consent says nothing about whose it is."""
        if enquiry.caller.patient is None:
            raise Ended(NOT_FOUND)
        try:
            return await self._pid(enquiry, enquiry.caller.patient)
        except Ended as ended:
            raise Ended(NOT_FOUND if ended.fault is DENIED else ended.fault) from ended

    async def _pid(self, enquiry: RecordQuery, patient: str) -> bytes:
        """Raises DENIED for everybody but the patient and clerks, and alike for nobody's id."""
        is_theirs = enquiry.caller.is_patient or "clerk" in (await self.directory.member(enquiry.caller)).reader.roles
        pid = await self.directory.pid(patient) if is_theirs and enquiry.is_about(patient) else None
        if pid is None:
            raise Ended(DENIED)
        return pid


async def _require_named(upstream: Upstream, written: WrittenConsent) -> None:
    """Refuse a consent that names anything but the patient's own records and existing authors. Raises Rejected.

    A mistyped id would otherwise exclude nothing, without anybody noticing.
    """
    for named in {(one.kind, one.reference): one for one in data_of(read_consent(written.text.encode()))}.values():
        target = _TARGET.fullmatch(named.reference)
        served = None if target is None else OVERLAY.types.get(target[1])
        try:
            item = None if target is None or served is None else await upstream.read(target[1], target[2])
        except Ended as ended:
            if ended.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                raise
            item = None
        owners = [] if item is None else [one.patient for one in await in_charts(upstream, [item])]
        is_shared = item is not None and named.kind == "author" and not upstream.owners(item)
        if owners != [written.patient] and not is_shared:
            raise Ended(Fault(422, "not-found", _NOT_IN_CHART, element=named.element))


def waits() -> bytes:
    """Return an OperationOutcome which says that a change waits for the patient's signature."""
    text = "This takes effect once the patient signs it. Only an unsigned proposal is deleted at once."
    issue = {"severity": "information", "code": "informational", "details": {"text": text}}
    return json.dumps({"resourceType": "OperationOutcome", "issue": [issue]}).encode()


def _list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []


def _id_in(identifier: str) -> bytes:
    if not _ID.fullmatch(identifier):
        raise Ended(NOT_FOUND)
    return bytes.fromhex(identifier)


def _told(error: Rejected) -> Exception:
    """By its element: the words beside it may be about the chart."""
    if error.code is Code.E_NOT_FOUND:
        return Ended(NOT_FOUND)
    if error.code not in _REFUSED:
        return error
    element = _ELEMENT.search(error.detail)
    return _refusal(error.code, element and element[0])


def _refusal(code: Code, element: str | None = None) -> Ended:
    status, issue, text = _REFUSED[code]
    return Ended(Fault(status, issue, text, element=element))
