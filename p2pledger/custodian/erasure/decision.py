"""Decide an erasure request as the custodian, for `erase decide` and for the privacy officer's console.

The custodian erases the records' other versions, and the files that only they have, through requests of its own (see
`versions.py`).
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents, patient_status
from p2pledger.client.plurals import counted
from p2pledger.custodian.erasure.files import DocumentFiles, files_needed
from p2pledger.custodian.erasure.steps import EraseLetter, further_copies, indices_of, letters_of, parts_of
from p2pledger.custodian.erasure.versions import ErasurePlans
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.health.consent.denials import denials_of
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import EraseDecision, Erasure
from p2pledger.health.vocabulary import ErasureBasis
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.manifest import Manifest
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage
from p2pledger.records.wholes import Whole
from p2pledger.wallet.keyring import Custodian


async def hidden_now(ledger: LedgerClient, pid: bytes) -> Whole:
    """Return the visits and records that a patient hides from anybody, now or from a later date."""
    now_ms, denials = ledger.time.now_ms(), denials_of(await patient_consents(ledger, pid))
    return Whole.denied_by(one for one in denials if now_ms < one.source.terms.valid_to_ms)


async def merged_now(ledger: LedgerClient, pid: bytes) -> list[bytes]:
    """Return the identities that a patient is merged with."""
    return [one.pid for one in (await patient_status(ledger, pid)).merged]


async def awaits_repair_now(ledger: LedgerClient, lost: LostRecords, pid: bytes) -> bool:
    """Return whether a repair may yet bring a lost batch back to a patient's chart."""
    is_awaited = await lost.awaits_repair(ledger, [pid])
    await lost.save_noticed()  # The operator can only give up a loss that is in the database.
    return is_awaited


class _Affected(NamedTuple):
    """What a decision erases."""

    leaving: list[RecordRef]
    """Those of the requested records that are not kept."""
    further: list[RecordRef]
    """Their other versions, and the files that only they have."""
    broken: Mapping[str, Sequence[RecordRef]]
    """Those of the records that hold a file which is still needed, by the file's id."""


class Remainder(NamedTuple):
    """Copies and files that a decision leaves in one chart. One further request can erase them."""

    pid: bytes
    is_needed: bool
    """Whether the decision keeps them, or they are files that a remaining record may need."""
    refs: list[RecordRef]


