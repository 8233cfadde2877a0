"""Compare the custodian's database with the chain, to find the patients and staff changes that a restore has lost.

A database counts as restored if a backup has marked it (`node/home/backup_mark.py`), if it is behind its revision file
(`service/database/restores.py`), or if it lacks a patient whom this custodian has enrolled, because an enrolment is
stored before it is sent. A patient who has her own wallet proves nothing, because she may never have been imported.
`custodian/patients/enrolment_hold.py` acts on the result, and `restore_losses.py` reports what else was lost.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from pathlib import Path

import structlog
import trio

from p2pledger.client.fresh import Stale, fresh_checkpoint
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.home_state import home_state, stored_height
from p2pledger.custodian.patients.enrolment_hold import HoldRows, MissingPatient, missing_rows
from p2pledger.custodian.patients.enrolment_rows import fhir_systems
from p2pledger.custodian.patients.enrolment_sender import TO_CONVERT
from p2pledger.custodian.patients.index import MISSING, NAMES, IndexRows
from p2pledger.custodian.patients.merges import TABLE as MERGES
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.reads.lost_records import RESTORES, LostRecords, accepted_as_lost
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.custodian.staff.account_marks import AccountMarks
from p2pledger.custodian.staff.list_file import StaffListReader, read_staff_file
from p2pledger.custodian.staff.staff_list import StaffList
from p2pledger.custodian.staff.withdrawn_rights import StaffOnChain
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import load_all
from p2pledger.health.enrolment.contracts import CUSTODIAL
from p2pledger.health.enrolment.status import decode_entry, status_of
from p2pledger.health.identity.credentials import credentials_of
from p2pledger.health.identity.directory import Identity, decode_identity
from p2pledger.home.home import Home
from p2pledger.home.paths import is_dir
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import ConfigError, InvalidInput, P2PLedgerError
from p2pledger.service.database.restores import UNKNOWN_AGE, BackupMark
from p2pledger.state.view import StateView

_COMPARED = "last comparison with the chain"
"""The height and time of the last comparison, by chain id."""
_POLL_S, _RETRY_S_MAX = 1.0, 15.0
_CATCH_UP_S = 10.0

log = structlog.get_logger()


class Restore(Record, frozen=True):
    """A period of which the database knows nothing."""

    since_height: int
    since_ms: int
    """When the backup was made. Both are zero if nothing of an earlier database is left."""
    until_height: int
    until_ms: int
    is_accepted: bool = False
    """Whether the operator has taken note of what cannot be brought back."""

    def row(self) -> dict[bytes, bytes]:
        """Encode this restore as a row of its table."""
        return {encode((self.since_ms, self.until_ms)): encode(self)}


def restores_of(tables: Tables) -> list[Restore]:
    """Return the restores that this database has been through, oldest first. Blocks, and raises StoreError."""
    found = (decode(Restore, data, ROW_BYTES_MAX) for _, data in tables.all(RESTORES))
    return sorted(found, key=lambda one: one.until_ms)


def is_uncompared(tables: Tables) -> bool:
    """Return whether this database is from a backup, and has yet to be compared. Blocks, and raises StoreError."""
    with tables.reading() as rows:
        return rows.backup_mark() is not None


async def compare_if_restored(ledger: LedgerClient, home: Home, tables: Tables) -> None:
    """Compare a database that is from a backup, unless that has been done. Raises like `compare`."""
    if await trio.to_thread.run_sync(is_uncompared, tables):
        await compare(ledger, home, tables)


async def compare(ledger: LedgerClient, home: Home, tables: Tables) -> None:
    """Compare the database with the newest state. Raises Stale, ConfigError, StoreError or the client's errors."""
    height, now_ms = await wait_for_fresh_state(ledger, home), ledger.time.now_ms()

    def work() -> None:
        tables.redo_log.recover()  # Once the mark is gone, nothing shows a running service that a file went back.
        with home_state(home) as state:
            staff_file = home.layout.root / home.config.vault.staff
            comparison = Comparison(tables, home.card.organisation, home.founding.chain, state, staff_file)
            comparison.run(BackupMark(height, now_ms))

    await trio.to_thread.run_sync(work)


async def wait_for_fresh_state(ledger: LedgerClient, home: Home) -> int:
    """Wait until the home's state store has every transaction so far, and return its height. Raises like `compare`."""
    if not is_dir(home.state):
        raise ConfigError(
            f"only a node's state lists the patients, and {home.state} does not exist. Start this home's node, or run "
            "'p2pledger patient missing' in the node's home. Without store.url, copy office.db there first, and back "
            "afterwards"
        )
    checkpoint, deadline = await fresh_checkpoint(ledger), trio.current_time() + _CATCH_UP_S
    while (height := await trio.to_thread.run_sync(stored_height, home)) < checkpoint:
        if trio.current_time() >= deadline:
            raise Stale(
                f"this home's state is of height {height}, and the chain has changed up to height {checkpoint}; "
                "try again when its node has caught up"
            )
        await trio.sleep(0.2)
    return height


