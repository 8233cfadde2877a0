"""Refuse misspelt names in a plan, because a test would otherwise pass without the fault that it asks for."""

from collections.abc import Collection
from difflib import get_close_matches

from msgspec import inspect

from p2pledger.primitives.errors import InvalidInput


def unknown(what: str, name: object, known: Collection[str]) -> str:
    """Return a message that refuses a name, suggests the closest known one, and lists them all."""
    by_folded = {one.casefold(): one for one in known}
    close = get_close_matches(str(name).casefold(), by_folded, n=1)
    hint = f" (did you mean {by_folded[close[0]]!r}?)" if close else ""
    return f"unknown {what} {name!r}{hint}; choose from {', '.join(known)}"


def refuse_unknown_keys(value: object, kind: type) -> None:
    """Raise InvalidInput if parsed JSON has a key, at any depth, for which `kind` has no field.

    msgspec does this for its own structs, but ignores unknown keys in dataclasses.
    """
    _visit(value, inspect.type_info(kind), "")


def _visit(value: object, kind: inspect.Type, path: str) -> None:
    if isinstance(kind, inspect.UnionType):
        for member in kind.types:
            _visit(value, member, path)
    elif isinstance(kind, inspect.CollectionType) and isinstance(value, list):
        for item in value:
            _visit(item, kind.item_type, path)
    elif isinstance(kind, inspect.DataclassType | inspect.StructType) and isinstance(value, dict):
        if isinstance(kind, inspect.StructType) and kind.tag_field and value.get(kind.tag_field) != kind.tag:
            return
        fields = {field.encode_name: field.type for field in kind.fields}
        for key, item in value.items():
            if key in fields:
                _visit(item, fields[key], key)
            elif key != getattr(kind, "tag_field", None):
                where = f"in {path!r}, " if path else ""
                raise InvalidInput(f"not a scenario: {where}{unknown('key', key, fields)}")
