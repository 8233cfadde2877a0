"""Store the users and groups that an identity provider has pushed over SCIM, in the custodian's database.

The SCIM server writes them. Every process that reads the staff list keeps the few attributes that decide about access
in memory, and follows the changes through a short log of revisions. The whole documents are only for the SCIM server.
Every change also goes to the redo log, so that no rollback of the database undoes it.
"""

import secrets
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from hmac import compare_digest
from threading import Lock
from typing import TypeAlias

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.custodian.staff.list_rows import PersonIds, StaffRow, folded_subject
from p2pledger.custodian.staff.list_rules import StaffRules
from p2pledger.custodian.staff.list_scim import ScimUser, row_of
from p2pledger.custodian.staff.redo_log import RedoLog, change_rows
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError

FORMAT = 1
STATE, ENTRIES, DOCUMENTS = "scim state", "scim entries", "scim documents"
_FORMAT, _CHANGES, _TOKENS = b"format", b"changes", b"tokens"
TOKENS_SUBJECT = "scim tokens"
_CHANGES_MAX = 256
"""A process that has missed more changes than this reads all entries again."""

Name: TypeAlias = tuple[str, str]
"""An attribute, `userName` or `externalId`, and its value."""


class PushedUser(Record, frozen=True, tag=1):
    """A user. A deleted one stays, without its other attributes, so that the file cannot let the person back in."""

    created_ms: int
    user: ScimUser
    former_names: tuple[Name, ...] = ()
    """Providers rename users while they deactivate them, and the file may still have the old name."""
    is_deleted: bool = False

    @property
    def names(self) -> set[Name]:
        """The current names."""
        given = (("userName", self.user.user_name), ("externalId", self.user.external_id))
        return {(attribute, folded_subject(value)) for attribute, value in given if value}


class PushedGroup(Record, frozen=True, tag=2):
    """A group, with the ids of its members."""

    created_ms: int
    display_name: str
    external_id: str
    members: tuple[str, ...]


Entry: TypeAlias = PushedUser | PushedGroup
_ENTRY: Shape[Entry] = Shape(Entry)


class _Change(Record, frozen=True):
    revision: bytes
    """Random, so that no revision is used twice after a backup was restored."""
    ids: tuple[str, ...]


@dataclass(frozen=True)
class PushedStaff:
    """All users and groups at one revision, by id."""

    revision: bytes = b""
    entries: Mapping[str, Entry] = field(default_factory=dict)

    @cached_property
    def users(self) -> Mapping[str, PushedUser]:
        """The users, including deleted ones."""
        return {key: one for key, one in self.entries.items() if isinstance(one, PushedUser)}

    @cached_property
    def groups(self) -> Mapping[str, PushedGroup]:
        return {key: one for key, one in self.entries.items() if isinstance(one, PushedGroup)}

    @cached_property
    def deactivated(self) -> frozenset[str]:
        """Every name that a deactivated or deleted user has had, unless an active user has it now."""
        users = self.users.values()
        ended = {name for one in users if not one.user.is_active for name in (*one.names, *one.former_names)}
        return frozenset(value for _, value in ended.difference(*(one.names for one in users if one.user.is_active)))

    def rows(self, rules: StaffRules) -> list[StaffRow]:
        """Return a row of the staff list for each user. Active users who share a subject get nothing."""
        groups, owners = defaultdict[str, list[str]](list), defaultdict[str, list[StaffRow]](list)
        for group in sorted(self.groups.values(), key=lambda one: one.display_name):
            for member in group.members:
                groups[member].append(group.display_name)
        users = [(key, one.user) for key, one in self.users.items() if not one.is_deleted]
        rows = [row_of(f"SCIM user {key}", user, groups[key], rules) for key, user in users]
        for row, (key, user) in zip(rows, users, strict=True):
            row.ids = PersonIds(scim=key, external=folded_subject(user.external_id))
            owners[folded_subject(row.subject)] += [row] if row.is_active else []
        for row in (row for same in owners.values() if len(same) > 1 for row in same):
            row.fault = "another active user has the same subject"
        return rows


@dataclass(slots=True)
class PushedChanges:
    """The changes of one transaction, and the state that they start from."""

    before: PushedStaff
    _rows: Rows
    _redo_log: RedoLog
    ids: list[str] = field(default_factory=list)

    def document(self, key: str) -> bytes | None:
        """Return a resource as JSON."""
        return self._rows.get(DOCUMENTS, key.encode())

    def put(self, key: str, entry: Entry | None, document: bytes | None) -> None:
        """Replace a resource's entry and its document. None deletes either."""
        self.ids.append(key)
        name = key.encode()
        changes = [(ENTRIES, name, None if entry is None else encode(entry)), (DOCUMENTS, name, document)]
        change_rows(self._rows, changes)
        unknown_revision = encode((_Change(secrets.token_bytes(16), ()),))  # Every process then reads all again.
        self._redo_log.add(self._rows, f"scim resource {key}", [*changes, (STATE, _CHANGES, unknown_revision)])