def identities_of(organisation: bytes, state: StateView) -> Iterator[Identity]:
    """Yield an organisation's patients and staff."""
    for _, data in state.scan(state_keys.IDENTITY):
        if organisation in data:  # Most identities are other members', and need not be decoded.
            found = decode_identity(data)
            if found is not None and found.organisation == organisation:
                yield found


def has_wallet(patient: Identity, state: StateView) -> bool:
    """Return whether a patient registered with her own key, and was not enrolled by her custodian."""
    return patient.attestation_commit != CUSTODIAL and status_of(patient.did, state).enrolled_ms is None


@dataclass(frozen=True, slots=True)
class Comparison:
    """One comparison of a database with a state. Its calls block, and raise StoreError."""

    tables: Tables
    organisation: bytes
    chain: bytes
    state: StateView
    staff_file: Path | None = None

    def run(self, now: BackupMark) -> None:
        """Record the missing patients and repair the merges, if the database is older than the chain."""
        with self.tables.reading() as rows:
            mark, last = rows.backup_mark(), self._last(rows)
            newer = self._unknown(rows, last.height)
            is_restored = mark is not None or any(self._proves_loss(rows, one) for one in newer)
            is_blank = not last.height and not rows.has_any(NAMES)
        systems = fhir_systems(self.tables) if is_restored else set()
        with self.tables.reading() as rows:
            candidates = self._patients() if is_restored or is_blank else ()
            missing = [one for one in candidates if self._is_missing(rows, one, systems)]
        since = last if mark is None or mark == UNKNOWN_AGE else mark
        merges, separated = (self._merges(), [*self._separations(since.height)]) if is_restored else ({}, [])
        staff = self._staff() if is_restored or is_blank else StaffOnChain({}, [], self.tables.custodian)
        last_usable, in_file = self._staff_lists() if is_restored else (None, None)
        with self.tables.transaction() as rows:
            if (rows.backup_mark(), self._last(rows)) != (mark, last):
                return  # Another process was faster, and a clerk may have acted on its result.
            # A blank database may be a deleted one or a new one. Either way, no restriction may be overlooked.
            kept = (one for one in missing if is_restored or self._has_restrictions(one.did))
            self._note_missing(rows, [one for one in kept if self._is_missing(rows, one, systems)])
            AccountMarks(self.tables.keys).note_undone(rows, staff.credentials)
            if is_restored:
                staff.note_withdrawn(rows, last_usable or StaffList({}), since, now.time_ms, is_fallback=not in_file)
                if in_file is not None:
                    staff.note_withdrawn(rows, in_file, since, now.time_ms, is_fallback=False)
                for pair in separated:
                    MergeRows(rows).keep_apart(*pair)
                for pid, direct in merges.items():
                    MergeRows(rows).adopt(pid, direct)
                rows.put(RESTORES, Restore(*since, *now).row())
                rows.remove_backup_mark()
            rows.put(_COMPARED, {self.chain: encode(tuple(now))})

    def _is_missing(self, rows: Rows, patient: Identity, systems: Collection[str]) -> bool:
        """Return whether the database lacks a patient, or may have lost the FHIR id of one who has restrictions."""
        index, pid = IndexRows(rows), patient.did
        if not index.has(pid):
            return True
        if not systems or not has_wallet(patient, self.state) or any(index.name(system, pid) for system in systems):
            return False
        return self._has_restrictions(pid)

    def _last(self, rows: Rows) -> BackupMark:
        data = rows.get(_COMPARED, self.chain)
        return UNKNOWN_AGE if data is None else BackupMark(*decode(tuple[int, int], data, ROW_BYTES_MAX))

    def _patients(self) -> Iterator[Identity]:
        return (one for one in identities_of(self.organisation, self.state) if one.kind == "patient")

    def _staff(self) -> StaffOnChain:
        staff = [one for one in identities_of(self.organisation, self.state) if one.kind != "patient"]
        credentials = [held for one in staff for held in credentials_of(one.did, self.state)]
        return StaffOnChain({one.did: one for one in staff}, credentials, self.tables.custodian)

    def _staff_lists(self) -> tuple[StaffList | None, StaffList | None]:
        """Return the last usable list, and the file's if that is usable. Either can be the one from the backup."""
        last_usable = StaffListReader().last_usable(self.tables)
        if self.staff_file is not None:
            with suppress(InvalidInput):
                return last_usable, read_staff_file(self.staff_file, self.tables)
        return last_usable, None

    def _unknown(self, rows: Rows, after: int) -> Iterator[Identity]:
        """Yield the patients whom the database lacks, of those who were registered after a height (0: all)."""
        newer = (one for one in self._patients() if not after or one.registered > after)
        return (one for one in newer if not IndexRows(rows).has(one.did))

    def _proves_loss(self, rows: Rows, unknown: Identity) -> bool:
        return not has_wallet(unknown, self.state) and not HoldRows(rows).is_lost(unknown.did)

    def _note_missing(self, rows: Rows, patients: Sequence[Identity]) -> None:
        missing = [
            MissingPatient(one.did, one.registered, has_wallet(one, self.state), self._has_restrictions(one.did))
            for one in patients
        ]
        rows.put(MISSING, missing_rows(missing))
        custodial = (one.did for one in patients if one.attestation_commit == CUSTODIAL and one.periods == 1)
        rows.put(TO_CONVERT, {pid: b"" for pid in custodial if status_of(pid, self.state).enrolled_ms is None})

    def _has_restrictions(self, pid: bytes) -> bool:
        """Return whether the patient, under any of her identities, has forbidden anything."""
        pids = (pid, *(one.pid for one in status_of(pid, self.state).merged))
        terms = (one.terms for each in pids for one in load_all(each, self.state) if one.revoked is None)
        return any(one.base == "deny" or one.exceptions or one.btg != "policy" for one in terms)

    def _merges(self) -> dict[bytes, Sequence[bytes]]:
        """Return the direct merges on the chain, for each patient who has any there or in the database."""
        stored = {pid for pid, _ in self.tables.all(MERGES)}
        found = ((one.did, status_of(one.did, self.state).direct) for one in self._patients())
        return {pid: direct for pid, direct in found if direct or pid in stored}

    def _separations(self, after: int) -> Iterator[tuple[bytes, bytes]]:
        """Yield the pairs that the chain has separated after a height, and has not merged again."""
        for pid in (one.did for one in self._patients()):
            status = status_of(pid, self.state)
            rows = (self.state.get(state_keys.patient_history(pid, at + 1)) for at in range(status.history))
            entries = (one for one in map(decode_entry, filter(None, rows)) if one.height > after)
            others = {one.other for one in entries if one.kind == "separated" and one.other is not None}
            yield from ((pid, other) for other in sorted(others - {one.pid for one in status.merged}))


