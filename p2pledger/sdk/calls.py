"""Call contracts under ids. However often an id is sent, and whatever interrupts it, its call executes at most once."""

import re
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import TypeVar, TypeVarTuple

import trio
from msgspec import structs

from p2pledger.chain.receipt import Executed
from p2pledger.client.contracts import Contract, EventDecoder, fetch_program, open_contract
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.nonce_proofs import Verdict
from p2pledger.client.requests import FAULTS
from p2pledger.health.deployed.calls import ContractCall, ContractEmitted
from p2pledger.health.registry import decode_event
from p2pledger.primitives.errors import (
    Code,
    ConfigError,
    InvalidInput,
    P2PLedgerError,
    Rejected,
    StoreError,
    refusal_of,
)
from p2pledger.sdk.events import Position
from p2pledger.sdk.journal import CallJournal, JournalEntry
from p2pledger.sdk.results import CallIdReused, CallResult, CallStatus, Event, OutcomeUnknown, UnknownCall

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

CALL_ID = "[A-Za-z0-9][A-Za-z0-9._:-]{0,127}"
"""The pattern of an id that a caller chooses."""
current_call = ContextVar[str | None]("current_call", default=None)
"""The id of the call that this task has begun to send, for whoever cancels the task."""


def new_call_id() -> str:
    """Return a random id."""
    return secrets.token_hex(16)


def check_call_id(call_id: str) -> str:
    """Return an id that a caller has chosen, or raise InvalidInput."""
    if not re.fullmatch(CALL_ID, call_id):
        raise InvalidInput(
            "a call's id has 1 to 128 letters, digits and the signs . _ : - and starts with a letter or digit"
        )
    return call_id


