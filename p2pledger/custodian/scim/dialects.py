"""Rewrite what providers send into what the SCIM library expects, where its own tolerances do not reach."""

import json
import re
from collections.abc import Iterator
from typing import Any

from p2pledger.custodian.staff.list_scim import role_name

_ROLE_FILTER = re.compile(r'(roles\[value eq )("(?:[^"\\]|\\.)*")(\].*)', re.IGNORECASE)
_ENTERPRISE = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User"
_MANAGER = f"{_ENTERPRISE}:manager"
_UNQUOTED = re.compile(r'\s*(externalId|userName|displayName) eq ([^\s"]+)\s*', re.IGNORECASE)
_BY_MANAGER = re.compile(r'(id eq "[^"]*" and )manager( eq "[^"]*")', re.IGNORECASE)


def normalised_filter(text: str) -> str:
    """Return a filter in which a value has its quotation marks, and `manager` its schema. Entra ID omits both."""
    if (found := _UNQUOTED.fullmatch(text)) and found[2] != "null":
        return f"{found[1]} eq {json.dumps(found[2])}"
    return f"{found[1]}{_MANAGER}.value{found[2]}" if (found := _BY_MANAGER.fullmatch(text)) else text


def normalise(body: Any) -> None:
    """Rewrite the body of a request in place. Whatever is malformed is left for the library to refuse."""
    _normalise_roles(_member(body, "roles"))
    _normalise_manager(body)
    for operation in _operations(body):
        path, value = str(_member(operation, "path") or ""), _member(operation, "value")
        _normalise_manager(value)
        if path.lower() == "active" and isinstance(value, list) and len(value) == 1:  # Entra ID's older form.
            _set(operation, "value", _member(value[0], "value"))
        elif found := _ROLE_FILTER.fullmatch(path):
            _set(operation, "path", found[1] + json.dumps(role_name(json.loads(found[2]))) + found[3])
        elif path.lower() in ("manager", _MANAGER.lower()) and (manager := _manager(value)) is not None:
            _set(operation, "path", _MANAGER)
            _set(operation, "value", manager)
        _normalise_roles(value if path.lower() == "roles" else _member(value, "roles"))
        if _is_removal(operation) and path.lower() in ("roles", "members") and isinstance(value, list):
            # A role must go even if its other sub-attributes differ from those that it was added with.
            _set(operation, "value", [{"value": name} if (name := _member(one, "value")) else one for one in value])


def deactivates(body: Any) -> bool:
    """Return whether the body of a PUT or PATCH leaves `active` false."""
    values = [_member(body, "active")]
    for operation in _operations(body):
        path, value = str(_member(operation, "path") or ""), _member(operation, "value")
        if not _is_removal(operation):
            values.append(
                value if path.lower().rpartition(":")[2] == "active" else None if path else _member(value, "active")
            )
    return [str(one).lower() for one in values if one is not None][-1:] == ["false"]


def _normalise_roles(roles: Any) -> None:
    """Unpack roles that Entra ID sends as JSON text, or a PATCH could not remove what a POST has added."""
    for role in roles if isinstance(roles, list) else [roles]:
        if isinstance(value := _member(role, "value"), str):
            _set(role, "value", role_name(value))


def _normalise_manager(attributes: Any) -> None:
    """Complete the manager in a user, or in the value of an operation without a path."""
    for holder, name in ((attributes, _MANAGER.lower()), (_member(attributes, _ENTERPRISE.lower()), "manager")):
        if (manager := _manager(_member(holder, name))) is not None:
            _set(holder, name, manager)


def _manager(value: Any) -> Any:
    """Return the manager that Entra ID gives as a bare id, or in a list of one."""
    return {"value": value} if isinstance(value, str) else value[0] if isinstance(value, list) and value else None


def _operations(body: Any) -> Iterator[dict[str, Any]]:
    listed = _member(body, "operations")
    return (one for one in (listed if isinstance(listed, list) else ()) if isinstance(one, dict))


def _is_removal(operation: dict[str, Any]) -> bool:
    return str(_member(operation, "op")).lower() == "remove"


def _member(value: Any, name: str) -> Any:
    return next((one for key, one in value.items() if key.lower() == name), None) if isinstance(value, dict) else None


def _set(value: dict[str, Any], name: str, new: Any) -> None:
    value[next(key for key in value if key.lower() == name)] = new
