"""Assemble the gateway's journal with what it needs. This is the simulator's only module that imports the gateway."""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple, cast
from unittest.mock import patch

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.gateway import stores as gateway_stores
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.late_reports import LateReports
from p2pledger.gateway.disclosure.journal.sender import send_always
from p2pledger.gateway.disclosure.journal.signed_access import SIGNED_FOR_S, operation_of
from p2pledger.gateway.disclosure.journal.store import Journal, JournalEntry
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.errors import NOT_ENROLLED
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.gateway.people.staff_readers import Practitioner
from p2pledger.gateway.precheck.chart import Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.stores import Stores
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.identity import directory
from p2pledger.health.wire.api import GetLog, LogReply
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError
from p2pledger.sim.checker import InvariantBroken
from p2pledger.state.view import StateView
from p2pledger.wallet.keyring import PersonKeys

ISSUER = "https://idp.example"
OWN_SUBJECT = GATEWAY
PATIENCE = ClientTimeouts(silence_s=0.4, total_s=0.8, expiry_s=SIGNED_FOR_S)
"""A fifth of a real gateway's, so that outages can be short."""


def persona_of(subject: str, organisation: bytes) -> PersonKeys:
    """Return the keys of a member of staff, or for OWN_SUBJECT those of the gateways."""
    return _staff_keys(organisation).of("" if subject == OWN_SUBJECT else ISSUER, subject)


def _staff_keys(organisation: bytes) -> StaffKeys:
    return StaffKeys(bytes(range(32)), organisation)


class Custodian:
    """A stand-in for the custodian service, which answers from the organisation's own node."""

    def __init__(self, ledger: LedgerClient, state: Callable[[], StateView]) -> None:
        """`ledger` signs as the organisation. `state` raises Unavailable while the node is down."""
        self._ledger, self._state = ledger, state

    async def waiting_patients(self, pids: Sequence[bytes]) -> set[bytes]:
        return {pid for pid in pids if directory.identity_of(pid, self._state()) is None}

    async def reader(self, account: AccountKey) -> None:
        if directory.identity_by_key(account, self._state()) is None:
            raise Rejected(Code.E_UNKNOWN_ACTOR, "this reader is not registered")

    async def staff_subject(self, account: AccountKey) -> None:
        """Know nobody, so that the journal's own note of a reader is needed."""

    async def remaining_lines(self, pid: bytes, lines: int, releases: int) -> None:
        """Know of no lost line."""

    async def ask_node(self, request: GetLog) -> LogReply:
        try:
            return await self._ledger.ask_one(self._ledger.nodes[0], request, LogReply)
        except FAULTS as error:
            raise Unavailable(f"the organisation's node did not answer: {error}") from error


class Directory(NamedTuple):
    """A stand-in for the gateway's directory of staff."""

    custodian: Custodian
    ledger: LedgerClient
    """Its first node is the organisation's own."""
    organisation: bytes
    listed: Collection[str]

    @property
    def staff(self) -> "Directory":
        """This class also stands in for `StaffReaders`."""
        return self

    async def key_names(self, issuer: str, subject: str) -> tuple[str, str]:
        """Return the account's own names, because nobody is renamed here."""
        return issuer, subject

    async def member(self, caller: Bearer) -> Practitioner:
        if caller.subject not in self.listed:
            raise RequestError(NOT_ENROLLED)
        persona = persona_of(caller.subject, self.organisation)
        return Practitioner(persona, _reader(persona))

    async def is_waiting(self, caller: Bearer) -> bool:
        """Return False, because no role changes here. `Custodian.reader` holds up those who are not registered."""
        return False


class Read(NamedTuple):
    """A read as the gateway's precheck would hand it over."""

    subject: str
    operation: AccessRequest
    is_foreseen: bool
    is_reader_new: bool
    is_patient_new: bool


