"""Read the staff list from its file, add the users that were pushed over SCIM, and bridge a failed export.

Another system rewrites the file, so a failed export must not lock a whole hospital out. But the file cannot remove
anybody while it is unusable, so the last usable list counts for only three days, which covers a weekend.
`last_usable.py` keeps that list across restarts.

The file decides about everybody who has a row in it, and SCIM about everybody else. A user whom the provider has
deactivated has no access, whatever the file says.
"""

import time
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from threading import RLock
from typing import get_args

import structlog
import trio

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.account_rows import REVISION
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.last_usable import RULES, STAMP, TABLE, TEXT, UNUSABLE_SINCE, LastUsableList, ListRows
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.list_rules import RULES_FILE, read_rules
from p2pledger.custodian.staff.pushed import PushedStaff, PushedStore
from p2pledger.custodian.staff.staff_list import GATEWAY, ListedPerson, StaffList, examine_staff, list_of
from p2pledger.custodian.two_machines.operator_files import Edition, FileGroup, OperatorFiles, read_file
from p2pledger.health.vocabulary import Role
from p2pledger.home.config import CONFIG_BYTES_MAX
from p2pledger.home.home import Home
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, StoreError, Unavailable
from p2pledger.primitives.text import DESPITE_DAMAGE, text_of

LIST_BYTES_MAX = 64 * 1024 * 1024
FALLBACK_MS = 3 * 24 * 3600 * 1000
PUSH_POLL_S = 2.0
_LIST_FILE = "staff.csv"
"""The name of the list among the shared files, whatever `vault.staff` calls it on one machine."""
_PROBLEMS_SHOWN = 5
_NOBODY = StaffList({})

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class StaffFiles:
    """The content of a staff list and of the staff.toml beside it."""

    data: bytes | None
    """None if the list does not exist, or if SCIM has replaced it."""
    rules: bytes
    edition: int | None = None
    """The number of the copies that all machines share, if they do."""

    @staticmethod
    def read(path: Path) -> "StaffFiles":
        """Read both files. Raises InvalidInput."""
        rules = read_file(path.with_name(RULES_FILE), CONFIG_BYTES_MAX) or b""
        return StaffFiles(None if _rules(rules).scim.replaces_file else read_file(path, LIST_BYTES_MAX), rules)

    @staticmethod
    def of(shared: Edition) -> "StaffFiles":
        """Take both from the copies that all machines share. Raises InvalidInput."""
        rules = shared.contents.get(RULES_FILE, b"")
        data = None if _rules(rules).scim.replaces_file else shared.contents.get(_LIST_FILE)
        return StaffFiles(data, rules, shared.number)

    def examine(self, path: Path) -> StaffList:
        """Parse the list, even if it is `unusable`. Raise InvalidInput if it is missing or is not a list at all."""
        if self.data is None and not _rules(self.rules).scim.replaces_file:
            raise InvalidInput(f"staff list {path} cannot be read: No such file or directory")
        return _NOBODY if self.data is None else _parsed(self.data, self.rules, str(path))


def staff_files(path: Path, tables: Tables) -> OperatorFiles:
    """Return the staff list at `path` and its rules, as files that several machines may share."""
    paths = {_LIST_FILE: path, RULES_FILE: path.with_name(RULES_FILE)}
    return OperatorFiles(tables, tables.local, FileGroup("staff list", paths.keys, paths.__getitem__), tables.redo_log)


_rules = lru_cache(maxsize=2)(read_rules)


@lru_cache(maxsize=2)  # When a shift begins, hundreds of people sign in against the same list, or its fallback.
def _parsed(data: bytes, rules: bytes, source: str) -> StaffList:
    return examine_staff(_text(data, source), _rules(rules))


def _text(data: bytes, source: str) -> str:
    return text_of(data, source, LIST_BYTES_MAX, DESPITE_DAMAGE)


def _rows_of(files: StaffFiles) -> ListRows:
    """Return usable files as the last usable list. Machines order lists by edition, because their clocks may differ."""
    text = b"" if files.data is None else _text(files.data, _LIST_FILE).encode()
    stamp = time.time_ns() if files.edition is None else files.edition * 1_000_000
    return {TEXT: text, RULES: files.rules, STAMP: str(stamp).encode(), UNUSABLE_SINCE: b""}


