"""Turn SCIM users (RFC 7643) into rows of the staff list, whether a provider pushed them or exported them to a file.

{"Resources": [{"externalId": "4711", "active": true, "roles": [{"value": "physician"}, {"value": "emergency"}]}]}
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from p2pledger.custodian.staff.list_rows import BadRow, Meaning, Reading, StaffRow
from p2pledger.custodian.staff.list_rules import EMERGENCY, StaffRules, keyword
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json

SEVERAL_ROLES = "SEVERAL ROLES"
"""The column under which `gateway check` lists each person who has more than one role of the ledger."""


class ScimUser(Record, frozen=True):
    """The attributes of a user that decide about access."""

    user_name: str
    external_id: str
    display_name: str
    is_active: bool
    roles: tuple[str, ...]
    """The primary role comes first."""


def read_export(text: str, rules: StaffRules) -> list[StaffRow]:
    """Return the rows of a SCIM list response. Raises InvalidInput."""
    try:
        answer = _attributes(read_json(text, "a staff list"))
    except BadRow as error:
        raise InvalidInput(f"staff list: {error}") from error
    users, rows = answer.get("resources"), []
    if not isinstance(users, list):
        raise InvalidInput("staff list: this is not a SCIM list response, because it has no array 'Resources'")
    total = answer.get("totalresults", len(users))
    if total not in (len(users), str(len(users))):  # Everybody on the other pages would be suspended.
        raise InvalidInput(f"staff list: it has {len(users)} of {total!s:.20} people; put all pages into one file")
    for number, user in enumerate(users, start=1):
        try:
            rows.append(row_of(f"resource {number}", read_user(user), (), rules))
        except BadRow as error:
            rows.append(StaffRow(f"resource {number}", fault=str(error)))
    return rows


def read_user(resource: object) -> ScimUser:
    """Read a User resource. One without `active` is active, because the attribute is optional. Raises BadRow."""
    user = _attributes(resource)
    active = str(user.get("active", True)).casefold()  # Entra ID sends the strings "True" and "False".
    if active not in ("true", "false"):
        raise BadRow("active must be true or false")
    names, listed = [user.get("username") or "", user.get("externalid") or ""], user.get("roles") or []
    if not all(isinstance(name, str | int) for name in names) or not isinstance(listed, list):
        raise BadRow("externalId and userName must be strings, and roles must be an array")
    roles = [{"value": one} if isinstance(one, str) else _attributes(one) for one in listed]
    roles.sort(key=lambda one: str(one.get("primary")).casefold() != "true")
    values = tuple(role_name(str(one.get("value") or "")) for one in roles)
    return ScimUser(str(names[0]), str(names[1]), str(user.get("displayname") or ""), active == "true", values)


def role_name(value: str) -> str:
    """Return the name of a role. Entra ID can send a whole application role as JSON text in place of its name."""
    if value.lstrip().startswith("{"):
        with suppress(InvalidInput, BadRow):
            role = _attributes(read_json(value, "a role"))
            return str(role.get("value") or role.get("displayname") or value)
    return value


def row_of(where: str, user: ScimUser, groups: Sequence[str], rules: StaffRules) -> StaffRow:
    """Return what a user may do. The user's own roles come before those of `groups`, which are display names."""
    subject = user.user_name if rules.scim.subject == "userName" else user.external_id or user.user_name
    row = StaffRow(where, subject, user.display_name, user.is_active)
    row.readings.append(Reading("SCIM active", str(user.is_active).lower(), _ADMISSION[user.is_active]))
    for column, names in (("SCIM role", user.roles), ("SCIM group", groups)):
        for name in names:
            role, may_break = rules.role(name), rules.is_emergency_role(name)
            row.role = row.role or role
            if may_break:
                row.emergency = row.emergency or (EMERGENCY if keyword(name) == EMERGENCY else name)
                row.readings.append(Reading(column, name, Meaning.BREAKS_GLASS))
            if role or not may_break:
                row.readings.append(Reading(column, name, Meaning.ROLE if role else Meaning.NO_ROLE))
    roles = [*dict.fromkeys(filter(None, map(rules.role, (*user.roles, *groups))))]
    if len(roles) > 1 and user.is_active:  # Some of Entra ID's mappings add the new role and never remove the old one.
        value = f"{user.user_name or subject}: {roles[0]} counts, not {' or '.join(roles[1:])}"
        row.readings.append(Reading(SEVERAL_ROLES, value, Meaning.ROLE))
    return row


_ADMISSION = {True: Meaning.ADMITS, False: Meaning.DENIES}


def _attributes(value: object) -> dict[str, Any]:
    """Return an object's attributes by lower-case name, since SCIM ignores their case (RFC 7643, section 2.1)."""
    if not isinstance(value, dict):
        raise BadRow("a JSON object was expected")
    found = {name.lower(): one for name, one in value.items()}
    if len(found) < len(value):
        raise BadRow("an attribute appears twice, in different letter case")
    return found