@dataclass
class RestoreWatcher:
    """The vault service's task that compares the database and the vault at the start, and after each restore."""

    ledger: Callable[[], LedgerClient]
    home: Home
    tables: Tables
    lost: LostRecords
    has_tried: bool = False
    """Whether the first attempt is over. One that fails is repeated."""
    is_held: bool = False
    missing: int = 0

    def __post_init__(self) -> None:
        self.lost.is_due = True  # Before the first request is answered.

    async def run(self) -> None:
        """Watch until cancelled."""
        is_due, failure, pause_s = is_dir(self.home.state), "", _POLL_S
        while True:
            try:
                if await trio.to_thread.run_sync(is_uncompared, self.tables):
                    is_due = self.is_held = self.lost.is_due = True
                elif not is_dir(self.home.state):  # The service in the node's home has made the comparison.
                    is_due = False
                if is_due:
                    await compare(self.ledger(), self.home, self.tables)
                self._report(await trio.to_thread.run_sync(self.tables.count, MISSING))
                is_due = False
                await trio.to_thread.run_sync(self._compare_vault)
                await self.lost.save_noticed()
                failure, pause_s = "", _POLL_S
            except (P2PLedgerError, trio.TooSlowError, OSError) as error:
                if failure != type(error).__name__:
                    log.warning("patients_not_compared", reason=str(error))
                failure, pause_s = type(error).__name__, min(1.5 * pause_s, _RETRY_S_MAX)
            self.has_tried = True
            await trio.sleep(pause_s)

    def _compare_vault(self) -> None:
        if not is_dir(self.home.state):
            self.lost.is_due = self.lost.is_restore_uncompared()
            return
        if self.lost.is_due or self.lost.is_restore_uncompared():  # A command may record a restore too.
            self.lost.is_due = True
            self.lost.compare(self.home.card.organisation, self._open_state)
            self.lost.is_due = False
        self.lost.note_accepted(accepted_as_lost(self.home))

    def _open_state(self) -> AbstractContextManager[StateView]:
        trio.from_thread.check_cancelled()  # The service must be able to stop during a long comparison.
        return home_state(self.home)

    def _report(self, missing: int) -> None:
        if missing and not self.missing:
            log.error("enrolment_held", patients=missing)
        elif self.is_held and not missing:
            log.info("enrolment_resumed")
        self.missing, self.is_held = missing, bool(missing)
