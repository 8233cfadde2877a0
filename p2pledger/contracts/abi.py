"""Describe a program to clients that cannot check it themselves: its actions, tables, events and reasons, as JSON.

docs/reference/typescript.md has the format, and `web/src/client/abi.ts` reads it. `typescript` adds the types.
"""

from collections.abc import Mapping
from typing import Any

from p2pledger.contracts.program import Program
from p2pledger.contracts.tables import IndexSchema, TableSchema
from p2pledger.contracts.values import CODE_PATTERN, CODE_RULE, Type
from p2pledger.primitives.codec import encode

FORMAT = "p2pledger/abi/1"


def abi_of(name: str, digest: bytes, program: Program) -> dict[str, Any]:
    """Return the ABI of the program with this hash, deployed under this name."""
    actions = {key: {"steps": one.steps, "parameters": _fields(one.inputs, {})} for key, one in program.actions.items()}
    return {
        "format": FORMAT,
        "name": name,
        "program": digest.hex(),
        "actions": actions,
        "tables": {key: _table(one) for key, one in program.tables.items()},
        "indexes": {key: _index(one) for key, one in program.indexes.items()},
        "events": {key: _type(one) for key, one in program.events.items()},
        "reasons": list(program.reasons),
        "faults": sum(map(program.is_fault, range(len(program.reasons)))),
        "words": sorted(program.words),
        **({"code": {"pattern": CODE_PATTERN, "rule": CODE_RULE}} if program.language > 1 else {}),
    }


def _table(table: TableSchema) -> dict[str, Any]:
    order = {} if table.order is None else {"orderedPer": len(table.order.group)}
    return {"key": _type(table.key), "value": _type(table.value), **order}


def _index(index: IndexSchema) -> dict[str, Any]:
    fields = [
        {"name": name, "of": "key" if in_key else "value", "position": position}
        for name, (in_key, position) in zip(index.fields, index.places, strict=True)
    ]
    return {"table": index.table, "fields": fields}


def _type(kind: Type) -> Any:
    if kind.is_tuple:
        return {"list": _type(kind.parts[0])}
    if kind.fields:
        fields = dict(zip(kind.fields, kind.parts, strict=True))
        return {"row": kind.name, "fields": _fields(fields, kind.default_by_field)}
    return {"tuple": [*map(_type, kind.parts)]} if kind.parts else kind.name


def _fields(kinds: Mapping[str, Type], defaults: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Describe named values. Defaults are in MessagePack, because JSON readers round integers above 2^53."""
    encoded = {name: {"encodedDefault": encode(value).hex()} for name, value in defaults.items()}
    return [{"name": name, "type": _type(kind), **encoded.get(name, {})} for name, kind in kinds.items()]
