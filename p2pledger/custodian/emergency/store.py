"""An organisation's emergency summaries (`records/emergency.py`), and the journal of their openings.

Summaries can be read and opened while the database is down, from this machine's copy of it. The opening then goes into
this machine's own sequence, which only protocol version 4 can log. Under earlier versions it is refused.
"""

import secrets
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

import trio

from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.access_log.spool import is_written_soon
from p2pledger.custodian.emergency.journal import ORGANISATION, Entry, Journal, Progress
from p2pledger.custodian.emergency.old_folder import CAPSULES, conflicts_in, import_folder, keep_conflicts
from p2pledger.custodian.service.database import Tables, tables_beside
from p2pledger.custodian.two_machines.machines import machine_id
from p2pledger.health import state_keys
from p2pledger.health.access.emergency import (
    ANCHOR_WITHIN_MS,
    OfflineOpening,
    decode_offline_head,
    opening_bytes,
    sign_opening,
)
from p2pledger.health.identity.directory import decode_identity
from p2pledger.health.records.commitments import SALT_BYTES, commit
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import BoxKey, sha256, verify
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused, Rejected, StoreError
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, ChainId, Millis, Signature
from p2pledger.records.emergency import EmergencyCapsule, OpenedSummary, PreparedOpening, open_capsule, read_capsule
from p2pledger.wallet.keyring import Custodian, PersonKeys

T = TypeVar("T")
_OWN = "own emergency sequence"
"""A random value in the spool. With it, a machine that has lost its spool begins a new sequence."""


@dataclass(frozen=True, slots=True)
class ListedOpening:
    """An entry of the journal, and whether the chain has it."""

    sequence: bytes
    """Empty for the organisation's own sequence."""
    opening: OfflineOpening
    is_anchored: bool