@dataclass(frozen=True, slots=True)
class ErasureDecider:
    """Sends one custodian's decisions. All calls block, and so do the functions that reach the chain."""

    vault: Vault
    plans: ErasurePlans
    submit: Callable[[Sequence[Record]], object]
    """Submits operations in one transaction."""
    erasures_of: Callable[[bytes], Sequence[Erasure]]
    """Returns a patient's erasure requests."""
    hidden_of: Callable[[bytes], Whole]
    """Returns what `hidden_now` does for a patient."""
    merged_with: Callable[[bytes], Sequence[bytes]]
    """Returns what `merged_now` does for a patient."""
    awaits_repair: Callable[[bytes], bool]
    """Returns what `awaits_repair_now` does for a patient."""
    ever_merged_with: Callable[[bytes], Sequence[bytes]]
    """Returns what `ever_merged` does for a patient."""
    custodian: Custodian

    def refuse(self, erase_id: bytes, basis: ErasureBasis | None, reason: bytes | None = None) -> None:
        """Keep all the records."""
        self.submit([EraseDecision(erase_id, "refuse", basis, (), None, reason)])
        self.plans.finish(erase_id)  # Drop the plan of an earlier decision that never reached the chain.

    def accept(
        self, letter: EraseLetter, kept: Collection[RecordRef], basis: ErasureBasis | None, reason: bytes | None = None
    ) -> Sequence[EraseLetter]:
        """Erase the records that are not `kept`, and return the further requests for their versions and files."""
        erase_id, (leaving, versions, broken) = letter.erase_id, self._affected(letter, kept)
        _require_no_broken_file(broken)
        self._require_nothing_uncovered(letter.pid, {*leaving, *versions})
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
        """Return the copies and files of the erased records that would remain, in her chart or a merged one."""
        return self._remaining(letter, kept)[0]

    def remainders(self, letter: EraseLetter, kept: Collection[RecordRef]) -> list[Remainder]:
        """Return what `remaining_copies` does, grouped into the requests that would erase it."""
        remaining, manifests, erased = self._remaining(letter, kept)
        if not remaining:
            return []
        needed = {*kept, *files_needed(self.vault, manifests, erased)}
        pids, groups = {x.batch_id: x.pid for x in manifests}, defaultdict[tuple[bytes, bool], list[RecordRef]](list)
        for ref in remaining:
            groups[pids[ref.batch_id], ref in needed].append(ref)
        return [
            Remainder(pid, is_needed, [*portion.refs])
            for (pid, is_needed), refs in groups.items()
            for portion in letters_of(pid, refs)
        ]

    def batch_size(self, batch: bytes) -> int:
        """Return the number of records that a batch was stored with."""
        manifest = self.vault.manifest(batch)
        return len(manifest.entries) + len(manifest.erased)

    def _remaining(
        self, letter: EraseLetter, kept: Collection[RecordRef]
    ) -> tuple[list[RecordRef], list[Manifest], set[RecordRef]]:
        """Return the remaining copies, the charts that they are in, and what this and earlier decisions erase."""
        leaving, versions, _ = self._affected(letter, kept)
        erased, merged = {*leaving, *versions}, self.merged_with(letter.pid)
        if not (copies := further_copies(self.vault, letter.pid, erased, merged)):
            return [], [], erased
        manifests = [manifest for pid in (letter.pid, *merged) for manifest in self.vault.chart(pid)]
        for pid in {one.pid for one in manifests}:
            erased |= self._decided(pid, manifests)
        return [ref for ref in copies if ref not in erased], manifests, erased

    def _affected(self, letter: EraseLetter, kept: Collection[RecordRef]) -> _Affected:
        staying = set(kept)
        if unknown := staying.difference(letter.refs):
            raise InvalidInput(f"the request does not include record {min(map(str, unknown))}")
        leaving = [ref for ref in letter.refs if ref not in staying]
        manifests = [*self.vault.chart(letter.pid)]
        versions = Lineage(manifests).others(leaving)
        if held := staying.intersection(versions):
            raise InvalidInput(
                f"record {min(map(str, held))} is to be kept, but another version of it is not, and a record is "
                "erased with all its versions. Keep all of them"
            )
        going = {*leaving, *versions}
        erased, pids = going | self._decided(letter.pid, manifests), (letter.pid, *self.merged_with(letter.pid))
        files = DocumentFiles.of(self.vault, pids, going | staying, erased)
        unused = [one for one in files.unused(staying) if one not in erased]
        return _Affected(leaving, [*versions, *unused], files.broken(going, staying))

    def _decided(self, pid: bytes, manifests: Sequence[Manifest]) -> set[RecordRef]:
        """Return the records whose erasure is decided, although they may still be in the vault."""
        chart = {one.batch_id: one for one in manifests}
        parts = (part for one in self.erasures_of(pid) if one.decided for part in one.decided.terms.parts)
        return {
            RecordRef(x.batch_id, at) for x in parts if x.batch_id in chart for at in indices_of(x, chart[x.batch_id])
        }

    def _require_nothing_uncovered(self, pid: bytes, leaving: Collection[RecordRef]) -> None:
        """Refuse to erase the only link by which her restriction covers a record. No trace of that link may remain."""
        merged = self.merged_with(pid)
        former = [one for one in self.ever_merged_with(pid) if one not in merged]
        hiding = {one: hidden for one in (pid, *former) if (hidden := self.hidden_of(one))}
        if not hiding:
            return
        links, hidden = ChartWholes(self.vault, can_decrypt=True), hiding.get(pid, Whole())
        if any(map(self.awaits_repair, (pid, *former))) and (
            withheld := self._withheld(links, pid, hiding) & {*leaving}
        ):
            raise InvalidInput(
                "nothing was decided, because this chart or a former duplicate may lack a batch, whose links would "
                "show whether this erasure uncovers hidden records. Run 'p2pledger vault repair --restore', or "
                "'p2pledger member losses --accept' if the batch is lost for good, or keep these records: "
                + ", ".join(sorted(map(str, withheld)))
            )
        gone = {*leaving}.union(*(self._decided(one, [*self.vault.chart(one)]) for one in (pid, *former)))
        if hidden and (found := links.uncovered_without(pid, hidden, gone)):
            raise InvalidInput(
                f"nothing was decided, because this erasure would show {counted(len(found), 'record')} that the "
                "patient hides with a visit or record which is to be erased. Have her hide them as single records or "
                "lift her restriction, erase them first, or keep the records that list them: "
                + ", ".join(map(str, found))
            )
        pairs = [(one, hider) for other in former for one, hider in ((pid, other), (other, pid)) if hider in hiding]
        if found := [x for one in pairs for x in links.uncovered_across(*one, hiding[one[1]], self.custodian, gone)]:
            raise InvalidInput(
                f"nothing was decided, because this erasure would show {counted(len(found), 'record')} that one of two "
                "charts, which were once merged, hides in the other. Erase them first, keep the records that list "
                "them, or ask that patient to lift her restriction: " + ", ".join(map(str, found))
            )

    def _withheld(self, links: ChartWholes, pid: bytes, hiding: Mapping[bytes, Whole]) -> set[RecordRef]:
        """Return the records of a chart that are hidden or withheld while a batch is lost."""
        found = set[RecordRef]()
        for one, hidden in hiding.items():
            if one == pid:
                found.update(links.of(pid, hidden, lacks_links=True))
            else:
                found.update(links.across(pid, one, hidden, self.custodian, lacks_links=True))
        return found

    def _request_and_accept(self, letter: EraseLetter) -> list[Record]:
        parts = parts_of(letter.refs, self.batch_size)
        return [letter.request("custodian"), EraseDecision(letter.erase_id, "accept", None, parts, letter.salt)]


def _require_no_broken_file(broken: Mapping[str, Sequence[RecordRef]]) -> None:
    if broken:
        raise InvalidInput(
            "nothing was decided, because this erasure would destroy a file, or a part of one, that is to be kept or "
            "that a remaining record needs. Keep it too, or have the patient request the file by itself: "
            + "; ".join(f"Binary {file} ({', '.join(sorted(map(str, refs)))})" for file, refs in broken.items())
        )
