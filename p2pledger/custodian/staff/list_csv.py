"""Read a staff list in CSV: find out what each column is for, and what each row says.

    subject,role,until,emergency
    dr-weber,physician,2027-01-31,emergency room

Personnel systems export further columns. Ignoring one that ends access would let in people who have left, so the usual
ones are understood, and any other that looks like them is reported.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Literal, TypeAlias, assert_never
from unicodedata import normalize

from p2pledger.custodian.staff.list_dates import end_of_last_day, expiry, first_instant
from p2pledger.custodian.staff.list_rows import (
    BadRow,
    Meaning,
    PersonIds,
    Reading,
    StaffRow,
    folded_subject,
    is_no_id,
)
from p2pledger.custodian.staff.list_rules import BLANK, EMERGENCY, LEFT, RULES_FILE, ColumnKind, StaffRules, keyword
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.table import MISSPELT_RATIO, DamagedRow, read_despite_damage

_Kind: TypeAlias = (
    ColumnKind | Literal["subject", "role", "emergency", "name", "expiry", "account control", "suspicious"]
)
_REQUIRED = ("subject", "role", "until")
_NAMES: dict[_Kind, str] = {
    "subject": "subject",
    "role": "role",
    "emergency": EMERGENCY,
    "name": "display name",
    "id": "permanent id",
    "until": "until, end, end date, valid until, valid to, contract end, contract end date, last day, "
    "last day of work, last working day, last day worked, leaving date, date of leaving, exit date, termination date, "
    "term date, separation date, employment end date, austritt, austrittsdatum, vertragsende, date de sortie, "
    "fecha de baja, data cessazione",
    "expiry": "expires, expiry date, expiration date, account expiration date, account expires, "
    "employee leave date time",
    "from": "from, start, start date, valid from, contract start, hire date, employee hire date",
    "active": "active, is active, enabled, is enabled, account enabled, aktiv, actif, activo, attivo",
    "blocked": "inactive, is inactive, disabled, is disabled, account disabled, deactivated, blocked, is blocked, "
    "locked, is locked, locked out, is locked out, account locked, suspended, is suspended, terminated, "
    "is terminated, deleted, is deleted, gesperrt",
    "status": "status, account status, employee status, employment status, user status, worker status",
    "account control": "user account control",
}
_KINDS = {name: kind for kind, names in _NAMES.items() for name in names.replace(" ", "").split(",")}
_ENDS_ACCESS = re.compile(
    r"\b(term|end(s|ed|ing|date)?|left|state|to|thru|bis|fin|fine|baja|cese|hasta|etat|stato|depart(ed|ure)?)\b"
    r"|\b(lock|block|exit|leav|valid|clos|cancel|ban(ned)?\b|last (work|day))|ende\b|activ(?!it)"
    r"|termin(?!al)|until|expir|disab|enabl|delet|remov|suspen|statu[st]|retire|resign|separat|revok|archiv|offboard"
    r"|employed|provision|austritt|ausgeschieden|sperr|aktiv|gultig|befrist|losch|ablauf|sortie|actif|bloq|estado"
    r"|caduc|cessa|scadenz|attiv|blocc|dismiss|furlough|dormant|deceas|absen|kundig|entlass|freigestellt|pension|salida"
    r"|desped|uscita|licenzi|dimission|\b(quit|loa|stat)\b"
)
_DATE = re.compile(r"\d{1,4}[-./ ]\w{1,9}[-./ ]\d{2,4}\b|(19|20)\d\d[01]\d[0-3]\d$")
_ALIKE_RATIO = 0.8
_ACCOUNT_CLOSED = 0x2 | 0x10
"""The flags ACCOUNTDISABLE and LOCKOUT in Active Directory's userAccountControl."""
_ADMISSION = {True: Meaning.ADMITS, False: Meaning.DENIES, None: Meaning.UNKNOWN_STATUS}
_BREAKING = {True: Meaning.BREAKS_GLASS, False: Meaning.NO_BREAKING, None: Meaning.UNKNOWN_GROUP}


@dataclass(frozen=True, slots=True)
class _Column:
    title: str
    kind: _Kind


def read_csv(text: str, rules: StaffRules) -> tuple[list[StaffRow], list[str]]:
    """Return the rows of a staff list, and the problems with its columns. Raises InvalidInput."""
    header, found = read_despite_damage(text, "staff list", _REQUIRED)
    whole = [cells for _, cells in found if not isinstance(cells, DamagedRow)]
    columns = _columns(header, whole, rules)
    problems = [
        f"the column {one.title!r} looks as if it ends access, but is ignored; say what it means in {RULES_FILE}"
        for one in columns
        if one.kind == "suspicious"
    ]
    problems += [
        f"the column {title!r} of {RULES_FILE} is missing"
        for title, kind in rules.columns.items()
        if kind != "ignore" and _key(title) not in map(_key, header)
    ]
    return [_row(f"line {line}", cells, columns, rules) for line, cells in found], problems


