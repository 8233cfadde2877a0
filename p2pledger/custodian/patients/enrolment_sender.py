"""Submit the enrolments and merges that are queued in the custodian's database.

A row is removed only after its receipt, and sending one twice is harmless. Protocol version 2 has no enrolment, so
there a patient is registered with a key that the custodian derives. That key is retired after the upgrade.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Container, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import TypeVar

import structlog
import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.patients.enrolment_rows import WAITING, EnrolmentRows
from p2pledger.custodian.patients.merges import UNSENT, Duplicate, MergeRows
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health.enrolment.contracts import PatientConvert, PatientEnrol
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, P2PLedgerError, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.wallet.enrolment import CUSTODIAL, custodial_persona, enrol_patients
from p2pledger.wallet.keyring import Custodian

T = TypeVar("T")
TO_CONVERT = "patients with custodial keys"
"""The pids that were registered under protocol version 2, until their keys are retired."""
_PAGE = 2_000
_IN_FLIGHT_MAX = 128
"""The most transactions in flight. The organisation's nonce window holds 1,024, and its other work needs some."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class EnrolmentSender:
    """Sends one organisation's changes. Every call may raise Unavailable, Rejected or StoreError."""

    tables: Tables
    ledger: Callable[[], LedgerClient]
    """Returns a client that acts as the organisation."""
    custodian: Custodian

    @property
    def has_enrolment(self) -> bool:
        """Whether the chain's protocol version has enrolment, paper consents, claims and merges."""
        return self.ledger().epochs.can(PatientEnrol)

    async def send_all(self, skip: Container[bytes] = ()) -> None:
        """Send everything that waits, except the enrolments in `skip`."""
        async for page in self._pages(WAITING):
            await self.enrol([pid for pid, _ in page if pid not in skip])
        if not self.has_enrolment:
            return
        async for page in self._pages(TO_CONVERT):
            await self.convert([pid for pid, _ in page])
        async for page in self._pages(UNSENT):
            await self._send_merges([decode(Duplicate, data, ROW_BYTES_MAX) for _, data in page])

    async def _pages(self, table: str) -> AsyncIterator[list[tuple[bytes, bytes]]]:
        rows = self.tables.all(table)
        while page := await trio.to_thread.run_sync(lambda: [*islice(rows, _PAGE)]):
            yield page

    # Enrolments

    async def enrol(self, pids: Sequence[bytes]) -> None:
        """Enrol patients on the chain. An enrolment that the chain refuses stays queued and is retried later."""
        if self.has_enrolment:
            await _send_concurrently(self._enrol_together, _parts(pids, limits.ENROL_PATIENTS_MAX))
        elif pids:
            await self._register(pids)

    async def _enrol_together(self, pids: Sequence[bytes]) -> None:
        operation = await trio.to_thread.run_sync(enrol_patients, self.custodian, pids)
        try:
            await self.ledger().submit(operation)
        except Refused as error:
            if error.code is not Code.E_DUP:
                raise
            if len(pids) == 1:
                log.error("enrolment_refused", code=error.code.name)
                return
            # Somebody else has registered one of these ids. That must not hold up the other patients.
            await _send_concurrently(self._enrol_together, _parts(pids, (len(pids) + 1) // 2))
        else:
            await self._remove(WAITING, pids)

    async def _register(self, pids: Sequence[bytes]) -> None:
        """Register patients under protocol version 2, which takes one transaction for each."""
        ledger = self.ledger()
        await trio.to_thread.run_sync(self.tables.put, TO_CONVERT, dict.fromkeys(pids, b""))
        signed = await trio.to_thread.run_sync(lambda: [self._registration(ledger, pid) for pid in pids])
        outcomes, done = await ledger.send_all(signed), list[bytes]()
        for pid, outcome in zip(pids, outcomes, strict=True):
            if isinstance(outcome, Unavailable):
                continue
            if outcome.code == Code.OK or await self._is_registered(pid):
                done.append(pid)
            else:
                log.error("enrolment_refused", code=Code(outcome.code).name)
        await self._remove(WAITING, done)
        for outcome in outcomes:
            if isinstance(outcome, Unavailable):
                raise outcome

    def _registration(self, ledger: LedgerClient, pid: bytes) -> bytes:
        keys = custodial_persona(self.custodian, pid)
        return ledger.sponsor(keys.signing, keys.registration("patient", CUSTODIAL))

    async def _is_registered(self, pid: bytes) -> bool:
        found = await self.ledger().identity(pid)
        return found is not None and (found.kind, found.organisation) == ("patient", self.custodian.organisation)

    async def convert(self, pids: Sequence[bytes]) -> None:
        """Retire the custodial keys of those of these patients who were registered under protocol version 2."""
        registered = await trio.to_thread.run_sync(self.tables.get_many, TO_CONVERT, pids)
        await _send_concurrently(self._convert_together, _parts([*registered], limits.COSIGNERS_MAX))

    async def _convert_together(self, pids: Sequence[bytes]) -> None:
        keys = [custodial_persona(self.custodian, pid).signing for pid in pids]
        try:
            await self.ledger().submit(*(PatientConvert(Bytes16(pid)) for pid in pids), cosigners=keys)
        except (Refused, Rejected) as error:
            if len(pids) > 1:
                await _send_concurrently(self._convert_together, _parts(pids, 1))
                return
            if not await self._is_converted(pids[0]):
                log.error("enrolment_refused", code=error.code.name)
                return
        await self._remove(TO_CONVERT, pids)

    async def _is_converted(self, pid: bytes) -> bool:
        found = await self.ledger().identity(pid)
        return found is not None and found.key != custodial_persona(self.custodian, pid).account

    async def _remove(self, table: str, names: Sequence[bytes]) -> None:
        def remove() -> None:
            with self.tables.transaction() as rows:
                rows.delete(table, names)

        await trio.to_thread.run_sync(remove, abandon_on_cancel=True)  # No request waits for a locked database.

    # Merges

    async def send_merges_of(self, pids: Sequence[bytes]) -> None:
        """Send the merges and separations that wait for these patients, if the protocol version has them."""

        def unsent() -> list[Duplicate]:
            with self.tables.reading() as rows:
                merges = MergeRows(rows)
                return [
                    *{pair.key: pair for pid in merges.with_duplicates(pids) for pair in merges.unsent(pid)}.values()
                ]

        if self.has_enrolment:
            await self._send_merges(await trio.to_thread.run_sync(unsent))

    def _is_uncompared(self) -> bool:
        with self.tables.reading() as rows:
            return rows.backup_mark() is not None

    async def _send_merges(self, pairs: Sequence[Duplicate]) -> None:
        if not pairs or await trio.to_thread.run_sync(self._is_uncompared):
            return  # A pair may have been separated since the backup, which only the comparison finds out.
        pids = [pid for pair in pairs for pid in (pair.first, pair.second)]
        waiting = await trio.to_thread.run_sync(self.tables.get_many, WAITING, pids)
        await self.convert([pid for pid in pids if pid not in waiting])
        sent = dict[Duplicate, bool]()

        async def send(pair: Duplicate) -> None:
            sent[pair] = await self._send_merge(pair)

        def confirm() -> None:
            with self.tables.transaction() as rows:
                for pair, is_accepted in sent.items():
                    MergeRows(rows).confirm(pair)
                    if not is_accepted:
                        EnrolmentRows(rows, self.custodian).undo_refused(pair)

        try:
            await _send_concurrently(
                send, [pair for pair in pairs if pair.first not in waiting and pair.second not in waiting]
            )
        finally:
            if sent:
                with trio.CancelScope(shield=True):
                    await trio.to_thread.run_sync(confirm)

    async def _send_merge(self, pair: Duplicate) -> bool:
        """Return whether the chain now has this state of the pair."""
        operation, already = (PatientMerge, Code.E_DUP) if pair.is_merged else (PatientSeparate, Code.E_NOT_FOUND)
        try:
            await self.ledger().submit(operation(pair.first, pair.second))
        except Refused as error:
            if error.code is Code.E_ROLE:  # The organisation is suspended, which may end.
                raise
            if error.code is not already:
                log.error("merge_refused", code=error.code.name)
                return False
        return True


def _parts(pids: Sequence[bytes], size: int) -> list[Sequence[bytes]]:
    return [pids[start : start + size] for start in range(0, len(pids), size)]


async def _send_concurrently(send: Callable[[T], Awaitable[None]], items: Sequence[T]) -> None:
    """Send the items concurrently. After a failure no more are started, and the first failure is raised."""
    left, failures = [*reversed(items)], list[P2PLedgerError]()

    async def work() -> None:
        while left and not failures:
            try:
                await send(left.pop())
            except P2PLedgerError as error:
                failures.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(min(_IN_FLIGHT_MAX, len(items))):
            nursery.start_soon(work)
    if failures:
        raise failures[0]