class StaffListReader:
    """Reads one organisation's staff list. Its plain methods block, so call them in a thread, and raise StoreError."""

    def __init__(self) -> None:
        self._last: StaffFiles | None = None
        """The files as they were last read, if they were usable."""
        self._last_usable = LastUsableList()
        self._reported: str | None = None
        self._pushed, self._lock = PushedStore(), RLock()
        self._awaited = b""
        self._combined: tuple[StaffList, bytes, bytes, StaffList] | None = None
        """The last result of `_with_pushed`, after what it was made from."""
        self._shared: tuple[Path, Tables, OperatorFiles] | None = None

    def _files(self, path: Path, tables: Tables) -> OperatorFiles:
        known = self._shared
        if known is None or known[:2] != (path, tables):
            known = self._shared = path, tables, staff_files(path, tables)
        return known[2]

    def _read(self, path: Path, tables: Tables) -> StaffFiles:
        shared = self._files(path, tables).edition()
        return StaffFiles.read(path) if shared is None else StaffFiles.of(shared)

    def current(self, path: Path, tables: Tables) -> StaffList:
        """Return the staff list as it is now. Raise InvalidInput if it is unusable."""
        with self._lock:
            files = self._read(path, tables)
            listed = self._usable_in(files, path, tables)
            if files != self._last:
                # Read again after `seen`, or we could replace a newer list that another process has just saved.
                seen, files = self._last_usable.rows(tables), self._read(path, tables)
                listed = self._usable_in(files, path, tables)
                self._last, self._reported = files, None
                self._last_usable.replace(tables, seen, _rows_of(files))
                _report(listed)
            return self._with_pushed(listed, files.rules, self.pushed(tables))

    def try_saving(self, tables: Tables) -> None:
        """Save the last usable list if that is still due. If it is not our list, the file's next use replaces it."""
        self._last_usable.try_saving(tables)
        with self._lock:
            if self._last is not None:
                ours, kept = _rows_of(self._last), self._last_usable.rows(tables)
                if any(kept.get(name) != ours[name] for name in (TEXT, RULES, UNUSABLE_SINCE)):
                    self._last = None

    def examine(self, path: Path, tables: Tables) -> StaffList:
        """Return the staff list for a report, even if it is `unusable`. Raise InvalidInput if it is not a list."""
        with self._lock:
            files = self._read(path, tables)
            return self._with_pushed(self._listed(files, path, tables), files.rules, self.pushed(tables))

    def usable(self, path: Path, tables: Tables, now_ms: int) -> StaffList:
        """Return the current staff list, or else the last usable list. Raise Unavailable if there is neither."""
        with self._lock:
            try:
                return self.current(path, tables)
            except InvalidInput as error:
                self._last = None
                if str(error) != self._reported:
                    self._reported = str(error)
                    log.error("staff_list_unusable", reason=str(error))
                if (fallback := self._fallback(tables, now_ms)) is None:
                    raise Unavailable(f"the staff list {path.name} is unusable; the log says why") from error
                return fallback

    def employee(self, path: Path, tables: Tables, subject: str, now_ms: int) -> ListedPerson | None:
        """Return the contract under which a person works now, or None. Raises like `usable`."""
        if self.is_deactivated(tables, subject):
            return None
        return StaffAccounts(tables, self.usable(path, tables, now_ms), now_ms).employee(subject)

    def pushed(self, tables: Tables) -> PushedStaff:
        """Return the users from SCIM. They are known even while the file is unusable."""
        return self._pushed.current(tables)

    def is_deactivated(self, tables: Tables, subject: str) -> bool:
        """Return whether the identity provider has deactivated or deleted this person."""
        return subject != GATEWAY and folded_subject(subject) in self.pushed(tables).deactivated

    def revision(self, path: Path, tables: Tables) -> bytes:
        """Return a value that changes with the files, the users from SCIM or the accounts. Nothing is parsed."""
        versions = None
        with suppress(InvalidInput):  # Whoever uses the list next reports it.
            versions = self._files(path, tables).in_force()
        stamps: list[object] = [*sorted((name, one.digest) for name, one in (versions or {}).items())]
        for file in (path, path.with_name(RULES_FILE)) if versions is None else ():
            with suppress(OSError):
                status = file.stat()
                stamps.append((status.st_ino, status.st_size, status.st_ctime_ns))
        return sha256(self.pushed(tables).revision + repr([*stamps, tables.get(REVISION, b"")]).encode())

    async def wait_for_push(self, tables: Tables, timeout_s: float) -> None:
        """Wait until the users from SCIM differ from when this last returned, or until the time is up."""
        with trio.move_on_after(timeout_s):
            while True:
                await trio.sleep(PUSH_POLL_S)
                with suppress(StoreError):  # Whoever uses the list next reports it.
                    revision = (await trio.to_thread.run_sync(self.pushed, tables)).revision
                    if revision != self._awaited:
                        self._awaited = revision
                        return

    def _listed(self, files: StaffFiles, path: Path, tables: Tables) -> StaffList:
        # An organisation that has never had a file needs none. But a file that vanishes is a failed export.
        if files.data is None and self.pushed(tables).entries and not self._last_usable.rows(tables).get(TEXT):
            return _NOBODY
        return files.examine(path)

    def _usable_in(self, files: StaffFiles, path: Path, tables: Tables) -> StaffList:
        listed = self._listed(files, path, tables)
        if listed.unusable:
            raise InvalidInput(listed.unusable)
        return listed

    def _fallback(self, tables: Tables, now_ms: int) -> StaffList | None:
        rows = self._last_usable.rows(tables)
        if not (since := rows.get(UNUSABLE_SINCE)):
            self._last_usable.replace(tables, rows, {**rows, UNUSABLE_SINCE: str(now_ms).encode()})
        return None if since and now_ms - int(since) >= FALLBACK_MS else self._list_in(rows, tables)

    def last_usable(self, tables: Tables) -> StaffList | None:
        """Return the list that the database has saved, however old it is, or None if there is none."""
        tables.redo_log.recover()
        return self._list_in(tables.get_many(TABLE, (TEXT, RULES)), tables)

    def _list_in(self, rows: ListRows, tables: Tables) -> StaffList | None:
        if TEXT not in rows:
            return None
        rules = rows.get(RULES, b"")
        with suppress(InvalidInput):  # An earlier release may have saved a list that this one does not understand.
            listed = _parsed(rows[TEXT], rules, _LIST_FILE) if rows[TEXT] else _NOBODY
            return None if listed.unusable else self._with_pushed(listed, rules, self.pushed(tables))
        return None

    def _with_pushed(self, listed: StaffList, rules: bytes, pushed: PushedStaff) -> StaffList:
        if not pushed.entries:
            return listed
        known = self._combined
        if known is None or known[0] is not listed or known[1:3] != (rules, pushed.revision):
            known = self._combined = listed, rules, pushed.revision, _combine(listed, rules, pushed)
        return known[3]


