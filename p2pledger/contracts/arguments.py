"""Convert between a contract's values and what people and programs write: text, keyword arguments and named fields."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec import MsgspecError

from p2pledger.contracts.limits import INT_MAX, INT_MIN
from p2pledger.contracts.program import Function
from p2pledger.contracts.tables import TableSchema
from p2pledger.contracts.values import BYTE_LENGTHS, CODE_PATTERN, CODE_RULE, Type, decoder_of, has_only_words
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput

_EXPECTED = {
    "int": "a whole number of at most 64 bits",
    "bool": "true or false",
    "Id": "an Id of 32 hexadecimal digits, or a UUID",
    "Hash": "a Hash of 64 hexadecimal digits",
}


def parse_value(text: str, kind: Type, find_id: Callable[[str], bytes] | None = None) -> Any:
    """Parse a value, or raise InvalidInput. `find_id` looks up an Id that is not written in hexadecimal.

    Commas separate the items of a tuple or a compound key, and semicolons separate the fields of a row. A tuple of rows
    within a row is written in parentheses.
    """
    if kind.parts:
        separator = ";" if kind.fields else ","
        items = _items(text.strip(), separator, kind)
        parts = kind.parts * len(items) if kind.is_tuple else kind.parts
        left_out = len(parts) - len(items)
        if 0 < left_out <= len(kind.defaults):
            given = (parse_value(item, part, find_id) for item, part in zip(items, parts, strict=False))
            return (*given, *kind.defaults[-left_out:])
        if left_out:
            raise InvalidInput(f"{kind} needs {len(parts)} values separated by `{separator}`, not {len(items)}")
        return tuple(parse_value(item, part, find_id) for item, part in zip(items, parts, strict=True))
    match kind.name:
        case "str":
            return text
        case "Code":
            if not re.match(CODE_PATTERN, text):
                raise InvalidInput(CODE_RULE)
            return text
        case "bool" if text.lower() in ("true", "false"):
            return text.lower() == "true"
        case "int" if re.fullmatch(r"-?[0-9]{1,19}", text) and INT_MIN <= int(text) <= INT_MAX:
            return int(text)
        case "Id" | "Hash" if re.fullmatch(f"[0-9a-fA-F]{{{2 * BYTE_LENGTHS[kind.name]}}}", text):
            return bytes.fromhex(text)
        case "Id" if re.fullmatch(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}", text):  # a UUID
            return bytes.fromhex(text.replace("-", ""))
        case "Id" if find_id is not None:
            return find_id(text)
    raise InvalidInput(f"{text!r} is not {_EXPECTED[kind.name]}")


def _items(text: str, separator: str, kind: Type) -> list[str]:
    """Split a list of values. A tuple or a key may be written as in Python: `(1, 2)` or `(1,)`."""
    if not kind.fields and re.fullmatch(r"\([^()]*\)", text):
        text = text[1:-1].strip().removesuffix(",")
    if not text and kind.is_tuple:
        return []
    has_nested_rows = any(part.is_tuple and part.parts[0].fields for part in kind.parts)
    return [item.strip() for item in (re.split(r";(?![^()]*\))", text) if has_nested_rows else text.split(separator))]


def parse_key(text: str, kind: Type, find_id: Callable[[str], bytes] | None = None) -> Any:
    """Parse a table's key like `parse_value`. Commas separate its parts, whether or not they have names."""
    return parse_value(text, kind._replace(fields=(), defaults=()), find_id)


def format_value(value: Any) -> str:
    """Write a value as `parse_value` reads it. A row must be a dictionary, as `with_field_names` returns it."""
    if isinstance(value, dict):
        return ";".join(f"({format_value(one)})" if _has_rows(one) else format_value(one) for one in value.values())
    if isinstance(value, tuple):
        return ",".join(map(format_value, value))
    return value.hex() if isinstance(value, bytes) else str(value)


def _has_rows(value: Any) -> bool:
    return isinstance(value, tuple) and any(isinstance(item, dict) for item in value)


def signature(function: Function) -> str:
    """Describe the values that a caller must supply."""
    return " ".join(f"{name}=<{kind}>" for name, kind in function.inputs.items()) or "no arguments"


def encode_arguments(function: Function, positional: Sequence[Any], named: Mapping[str, Any]) -> bytes:
    """Encode an action's arguments or a template's settings. Raise InvalidInput if a node would refuse them."""
    inputs = function.inputs
    remaining = list(inputs)[len(positional) :]
    if len(positional) > len(inputs) or set(named) != set(remaining):
        raise InvalidInput(f"expected {signature(function)}")
    given = zip(inputs.items(), [*positional, *(named[name] for name in remaining)], strict=True)
    values = [checked_value(name, value, kind) for (name, kind), value in given]
    for (name, kind), value in zip(inputs.items(), values, strict=True):
        if not has_only_words(value, kind, function.words):
            words = ", ".join(sorted(function.words)) or "none"
            raise InvalidInput(f"{name} cannot be free text; the strings in the contract's source are: {words}")
    data = encode(values)
    function.decode_arguments(data)
    return data


def encode_key(table: TableSchema, key: Any) -> bytes:
    """Return a row's key within its contract. A key of the wrong type is InvalidInput rather than an absent row."""
    return table.prefix + encode(checked_value("the key", key, table.key))


def with_field_names(value: Any, kind: Type) -> Any:
    """Return a value with a dictionary for each row in it."""
    if kind.fields:
        return {name: with_field_names(*one) for name, *one in zip(kind.fields, value, kind.parts, strict=True)}
    if kind.is_tuple and kind.parts and kind.parts[0].fields:
        return tuple(with_field_names(row, kind.parts[0]) for row in value)
    return value


def checked_value(name: str, value: Any, kind: Type) -> Any:
    """Return a value as the interpreter holds it. Rows may be given as dictionaries. Raise InvalidInput."""
    try:
        return decoder_of(kind)(encode(_without_field_names(name, value, kind)))
    except (MsgspecError, TypeError, OverflowError, UnicodeError) as error:
        detail = CODE_RULE if "matching regex" in str(error) else error  # Codes are the only values with a pattern.
        raise InvalidInput(f"{name} must be {kind}: {detail}") from error


def _without_field_names(name: str, value: Any, kind: Type) -> Any:
    if kind.fields and isinstance(value, Mapping):
        fields = {**kind.default_by_field, **value}
        if fields.keys() != set(kind.fields):
            raise InvalidInput(f"{name} must be {kind}, which has the fields {', '.join(kind.fields)}")
        value = [fields[field] for field in kind.fields]
    if not isinstance(value, list | tuple):
        return value
    parts = kind.parts * len(value) if kind.is_tuple else kind.parts
    if len(parts) != len(value):
        return value  # The decoder says what is wrong with it.
    return [_without_field_names(name, *one) for one in zip(value, parts, strict=True)]
