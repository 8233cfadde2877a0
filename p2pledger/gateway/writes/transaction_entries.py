"""Turn the entries of a transaction into write requests, and say what each method needs."""

from collections.abc import Mapping

from p2pledger.gateway.r4 import Interaction, Interface
from p2pledger.gateway.requests import require, unsupported, valid_id
from p2pledger.gateway.writes.sent_bundles import MALFORMED_BUNDLE, SentEntry
from p2pledger.gateway.writes.stored import Method, WriteRequest
from p2pledger.http.auth.scopes import Permission
from p2pledger.http.errors import RequestError

INTERACTIONS: Mapping[Method, Interaction] = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
PERMISSIONS: Mapping[Method, Permission] = {"POST": "c", "PUT": "u", "PATCH": "u", "DELETE": "d"}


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
    require(interface, kind, INTERACTIONS[method])
    if kind == "Binary" and asked.if_none_exist:
        raise unsupported("ifNoneExist")
    data = bytes(entry.resource)
    if method == "POST" and not identifier and not query:
        return WriteRequest(method, kind, None, data, None, asked.if_none_exist or None, entry.full_url)
    if method == "POST" or asked.if_none_exist or bool(identifier) == bool(query):
        raise RequestError(MALFORMED_BUNDLE)
    named = valid_id(identifier) if identifier else None
    return WriteRequest(method, kind, named, data, asked.if_match, query or None, entry.full_url)
