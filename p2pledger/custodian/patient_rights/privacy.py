"""Handle the requests of `records.wire.privacy_wire`, once the dispatcher has checked who is asking."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import assert_never

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_status
from p2pledger.custodian.access_log.explanations import LogExplainer, line_at
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.erasure.letters import ErasureLetters, erasure_of
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.names import StaffNames, name_statement
from p2pledger.health import state_keys
from p2pledger.health.access.log import LogLine
from p2pledger.health.identity.directory import Organisation
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import verify
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.privacy_wire import (
    Complain,
    Complaint,
    ExplainedReply,
    ExplainLines,
    ExplainShown,
    GetScope,
    KeepErasureLetter,
    KeepStaffNames,
    LineRef,
    PrivacyRequest,
    ScopeReply,
    StaffName,
)
from p2pledger.records.wire.wire import Done
from p2pledger.wallet.keyring import Custodian


@dataclass(frozen=True, slots=True)
class PrivacyRequests:
    """Handles requests to explain log entries, and to store complaints, erasure letters and staff names."""

    tables: Tables
    ledger: Callable[[], LedgerClient]
    custodian: Custodian

    async def answer(self, request: PrivacyRequest) -> Done | ExplainedReply | ScopeReply:
        """Handle one request. Raises Rejected, Unavailable or StoreError."""
        match request:
            case ExplainLines() | ExplainShown():
                lines = await self._own_lines(request.pid, request.lines)
                explainer = LogExplainer(self.tables, self.ledger, self.custodian)
                explain = explainer.explain_shown if isinstance(request, ExplainShown) else explainer.explain
                return ExplainedReply(tuple(await explain(lines)))
            case GetScope():
                (line,) = await self._own_lines(request.pid, [request.line])
                return ScopeReply(await trio.to_thread.run_sync(AccessScopes(self.tables).of, line))
            case Complain():
                await self._own_lines(request.pid, [request.line])
                complaint = Complaint(request.line, request.text, self.ledger().time.now_ms())
                await trio.to_thread.run_sync(Complaints(self.tables).add, complaint)
            case KeepErasureLetter():
                erasure = await erasure_of(self.ledger(), request.erase_id)
                await self._require_own(request.pid, {erasure.request.pid})
                await trio.to_thread.run_sync(ErasureLetters(self.tables, self.custodian).keep, erasure, request.letter)
            case KeepStaffNames():
                await self._require_signed(request.names)
                await trio.to_thread.run_sync(StaffNames(self.tables).keep, request.names)
            case _:
                assert_never(request)
        return Done()

    async def _own_lines(self, pid: bytes, refs: Sequence[LineRef]) -> list[LogLine]:
        await self._require_own(pid, {ref.pid for ref in refs})
        return [await line_at(self.ledger(), ref) for ref in refs]

    async def _require_own(self, pid: bytes, named: set[bytes]) -> None:
        """Raise Rejected(E_ROLE) unless each id is the patient's own, or a merged duplicate without its own wallet.

        Nodes apply the same rule.
        """
        for other in named - {pid}:
            is_merged = any(one.pid == other for one in (await patient_status(self.ledger(), pid)).merged)
            status = await patient_status(self.ledger(), other)
            if not is_merged or not (status.is_unclaimed or status.owner == pid):
                raise Rejected(Code.E_ROLE, "this request is about another patient")

    async def _require_signed(self, names: Sequence[StaffName]) -> None:
        ledger, keys = self.ledger(), dict[bytes, bytes]()
        for one in names:
            if one.organisation not in keys and (
                row := await ledger.current(state_keys.organisation(one.organisation))
            ):
                keys[one.organisation] = decode(Organisation, row, limits.STATE_VALUE_BYTES_MAX).account
            statement = name_statement(ledger.founding.chain, (one.organisation, one.did), one.name)
            if one.organisation not in keys or not verify(keys[one.organisation], statement, one.signature):
                raise Rejected(Code.E_ROLE, f"a name is not signed by organisation {one.organisation.hex()}")
            await trio.lowlevel.checkpoint()
