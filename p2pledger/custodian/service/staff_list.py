"""The house's own list of its staff: a CSV table, or what its identity management exports by SCIM (RFC 7643).

    subject,role,until,emergency        the provider's name of a person; a role of the chain; a date or nothing; the
                                        group in which the person may break the glass, or nothing
    {"Resources": [{"externalId": "4711", "active": true, "roles": [{"value": "physician"}]}]}

In SCIM a second role `emergency` allows to break the glass, and somebody who is not active has left. Whoever is not on
the list is suspended, so a page of a longer answer is no list. Who has no role of the chain, like a cook, cannot sign
in, but is not suspended: an export that calls physicians otherwise would suspend them all.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, get_args

from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.table import read_headed

_ROLES: Mapping[str, Role] = {role: role for role in get_args(Role)}
_COLUMNS = ("subject", "role", "until")
_EMERGENCY = "emergency"


@dataclass(frozen=True, slots=True)
class ListedPerson:
    """Somebody on the list."""

    role: Role
    until_ms: int | None
    """The first instant after the employment; None: no end is known."""
    emergency: str | None
    """The group in which the person may break the glass."""

    def works_at(self, now_ms: int) -> bool:
        """Whether the employment lasts."""
        return self.until_ms is None or now_ms < self.until_ms


def read_staff(text: str) -> dict[str, ListedPerson | None]:
    """By subject; None for who has no role of the chain. Raises InvalidInput with the place and the rule."""
    found: dict[str, ListedPerson | None] = {}
    for where, subject, employee in _of_scim(text) if text.lstrip().startswith("{") else _of_csv(text):
        if employee is not None and (not subject or subject in found):
            raise InvalidInput(f"staff list, {where}: each person needs a name of its own")
        found.setdefault(subject, employee)
    return found


def _of_csv(text: str) -> Iterator[tuple[str, str, ListedPerson | None]]:
    for line, given in read_headed(text, "staff list", _COLUMNS, _EMERGENCY):
        where = f"line {line}"
        role, until_ms = _role([given["role"]]), _until(given["until"], where)
        emergency = given.get(_EMERGENCY) or None
        yield where, given["subject"], None if role is None else ListedPerson(role, until_ms, emergency)


def _of_scim(text: str) -> Iterator[tuple[str, str, ListedPerson | None]]:
    try:
        answer = read_json(text, "a staff list")
        users = answer["Resources"]
        if answer.get("totalResults", len(users)) != len(users):
            raise InvalidInput(f"staff list: {len(users)} of {answer['totalResults']} people; put all pages into one")
        for number, user in enumerate(users, start=1):
            where, is_active = f"resource {number}", user.get("active", True)
            if not isinstance(is_active, bool):
                raise InvalidInput(f"staff list, {where}: active is {is_active!r}, and must be true or false")
            if is_active:
                roles = [str(one["value"]) for one in user.get("roles", ())]
                role, emergency = _role(roles), _EMERGENCY if _EMERGENCY in roles else None
                yield where, _subject(user), None if role is None else ListedPerson(role, None, emergency)
    except (KeyError, TypeError, AttributeError) as error:
        raise InvalidInput(f"staff list: no answer of a SCIM server: {error!r}") from error


def _subject(user: Mapping[str, Any]) -> str:
    return str(user.get("externalId") or user.get("userName") or "")


def _role(names: list[str]) -> Role | None:
    return next((_ROLES[name] for name in names if name in _ROLES), None)


def _until(text: str, where: str) -> int | None:
    if not text:
        return None
    try:
        named = datetime.fromisoformat(text)
        return int((named if named.tzinfo else named.replace(tzinfo=UTC)).timestamp()) * 1000
    except ValueError as error:
        raise InvalidInput(f"staff list, {where}: {text!r} is no date like 2027-01-31") from error