def _columns(header: Sequence[str], rows: Sequence[Sequence[str]], rules: StaffRules) -> list[_Column]:
    keys = [*map(_key, header)]
    own = {_key(title): kind for title, kind in rules.columns.items() if _key(title) not in _REQUIRED}
    kinds: dict[str, _Kind] = {**_KINDS, **own}
    if not {*_REQUIRED} <= {*keys}:
        raise InvalidInput(f"staff list: its first line must name the columns {', '.join(_REQUIRED)}")
    for title, key in zip(header, keys, strict=True):
        if kinds.get(key, "ignore") != "ignore" and keys.count(key) > 1:
            raise InvalidInput(f"staff list: the header has the column {title!r} twice; rename one")
    unknown = [key for key in keys if key not in kinds]
    if EMERGENCY not in keys and (misspelt := get_close_matches(EMERGENCY, unknown, 1, MISSPELT_RATIO)):
        raise InvalidInput(f"staff list: the column {misspelt[0]!r} looks like {EMERGENCY!r} misspelt; rename it")
    return [
        _Column(title or f"column {place + 1}", kinds.get(key) or _kind_of_unknown(title, [row[place] for row in rows]))
        for place, (title, key) in enumerate(zip(header, keys, strict=True))
    ]


def _kind_of_unknown(title: str, values: Sequence[str]) -> _Kind:
    """Judge a column that we do not know by its title, by its likeness to a known title, and by its values.

    In any language, a column with a date for some people and nothing for the others looks like a last day of work.
    """
    words = _plain_words(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", title))
    alike = get_close_matches(_key(title), _KINDS, 1, _ALIKE_RATIO)
    is_misspelt = any(_KINDS[one] not in ("subject", "role", "name", "id", "emergency") for one in alike)
    filled = [value for value in values if value.casefold() not in BLANK]
    has_some_dates = 0 < len(filled) <= len(values) / 2 and all(map(_DATE.match, filled))
    has_leavers = has_some_dates or any(value.casefold() in LEFT for value in filled)
    return "suspicious" if is_misspelt or has_leavers or _ENDS_ACCESS.search(words) else "ignore"


def _key(title: str) -> str:
    return _plain_words(title).replace(" ", "")


def _plain_words(title: str) -> str:
    """Return a title in lower case, without accents and punctuation."""
    return " ".join(re.findall(r"[^\W_]+", re.sub("[\u0300-\u036f]", "", normalize("NFKD", title.casefold()))))


def _row(where: str, cells: Sequence[str] | DamagedRow, columns: Sequence[_Column], rules: StaffRules) -> StaffRow:
    if isinstance(cells, DamagedRow):
        return StaffRow(where, fault=cells.reason)
    row = StaffRow(where, is_active=True)
    for column, cell in zip(columns, cells, strict=True):
        try:
            _read_cell(row, column, cell, rules)
        except BadRow as error:
            row.fault = row.fault or str(error)
    if not row.is_active or row.role is None:  # The dates of a leaver or a cook do not matter.
        row.fault = ""
    return row


def _read_cell(row: StaffRow, column: _Column, cell: str, rules: StaffRules) -> None:
    """Add what one cell says to a row. Raises BadRow."""
    title = column.title
    match column.kind:
        case "subject":
            row.subject = cell
        case "name":
            row.name = cell
        case "id":  # A spreadsheet drops leading zeros.
            row.ids = PersonIds(permanent="" if is_no_id(cell) else folded_subject(cell).lstrip("0"))
        case "role":
            row.role = rules.role(cell)
            row.readings.append(Reading(title, keyword(cell), Meaning.ROLE if row.role else Meaning.NO_ROLE))
        case "emergency":
            may_break = rules.may_break_glass(cell)
            row.emergency = (cell or EMERGENCY) if may_break else None
            row.readings.append(Reading(title, cell, _BREAKING[may_break]))
        case "status" | "active" | "blocked" | "account control":
            admits = _is_open(cell) if column.kind == "account control" else rules.admits(column.kind, cell)
            row.is_active &= admits is True
            row.readings.append(Reading(title, cell, _ADMISSION[admits]))
        case "until" | "expiry":
            ends_ms = (expiry if column.kind == "expiry" else end_of_last_day)(cell, title)
            row.until_ms = min((one for one in (row.until_ms, ends_ms) if one is not None), default=None)
            row.readings += [] if ends_ms is None else [Reading(title, None, Meaning.LIMITS)]
        case "from":
            begins_ms = first_instant(cell, title)
            row.since_ms = max((one for one in (row.since_ms, begins_ms) if one is not None), default=None)
            row.readings += [] if begins_ms is None else [Reading(title, None, Meaning.LIMITS)]
        case "ignore" | "suspicious":
            row.readings.append(
                Reading(title, None, Meaning.IGNORED if column.kind == "ignore" else Meaning.SUSPICIOUS)
            )
        case _:
            assert_never(column.kind)


def _is_open(flags: str) -> bool | None:
    return not int(flags) & _ACCOUNT_CLOSED if re.fullmatch("[1-9][0-9]{0,9}", flags) else None
