"""Set members of a resource's `meta` element, leaving the text of all other values unchanged."""

import msgspec

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_members


def with_meta(data: bytes, **said: str) -> bytes:
    """Return the resource with these `meta` members, such as `versionId`. Raises InvalidInput if it is not
    an object.
    """
    resource = read_members(dict[str, msgspec.Raw], data, "a resource, which is a JSON object")
    try:
        meta = read_members(dict[str, msgspec.Raw], resource.get("meta", b"{}"), "an object")
    except InvalidInput:  # A `meta` that is not an object holds nothing to keep.
        meta = {}
    meta |= {name: msgspec.Raw(msgspec.json.encode(value)) for name, value in said.items()}
    return msgspec.json.encode({**resource, "meta": meta})
