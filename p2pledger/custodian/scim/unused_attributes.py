"""Split a request about a user, so that a fault in an attribute that decides nothing refuses nobody."""

import re
from typing import Any

_UNUSED = re.compile(
    r"(urn:ietf:params:scim:schemas:core:2\.0:User:)?(name|nickName|profileUrl|title|userType|preferredLanguage|locale"
    r"|timezone|password|emails|phoneNumbers|ims|photos|addresses|entitlements|x509Certificates|manager)\b"
    r"|urn:ietf:params:scim:schemas:extension:",
    re.IGNORECASE,
)
Json = dict[str, Any]


def split_user(user: Json) -> tuple[Json, list[Json]]:
    """Return a user without the unused attributes, and a PATCH operation for each of those."""
    used = {name: value for name, value in user.items() if not _UNUSED.match(name)}
    return used, [{"op": "replace", "value": {name: value}} for name, value in user.items() if name not in used]


def split_patch(patch: Json) -> tuple[Json | None, list[Json]]:
    """Return the patch of the used attributes, if it changes any, and the operations on the others."""
    used, unused = list[Any](), list[Json]()
    operations = _lower(patch).get("operations")
    for operation in operations if isinstance(operations, list) else ():
        parts = _lower(operation) if isinstance(operation, dict) else {}
        if not parts.get("path") and isinstance(parts.get("value"), dict):
            value, others = split_user(parts["value"])
            used += [parts | {"value": value}] if value else []
            unused += (one | {"op": parts.get("op")} for one in others)
        else:
            (unused if _UNUSED.match(str(parts.get("path"))) else used).append(operation)
    return patch_of(used) if used else None, unused


def patch_of(operations: list[Json]) -> Json:
    """Return the body of a PATCH request."""
    return {"schemas": ["urn:ietf:params:scim:api:messages:2.0:PatchOp"], "Operations": operations}


def _lower(value: Json) -> Json:
    return {name.lower(): one for name, one in value.items()}
