"""Handle Consent resources that clients write. Patients hold their own keys, so each one waits for their signature.

A posted consent is `proposed` and grants nothing. `$draft` returns what the wallet must sign. Patients can post
consents, and so can the organisation's clerks on their behalf.
"""

import re
from dataclasses import dataclass
from typing import Any

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import DENIED, NO_SCOPE, NOT_FOUND
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.sources.ledger import LedgerRecords, ledger_basis
from p2pledger.gateway.upstream.charts import in_charts
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, Upstream
from p2pledger.health.fhir.pcf import read_consent
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.json_text import read_json
from p2pledger.records.consent_names import data_of
from p2pledger.records.wire.custodian_wire import ProposedConsent
from p2pledger.service.http.auth.scopes import Permission
from p2pledger.service.http.errors import Fault, IssueType, RequestError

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
    """A Consent resource as a client has sent it."""

    text: str
    resource: dict[str, Any]

    @staticmethod
    def parse(data: bytes) -> "WrittenConsent":
        """Parse a request body. Raise RequestError if it is not a Consent."""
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
        """The id of the patient whom the consent is about. Raises RequestError if it names none."""
        about = self.resource.get("patient")
        found = _PATIENT.fullmatch(str(about.get("reference"))) if isinstance(about, dict) else None
        if found is None:
            raise _refusal(Code.E_CONSENT_INCOMPLETE, "Consent.patient")
        return found[1]

    @property
    def record_reference(self) -> str | None:
        """The path of the first element that names a record or an author, or None.

        Only the patient may send such a consent. It is refused if the record is missing, which would reveal hidden
        ones.
        """
        parts = [("Consent.provision", self.resource.get("provision"))]
        for element, part in parts:  # The list grows while we go through it.
            if isinstance(part, dict):
                if part.get("data"):
                    return f"{element}.data[0].reference"
                inner = part.get("provision")
                parts += [(f"{element}.provision[{number}]", one) for number, one in enumerate(_list(inner))]
        return None


@dataclass(frozen=True, slots=True)
class ConsentHandler:
    """Proposes, ends and reads patients' consents. All methods raise RequestError."""

    directory: PeopleDirectory
    upstream: Upstream | None = None
    """The server that has the records, unless they are in a vault."""

    async def propose(self, query: RecordQuery, data: bytes, replaced: str | None = None) -> Released | None:
        """Propose a consent and return it.

        If its status says that `replaced` has ended, propose that and return None.
        """
        written = WrittenConsent.parse(data)
        permission: Permission = "c" if replaced is None else "u"
        if not query.caller.scopes.permit(permission, written.resource):
            raise RequestError(NO_SCOPE)
        pid = await self._pid(query, written.patient)
        if not query.caller.is_patient and (element := written.record_reference) is not None:
            raise _refusal(Code.E_UNENFORCEABLE, element)
        if replaced is not None and written.resource.get("status") in _ENDED:
            await self._end(pid, replaced)
            return None
        earlier = None if replaced is None else _consent_id(replaced)
        try:
            propose = self.directory.custodian.propose
            if self.upstream is not None and written.record_reference is not None:
                await _require_named(self.upstream, written)
                propose = self.directory.custodian.propose_upstream
            consent_id = await propose(pid, f"Patient/{written.patient}", written.text, earlier)
        except Rejected as error:
            raise _client_error(error) from error
        return await self._release_consent(query, written.patient, consent_id.hex(), Basis.AUTHOR)

    async def end(self, query: RecordQuery, identifier: str) -> None:
        """Propose to the token's patient that a consent be revoked."""
        await self._end(await self._token_pid(query), identifier)

    async def read(self, query: RecordQuery, identifier: str) -> Released:
        """Return one of the consents of the token's patient."""
        await self._token_pid(query)
        return await self._release_consent(query, str(query.caller.patient), identifier, ledger_basis(query))

    async def draft(self, query: RecordQuery, identifier: str) -> Released:
        """Return the transaction that the token's patient must sign for a proposed consent."""
        pid = await self._token_pid(query)
        draft = (await self._find_proposal(pid, identifier)).draft.encode()
        return await gate.release_document(query, LogEntry("operation"), Grant(ledger_basis(query), pid), draft)

    async def _release_consent(self, query: RecordQuery, patient: str, identifier: str, basis: Basis) -> Released:
        pid = await self._pid(query, patient)
        records = LedgerRecords(self.directory.custodian, self.directory.ledger)
        every = await records.consents(patient, pid, await self.directory.chart(pid))
        found = Grant(basis, pid).for_records([one for one in every if one.resource["id"] == identifier][:1], patient)
        page = gate.select_granted(query, found)
        if not page.records:
            raise RequestError(NOT_FOUND)
        return await gate.release(query, LogEntry("read"), page)

    async def _find_proposal(self, pid: bytes, identifier: str) -> ProposedConsent:
        wanted = _consent_id(identifier)
        found = next((one for one in await self.directory.custodian.proposed(pid) if one.consent_id == wanted), None)
        if found is None:
            raise RequestError(NOT_FOUND)
        return found

    async def _end(self, pid: bytes, identifier: str) -> None:
        try:
            await self.directory.custodian.propose_end(pid, _consent_id(identifier))
        except Rejected as error:
            raise _client_error(error) from error

    async def _token_pid(self, query: RecordQuery) -> bytes:
        """Return the pid of the token's patient.

        The token must name one, since a consent's id does not say whose it is.
        """
        if query.caller.patient is None:
            raise RequestError(NOT_FOUND)
        try:
            return await self._pid(query, query.caller.patient)
        except RequestError as failure:
            raise RequestError(NOT_FOUND if failure.fault is DENIED else failure.fault) from failure

    async def _pid(self, query: RecordQuery, patient: str) -> bytes:
        """Return a patient's pid.

        Raise DENIED if the patient is unknown, or the caller is neither the patient nor a clerk.
        """
        is_theirs = query.caller.is_patient or "clerk" in (await self.directory.member(query.caller)).reader.roles
        pid = await self.directory.pid(patient) if is_theirs and query.is_about(patient) else None
        if pid is None:
            raise RequestError(DENIED)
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
        except RequestError as failure:
            if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                raise
            item = None
        owners = [] if item is None else [one.patient for one in await in_charts(upstream, [item])]
        is_shared = item is not None and named.kind == "author" and not upstream.owners(item)
        if owners != [written.patient] and not is_shared:
            raise RequestError(Fault(422, "not-found", _NOT_IN_CHART, element=named.element))


def _list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []


def _consent_id(identifier: str) -> bytes:
    if not _ID.fullmatch(identifier):
        raise RequestError(NOT_FOUND)
    return bytes.fromhex(identifier)


def _client_error(error: Rejected) -> Exception:
    """Convert a rejection into an error that names only the element, since its text may describe the chart."""
    if error.code is Code.E_NOT_FOUND:
        return RequestError(NOT_FOUND)
    if error.code not in _REFUSED:
        return error
    element = _ELEMENT.search(error.detail)
    return _refusal(error.code, element and element[0])


def _refusal(code: Code, element: str | None = None) -> RequestError:
    status, issue, text = _REFUSED[code]
    return RequestError(Fault(status, issue, text, element=element))
