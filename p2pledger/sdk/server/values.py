"""Convert a contract's values to and from JSON, and describe their types as OpenAPI schemas.

An `Id` or `Hash` is hexadecimal, a row is an object, and a compound key is an object with `key1`, `key2` and so on.
An `int` is a decimal string, because JavaScript and jq silently round JSON numbers from 2^53 on.
"""

import re
from collections.abc import Collection
from typing import Any, TypeAlias

from p2pledger.contracts.arguments import parse_value
from p2pledger.contracts.limits import INT_MAX, INT_MIN, ITEMS_MAX
from p2pledger.contracts.values import CODE_MAX, CODE_PATTERN, CODE_RULE, Type
from p2pledger.primitives.errors import InvalidInput

Schema: TypeAlias = dict[str, Any]

_HEX = "[0-9a-fA-F]"
HEIGHT: Schema = {"type": "integer", "format": "int64", "minimum": 0}
NUMBER_MAX = 2**53 - 1
"""The largest JSON number that a request may have. The client may have rounded a larger one without noticing."""


def _digits_up_to(most: int) -> str:
    """Return a pattern for the numbers from 0 to `most`, because a schema cannot give a string a maximum."""
    text = str(most)
    smaller = [
        f"{text[:place]}[0-{int(digit) - 1}][0-9]{{{len(text) - place - 1}}}"
        for place, digit in enumerate(text)
        if digit != "0"
    ]
    return "|".join([f"[0-9]{{1,{len(text) - 1}}}", *smaller, text])


_INT_TEXT: Schema = {
    "type": "string",
    "pattern": f"^(-?({_digits_up_to(INT_MAX)})|{INT_MIN})$",
    "description": "A signed 64-bit integer as a decimal string, which no JSON parser rounds.",
    "example": "7",
}
_INT_NUMBER: Schema = {"type": "integer", "format": "int64", "minimum": -NUMBER_MAX, "maximum": NUMBER_MAX}
_SCALARS: dict[str, Schema] = {
    "bool": {"type": "boolean"},
    "str": {"type": "string"},
    "Id": {
        "type": "string",
        "pattern": f"^({_HEX}{{32}}|{_HEX}{{8}}(-{_HEX}{{4}}){{3}}-{_HEX}{{12}})$",
        "description": "32 hexadecimal digits. A request may also have a UUID.",
    },
    "Hash": {"type": "string", "pattern": f"^{_HEX}{{64}}$", "description": "64 hexadecimal digits."},
    "Code": {"type": "string", "pattern": CODE_PATTERN, "maxLength": CODE_MAX, "description": CODE_RULE},
}
_JSON_TYPES = {"int": (str, 'a whole number, such as 7 or "7"'), "bool": (bool, "true or false")}


def to_json(value: Any) -> Any:
    """Return a row, an event's fields or any part of them in the form for JSON."""
    if isinstance(value, dict):
        return {name: to_json(one) for name, one in value.items()}
    if isinstance(value, tuple):
        return [to_json(one) for one in value]
    if type(value) is int:
        return str(value)
    return value.hex() if isinstance(value, bytes) else value


def key_to_json(key: Any) -> Any:
    """Return a table's key in the form for JSON."""
    return to_json({f"key{number}": part for number, part in enumerate(key, 1)} if isinstance(key, tuple) else key)


def object_from_json(value: Any, types: dict[str, Type], where: str, optional: Collection[str] = ()) -> dict[str, Any]:
    """Read a JSON object whose members have these types. Raises InvalidInput, naming the wrong member."""
    if not isinstance(value, dict) or not types.keys() - optional <= value.keys() <= types.keys():
        members = ", ".join(f"{name} ({kind})" for name, kind in types.items())
        raise InvalidInput(
            f"{where} must be a JSON object with " + (f"these members: {members}" if types else "no members")
        )
    return {name: _from_json(one, types[name], f"{where}.{name}") for name, one in value.items()}


def _from_json(value: Any, kind: Type, where: str) -> Any:
    if kind.is_tuple:
        if not isinstance(value, list) or len(value) > ITEMS_MAX:
            raise InvalidInput(f"{where} must be an array of at most {ITEMS_MAX} items")
        return tuple(_from_json(one, kind.parts[0], f"{where}[{place}]") for place, one in enumerate(value))
    if kind.fields:
        return object_from_json(value, dict(zip(kind.fields, kind.parts, strict=True)), where, kind.default_by_field)
    if kind.name == "int" and type(value) is int:
        if abs(value) > NUMBER_MAX:
            raise InvalidInput(f"{where} must be a string: from 2^53 on, a JSON number may have been rounded")
        return value
    expected, in_words = _JSON_TYPES.get(kind.name, (str, "a string"))
    if type(value) is not expected:
        raise InvalidInput(f"{where} must be {in_words}")
    return from_text(value, kind, where) if isinstance(value, str) else value


def from_text(text: str, kind: Type, where: str) -> Any:
    """Read a scalar from a query parameter or a JSON string. Raises InvalidInput."""
    if kind.name == "bool" and not re.fullmatch("true|false", text):
        raise InvalidInput(f"{where} must be true or false")
    try:
        return parse_value(text, kind)
    except InvalidInput as error:
        raise InvalidInput(f"{where}: {error}") from error


def reference(name: str) -> Schema:
    """Return a reference to a component."""
    return {"$ref": f"#/components/schemas/{name}"}


def object_schema(members: dict[str, Schema], optional: Collection[str] = ()) -> Schema:
    """Return the schema of an object. It allows further members, which later versions may add to a response."""
    required = [name for name in members if name not in optional]
    return {"type": "object", "properties": members, **({"required": required} if required else {})}


class Schemas:
    """The schemas of one contract's types. Rows become named components, so that generators make classes of them."""

    def __init__(self) -> None:
        self.components: dict[str, Schema] = {}

    def named(self, name: str, schema: Schema) -> Schema:
        """Add a component, and return a reference to it."""
        self.components[name] = schema
        return reference(name)

    def output(self, kind: Type) -> Schema:
        """Return the schema of a value in a response."""
        if kind.is_tuple:
            return {"type": "array", "items": self.output(kind.parts[0]), "maxItems": ITEMS_MAX}
        if kind.name == "int":
            return self.named("Int64", _INT_TEXT)
        if not kind.parts:
            return _SCALARS[kind.name]
        names = kind.fields or [f"key{number + 1}" for number in range(len(kind.parts))]
        schema = object_schema(dict(zip(names, map(self.output, kind.parts), strict=True)))
        return self.named(f"{kind.name}Row", schema) if kind.fields else schema

    def input(self, kind: Type, words: Collection[str]) -> Schema:
        """Return the schema of an argument. A `str` must be one of the `words` of the contract's source."""
        if kind.is_tuple:
            return {"type": "array", "items": self.input(kind.parts[0], words), "maxItems": ITEMS_MAX}
        if kind.fields:
            members = dict(zip(kind.fields, kind.parts, strict=True))
            return self.named(f"{kind.name}Input", self.inputs(members, words, kind.default_by_field))
        if kind.name == "int":
            return self.named("Int64OrNumber", {"anyOf": [self.output(kind), _INT_NUMBER]})
        if kind.name == "str" and words:
            return self.named("Word", {"type": "string", "enum": sorted(words)})
        return _SCALARS[kind.name]

    def inputs(self, types: dict[str, Type], words: Collection[str], optional: Collection[str] = ()) -> Schema:
        """Return the schema of what `object_from_json` reads."""
        members = {name: self.input(kind, words) for name, kind in types.items()}
        return {**object_schema(members, optional), "additionalProperties": False}
