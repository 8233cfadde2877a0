"""Decide an erasure request as the custodian, for `erase decide` and for the privacy officer's console.

The custodian erases other versions of the records through requests of its own (see `versions.py`).
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from p2pledger.custodian.erasure.steps import EraseLetter, further_copies, letters_of, parts_of
from p2pledger.custodian.erasure.versions import ErasurePlans
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import EraseDecision, Erasure
from p2pledger.health.vocabulary import ErasureBasis
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage


@dataclass(frozen=True, slots=True)
class ErasureDecider:
    """Sends one custodian's decisions. All calls block, and so do the two functions that reach the chain."""

    vault: Vault
    plans: ErasurePlans
    submit: Callable[[Sequence[Record]], object]
    """Submits operations in one transaction."""
    erasures_of: Callable[[bytes], Sequence[Erasure]]
    """Returns a patient's erasure requests."""

    def refuse(self, erase_id: bytes, basis: ErasureBasis | None, reason: bytes | None = None) -> None:
        """Keep all the records."""
        self.submit([EraseDecision(erase_id, "refuse", basis, (), None, reason)])
        self.plans.finish(erase_id)  # Drop the plan of an earlier decision that never reached the chain.

    def accept(
        self, letter: EraseLetter, kept: Collection[RecordRef], basis: ErasureBasis | None, reason: bytes | None = None
    ) -> Sequence[EraseLetter]:
        """Erase the records that are not `kept`, and return the further requests for their other versions."""
        erase_id, (leaving, versions) = letter.erase_id, self._affected(letter, kept)
        parts, salt = parts_of(leaving, self.batch_size), None if kept else letter.salt
        verdict = EraseDecision(erase_id, "partial" if kept else "accept", basis, parts, salt, reason)
        if not versions:
            self.submit([verdict])
            self.plans.finish(erase_id)
            return ()
        # Keep a matching plan: its transactions may still arrive.
        if {ref for one in self.plans.of(erase_id) for ref in one.refs} != set(versions):
            self.plans.keep(erase_id, tuple(letters_of(letter.pid, versions)))
        self.submit([verdict, *self._request_and_accept(self.plans.of(erase_id)[0])])
        return self.resume(erase_id)

    def resume(self, erase_id: bytes) -> Sequence[EraseLetter]:
        """Submit the rest of a decision that is partly on the chain, and return its further requests, if any."""
        letters = self.plans.of(erase_id)
        sent = {one.request.erase_id for one in self.erasures_of(letters[0].pid)} if letters else set[bytes]()
        if not letters or letters[0].erase_id not in sent:
            return ()
        for one in letters:
            if one.erase_id not in sent:
                self.submit(self._request_and_accept(one))
        self.plans.finish(erase_id)
        return letters

    def remaining_copies(self, letter: EraseLetter, kept: Collection[RecordRef] = ()) -> list[RecordRef]:
        """Return the copies of the erased records that would remain, because nobody asked to erase them."""
        leaving, versions = self._affected(letter, kept)
        return further_copies(self.vault, letter.pid, {*leaving, *versions})

    def batch_size(self, batch: bytes) -> int:
        """Return the number of records that a batch was stored with."""
        manifest = self.vault.manifest(batch)
        return len(manifest.entries) + len(manifest.erased)

    def _affected(
        self, letter: EraseLetter, kept: Collection[RecordRef]
    ) -> tuple[list[RecordRef], Collection[RecordRef]]:
        """Return the records to erase, and their other versions."""
        staying = set(kept)
        if unknown := staying.difference(letter.refs):
            raise InvalidInput(f"the request does not include record {min(map(str, unknown))}")
        leaving = [ref for ref in letter.refs if ref not in staying]
        versions = Lineage(self.vault.chart(letter.pid)).others(leaving)
        if held := staying.intersection(versions):
            raise InvalidInput(
                f"record {min(map(str, held))} is to be kept, but another version of it is not, and a record is "
                "erased with all its versions. Keep all of them"
            )
        return leaving, versions

    def _request_and_accept(self, letter: EraseLetter) -> list[Record]:
        parts = parts_of(letter.refs, self.batch_size)
        return [letter.request("custodian"), EraseDecision(letter.erase_id, "accept", None, parts, letter.salt)]