class EmergencyStore:
    """The summaries and the journal. Its plain methods block, and all may raise StoreError."""

    def __init__(
        self,
        folder: Path,
        chain: ChainId,
        organisation: bytes,
        box: BoxKey,
        *,
        tables: Tables | None = None,
        has_sequences: Callable[[], bool] = lambda: False,
    ) -> None:
        """Open the store. Raises ConfigError.

        `folder` is where earlier releases keep their files, which are imported. Without `tables`, the database is that
        of the home around the folder, if there is one. `has_sequences` tells whether the chain can log the openings
        of a machine's own sequence.
        """
        self._folder, self._chain, self._organisation, self._box = folder, chain, organisation, box
        self._tables = tables or tables_beside(folder, Custodian.of_box_seed(organisation, box.seed))
        self._shared, self._local = Journal(self._tables), Journal(self._tables.local)
        self._has_sequences = has_sequences

    def __repr__(self) -> str:
        return f"EmergencyStore({self._tables.location})"

    def _reading(self, work: Callable[[], T]) -> T:
        """Run `work` on the database, or on this machine's copy while the database is down."""

        def after_import() -> T:
            if not self._tables.is_on_copy:
                import_folder(self._folder, self._tables)
            return work()

        return self._tables.read_despite_outage(after_import)

    # Storing

    async def keep(self, ledger: LedgerClient, data: bytes) -> EmergencyCapsule:
        """Store an encrypted emergency summary, after verifying the patient's key against the chain.

        It replaces the patient's older summary. Raises InvalidInput if the summary is for another organisation or
        chain, is older than the stored one, or cannot be decrypted. Raises ProofError if the chain has another key for
        the patient.
        """
        capsule = read_capsule(data)
        self._content(capsule)
        height, value = await fresh_state(ledger, state_keys.identity(capsule.pid))
        identity = decode_identity(value)
        if identity is None or identity.kind != "patient" or identity.key != capsule.patient:
            raise ProofError(
                f"checkpoint {height}: {capsule.patient.hex()} is not the key of patient {capsule.pid.hex()}"
            )
        await trio.to_thread.run_sync(self._replace, capsule, data)
        return capsule

    def _replace(self, capsule: EmergencyCapsule, data: bytes) -> None:
        import_folder(self._folder, self._tables)
        with self._tables.transaction() as rows:
            stored = rows.get(CAPSULES, capsule.pid)
            if stored is not None and read_capsule(stored).made_ms > capsule.made_ms:
                raise InvalidInput(f"a newer capsule (emergency note) of patient {capsule.pid.hex()} is already stored")
            rows.put(CAPSULES, {capsule.pid: data})

    def made_ms(self, pid: bytes) -> int | None:
        """Return when a patient wrote her emergency summary, or None if she has left none."""
        data = self._reading(lambda: self._tables.get(CAPSULES, pid))
        return None if data is None else read_capsule(data).made_ms

    def newest_first(self, pids: Iterable[bytes]) -> list[bytes]:
        """Return those of these identities that have a summary, starting with that of the newest."""
        made = {pid: made_ms for pid in pids if (made_ms := self.made_ms(pid)) is not None}
        return sorted(made, key=made.__getitem__, reverse=True)

    def count(self) -> int:
        """Return the number of patients who have left a summary."""
        return self._reading(lambda: self._tables.count(CAPSULES))

    def kept(self) -> list[EmergencyCapsule]:
        """Return all stored emergency summaries, still encrypted, ordered by patient id."""
        return [read_capsule(data) for _, data in self._reading(lambda: sorted(self._tables.all(CAPSULES)))]

    # Opening

    def open(self, pid: bytes, reader: PersonKeys, reason: str, now_ms: int | None = None) -> OpenedSummary:
        """Write a durable journal entry for an emergency access, and then decrypt the patient's emergency summary.

        Raises Rejected(E_NOT_FOUND) if the patient has no summary, Rejected(E_OFFLINE_UNANCHORED) if the entry could
        never be logged, and InvalidInput if the reason is empty or the reader is from another organisation.
        """
        if reader.organisation != self._organisation:
            raise InvalidInput(f"reader {reader.did.hex()} is not from organisation {self._organisation.hex()}")

        def open_() -> OpenedSummary:
            prepared = self.prepare(pid, reader.account, reason, int(time.time() * 1000) if now_ms is None else now_ms)
            return self.open_signed(prepared, sign_opening(reader.signing, self._chain, prepared.opening))

        try:
            return open_()
        except _OutOfSequence:  # Somebody else was faster, or the database has just failed.
            return open_()

    def prepare(self, pid: bytes, reader: AccountKey, reason: str, now_ms: int) -> PreparedOpening:
        """Build the journal entry that a reader must sign to open an emergency summary. Raises like `open`."""
        if not reason.strip():
            raise InvalidInput("an emergency opening needs a written reason")
        return self._reading(partial(self._prepare, pid, reader, reason, now_ms))

    def _prepare(self, pid: bytes, reader: AccountKey, reason: str, now_ms: int) -> PreparedOpening:
        capsule, salt = self._capsule(pid), secrets.token_bytes(SALT_BYTES)
        journal, sequence = self._sequence_in_use()
        number, previous = journal.next_place(sequence)
        opening = OfflineOpening(
            organisation=Bytes16(self._organisation),
            number=number,
            previous=previous,
            access_id=Bytes16(secrets.token_bytes(16)),
            pid=capsule.pid,
            capsule=capsule.hash,
            opened_ms=Millis(now_ms),
            reader=reader,
            reason_commit=Bytes32(commit(salt, "text/plain", reason.encode())),
        )
        return PreparedOpening(opening, salt, reason)

    def open_signed(self, prepared: PreparedOpening, signature: Signature) -> OpenedSummary:
        """Store a journal entry that the reader has signed, and then decrypt the emergency summary.

        Raises InvalidInput if the entry is wrongly signed, or must be prepared again because it is out of sequence.
        """
        opening = prepared.opening
        if not verify(opening.reader, opening_bytes(self._chain, opening), signature):
            raise InvalidInput(f"opening {opening.number} is not signed by its reader")
        capsule = self._reading(partial(self._log, Entry(opening, signature, Bytes32(prepared.salt), prepared.reason)))
        return OpenedSummary(self._content(capsule), capsule.made_ms, opening)

    def _log(self, entry: Entry) -> EmergencyCapsule:
        capsule = self._capsule(entry.opening.pid)
        if entry.opening.capsule != capsule.hash:
            raise _OutOfSequence(f"opening {entry.opening.number} is for an emergency note that has been replaced")
        journal, sequence = self._sequence_in_use()
        try:
            journal.append(sequence, entry)
        except InvalidInput as error:
            raise _OutOfSequence(str(error)) from error
        return capsule

    def _sequence_in_use(self) -> tuple[Journal, bytes]:
        if not (self._tables.is_on_copy or (self._has_sequences() and self._is_file_locked())):
            return self._shared, ORGANISATION
        if not self._has_sequences():
            raise Rejected(
                Code.E_OFFLINE_UNANCHORED,
                "the database is down, and before protocol version 4 the chain cannot log an emergency note that was "
                "opened without it. Break the glass on the chain, or bring the database back",
            )
        with self._tables.local.transaction() as rows:
            if (own := rows.get(_OWN, b"")) is None:
                rows.put(_OWN, {b"": (own := secrets.token_bytes(16))})
        return self._local, sha256(own + machine_id(self._tables))[:16]

    def _is_file_locked(self) -> bool:
        """Try the write lock with an empty transaction. A real entry that was given up on could still be committed."""

        def take_lock() -> None:
            with self._tables.transaction():
                pass

        return not (self._tables.is_shared or is_written_soon(take_lock))

    def content(self, pid: bytes) -> bytes:
        """Decrypt an emergency summary for an access that the chain allowed, which needs no journal entry.

        Raises Rejected(E_NOT_FOUND) if the patient has no summary.
        """
        return self._content(self._reading(lambda: self._capsule(pid)))

    def _capsule(self, pid: bytes) -> EmergencyCapsule:
        if (data := self._tables.get(CAPSULES, pid)) is None:
            raise Rejected(Code.E_NOT_FOUND, f"no emergency capsule of patient {pid.hex()}")
        return read_capsule(data)

    def _content(self, capsule: EmergencyCapsule) -> bytes:
        if (capsule.chain, capsule.organisation) != (self._chain, self._organisation):
            raise InvalidInput(
                f"the capsule is for organisation {capsule.organisation.hex()} of chain {capsule.chain.hex()}"
            )
        return open_capsule(capsule, self._box)

    # Listing

    def listed(self) -> list[ListedOpening]:
        """Return the whole journal, sequence by sequence. Raises InvalidInput if an entry is missing or altered."""
        return self._reading(lambda: self._listed(lambda _: 0))

    def openings(self) -> list[OfflineOpening]:
        """Return the openings that `listed` does."""
        return [one.opening for one in self.listed()]

    def unanchored(self) -> list[OfflineOpening]:
        """Return the journal entries of emergency openings that have not been submitted to the chain yet."""
        return [one.opening for one in self._reading(lambda: self._listed(lambda anchored: anchored))]

    def _listed(self, start: Callable[[int], int]) -> list[ListedOpening]:
        """List the database's and the spool's entries. `start` says how many to skip, given how many are anchored."""
        found, shared, local = [], self._shared.sequences(), self._local.sequences()
        for sequence in {**shared, **local}:
            ours, theirs = local.get(sequence, Progress()), shared.get(sequence, Progress())
            anchored, journal = (
                max(ours.anchored, theirs.anchored),
                self._local if ours.count > theirs.count else self._shared,
            )
            entries = journal.entries(sequence, start(anchored))
            found += [ListedOpening(sequence, one.opening, one.opening.number <= anchored) for one in entries]
        return found

    def overdue(self, now_ms: int) -> list[OfflineOpening]:
        """Return the openings that the chain should have by now. They raise an alarm, but close no summary."""
        return [one for one in self.unanchored() if now_ms - one.opened_ms > ANCHOR_WITHIN_MS]

    # Passing openings on

    async def anchor(self, ledger: LedgerClient, done: Callable[[OfflineOpening], None] = lambda _: None) -> int:
        """Submit the emergency openings that are not on the chain yet, oldest first, and return their number.

        The organisation sends them. This is safe to repeat after a crash: journal entries that the chain already has
        (E_DUP) are skipped. Raises the errors of `LedgerClient.submit`.
        """
        count = await self.anchor_own(ledger, done)
        await trio.to_thread.run_sync(self.share_own)
        await trio.to_thread.run_sync(import_folder, self._folder, self._tables)
        try:
            count += await _anchor(self._shared, ledger, done)
        except Refused as error:
            if error.code is not Code.E_STATE or not await self._follow_chain(ledger):
                raise
        else:
            await self._follow_chain(ledger)
        if conflicts := await trio.to_thread.run_sync(conflicts_in, self._folder):
            raise StoreError(
                f"{counted(len(conflicts), 'opening')} from before an upgrade or after a restore cannot be logged on "
                f"the chain, because other openings have the same numbers. Give {conflicts[0].parent} to your privacy "
                "officer, and then delete it"
            )
        return count

    async def _follow_chain(self, ledger: LedgerClient) -> bool:
        """Skip the openings that only the chain has after a restore, and return whether there were any."""
        if (value := (await fresh_state(ledger, state_keys.offline_head(self._organisation)))[1]) is None:
            return False
        set_aside = partial(keep_conflicts, self._folder)
        return await trio.to_thread.run_sync(self._shared.continue_from, decode_offline_head(value), set_aside)

    async def anchor_own(self, ledger: LedgerClient, done: Callable[[OfflineOpening], None] = lambda _: None) -> int:
        """Like `anchor`, for this machine's own sequence only. It does not need the database."""
        return await _anchor(self._local, ledger, done)

    def share_own(self) -> None:
        """Copy this machine's own sequence to the database, where it outlasts the machine."""
        local = self._local.sequences()
        shared = self._shared.sequences() if local else {}
        for sequence, ours in local.items():
            theirs = shared.get(sequence, Progress())
            if ours.count > theirs.count:
                _copy(sequence, self._local, self._shared, ours.anchored)
            elif ours.count < theirs.count:  # The machine's disk has gone back to a snapshot.
                _copy(sequence, self._shared, self._local, theirs.anchored)
            elif ours.anchored > theirs.anchored:
                self._shared.advance(sequence, Progress(anchored=ours.anchored))
            if ours.shared < ours.count:
                self._local.advance(sequence, Progress(shared=ours.count))


