"""Sign a journalled access again if the patient's log would otherwise lack it, or would say that nothing was shown.

A transaction expires after a day, and the chain may deny an access that the gateway has already answered. In both
cases the gateway journals a late report: the same request, with an access id that says when the records were shown
(see `client/access_marks.py`). The chain logs it whether it allows or denies it, on every protocol version. A report
that expires is signed again in the same way, so no outage is too long.
"""

from dataclasses import dataclass, replace

import structlog

from p2pledger.chain.transaction import Transaction
from p2pledger.client.access_marks import outage_access_id, stem_of
from p2pledger.client.ledger import Outcome
from p2pledger.gateway.disclosure.decisions import Decisions, with_access_id
from p2pledger.gateway.disclosure.journal.signed_access import NO_NONCE, operation_of, signed_ms
from p2pledger.gateway.disclosure.journal.store import JournalEntry, JournalledReader
from p2pledger.gateway.disclosure.second_signature import colleague_cosigner
from p2pledger.gateway.errors import NOT_ENROLLED
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.gateway.precheck.chart import Request
from p2pledger.gateway.precheck.requester import Cosigner, Requester
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Reader
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.keyring import PersonKeys

_log = structlog.get_logger()


def report_id(transaction: Transaction) -> bytes:
    """Return the access id of a journalled transaction's late report."""
    return outage_access_id(operation_of(transaction).access_id, signed_ms(transaction))


@dataclass(frozen=True, slots=True)
class LateReports:
    """Signs late reports for a gateway's staff. All methods may raise RequestError or a custodian service's error."""

    directory: MemberDirectory
    staff_keys: StaffKeys
    decisions: Decisions
    issuer: str
    """The staff's identity provider."""

    async def report(self, entry: JournalEntry, *, is_shown: bool) -> JournalEntry:
        """Journal a late report of an access whose records were shown. `is_shown` is that of the new entry."""
        operation, requester = operation_of(entry.transaction), await self._reader(entry)
        if requester is None:  # No node would accept the reader's key. The access details still say who it was.
            requester = _requester(self.staff_keys.of("", GATEWAY), operation)
        request = Request(operation, frozenset(), is_shown, await self._statement(operation))
        return await self._keep(entry.transaction, requester, request, report_id(entry.transaction))

    async def repeat_denial(self, entry: JournalEntry) -> JournalEntry | None:
        """Journal a refused request again, or warn that it is given up because no node would accept the reader's key.

        The gateway does not sign it in its own name, because the chain might allow the gateway what it denies a reader.
        """
        operation, requester = operation_of(entry.transaction), await self._reader(entry)
        if requester is None:
            _log.warning("denials_not_logged", requests=1)
            return None
        request = Request(operation, frozenset(), False, await self._statement(operation))
        return await self._keep(entry.transaction, requester, request, operation.access_id)

    async def outcome_for_reader(self, entry: JournalEntry) -> Outcome | None:
        """Return what a node tells the reader about their transaction, or None if we cannot tell who they are."""
        found = await self._sender(entry)
        return None if found is None else await self.decisions.resend(found[1], entry.transaction)

    async def is_waiting(self, named: JournalledReader) -> bool:
        """Return whether the chain has yet to register or resume a reader, or to give them their new role."""
        return await self.directory.staff.is_waiting(_bearer(named))

    async def _keep(
        self, replaced: Transaction, requester: Requester, request: Request, access_id: bytes
    ) -> JournalEntry:
        """Journal the request. It takes over an expired transaction's nonce, because the chain refuses a large gap."""
        ledger, body = self.directory.ledger, replaced.body
        nonce = None
        if body.sender == requester.keys.account and body.nonce != NO_NONCE:
            has_expired = body.expires_ms < ledger.time.now_ms()
            nonce = body.nonce if has_expired else await self.decisions.nonce_in_gap(requester, body.nonce)
        request = with_access_id(request, access_id, requester, ledger.founding.chain)
        return await self.decisions.journal(requester, request, nonce)

    async def _reader(self, entry: JournalEntry) -> Requester | None:
        """Return the original reader, registering them if the outage prevented it, or None if they cannot send."""
        found = await self._sender(entry)
        if found is None or await self._standing(found[1]) is Code.E_SUSPENDED:
            return None
        named, keys = found
        caller = _bearer(named)
        reader = await self._roles(caller)
        if reader is None and await self._standing(keys) is Code.E_UNKNOWN_ACTOR:
            return None
        operation = operation_of(entry.transaction)
        may_cosign = operation.purpose == "BTG" and reader is not None and reader.may_break_glass
        cosigner = self.directory.cosigner(named.subject) if may_cosign else await self._colleague(entry)
        return replace(_requester(keys, operation), cosigner=cosigner, caller=caller)

    async def _sender(self, entry: JournalEntry) -> tuple[JournalledReader, PersonKeys] | None:
        """Return who signed an entry. They may have been renamed, and the journals of release 0.2.0 name nobody."""
        account, named = entry.transaction.body.sender, entry.reader
        if named is not None and (keys := await self._keys(named)).account == account:
            return named, keys
        if (subject := await self.directory.custodian.staff_subject(account)) is None:
            return None
        named = JournalledReader(self.issuer, subject, is_service=named is not None and named.is_service)
        return (named, keys) if (keys := await self._keys(named)).account == account else None

    async def _colleague(self, entry: JournalEntry) -> Cosigner | None:
        """Return the colleague who signed an access too, without whom a policy would deny its report."""
        for account in entry.transaction.body.cosigners:
            if (subject := await self.directory.custodian.staff_subject(account)) is not None:
                keys = await self._keys(JournalledReader(self.issuer, subject, is_service=False))
                if keys.account == account and await self._standing(keys) is Code.OK:
                    return colleague_cosigner(keys)
        return None

    async def _keys(self, named: JournalledReader) -> PersonKeys:
        return self.staff_keys.of(*await self.directory.staff.key_names(named.issuer, named.subject))

    async def _roles(self, caller: Bearer) -> Reader | None:
        """Return what the staff list says about a reader now, or None if it no longer has them."""
        try:
            return (await self.directory.member(caller)).reader
        except RequestError as failure:
            if failure.fault.status != NOT_ENROLLED.status:
                raise
            return None

    async def _standing(self, keys: PersonKeys) -> Code:
        """Return OK for a registered and active reader, and otherwise the custodian service's refusal code."""
        try:
            await self.directory.custodian.reader(keys.account)
        except Rejected as error:
            return error.code
        return Code.OK

    async def _statement(self, operation: AccessRequest) -> AccessStatement | None:
        """Return the written reason of an emergency access, which the custodian service kept when it cosigned."""
        if operation.reason_commit is None:
            return None
        kept = map(AccessStatement.load, await self.directory.custodian.slips(operation.pid))
        return next((one for one in kept if stem_of(one.access_id) == stem_of(operation.access_id)), None)


def _requester(keys: PersonKeys, operation: AccessRequest) -> Requester:
    """Return a reader whose registration the sender still has to check."""
    reader = Reader(keys.did, keys.organisation, (), (), may_break_glass=False)
    return Requester(keys, reader, operation.purpose, operation.not_after_ms, is_waiting=True)


def _bearer(named: JournalledReader) -> Bearer:
    return Bearer(named.issuer, named.subject, Scopes.parse(""), None, False, None, 0, named.is_service)