class Calls:
    """The calls of one account. Methods may run concurrently, also for the same id."""

    def __init__(self, ledger: LedgerClient, journal: CallJournal) -> None:
        self._ledger, self.journal = ledger, journal
        self._versions: dict[tuple[str, bytes], Contract] = {}
        self._turn = trio.CapacityLimiter(1)

    async def prepare(self, call_id: str, contract: Contract, build: Callable[[Contract], ContractCall]) -> None:
        """Store the call that `build` makes, unless the id already has the same call. Raises CallIdReused.

        A stored call is compared under the version that it was made for, so repeating it works after an upgrade too.
        """
        self._versions[contract.name, contract.deployment.program] = contract
        try:
            operation = build(contract)
        except InvalidInput:
            if (entry := await self._stored(self.journal.get, call_id)) is None:
                raise
        else:
            entry = await self._stored(self.journal.add, call_id, operation)
            if entry.operation == operation:
                return
        earlier = await self._version_of(entry.operation) if entry.operation.name == contract.name else None
        if earlier is None or not _builds(build, earlier, entry.operation):
            reused = CallIdReused(
                f"this id belongs to a different call, of {entry.operation.name}.{entry.operation.action}; "
                "repeat that call exactly, or choose a new id"
            )
            reused.call_id = call_id
            raise reused

    async def send(self, call_id: str) -> CallResult:
        """Send or resume a prepared call, and return its result. Raises Refused or OutcomeUnknown.

        Any other error means that the call has not been signed.
        """
        status = await self.decide(call_id)
        if status.refusal is not None:
            raise status.refusal
        assert status.result is not None, "a call with a receipt is committed or refused"
        return status.result

    async def decide(self, call_id: str) -> CallStatus:
        """Do as `send`, but return a refusal instead of raising it."""
        async with self.guard(call_id):
            entry = await self._entry(call_id)
            if entry.executed is not None:
                return await self._status(entry, entry.executed)
            return await self._status(entry, await (self._submit if entry.attempts else self._try_and_submit)(entry))

    async def _try_and_submit(self, entry: JournalEntry) -> Executed:
        contract = await self._version_of(entry.operation)
        async with self._ledger.trials.turn(entry.operation, contract.program) as code:
            if code != Code.OK:
                entry = await self._stored(self.journal.refuse_unsigned, entry.id, code)
            return entry.executed or await self._submit(entry)

    async def _submit(self, entry: JournalEntry) -> Executed:
        try:
            receipt = await self._ledger.submit_once(_StoredAttempts(self, entry.id, entry.attempts), entry.operation)
        except _RefusedMeanwhile:
            executed = (await self._entry(entry.id)).executed
            assert executed is not None, "only a refusal keeps the first attempt from being stored"
            return executed
        self._ledger.trials.note_receipt(receipt.executed.receipt.height)
        return await self._settle(entry.id, receipt)

    @asynccontextmanager
    async def guard(self, call_id: str) -> AsyncIterator[None]:
        """Turn errors into OutcomeUnknown, unless the journal shows that this call is unsigned or refused.

        That includes Rejected. A rejection has no proof, and any node that has seen the transaction can still order it.
        """
        current_call.set(call_id)
        try:
            yield
        except OutcomeUnknown, CallIdReused:
            raise
        except Exception as error:
            if await self._cannot_execute(call_id):
                raise
            reason = str(error) if isinstance(error, P2PLedgerError) else type(error).__name__
            raise OutcomeUnknown(call_id, reason, error.code if isinstance(error, Rejected) else None) from error

    async def _cannot_execute(self, call_id: str) -> bool:
        try:
            entry = await self.find(call_id)
        except StoreError, ConfigError:
            return False
        return entry is None or not entry.attempts or bool(entry.executed and entry.executed.receipt.code != Code.OK)

    async def lookup(self, call_id: str) -> CallStatus:
        """Return what has become of a call, without sending it. Raises UnknownCall or Unavailable."""
        entry = await self._entry(call_id)
        if entry.executed is not None:
            return await self._status(entry, entry.executed)
        if not entry.attempts:
            return CallStatus(call_id, "unsent")
        found = await self._ledger.look_up(entry.attempts)
        if isinstance(found, Verdict):
            is_current = (await self._entry(call_id)).attempts == entry.attempts  # It may have been signed again.
            return CallStatus(call_id, "dropped" if found is Verdict.LOST and is_current else "pending")
        return await self._status(entry, await self._settle(call_id, found))

    async def find(self, call_id: str) -> JournalEntry | None:
        """Return the stored call with this id, or None."""
        return await self._stored(self.journal.get, call_id)

    async def find_transaction(self, transaction: bytes) -> JournalEntry | None:
        """Return the stored call that this transaction has executed, or None."""
        return await self._stored(self.journal.by_transaction, transaction)

    async def _entry(self, call_id: str) -> JournalEntry:
        entry = await self.find(call_id)
        if entry is None:
            where = self.journal.path or "this process's memory (pass journal=FILE to keep calls across processes)"
            raise UnknownCall(
                f"there is no call with the id {call_id!r} in {where}; "
                f"calls are forgotten {self.journal.days} days after their receipt"
            )
        return entry

    async def _settle(self, call_id: str, receipt: Receipt) -> Executed:
        chain_ms = receipt.evidence.anchor.headers[-1].time_ms
        try:
            await self._stored(self.journal.settle, call_id, receipt.executed, chain_ms)
        except StoreError:
            if receipt.code == Code.OK:  # A refusal is certain, and a repetition finds it by the stored attempts.
                raise
        return receipt.executed

    async def _status(self, entry: JournalEntry, executed: Executed) -> CallStatus:
        receipt = executed.receipt
        if receipt.code != Code.OK:
            refusal = refusal_of(receipt.code)
            with suppress(*FAULTS):  # The refusal is certain, and matters more than its words.
                refusal = await (await self._version_of(entry.operation)).error_for(entry.operation, refusal)
            refusal.call_id = entry.id
            return CallStatus(entry.id, "refused", receipt.transaction if receipt.height else None, refusal=refusal)
        contract = await self._version_of(entry.operation)
        decoder, start = (
            EventDecoder(self._ledger, {entry.operation.program: contract.program}),
            Position(receipt.height, receipt.index, 0),
        )
        emitted = [event for event in map(decode_event, executed.known) if isinstance(event, ContractEmitted)]
        events = [
            Event(
                one.row,
                await decoder.fields(one),
                str(start._replace(event=number)),
                receipt.transaction,
                receipt.height,
            )
            for number, one in enumerate(emitted, 1)
        ]
        result = CallResult(entry.id, receipt.transaction, receipt.height, str(start), tuple(events))
        return CallStatus(entry.id, "committed", receipt.transaction, result)

    async def _version_of(self, operation: ContractCall) -> Contract:
        """Return the contract with the program that a call was made for."""
        key = (operation.name, operation.program)
        if key not in self._versions:
            current = await open_contract(self._ledger, operation.name)
            deployment = structs.replace(current.deployment, program=operation.program)
            program = await fetch_program(self._ledger, operation.program)
            self._versions[key] = replace(current, deployment=deployment, program=program)
        return self._versions[key]

    async def _stored(self, method: Callable[[*Ts], T], *arguments: *Ts) -> T:
        """Run a method of the journal, on a worker thread if it uses a file."""
        if self.journal.path is None:
            return method(*arguments)
        return await trio.to_thread.run_sync(method, *arguments, limiter=self._turn)


class _RefusedMeanwhile(Exception):
    """Another task or process has ended the call with a trial, so it must not be sent."""


@dataclass(slots=True)
class _StoredAttempts:
    calls: Calls
    call_id: str
    signed: Sequence[bytes]

    async def replace(self, signed: Sequence[bytes]) -> None:
        self.signed = await self.calls._stored(self.calls.journal.replace_attempts, self.call_id, self.signed, signed)
        if not self.signed:
            raise _RefusedMeanwhile


def _builds(build: Callable[[Contract], ContractCall], contract: Contract, operation: ContractCall) -> bool:
    try:
        return build(replace(contract, deployment=structs.replace(contract.deployment, status="active"))) == operation
    except InvalidInput:
        return False
