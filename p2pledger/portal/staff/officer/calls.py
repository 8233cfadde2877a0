"""Handle the calls of the privacy officer's console. Each needs the role `auditor` and an approved device."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated, TypeVar

import msgspec
import trio
from msgspec import Meta
from starlette.requests import Request

from p2pledger.custodian.daemon import replica_holder_names
from p2pledger.custodian.erasure.versions import ErasurePlans
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.health.i18n import Language
from p2pledger.health.vocabulary import ErasureBasis, Verdict
from p2pledger.health.wire.api import LineNumber
from p2pledger.home.home import Home
from p2pledger.portal.staff.bodies import read_body
from p2pledger.portal.staff.devices import StaffDevices
from p2pledger.portal.staff.officer.access_log import AccessLog, Count, LogPage, LogSearch
from p2pledger.portal.staff.officer.cases import Cases, Findings
from p2pledger.portal.staff.officer.corrections import describe_correction
from p2pledger.portal.staff.officer.deletions import Deletions
from p2pledger.portal.staff.officer.log_follower import LogFollower
from p2pledger.portal.staff.officer.log_index import LogIndex
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.search_log import SearchLog
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.audit.csv_table import separator_for
from p2pledger.records.vault import Vault
from p2pledger.records.wire.privacy_wire import Complaint, ComplaintAnswer, LineRef, Message
from p2pledger.records.wire.rights_wire import Correction, CorrectionAnswer, CorrectionVerdict

B = TypeVar("B", bound="_Call")
COMPLAINTS_PAGE = 10
_TRACE_PATIENTS = 100
"""The most patients in one entry of the search log."""
_Hex32 = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
_Id = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]


class _Call(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    account: _Hex32


class _Search(_Call, frozen=True):
    search: LogSearch
    start: Count = 0
    language: str = "en"


class _Searches(_Call, frozen=True):
    subject: str = ""
    patient: str = ""
    start: Count = 0


class _Case(_Call, frozen=True):
    pid: _Id
    which: LineNumber | _Id
    language: str = "en"


class _Findings(_Call, frozen=True):
    salt: _Hex32
    text: str


class _Queue(_Call, frozen=True):
    is_answered: bool
    start: Count = 0
    is_deletion: bool | None = None
    """Whether to list only the requests to delete a record on the FHIR server, or only the others."""


class _Answer(_Call, frozen=True):
    pid: _Id
    sequence: LineNumber
    verdict: Verdict
    text: Message


class _CorrectionAnswer(_Call, frozen=True):
    pid: _Id
    id: _Id
    verdict: CorrectionVerdict
    text: Message


class _Erasure(_Call, frozen=True):
    erasure: _Id


class _Letter(_Erasure, frozen=True):
    letter: bytes


class _Refusal(_Erasure, frozen=True):
    basis: ErasureBasis


class _Acceptance(_Erasure, frozen=True):
    kept: frozenset[int] = frozenset()
    basis: ErasureBasis | None = None


async def require_officer(employer: Employer, devices: StaffDevices, person: SignedIn, account: str) -> None:
    """Raise Rejected(E_ROLE) unless this is a privacy officer, and the key is that of their approved device."""
    employee = await employer.employee(person.subject)
    if employee is None or employee.role != "auditor":
        raise Rejected(Code.E_ROLE, "this is for privacy officers: the role auditor on the staff list")
    await devices.require_approved(person.subject, bytes.fromhex(account), "auditor")


class OfficerCalls:
    """The handlers of the privacy officer's console. The caller must run `follower.follow` in the background."""

    def __init__(self, employer: Employer, devices: StaffDevices, vault: Vault, home: Home) -> None:
        self._employer, self._devices, root = employer, devices, home.layout.root
        self.follower = LogFollower(employer, LogIndex(root / f"access-index-{home.founding.chain[:4].hex()}.db"))
        self._vault = vault
        self._log = AccessLog(employer, self.follower)
        self._cases, self._complaints = Cases(self._log, vault), Complaints(employer.tables)
        self._deletions = Deletions(
            employer, vault, ErasurePlans(home.layout.erasures, employer.tables), partial(replica_holder_names, home)
        )

    def all(self) -> dict[str, Callable[[SignedIn, Request], Awaitable[object]]]:
        """Return the calls by name, for `StaffRoutes.all`."""
        log, cases, deletions, unhex = self._log, self._cases, self._deletions, bytes.fromhex
        searches = SearchLog(self._employer)
        return {
            "log": self._call(_Search, lambda body, _: log.search(body.search, body.start, Language(body.language))),
            "log-export": self._export,
            "searches": self._call(_Searches, lambda body, _: searches.page(body.subject, body.patient, body.start)),
            "case": self._call(_Case, lambda body, _: self._case(body)),
            "findings": self._call(
                _Findings, lambda body, by: cases.keep_findings(Findings(unhex(body.salt), body.text, by))
            ),
            "complaints": self._call(_Queue, lambda body, _: self._list_complaints(body)),
            "complaint-answer": self._call(_Answer, self._answer),
            "correction-answer": self._call(_CorrectionAnswer, self._answer_correction),
            "deletion": self._call(_Erasure, lambda body, _: deletions.describe(unhex(body.erasure))),
            "deletion-letter": self._call(
                _Letter, lambda body, _: deletions.keep_letter(unhex(body.erasure), body.letter)
            ),
            "deletion-refuse": self._call(
                _Refusal, lambda body, by: deletions.refuse(unhex(body.erasure), body.basis, by)
            ),
            "deletion-accept": self._call(
                _Acceptance, lambda body, by: deletions.accept(unhex(body.erasure), body.kept, body.basis, by)
            ),
            "deletion-resume": self._call(_Erasure, lambda body, _: deletions.resume(unhex(body.erasure))),
        }

    def _call(
        self, kind: type[B], work: Callable[[B, str], Awaitable[object]]
    ) -> Callable[[SignedIn, Request], Awaitable[object]]:
        """Wrap `work`, which gets the request's body and the officer's name."""

        async def call(person: SignedIn, request: Request) -> object:
            body = await read_body(request, kind)
            await require_officer(self._employer, self._devices, person, body.account)
            found = await work(body, person.name)
            if isinstance(body, _Search | _Case):
                await self._leave_trace(person, body, found)
            return msgspec.to_builtins(found, builtin_types=[bytes])

        return call

    async def _leave_trace(self, person: SignedIn, body: _Search | _Case, found: object) -> None:
        """Record among the staff's searches that an officer has read patients' logs, before anything is shown."""
        if isinstance(body, _Case):
            pids, terms = [bytes.fromhex(body.pid)], ""
        else:
            shown = found.rows if isinstance(found, LogPage) else None
            pids = await self._log.patients(body.search) if shown is None else [bytes.fromhex(one.pid) for one in shown]
            terms = f" {body.search.patient} {body.search.employee}".rstrip()
        pids = sorted(set(pids))
        for start in range(0, max(len(pids), 1), _TRACE_PATIENTS):
            await SearchLog(self._employer).add(person, f"AuditEvent{terms}", pids[start : start + _TRACE_PATIENTS])

    async def _export(self, person: SignedIn, request: Request) -> object:
        separator = separator_for(request.headers.get("accept-language", ""))
        return await self._call(_Search, lambda body, _: self._log.export(body.search, separator))(person, request)

    async def _case(self, body: _Case) -> object:
        which = body.which if isinstance(body.which, int) else bytes.fromhex(body.which)
        return await self._cases.describe(await self._log.line(bytes.fromhex(body.pid), which), Language(body.language))

    async def _list_complaints(self, body: _Queue) -> object:
        """List the open complaints and requests for corrections, oldest first, or the answered ones, newest first."""
        everything = await trio.to_thread.run_sync(self._complaints.all)
        found = [one for one in everything if (one.answer is not None) == body.is_answered]
        found = [one for one in found if body.is_deletion in (None, _is_deletion(one))]
        page = (found[::-1] if body.is_answered else found)[body.start :][:COMPLAINTS_PAGE]
        described = await trio.to_thread.run_sync(lambda: [self._describe(one) for one in page])
        return {"complaints": described, "total": len(found)}

    def _describe(self, raised: Complaint | Correction) -> dict[str, object]:
        if isinstance(raised, Complaint):
            subject = {"pid": raised.line.pid.hex(), "sequence": raised.line.sequence, "text": raised.text}
        else:
            subject = describe_correction(self._employer, self._vault, raised.request)
        answer = raised.answer
        answered = answer and {
            "verdict": answer.verdict,
            "text": answer.text,
            "officer": answer.officer,
            "timeMs": answer.time_ms,
        }
        return {**subject, "timeMs": raised.time_ms, "answer": answered}

    async def _answer(self, body: _Answer, officer: str) -> None:
        answer = ComplaintAnswer(body.verdict, _written(body.text), officer, self._employer.ledger().time.now_ms())
        await trio.to_thread.run_sync(self._complaints.answer, LineRef(bytes.fromhex(body.pid), body.sequence), answer)

    async def _answer_correction(self, body: _CorrectionAnswer, officer: str) -> None:
        answer = CorrectionAnswer(body.verdict, _written(body.text), officer, self._employer.ledger().time.now_ms())
        pid, request_id = bytes.fromhex(body.pid), bytes.fromhex(body.id)
        await trio.to_thread.run_sync(self._complaints.answer_correction, pid, request_id, answer)


def _is_deletion(raised: Complaint | Correction) -> bool:
    return isinstance(raised, Correction) and raised.request.is_deletion


def _written(answer: str) -> str:
    if not answer.strip():
        raise InvalidInput("write an answer for the patient")
    return answer
