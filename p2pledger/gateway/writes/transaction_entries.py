"""Turn the entries of a transaction into write requests, and say what each method needs."""

from collections.abc import Mapping

from p2pledger.gateway.r4 import DELETABLE, MAINTAINABLE, Interaction, Interface
from p2pledger.gateway.requests import require, unsupported, valid_id
from p2pledger.gateway.writes.sent_bundles import MALFORMED_BUNDLE, SentEntry
from p2pledger.gateway.writes.stored import Method, WriteRequest
from p2pledger.service.http.auth.scopes import Permission
from p2pledger.service.http.errors import Fault, RequestError

INTERACTIONS: Mapping[Method, Interaction] = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
PERMISSIONS: Mapping[Method, Permission] = {"POST": "c", "PUT": "u", "PATCH": "u", "DELETE": "d"}


def require_write(interface: Interface, resource_type: str, method: Method) -> None:
    """Raise RequestError unless the interface has this write. If a setting would allow it, the error names that."""
    served, interaction = interface.types.get(resource_type), INTERACTIONS[method]
    if served is not None and served.has_conditional_writes and interaction not in served.interactions:  # Overlay mode.
        if method == "DELETE":
            raise RequestError(_not_deleted(resource_type))
        if resource_type in MAINTAINABLE:
            raise RequestError(directory_is_closed(resource_type))
    require(interface, resource_type, interaction)


def directory_is_closed(resource_type: str) -> Fault:
    """Return the refusal of a write to a part of the directory that the organisation has not opened."""
    what = {"Slot": "Only the status of a Slot can", "Device": "A Device that names no patient cannot"}
    return Fault(
        405,
        "not-supported",
        f"{what.get(resource_type, f'{resource_type} records cannot')} be written here. The gateway's operator can "
        f'allow more by adding "{resource_type}" to overlay.directory_writes in gateway.toml.',
    )


def _not_deleted(resource_type: str) -> Fault:
    allow = f', or ask the gateway\'s operator to add "{resource_type}" to overlay.delete.types in gateway.toml'
    text = f"{resource_type} records cannot be deleted here. Mark the record as inactive or entered-in-error instead"
    return Fault(405, "not-supported", f"{text}{allow if resource_type in DELETABLE else ''}.")


def write_request(entry: SentEntry, interface: Interface, base: str) -> WriteRequest:
    """Return what an entry asks for. Raises RequestError unless the interface can do that in a transaction."""
    asked = entry.request
    path, _, query = asked.url.removeprefix(f"{base}/").partition("?")
    kind, _, identifier = path.strip("/").partition("/")
    method, served = next((one for one in INTERACTIONS if one == asked.method), None), interface.types.get(kind)
    if method is None or served is None or served.source == "ledger":
        raise RequestError(MALFORMED_BUNDLE)
    if asked.if_none_match or asked.if_modified_since:
        raise unsupported("ifNoneMatch" if asked.if_none_match else "ifModifiedSince")
    require_write(interface, kind, method)
    if kind == "Binary" and asked.if_none_exist:
        raise unsupported("ifNoneExist")
    data = bytes(entry.resource)
    if method == "POST" and not identifier and not query:
        return WriteRequest(method, kind, None, data, None, asked.if_none_exist or None, entry.full_url)
    if method == "POST" or asked.if_none_exist or bool(identifier) == bool(query):
        raise RequestError(MALFORMED_BUNDLE)
    named = valid_id(identifier) if identifier else None
    return WriteRequest(method, kind, named, data, asked.if_match, query or None, entry.full_url)