class _OutOfSequence(InvalidInput):
    """A prepared entry no longer fits the journal."""


def _copy(sequence: bytes, source: Journal, target: Journal, anchored: int) -> None:
    entries = {one.opening.number: encode(one) for one in source.entries(sequence)}
    if parted := target.adopt(sequence, entries, anchored):
        raise StoreError(
            f"{source.store.location} and {target.store.location} have different emergency openings from number "
            f"{min(parted)} on. Was this machine's disk restored from a snapshot?"
        )


async def _anchor(journal: Journal, ledger: LedgerClient, done: Callable[[OfflineOpening], None]) -> int:
    """Anchor a journal's sequences. One that the chain refuses does not hold up the others."""
    count, refusals = 0, list[Refused]()
    for sequence, progress in (await trio.to_thread.run_sync(journal.sequences)).items():
        waiting = await trio.to_thread.run_sync(journal.entries, sequence, progress.anchored)
        try:
            for entry in waiting:
                await _submit(ledger, sequence, entry)
                await trio.to_thread.run_sync(journal.advance, sequence, Progress(anchored=entry.opening.number))
                done(entry.opening)
                count += 1
        except Refused as error:
            refusals.append(error)
    if refusals:
        raise refusals[0]
    return count


async def _submit(ledger: LedgerClient, sequence: bytes, entry: Entry) -> None:
    try:
        await ledger.submit(entry.operation(sequence))
    except (Refused, Rejected) as error:
        if error.code is not Code.E_DUP:
            raise
