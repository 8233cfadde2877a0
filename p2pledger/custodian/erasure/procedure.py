"""Carry out one erasure on an operator's request, at its custodian or at a holder of copies.

`steps.py` has the steps; this module gives their order, the lock and the checks. Everything here can be repeated.
"""

from collections.abc import Callable
from dataclasses import dataclass

import trio

from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.custodian.daemon import copies_of, own_store, replicas_of
from p2pledger.custodian.erasure.letters import erasure_of
from p2pledger.custodian.erasure.rechecks import LOCK
from p2pledger.custodian.erasure.replicas import prepare_order, require_batches, require_mounted_copies
from p2pledger.custodian.erasure.service import require_still_erased
from p2pledger.custodian.erasure.steps import (
    EraseOrder,
    ErasureContext,
    ErasureFiles,
    SignedOrder,
    carry_out,
    carry_out_at_holder,
    certify,
    proven_erasure,
    remains,
)
from p2pledger.custodian.erasure.store_places import StorePlace
from p2pledger.custodian.ingest.commit import patient_of
from p2pledger.custodian.reads.lost_records import accepted_as_lost
from p2pledger.custodian.service.database import open_locks
from p2pledger.health.records.erasure import Erasure
from p2pledger.home.home import Home
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.records.objects.objects import is_content
from p2pledger.wallet.keyring import Patient

_SERVICE_S_MAX = 24 * 3600.0
"""How long to wait while the vault service is erasing, which includes a whole backup."""


@dataclass(frozen=True, slots=True)
class ErasureRun:
    """One erasure in one home. `say` receives the progress and the warnings."""

    home: Home
    erase_id: bytes
    now_ms: Callable[[], int]
    say: Callable[[str], None]
    accepts_loss: bool = False
    """Whether the operator has declared that records which the store lacks are lost for good."""

    async def fetch_accepted(self, ledger: LedgerClient) -> tuple[Erasure, Patient]:
        """Return the proven erasure and its patient. Raise InvalidInput unless this custodian has accepted it."""
        asked, name = await proven_erasure(ledger, self.erase_id), self.erase_id.hex()
        patient = await patient_of(ledger, asked.request.pid)
        if asked.custodian != self.home.card.organisation:
            raise InvalidInput(
                f"erasure {name} belongs to another custodian. If you hold copies for it, run 'erase replica'"
            )
        if asked.status == "refused":
            raise InvalidInput(f"erasure {name} was refused: there is nothing to delete")
        return asked, patient

    async def erase_as_custodian(
        self, asked: Erasure, patient: Patient, context: ErasureContext, *, will_sign_order: bool
    ) -> EraseOrder | None:
        """Delete the records from the vault, its backups and its replicas. Return the order, if it is still known."""
        backups = {one.set_id for one in context.backups.sets()}
        try:
            if context.papers.report(self.erase_id) is None or will_sign_order:  # A signed order names the manifests.
                await self._prepare_order(asked, context)
            async with open_locks(self.home).hold(LOCK, wait_s=_SERVICE_S_MAX):
                steps = carry_out(asked, context, patient, self.now_ms())
                while step := await trio.to_thread.run_sync(next, steps, ""):  # A lost lock stops it between two steps.
                    self.say(f"done: {step}")
        finally:  # It may stop after this machine's backups, and a repetition would find them unchanged.
            if backups - {one.set_id for one in context.backups.sets()}:
                self.say(
                    "the vault in all tapes and off-site copies of your backups is unreadable now: "
                    "copy the backup again"
                )
        order = context.papers.known_order(self.erase_id)
        if asked.custodian not in asked.missing:
            context.papers.finish(self.erase_id)
        if order is not None and asked.missing:
            await self._erase_copies(context, order)
        return order

    async def _prepare_order(self, asked: Erasure, context: ErasureContext) -> None:
        assert asked.decided is not None, "a proven erasure is decided"
        batches = [part.batch_id for part in asked.decided.terms.parts]
        lost = {batch.hex() for batch in batches} if self.accepts_loss else accepted_as_lost(self.home)
        replicas = replicas_of(self.home, context.vault)
        StorePlace.own(self.home).require_present()
        await require_batches(batches, context.vault, replicas, lost)
        await prepare_order(asked, context, replicas)

    async def _erase_copies(self, context: ErasureContext, order: EraseOrder) -> None:
        """Delete the copies at the replicas that are reachable. Every holder must still receive the order as a file."""
        replicas = replicas_of(self.home, context.vault)
        if not replicas.holders:
            return
        try:
            await replicas.delete(order.names)
            await replicas.keep([batch for batch in order.batches if context.vault.has_batch(batch)])
            self.say(f"done: copies at {', '.join(holder.name for holder in replicas.holders)}")
        except Unavailable as error:
            self.say(f"not done: {error}. Run the command again, or give the holders the order (--order-to)")

    def erase_as_holder(self, asked: Erasure, signed: SignedOrder, papers: ErasureFiles) -> None:
        """Delete the copies that another custodian's order names. The order must have passed `check_order`."""
        place = StorePlace(self.home, asked.custodian)
        if self.accepts_loss:
            place.accept_loss()
        else:
            require_mounted_copies(self.home, asked.custodian)
        place.require_present()
        copies = copies_of(self.home, asked.custodian)
        if not any(map(is_content, copies.names())):
            place.require_only_store()
            self.say(
                f"warning: {copies} has no records of this custodian. If your copies are on a volume that is not "
                "mounted, mount it and run this command again before you certify"
            )
        holder = self.home.card.organisation
        # Once all is done, an old order would only delete the manifests that a later erasure has written.
        if holder in asked.missing or papers.report(self.erase_id) is None or remains(signed.order, [copies]):
            carry_out_at_holder(signed, copies, papers, holder, self.now_ms())

    async def certify(self, ledger: LedgerClient, papers: ErasureFiles, *, is_attended: bool) -> Receipt | None:
        """Check the store once more, and certify. Return None if the chain already has the certificate."""
        if any(
            one.holder == self.home.card.organisation for one in (await erasure_of(ledger, self.erase_id)).certified
        ):
            papers.finish(self.erase_id)
            return None
        if papers.report(self.erase_id) is not None and (order := papers.known_order(self.erase_id)) is not None:
            await trio.to_thread.run_sync(self._require_erased, order, is_attended)
        return await certify(ledger, papers, self.erase_id)

    def _require_erased(self, order: EraseOrder, is_attended: bool) -> None:
        (place := StorePlace(self.home, order.custodian)).require_present()
        is_own = order.custodian == self.home.card.organisation
        require_still_erased(order, own_store(self.home) if is_own else copies_of(self.home, order.custodian))
        if is_attended:
            place.require_only_store()
        elif warning := place.prepare_certificate():
            self.say(f"warning: this certificate is also your word for an earlier store: {warning}")
