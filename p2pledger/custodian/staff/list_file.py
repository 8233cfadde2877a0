"""Read the staff list from its file, add the users that were pushed over SCIM, and bridge a failed export.

Another system rewrites the file, so a failed export must not lock a whole hospital out. But the file cannot remove
anybody while it is unusable, so the last usable list counts for only three days, which covers a weekend. The copy is
kept in the encrypted database, where it survives a restart.

The file decides about everybody who has a row in it, and SCIM about everybody else. A user whom the provider has
deactivated has no access, whatever the file says.
"""

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from pathlib import Path
from threading import RLock
from typing import get_args

import structlog
import trio

from p2pledger.custodian.access_log.spool import is_written_soon
from p2pledger.custodian.service.database import Rows, Tables
from p2pledger.custodian.staff.account_rows import REVISION
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.list_rules import RULES_FILE, read_rules
from p2pledger.custodian.staff.pushed import PushedStaff, PushedStore
from p2pledger.custodian.staff.staff_list import GATEWAY, ListedPerson, StaffList, examine_staff, list_of
from p2pledger.custodian.two_machines.operator_files import FileGroup, OperatorFiles, read_file
from p2pledger.health.vocabulary import Role
from p2pledger.home.config import CONFIG_BYTES_MAX
from p2pledger.home.home import Home
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, StoreError, Unavailable
from p2pledger.primitives.text import DESPITE_DAMAGE, text_of

LIST_BYTES_MAX = 64 * 1024 * 1024
FALLBACK_MS = 3 * 24 * 3600 * 1000
PUSH_POLL_S = 2.0
TABLE = "last usable staff list"
_TEXT, _RULES, _UNUSABLE_SINCE = b"text", b"rules", b"unusable since"
"""The rows: the list in UTF-8, staff.toml, and a time in decimal milliseconds that is empty while both are usable."""
_READ_AT = b"read at"
"""The row that says when the saved list was read, in decimal nanoseconds."""
_ROWS = _TEXT, _RULES, _UNUSABLE_SINCE, _READ_AT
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

    @staticmethod
    def read(path: Path) -> "StaffFiles":
        """Read both files. Raises InvalidInput."""
        rules = read_file(path.with_name(RULES_FILE), CONFIG_BYTES_MAX) or b""
        return StaffFiles(None if _rules(rules).scim.replaces_file else read_file(path, LIST_BYTES_MAX), rules)

    @staticmethod
    def of(contents: Mapping[str, bytes]) -> "StaffFiles":
        """Take both from the copies that all machines share. Raises InvalidInput."""
        rules = contents.get(RULES_FILE, b"")
        return StaffFiles(None if _rules(rules).scim.replaces_file else contents.get(_LIST_FILE), rules)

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


@dataclass(frozen=True, slots=True)
class _UnsavedList:
    """A usable list that waits for the database, while other processes may save theirs or find the file unusable."""

    text: bytes
    rules: bytes
    read_ns: int
    seen: Mapping[bytes, bytes]
    """The rows that the database had when the list was read."""

    def save(self, rows: Rows) -> bool:
        """Store the list and return True, unless a newer one was stored meanwhile. A later failure keeps its start."""
        changed = {name: value for name, value in rows.get_many(TABLE, _ROWS).items() if value != self.seen.get(name)}
        if _READ_AT in changed:
            is_outdated = int(changed[_READ_AT]) > self.read_ns
        else:  # Release 0.4.0 writes no time, but only saves a list that it has just read.
            is_outdated = _TEXT in changed or _RULES in changed
        if not is_outdated:
            read_at, since = str(self.read_ns).encode(), changed.get(_UNUSABLE_SINCE, b"")
            rows.put(TABLE, {_TEXT: self.text, _RULES: self.rules, _READ_AT: read_at, _UNUSABLE_SINCE: since})
        return not is_outdated


class StaffListReader:
    """Reads one organisation's staff list. Its plain methods block, so call them in a thread, and raise StoreError."""

    def __init__(self) -> None:
        self._last: StaffFiles | None = None
        """The files as they were last read, if they were usable."""
        self._unsaved: _UnsavedList | None = None
        """The last usable list, until the database has accepted it."""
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
        contents = self._files(path, tables).read()
        return StaffFiles.read(path) if contents is None else StaffFiles.of(contents)

    def current(self, path: Path, tables: Tables) -> StaffList:
        """Return the staff list as it is now. Raise InvalidInput if it is unusable."""
        with self._lock:
            files = self._read(path, tables)
            listed = self._listed(files, path, tables)
            if listed.unusable:
                raise InvalidInput(listed.unusable)
            if files != self._last and not tables.is_on_copy:
                text = b"" if files.data is None else _text(files.data, str(path)).encode()
                self._unsaved = _UnsavedList(text, files.rules, time.time_ns(), tables.get_many(TABLE, _ROWS))
                self._last, self._reported = files, None
                self.try_saving(tables)
                _report(listed)
            return self._with_pushed(listed, files.rules, self.pushed(tables))

    def try_saving(self, tables: Tables) -> None:
        """Save the last usable list if that is still due. A database that takes no writes must not lock staff out."""
        if self._unsaved is not None and not is_written_soon(partial(self._save, tables)):
            log.warning("staff_list_not_saved", reason="the vault service's database accepts no writes")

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
        if files.data is None and self.pushed(tables).entries and not tables.get(TABLE, _TEXT):
            return _NOBODY
        return files.examine(path)

    def _save(self, tables: Tables) -> None:
        with tables.transaction() as rows:
            unsaved = self._unsaved  # Read it only now, so that a write which has waited stores no older list.
            if unsaved is not None and not unsaved.save(rows):
                self._last = None  # The other machine's clock may be ahead, so save the file again at its next use.
        if self._unsaved is unsaved:
            self._unsaved = None

    def _fallback(self, tables: Tables, now_ms: int) -> StaffList | None:
        if self._unsaved is not None:  # The saved list may still have somebody who has left.
            self._save(tables)
        since = tables.get(TABLE, _UNUSABLE_SINCE)
        if not since and not tables.is_on_copy:
            tables.put(TABLE, {_UNUSABLE_SINCE: str(now_ms).encode()})
        return None if since and now_ms - int(since) >= FALLBACK_MS else self.last_usable(tables)

    def last_usable(self, tables: Tables) -> StaffList | None:
        """Return the list that the database has saved, however old it is, or None if there is none."""
        rows = tables.get_many(TABLE, (_TEXT, _RULES))
        if _TEXT not in rows:
            return None
        rules = rows.get(_RULES, b"")
        with suppress(InvalidInput):  # An earlier release may have saved a list that this one does not understand.
            listed = _parsed(rows[_TEXT], rules, _LIST_FILE) if rows[_TEXT] else _NOBODY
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
