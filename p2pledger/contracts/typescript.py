"""Write a program's ABI as a TypeScript module, with its types for the npm package `p2pledger`."""

import json
from collections.abc import Iterator, Mapping

from p2pledger.contracts.abi import abi_of
from p2pledger.contracts.listing import filters
from p2pledger.contracts.program import Program
from p2pledger.contracts.tables import TableSchema
from p2pledger.contracts.values import Type

_RESULTS = {"int": "bigint", "bool": "boolean", "str": "string", "Code": "string", "Id": "string", "Hash": "string"}
_INPUTS = _RESULTS | {"int": "p2pledger.IntInput", "Id": "p2pledger.IdInput", "Hash": "p2pledger.IdInput"}
_RESERVED = frozenset(
    """abi abstract any arguments asserts bigint boolean case catch const debugger declare default delete do enum eval
    export extends false function implements infer instanceof interface intrinsic keyof let never new null number object
    of out p2pledger package private protected public readonly static string super switch symbol this throw true type
    typeof undefined unique unknown var void""".split()  # noqa: SIM905
)
"""The names that Python allows, and that TypeScript does not accept for a type or as the label of a tuple's item."""


def typescript_of(name: str, digest: bytes, program: Program) -> str:
    """Return a module that exports `abi`, and an interface for each of the program's rows."""
    writer = _Writer(program)
    lines = [
        f"// Written by `p2pledger contract abi {name} --format ts`. Do not edit; write it again after an upgrade.",
        "",
        "import type * as p2pledger from 'p2pledger'",
        "",
        *writer.interfaces(),
        "export const abi: p2pledger.Abi<{",
        *writer.contract_types(),
        "}> = {",
        *_members(abi_of(name, digest, program)),
        "}",
    ]
    return "\n".join(lines) + "\n"


def _members(abi: Mapping[str, object]) -> Iterator[str]:
    """Yield the ABI with one line for each action, table and so on, which keeps the diff after an upgrade short."""
    for key, value in abi.items():
        if isinstance(value, dict) and value:
            yield f"  {key}: {{"
            yield from (f"    {json.dumps(name)}: {json.dumps(item)}," for name, item in value.items())
            yield "  },"
        else:
            yield f"  {key}: {json.dumps(value)},"


class _Writer:
    def __init__(self, program: Program) -> None:
        self._program = program
        tables = [kind for table in program.tables.values() for kind in (table.key, table.value)]
        self._rows = {row.name: row for kind in (*tables, *program.events.values()) for row in _rows_in(kind)}
        """The rows that a program can get as results."""

    def interfaces(self) -> Iterator[str]:
        for row in self._rows.values():
            yield f"export interface {_identifier(row.name)} {{"
            yield from (f"  {name}: {_result(kind)}" for name, kind in zip(row.fields, row.parts, strict=True))
            yield from ("}", "")

    def contract_types(self) -> Iterator[str]:
        program = self._program
        arguments = _INPUTS | {"str": " | ".join(map(json.dumps, sorted(program.words))) or "never"}
        listed = {**program.tables, **{name: program.tables[index.table] for name, index in program.indexes.items()}}
        sections = {
            "actions": {name: _object(action.inputs, {}, arguments) for name, action in program.actions.items()},
            "tables": {
                name: f"{{ key: {_input(table.key, _INPUTS)}; value: {_result(table.value)} }}"
                for name, table in program.tables.items()
            },
            "listings": {name: self._listing(name, table) for name, table in listed.items()},
            "events": {name: _result(row) for name, row in program.events.items()},
        }
        for section, members in sections.items():
            yield f"  {section}: {{"
            yield from (f"    {name}: {kind}" for name, kind in members.items())
            yield "  }"

    def _listing(self, source: str, table: TableSchema) -> str:
        allowed = filters(self._program, source).items()
        equal = ", ".join(f"{_identifier(name)}?: {_input(kind, _INPUTS)}" for name, kind in allowed)
        return f"{{ equal: readonly [{equal}]; key: {_result(table.key)}; value: {_result(table.value)} }}"


def _rows_in(kind: Type) -> Iterator[Type]:
    for part in kind.parts:
        yield from _rows_in(part)
    if kind.fields:
        yield kind


def _identifier(name: str) -> str:
    return f"{name}$" if name in _RESERVED else name  # No name in a contract has a dollar sign.


def _result(kind: Type) -> str:
    if kind.is_tuple:
        return f"{_result(kind.parts[0])}[]"
    if kind.fields:
        return _identifier(kind.name)
    return f"[{', '.join(map(_result, kind.parts))}]" if kind.parts else _RESULTS[kind.name]


def _input(kind: Type, scalars: Mapping[str, str]) -> str:
    if kind.is_tuple:
        return f"readonly ({_input(kind.parts[0], scalars)})[]"
    if kind.fields:
        return _object(dict(zip(kind.fields, kind.parts, strict=True)), kind.default_by_field, scalars)
    return f"readonly [{', '.join(_input(one, scalars) for one in kind.parts)}]" if kind.parts else scalars[kind.name]


def _object(fields: Mapping[str, Type], defaults: Mapping[str, object], scalars: Mapping[str, str]) -> str:
    members = [f"{name}{'?' * (name in defaults)}: {_input(kind, scalars)}" for name, kind in fields.items()]
    return f"{{ {'; '.join(members) or '[none: string]: never'} }}"