class PushedStore:
    """One process's view of the pushed users and groups. Its calls block, are thread-safe, and raise StoreError."""

    def __init__(self) -> None:
        self._known, self._lock = PushedStaff(), Lock()

    def current(self, tables: Tables) -> PushedStaff:
        """Return the users and groups as they are now. This costs three queries if nothing has changed."""
        tables.redo_log.recover()
        return self._stored(tables)

    def _stored(self, tables: Tables) -> PushedStaff:
        with self._lock:
            with tables.reading() as rows:
                changes = _changes(rows)
            revisions = [one.revision for one in changes]
            if (revisions or [b""])[-1] != self._known.revision:
                self._known = self._updated(tables, changes) if changes else PushedStaff()
            return self._known

    def _updated(self, tables: Tables, changes: tuple[_Change, ...]) -> PushedStaff:
        """Read what has changed. An entry may be newer than `changes`, and is then read again the next time."""
        revisions = [one.revision for one in changes]
        if self._known.revision in revisions:
            changed = {key for one in changes[revisions.index(self._known.revision) + 1 :] for key in one.ids}
            entries = {key: one for key, one in self._known.entries.items() if key not in changed}
            rows = tables.get_many(ENTRIES, map(str.encode, changed))
        else:
            entries, rows = {}, dict(tables.all(ENTRIES))
        entries |= {key.decode(): decode(_ENTRY, row, ROW_BYTES_MAX) for key, row in rows.items()}
        return PushedStaff(revisions[-1], entries)

    @contextmanager
    def changing(self, tables: Tables) -> Iterator[PushedChanges]:
        """Change resources in one transaction, which is durable when the block ends. Then flush the redo log."""
        self.current(tables)  # The first read is slow, and must not keep other writers waiting.
        with tables.transaction() as rows:
            made = PushedChanges(self._stored(tables), rows, tables.redo_log)
            yield made
            changes = (*_changes(rows), _Change(secrets.token_bytes(16), tuple(made.ids)))
            rows.put(STATE, {_FORMAT: encode(FORMAT), _CHANGES: encode(changes[-_CHANGES_MAX:])})

    def clear(self, tables: Tables) -> None:
        """Forget all users and groups, including the deleted users, and the tokens."""
        self.current(tables)
        with tables.transaction() as rows:
            made = PushedChanges(self._stored(tables), rows, tables.redo_log)
            for key in made.before.entries:
                made.put(key, None, None)
            rows.delete(STATE, [_CHANGES, _TOKENS])
            tables.redo_log.add(rows, TOKENS_SUBJECT, [(STATE, _TOKENS, None)])
        tables.redo_log.flush()


def _changes(rows: Rows) -> tuple[_Change, ...]:
    stored = _state(rows, _CHANGES)
    return () if stored is None else decode(tuple[_Change, ...], stored, ROW_BYTES_MAX)


def _state(rows: Rows, name: bytes) -> bytes | None:
    if rows.get(STATE, _FORMAT) not in (None, encode(FORMAT)):
        raise StoreError("the users from SCIM were stored by a newer release; upgrade this program")
    return rows.get(STATE, name)


def issue_token(tables: Tables, kept: int = 0) -> str:
    """Return a new bearer token for the provider. Only the newest `kept` of the earlier tokens stay valid."""
    token = secrets.token_urlsafe(32)
    tables.redo_log.recover_fully()  # If the bucket is down, this fails before the present token has ended.
    with tables.transaction() as rows:
        hashes = (sha256(token.encode()), *_token_hashes(rows)[:kept])
        rows.put(STATE, {_FORMAT: encode(FORMAT), _TOKENS: encode(hashes)})
        tables.redo_log.add(rows, TOKENS_SUBJECT, [(STATE, _TOKENS, encode(hashes))])
    tables.redo_log.flush()
    return token


def has_token(tables: Tables) -> bool:
    """Return whether a token has been issued."""
    tables.redo_log.recover()
    with tables.reading() as rows:
        return bool(_token_hashes(rows))


def is_valid_token(tables: Tables, token: str) -> bool:
    """Return whether the provider may use this bearer token."""
    tables.redo_log.recover()
    with tables.reading() as rows:
        return any(compare_digest(one, sha256(token.encode())) for one in _token_hashes(rows))


def _token_hashes(rows: Rows) -> tuple[bytes, ...]:
    stored = _state(rows, _TOKENS)
    return () if stored is None else decode(tuple[bytes, ...], stored, ROW_BYTES_MAX)
