"""The vault service's job that carries out decided erasures, and certifies them.

It takes the steps of `erase run`, `erase replica` and `erase certify`, if `vault.auto_erase` is set. It deletes only
what a proven decision lists, so records under a legal hold stay. It never accepts a loss: whatever would need an
operator's word is noted as an obstacle, which `doctor` reports. Each machine runs it, for its own backups.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import TypeVar

import structlog
import trio

from p2pledger.custodian.erasure import steps as erasure
from p2pledger.custodian.erasure.buckets import erase_versions
from p2pledger.custodian.erasure.rechecks import LOCK, erasure_context
from p2pledger.custodian.erasure.replicas import prepare_order, require_mounted_copies
from p2pledger.custodian.erasure.steps import EraseOrder, ErasureContext
from p2pledger.custodian.erasure.store_places import StorePlace
from p2pledger.custodian.ingest.commit import patient_of
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.service.database import open_locks
from p2pledger.health.records.erasure import Erasure
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.objects.objects import ObjectStore
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault
from p2pledger.records.wire.wire import Done, EraseCopies
from p2pledger.service.database.errors import LockBusy

T = TypeVar("T")
ERASE_EVERY_S = 5.0
PAUSE_S_MAX = 300.0
"""The longest pause between two attempts at one erasure."""

log = structlog.get_logger()


@dataclass
class Eraser:
    """Erases one organisation's own records, and its copies of other custodians'."""

    node: OwnNode
    vault: Vault
    replicas: Replicas
    copies_of: Callable[[Bytes16], ObjectStore]
    _attempts: dict[bytes, tuple[float, float]] = field(default_factory=dict)
    """When each unfinished erasure was first tried, and when it is tried next."""

    @cached_property
    def _context(self) -> ErasureContext:
        return erasure_context(self.node.home, self.vault)

    async def work(self) -> None:
        """Take each unfinished erasure as far as it goes. One that waits does not hold up the others."""
        home = self.node.home
        if not (home.config.vault.auto_erase or self.replicas.holders):
            return
        ours = {
            one.request.erase_id: one
            for one in await self.node.ledger.erasures()
            if home.card.organisation in one.holders
        }
        self._attempts = {key: times for key, times in self._attempts.items() if key in ours}
        for erase_id, listed in ours.items():
            first_s, next_s = self._attempts.get(erase_id, (trio.current_time(),) * 2)
            if trio.current_time() >= next_s:
                await self._attempt(listed)
                now_s = trio.current_time()
                self._attempts[erase_id] = first_s, now_s + min((now_s - first_s) / 4, PAUSE_S_MAX)

    async def _attempt(self, listed: Erasure) -> None:
        own, erase_id = self.node.home.card.organisation, listed.request.erase_id
        is_due = self.node.home.config.vault.auto_erase and own in listed.missing
        try:
            if listed.custodian == own:
                async with open_locks(self.node.home).hold(LOCK, wait_s=0):
                    await self._as_custodian(listed) if is_due else await self._instruct_holders(listed)
            elif is_due:
                await self._certify_copies(listed)
        except LockBusy:  # A command or another machine is at work.
            return
        except (P2PLedgerError, OSError) as error:
            await _in_thread(partial(self._note_obstacle, erase_id, str(error)))

    def _note_obstacle(self, erase_id: bytes, reason: str) -> None:
        if not self._context.papers.obstacle(erase_id):
            log.warning("erasure_waits", erasure=erase_id.hex(), reason=reason)
        self._context.papers.note_obstacle(erase_id, reason)

    async def _certify(self, erase_id: bytes) -> None:
        await erasure.certify(self.node.ledger, self._context.papers, erase_id)
        log.info("erasure_certified", erasure=erase_id.hex())

    # As the custodian

    async def _as_custodian(self, listed: Erasure) -> None:
        asked = await erasure.proven_erasure(self.node.ledger, listed.request.erase_id)
        if asked.custodian != listed.custodian or asked.custodian not in asked.missing:
            return
        order, patient = await self._order(asked), await patient_of(self.node.ledger, asked.request.pid)
        steps = erasure.carry_out_order(order, self._context, patient, self.node.now_ms())
        try:
            while await _in_thread(partial(next, steps, "")):
                pass
        except P2PLedgerError, OSError:
            with suppress(P2PLedgerError):  # The holders need not wait for our backups or old versions.
                await self._instruct_holders(asked)
            raise
        await self._certify(order.erase_id)
        await self._instruct_holders(asked)

    async def _order(self, asked: Erasure) -> EraseOrder:
        """Return the erasure's order, which is worked out again if a rollback has lost it."""
        context, erase_id = self._context, asked.request.erase_id
        assert asked.decided is not None, "an erasure with holders is decided"
        await _in_thread(StorePlace.own(self.node.home).require_only_store)
        for part in asked.decided.terms.parts:
            if not await _in_thread(partial(self.vault.has_batch, part.batch_id)):
                raise Unavailable(
                    f"the vault lacks batch {part.batch_id.hex()}. Mount its volume, or run 'p2pledger vault repair "
                    "--restore'. If it is lost for good, run 'erase run --accept-loss' and 'erase certify'"
                )
        await prepare_order(asked, context, self.replicas)
        make = partial(erasure.make_order, self.vault, context.custodian.box, context.chain, asked)
        await _in_thread(partial(context.papers.set_aside, erase_id, make))
        if (order := await _in_thread(partial(context.papers.known_order, erase_id))) is None:
            raise StoreError("the database has lost the order that was just stored")
        return order

    async def _instruct_holders(self, listed: Erasure) -> None:
        """Send the order to the holders, once our vault is rid of the records. Their own setting decides the rest."""
        is_awaited = self.replicas.holders and {*listed.missing} - {listed.custodian}
        if not is_awaited or not await _in_thread(partial(self._has_new_manifests, listed)):
            return
        order = await self._order(await erasure.proven_erasure(self.node.ledger, listed.request.erase_id))
        with suppress(Unavailable):  # The reply to the order says which holder is away.
            await self.replicas.keep(order.batches)
        sign = partial(erasure.sign_order, order, self.vault.store, self._context.chain, self.node.account)
        if failures := await self.replicas.send_order(EraseCopies(order.erase_id, encode(await _in_thread(sign)))):
            if self.node.home.config.vault.auto_erase:
                await self.replicas.delete(order.names)  # As `erase run` does. Only the certificate is then missing.
            raise Unavailable("; ".join(failures))

    def _has_new_manifests(self, listed: Erasure) -> bool:
        parts = () if listed.decided is None else listed.decided.terms.parts
        return not any(erasure.lists_any(self.vault.manifest(part.batch_id), part) for part in parts)

    # As a holder of copies

    async def obey(self, owner: Bytes16, request: EraseCopies) -> Done:
        """Carry out a custodian's order at once, while the manifests that it names are the newest."""
        ledger, home = self.node.ledger, self.node.home
        if not home.config.vault.auto_erase:
            raise Rejected(Code.E_STATE, "its operator runs 'erase replica' by hand, because vault.auto_erase is off")
        asked = await erasure.proven_erasure(ledger, request.erase_id)
        if asked.custodian != owner:
            raise Rejected(Code.E_ROLE, "this erasure belongs to another custodian")
        signed = erasure.check_order(request.order, home.founding.chain, await erasure.account_of(ledger, owner), asked)

        def erase() -> None:
            try:
                copies = self._only_copies(owner)
                erasure.carry_out_at_holder(
                    signed, copies, self._context.papers, home.card.organisation, self.node.now_ms()
                )
            except (P2PLedgerError, OSError) as error:
                self._note_obstacle(request.erase_id, str(error))
                raise Unavailable("it cannot erase its copies yet; its 'doctor' says why") from error

        if home.card.organisation in asked.missing:
            async with open_locks(home).hold(LOCK, owner, wait_s=0):
                await trio.to_thread.run_sync(erase)  # A long one outlasts the request, and leaves its report.
            self._attempts.pop(request.erase_id, None)
        return Done()

    def _only_copies(self, owner: Bytes16) -> ObjectStore:
        require_mounted_copies(self.node.home, owner)
        copies = self.copies_of(owner)
        StorePlace(self.node.home, owner).require_only_store()
        return copies

    async def _certify_copies(self, listed: Erasure) -> None:
        papers, erase_id = self._context.papers, listed.request.erase_id

        def is_done() -> bool:
            if papers.report(erase_id) is None or (order := papers.known_order(erase_id)) is None:
                return False
            require_still_erased(order, self._only_copies(listed.custodian))
            return True

        if await _in_thread(is_done):
            await self._certify(erase_id)


def require_still_erased(order: EraseOrder, store: ObjectStore) -> None:
    """Check a store just before a certificate. The report may be from before a restore, or by an earlier release."""
    erasure.require_gone(order, store)
    erase_versions(store, [*order.names, *order.batches])


async def _in_thread(work: Callable[[], T]) -> T:
    """Run a step that may be as long as a backup. The service does not wait for it to stop; all can be repeated."""
    return await trio.to_thread.run_sync(work, abandon_on_cancel=True)
