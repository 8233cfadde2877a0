"""Mark a Binary that was created by itself with its uploader, who alone may then attach it to a first record.

Otherwise a writer must be able to read a file in order to attach it, and nobody can read a file without a record.
"""

from collections.abc import Mapping
from hashlib import sha256
from typing import Any

from p2pledger.service.http.auth.tokens import Bearer

_SYSTEM = "urn:p2pledger:uploader"


def with_uploader(binary: Mapping[str, Any], caller: Bearer) -> dict[str, Any]:
    """Return a Binary with this caller's mark, in place of any other."""
    plain = without_uploader(binary)
    meta = _meta(plain)
    return {**plain, "meta": {**meta, "tag": [*_tags(plain), _mark(caller)]}}


def without_uploader(binary: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Binary without the mark."""
    others = [one for one in _tags(binary) if not isinstance(one, dict) or one.get("system") != _SYSTEM]
    if len(others) == len(_tags(binary)):
        return dict(binary)
    meta = {name: value for name, value in (_meta(binary) | {"tag": others}).items() if value}
    return {name: value for name, value in {**binary, "meta": meta}.items() if name != "meta" or meta}


def is_uploaded_by(binary: Mapping[str, Any], caller: Bearer) -> bool:
    """Return whether a Binary has this caller's mark."""
    return any(isinstance(one, dict) and _mark(caller).items() <= one.items() for one in _tags(binary))


def _mark(caller: Bearer) -> dict[str, str]:
    return {"system": _SYSTEM, "code": sha256(ascii(caller.owner).encode()).hexdigest()[:32]}


def _meta(binary: Mapping[str, Any]) -> dict[str, Any]:
    return dict(meta) if isinstance(meta := binary.get("meta"), dict) else {}


def _tags(binary: Mapping[str, Any]) -> list[Any]:
    return tags if isinstance(tags := _meta(binary).get("tag"), list) else []