def read_staff_file(path: Path, tables: Tables | None = None) -> StaffList:
    """Return the staff list in a file, with the users from SCIM in `tables`, and without a fallback.

    Raises InvalidInput or StoreError.
    """
    staff = StaffFiles.read(path).examine(path) if tables is None else StaffListReader().examine(path, tables)
    if staff.unusable:
        raise InvalidInput(staff.unusable)
    return staff


def accounts_of(home: Home, tables: Tables, now_ms: int) -> StaffAccounts:
    """Return the accounts under a home's staff list. Raises like `read_staff_file`."""
    return StaffAccounts(tables, read_staff_file(home.layout.root / home.config.vault.staff, tables), now_ms)


def _combine(listed: StaffList, rules: bytes, pushed: PushedStaff) -> StaffList:
    users, overruled = list_of(pushed.rows(_rules(rules))), listed.subjects | {GATEWAY}
    contracts = {subject: own for subject, own in users.contracts.items() if subject not in overruled}
    contracts |= listed.contracts
    return StaffList(
        {subject: own for subject, own in contracts.items() if subject not in pushed.deactivated},
        listed.problems + users.problems,
        listed.without_role + users.without_role,
        {
            one: people | users.readings.get(one, people)
            for one, people in {**users.readings, **listed.readings}.items()
        },
        listed.subjects | users.subjects,
        listed.unusable,
        {one: users.ids_of(one).updated(listed.ids_of(one)) for one in {*users.ids, *listed.ids}},
        frozenset(pushed.users),
    )


def _report(staff: StaffList) -> None:
    if staff.without_role:
        log.warning("staff_without_role", people=staff.without_role, roles=get_args(Role))
    if staff.problems:
        log.error("staff_rows_unusable", reason=describe_problems(staff))


def describe_problems(staff: StaffList) -> str:
    """Return a message about what was not understood in the staff list, naming the first few places."""
    more = len(staff.problems) - _PROBLEMS_SHOWN
    shown = "; ".join(staff.problems[:_PROBLEMS_SHOWN])
    return f"parts of the staff list were not understood: {shown}" + (f"; and {more} more" if more > 0 else "")