@dataclass(frozen=True, slots=True)
class _WatchedReports(LateReports):
    """Notices when an access is removed before its replacement is written. Few kills hit that moment."""

    stored: Sequence[Store]

    async def report(self, entry: JournalEntry, *, is_shown: bool) -> JournalEntry:
        self._require_waiting(entry)
        return await LateReports.report(self, entry, is_shown=is_shown)

    async def repeat_denial(self, entry: JournalEntry) -> JournalEntry | None:
        self._require_waiting(entry)
        return await LateReports.repeat_denial(self, entry)

    def _require_waiting(self, entry: JournalEntry) -> None:
        if (access_id := operation_of(entry.transaction).access_id) not in waiting(self.stored):
            raise InvariantBroken(f"I19: access {access_id.hex()} left the journal before its replacement was written")


class JournalParts:
    """The parts of one gateway process that decide on accesses, with the chain or without it."""

    def __init__(self, stores: Sequence[Store], stored: Sequence[Store], directory: Directory) -> None:
        """`stores` has the gateway's store and any spool, and `stored` the same files without faults."""
        self._stores, self._stored, self._directory = Stores(*stores), stored, directory
        self._journal, ledger = Journal(self._stores), directory.ledger
        self._decisions = Decisions(Ledgers(ledger), self._journal, ledger.nodes[0])

    async def start(self, nursery: trio.Nursery) -> None:
        """Start the background tasks, which choose the store and send what the journal holds."""
        custodian, ledger, organisation, _ = self._directory
        keys = _staff_keys(organisation)
        reports = _WatchedReports(cast(Any, self._directory), keys, self._decisions, ISSUER, self._stored)
        await nursery.start(self._stores.watch_always)
        nursery.start_soon(send_always, cast(Any, custodian), ledger, self._journal, self._decisions, reports)

    @property
    def is_spooling(self) -> bool:
        """Whether the gateway writes to its spool."""
        return self._stores.is_degraded

    async def decide(self, read: Read) -> tuple[bool, bool] | None:
        """Return whether the records may be shown and whether that was journalled, or None for an error response."""
        try:
            outcome = await self._decisions.decide(*self._arguments(read))
        except RequestError, Rejected:
            return None
        return bool(outcome.places), outcome.is_journalled

    async def deny(self, read: Read) -> bool:
        """Have a denial logged after the answer, and return whether it waits in the journal."""
        await self._decisions.log_denials_later(*self._arguments(read))
        return read.operation.access_id in waiting(self._stored)

    def _arguments(self, read: Read) -> tuple[Requester, list[Request]]:
        persona, operation = persona_of(read.subject, self._directory.organisation), read.operation
        caller = Bearer(ISSUER, read.subject, Scopes.parse(""), None, False, None, 0)
        requester = Requester(
            persona, _reader(persona), "TREAT", operation.not_after_ms, is_waiting=read.is_reader_new, caller=caller
        )
        return requester, [Request(operation, frozenset({0}), read.is_foreseen, is_early=read.is_patient_new)]


def waiting(stores: Sequence[Store]) -> list[bytes]:
    """Return the ids of the accesses in these stores' journals."""
    return [operation_of(one.transaction).access_id for store in stores for one in Journal(Stores(store)).waiting()]


def contradicted(stores: Sequence[Store]) -> list[bytes]:
    """Return the ids of the accesses that these stores keep for the privacy officer."""
    return [one.access_id for store in stores for one in contradictions.load_all(store)]


@contextmanager
def in_virtual_time(run_sync: Callable[..., object]) -> Iterator[None]:
    """Have the gateway's stores use `run_sync` instead of a thread, and return to the database ten times as soon."""
    with patch.multiple(gateway_stores, in_a_thread=run_sync, RETRY_S=gateway_stores.RETRY_S / 10):
        yield


def _reader(persona: PersonKeys) -> Reader:
    return Reader(persona.did, persona.organisation, ("physician",), (), may_break_glass=False)
