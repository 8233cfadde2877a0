"""Decide what the values in a staff list mean: by the words that we know, and by the operator's `staff.toml`.

Only the words for yes grant anything. The words for no grant exactly as much as an unknown word does, which is nothing;
they are listed so that an ordinary leaver is not reported as a mistake.
"""

from functools import lru_cache
from typing import Literal, get_args
from unicodedata import normalize

import msgspec

from p2pledger.health.vocabulary import Role
from p2pledger.home.config import read_toml
from p2pledger.primitives.errors import ConfigError, InvalidInput

RULES_FILE = "staff.toml"
"""It lies beside the staff list. Earlier releases ignore it, so an operator can write it before an upgrade."""
EMERGENCY = "emergency"
ColumnKind = Literal["until", "from", "status", "active", "blocked", "id", "ignore"]
_ROLES: dict[str, Role] = {role: role for role in get_args(Role)}


def _words(text: str) -> frozenset[str]:
    return frozenset(word.strip() for word in text.split(","))


_YES = _words("yes, y, true, ja, j, wahr, oui, vrai, si, sí, sì, vero, verdadero")
_TICKED = _YES | _words("1, 1.0, t, x")
"""In a status, these are codes with other meanings: T is often `terminated`, and 1 is `inactive` in some systems."""
_NO = _words("no, n, false, f, 0, 0.0, off, nein, falsch, non, faux, falso, nee, nej, nei")
BLANK = frozenset({"", "-", "\u2013", "null", "\\n", "none", "n/a", "never"})
"""How databases and people write an empty cell. Excel's #N/A is not among them: it means that a lookup has failed."""
_WORKING = _words(
    "active, enabled, unlocked, employed, current, full time, full-time, part time, part-time, aktiv, aktiviert, "
    "actif, activé, activo, activa, habilitado, attivo, attiva, abilitato"
)
LEFT = _words(
    "inactive, not active, deactivated, disabled, locked, blocked, suspended, terminated, retired, left, leaver, "
    "former, deprovisioned, ended, expired, resigned, dismissed, deceased, deleted, removed, revoked, withdrawn, "
    "separated, archived, offboarded, inaktiv, deaktiviert, ausgeschieden, ausgetreten, gesperrt, inactif, désactivé, "
    "inactivo, suspendido, baja, inattivo, cessato, sospeso"
)
_EMERGENCY_GROUPS = _words(
    "emergency, emergency room, emergency ward, emergency department, er, ed, a&e, icu, intensive care, ward, "
    "notaufnahme, intensivstation, urgences, urgencias, pronto soccorso"
)


@lru_cache(maxsize=4096)  # Most rows have the same few values.
def keyword(text: str) -> str:
    """Return a word such as a role without differences of case, character width, spacing or final punctuation."""
    return " ".join(normalize("NFKC", text).casefold().split()).rstrip(".!") or text.strip()


class _Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table in staff.toml."""


class OwnWords(_Table, frozen=True):
    """The organisation's own words for yes and no in one kind of column."""

    yes: frozenset[str] = frozenset()
    no: frozenset[str] = frozenset()

    def __post_init__(self) -> None:
        for name in ("yes", "no"):
            msgspec.structs.force_setattr(self, name, frozenset(map(keyword, getattr(self, name))))
        if both := self.yes & self.no:
            raise ValueError(f"{min(both)!r} is listed as both yes and no")

    def decide(self, text: str, yes: frozenset[str], no: frozenset[str]) -> bool | None:
        """Return whether a text means yes, or None if that is unknown. Our own words come before the given ones."""
        word = keyword(text)
        if word in self.yes or word in self.no:
            return word in self.yes
        return True if word in yes else False if word in no else None


class ScimRules(_Table, frozen=True):
    """How users from SCIM count."""

    subject: Literal["externalId", "userName"] = "externalId"
    """The attribute that has the subject of a user's tokens. A user without an `externalId` goes by `userName`."""
    replaces_file: bool = False
    """Whether the pushed users are the whole staff, so that the file is not read."""


_STATUS = _YES | _WORKING, _NO | LEFT
_ACTIVE = _TICKED | _WORKING, _NO | LEFT
_UNBLOCKED = _NO | BLANK | {"unlocked"}, _TICKED | LEFT
_MAY_BREAK = _TICKED | _EMERGENCY_GROUPS, _NO | BLANK | LEFT | _words("not allowed, denied, kein, keine")


class StaffRules(_Table, frozen=True):
    """The content of staff.toml. Each method returns None for a value that it does not know."""

    status: OwnWords = OwnWords()
    emergency: OwnWords = OwnWords()
    columns: dict[str, ColumnKind] = {}
    roles: dict[str, Role] = {}
    scim: ScimRules = ScimRules()

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "roles", {keyword(name): role for name, role in self.roles.items()})

    def role(self, text: str) -> Role | None:
        """Return the ledger's role for a job title, or for the name of a role or group in SCIM."""
        return self.roles.get(keyword(text)) or _ROLES.get(keyword(text))

    def admits(self, kind: Literal["status", "active", "blocked"], text: str) -> bool | None:
        """Return whether this value, in a column of this kind, lets a person sign in."""
        if kind == "blocked":
            return _NO_OWN_WORDS.decide(text, *_UNBLOCKED)
        return self.status.decide(text, *(_STATUS if kind == "status" else _ACTIVE))

    def may_break_glass(self, text: str) -> bool | None:
        """Return whether this value in the column `emergency` lets a person break the glass."""
        return self.emergency.decide(text, *_MAY_BREAK)

    def is_emergency_role(self, name: str) -> bool:
        """Return whether a SCIM role or group allows breaking the glass. One that is named after a ward does not."""
        return bool(self.emergency.decide(name, frozenset({EMERGENCY}), frozenset()))


_NO_OWN_WORDS = OwnWords()
DEFAULT_RULES = StaffRules()


def read_rules(data: bytes) -> StaffRules:
    """Parse staff.toml. Raises InvalidInput."""
    try:
        return msgspec.convert(read_toml(data, RULES_FILE), StaffRules)
    except ConfigError as error:
        raise InvalidInput(str(error)) from error
    except msgspec.ValidationError as error:
        raise InvalidInput(f"{RULES_FILE}: {error}") from error
