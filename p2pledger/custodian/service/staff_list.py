"""Parse an organisation's staff list: a CSV table, or a SCIM export from its identity management (RFC 7643).

    subject,role,until,emergency
    dr-weber,physician,2027-01-31,emergency room

    {"Resources": [{"externalId": "4711", "active": true, "roles": [{"value": "physician"}, {"value": "emergency"}]}]}

`subject` is the person's name at the identity provider, `until` the last day of work, and `emergency` the group in
which the person may break the glass. Each row is one contract, and a person can have several.

A row that cannot be understood grants nothing and is reported, while the other rows still count. Only a fault that
makes the whole list doubtful, such as a missing header, one page of a longer export or no usable row at all, makes the
list unusable. `staff_file.py` decides what happens then.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from functools import lru_cache
from typing import Any, get_args
from unicodedata import normalize

from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.table import SURPLUS, read_headed

GATEWAY = "gateway"
"""The subject under which an organisation's gateways register themselves. No person can sign in with it."""
_DAY_MS = 24 * 3600 * 1000
_ROLES: Mapping[str, Role] = {role: role for role in get_args(Role)}
_EMERGENCY, _NAME = "emergency", "display name"
# Personnel systems export these columns beside ours. Ignoring them would let in people who have left or not begun.
_ENDS = (
    *("until", "end", "end date", "valid until", "valid to", "contract end", "contract end date"),
    *("last day", "last day of work", "last working day", "leaving date", "date of leaving", "exit date"),
    *("termination date", "expires", "expiry date", "expiration date"),
    *("account expiration date", "employee leave date time"),  # Active Directory and Entra ID
)
_STARTS = ("from", "start", "start date", "valid from", "contract start", "hire date", "employee hire date")
_ACTIVE = ("active", "is active", "enabled", "is enabled", "account enabled")
_BLOCKED = ("inactive", "disabled", "blocked", "locked", "suspended", "terminated", "deleted", "account disabled")
_STATUS = ("status", "account status", "employee status", "employment status", "user status", "worker status")
_GONE = re.compile(
    r"(?:in|de|not |non-?)a[ck]tiv\w*|disabled|locked|suspended|terminated|retired|left|former|deprovision|no longer"
    r"|\b(?:ended|expired|resigned|dismissed|deceased|deleted|removed|revoked|withdrawn|leaver|separated|archived)\b"
    r"|offboard|ex-employee|ausgeschieden|ausgetreten|gesperrt|inactif"
)
_YES = ("yes", "y", "true", "t", "1", "x", "active", "enabled", "ja", "j", "wahr", "aktiv", "oui", "vrai")
_NO = re.compile(
    r"\W*|(no|not|never)([ ,;:].*)?|n|false|f|0([.,]0+)?|none|null|\\n|nil|#?n/?a|off|denied|nein|falsch|non|faux|nee"
    r"|keine?|nej|nei|nie"
)
_EMPTY = ("", "-", "\u2013", "null", "\\n", "none", "n/a", "never", "open", "unlimited", "indefinite", "permanent")
"""How databases and people write an empty cell. Excel's #N/A is not among them: it means that a lookup has failed."""
_DAY_FORMATS = (
    *("%d.%m.%Y", "%Y/%m/%d", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y"),
    *("%d-%b-%Y", "%d %b %Y", "%d %B %Y", "%b %d, %Y", "%B %d, %Y"),
)
_TIME_FORMATS = ("%H:%M", "%H:%M:%S", "%I:%M %p", "%I:%M:%S %p")
"""PowerShell and spreadsheets write a time after a date in the local format."""
_DATE_AND_TIME = re.compile(r"(.{8,20}?) (\d\d?:[\d:]{2,5}(?: [ap]m)?)")
_UNKNOWN_ROLES_MIN = 10
"""If at least this many people have unknown roles and nobody has a known one, the export has the wrong column."""
_CASELESS = re.compile(r".+[@\\].+|[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


@dataclass(frozen=True, slots=True)
class ListedPerson:
    """The role and the period that one employment contract on the staff list gives a person."""

    role: Role
    until_ms: int | None
    """The first instant after the employment, or None if no end is known."""
    emergency: str | None
    """The group in which the person may break the glass."""
    since_ms: int | None = None
    """The first instant of the employment, if the list gives one."""
    name: str = field(default="", compare=False)
    """The name that access logs show, if the list gives one."""

    def works_at(self, now_ms: int) -> bool:
        """Return whether the employment contract is in force at this time."""
        has_begun = self.since_ms is None or self.since_ms <= now_ms
        return has_begun and (self.until_ms is None or now_ms < self.until_ms)


@dataclass(frozen=True, slots=True)
class StaffList:
    """A parsed staff list."""

    contracts: Mapping[str, tuple[ListedPerson, ...]]
    """Each person's employment contracts, keyed by their name at the identity provider.

    People who are inactive, or whose role the ledger does not have, have no contracts.
    """
    problems: tuple[str, ...] = ()
    """The rows that were not understood, each with its place and the reason."""
    without_role: int = 0
    """The number of active rows whose role the ledger does not have, such as cooks."""

    def get(self, subject: str) -> tuple[ListedPerson, ...]:
        """Return all of a person's employment contracts, including past and future ones.

        The organisation's own gateways need no row, because no personnel system would export one.
        """
        return self.contracts.get(
            folded_subject(subject), (ListedPerson("clerk", None, None),) if subject == GATEWAY else ()
        )

    def employee(self, subject: str, now_ms: int) -> ListedPerson | None:
        """Return the contract under which a person works now, or None.

        A person has one role at a time: that of the first contract in force. Among the contracts in force with that
        role, one that allows breaking the glass is preferred.
        """
        current = [one for one in self.get(subject) if one.works_at(now_ms)]
        alike = [one for one in current if one.role == current[0].role]
        return max(alike, key=lambda one: (one.emergency is not None, one.until_ms or 2**62), default=None)


class _BadRow(Exception):
    """One row cannot be understood. The message never quotes a cell, which could be a name."""


def read_staff(text: str) -> StaffList:
    """Parse a staff list in either format. Raise InvalidInput if the list as a whole is unusable."""
    is_scim = text.lstrip().startswith("{")
    contracts, problems = dict[str, list[ListedPerson]](), list[str]()
    rows = without_role = 0
    for where, row in _scim_users(text) if is_scim else _csv_rows(text):
        rows += 1
        try:
            subject, contract = _of_scim(row) if is_scim else _of_csv(row)
            if contract is not None and not subject:
                raise _BadRow("the subject is missing")
        except _BadRow as error:
            problems.append(f"{where}: {error}")
            continue
        if contract is not None:
            contracts.setdefault(folded_subject(subject), []).append(contract)
        elif subject:
            without_role += 1
    if not rows:
        raise InvalidInput("the staff list names nobody, which looks like a failed export")
    if contracts.keys() <= {GATEWAY}:  # Applying such a list would lock everybody out.
        if len(problems) > 1:
            raise InvalidInput(f"the staff list has no usable row; the first problem is in {problems[0]}")
        if without_role >= _UNKNOWN_ROLES_MIN:
            raise InvalidInput(f"the staff list gives nobody one of the ledger's roles: {', '.join(_ROLES)}")
    return StaffList({name: tuple(own) for name, own in contracts.items()}, tuple(problems), without_role)


def folded_subject(subject: str) -> str:
    """Ignore case in e-mail addresses, Windows account names and GUIDs. Other subjects can differ by case alone."""
    is_caseless = subject.isascii() and len(subject) <= 512 and _CASELESS.fullmatch(subject)
    return subject.lower() if is_caseless else subject


def _is_no(text: str) -> bool:
    return _NO.fullmatch(_keyword(text)) is not None


def _keyword(text: str) -> str:
    """Return a word such as a role without differences of case, character width, spacing or final punctuation."""
    return " ".join(normalize("NFKC", text).casefold().split()).rstrip(".!")


# CSV


def _csv_rows(text: str) -> Iterator[tuple[str, Any]]:
    others = (*_ENDS, *_STARTS, *_ACTIVE, *_BLOCKED, *_STATUS, _NAME)
    for line, row in read_headed(text, "staff list", ("subject", "role", "until"), _EMERGENCY, others):
        yield f"line {line}", row


def _of_csv(row: Mapping[str, str]) -> tuple[str, ListedPerson | None]:
    """Return the row's subject and contract. An inactive row has neither, and an unknown role has no contract."""
    if SURPLUS in row:
        raise _BadRow("it has more values than the header has columns; put a value that contains a comma in quotes")
    if not _is_active(row):
        return "", None
    role = _ROLES.get(_keyword(row["role"]))
    if role is None:
        return row["subject"], None
    ends, starts = _instants(row, _ENDS, _DAY_MS), _instants(row, _STARTS, 0)
    group = None if _is_no(row[_EMERGENCY]) or _GONE.fullmatch(_keyword(row[_EMERGENCY])) else row[_EMERGENCY]
    return row["subject"], ListedPerson(
        role, min(ends, default=None), group, max(starts, default=None), row.get(_NAME, "")
    )


def _is_active(row: Mapping[str, str]) -> bool:
    for name in _ACTIVE:
        if name in row and _keyword(row[name]) not in _YES:
            if row[name] and (_is_no(row[name]) or _GONE.search(_keyword(row[name]))):
                return False
            raise _BadRow(f"the column {name!r} must say yes or no")
    if any(not _is_no(row[name]) for name in _BLOCKED if name in row):
        return False
    statuses = [_keyword(row[name]) for name in _STATUS if name in row]
    return not any(_GONE.search(one) or (one not in _EMPTY and _is_no(one)) for one in statuses)


def _instants(row: Mapping[str, str], columns: Sequence[str], into_day_ms: int) -> list[int]:
    """Return the times in those of these columns that the row fills."""
    return [_instant(row[name], name, into_day_ms) for name in columns if _keyword(row.get(name, "")) not in _EMPTY]


@lru_cache(maxsize=4096)  # Many rows have the same date, and trying all formats is slow.
def _instant(text: str, column: str, into_day_ms: int) -> int:
    """Return a time in milliseconds, in UTC unless it has an offset. A date means `into_day_ms` after its midnight."""
    day, time_ms = text, into_day_ms
    if (parts := _DATE_AND_TIME.fullmatch(_keyword(text))) and (times := _parsed(parts[2], _TIME_FORMATS)):
        day, time_ms = parts[1], (times.pop() - datetime(1900, 1, 1, tzinfo=UTC)).seconds * 1000
    try:
        days = {date.fromisoformat(day)}
    except ValueError:
        days = {one.date() for one in _parsed(day, _DAY_FORMATS)}
    if len(days) > 1:
        raise _BadRow(f"day and month could be either way round in the column {column!r}; write it like 2027-01-31")
    if days:
        return (days.pop() - date(1970, 1, 1)).days * _DAY_MS + time_ms
    try:
        named = datetime.fromisoformat(text)
        return int((named if named.tzinfo else named.replace(tzinfo=UTC)).timestamp()) * 1000
    except (ValueError, OverflowError) as error:
        raise _BadRow(f"the column {column!r} is not a date like 2027-01-31") from error


def _parsed(text: str, formats: Sequence[str]) -> set[datetime]:
    """Return every reading of a text in these formats."""
    found = set[datetime]()
    for form in formats:
        with suppress(ValueError):
            found.add(datetime.strptime(text, form).replace(tzinfo=UTC))
    return found


# SCIM


def _scim_users(text: str) -> Iterator[tuple[str, Any]]:
    try:
        answer = _attributes(read_json(text, "a staff list"))
    except _BadRow as error:
        raise InvalidInput(f"staff list: {error}") from error
    users = answer.get("resources")
    if not isinstance(users, list):
        raise InvalidInput("staff list: this is not a SCIM list response, because it has no array 'Resources'")
    total = answer.get("totalresults", len(users))
    if total not in (len(users), str(len(users))):  # Everybody on the other pages would be suspended.
        raise InvalidInput(f"staff list: it has {len(users)} of {total!s:.20} people; put all pages into one file")
    for number, user in enumerate(users, start=1):
        yield f"resource {number}", user


def _of_scim(resource: object) -> tuple[str, ListedPerson | None]:
    """Return a SCIM user's subject and contract, as `_of_csv` does for a row."""
    user = _attributes(resource)
    active = str(user.get("active", True)).casefold()  # Entra ID sends the strings "True" and "False".
    if active not in ("true", "false"):
        raise _BadRow("active must be true or false")
    if active == "false":
        return "", None
    subject, listed = user.get("externalid") or user.get("username") or "", user.get("roles") or []
    if not isinstance(subject, str | int) or not isinstance(listed, list):
        raise _BadRow("externalId and userName must be strings, and roles must be an array")
    names = [_keyword(str(one if isinstance(one, str) else _attributes(one).get("value"))) for one in listed]
    role = next((_ROLES[name] for name in names if name in _ROLES), None)
    group = _EMERGENCY if _EMERGENCY in names else None
    name = str(user.get("displayname") or "")
    return str(subject), None if role is None else ListedPerson(role, None, group, name=name)


def _attributes(value: object) -> dict[str, Any]:
    """Return an object's attributes by lower-case name, since SCIM ignores their case (RFC 7643, section 2.1)."""
    if not isinstance(value, dict):
        raise _BadRow("a JSON object was expected")
    found = {name.lower(): one for name, one in value.items()}
    if len(found) < len(value):
        raise _BadRow("an attribute appears twice, in different letter case")
    return found
