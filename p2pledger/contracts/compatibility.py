"""Decide whether a program fits the rows that exist: those of its former version, and those of other contracts.

Rows are never rewritten. An upgrade may only add fields with defaults at the end of a row, and a public table stays
public. What fitted another contract's table once therefore fits all later versions of that contract.
"""

from collections.abc import Iterator

from p2pledger.contracts.program import Program
from p2pledger.contracts.tables import ForeignSchema, TableSchema
from p2pledger.contracts.values import Type

_Compared = set[tuple[str, str]]
"""The names of old and new rows that have been compared. A proposal's price does not cover that for every table."""


def upgrade_obstacles(old: Program, new: Program) -> Iterator[str]:
    """Yield what keeps `new` from taking over the rows of `old`, each with what to do about it."""
    compared: _Compared = set()
    for name, before in old.tables.items():
        after = new.tables.get(name)
        if after is None:
            yield f"an upgrade must keep the table {name}, even if nothing uses it any more"
            continue
        for found in (*_key_differences(before.key, after.key), *_table_changes(before, after, compared)):
            yield f"table {name}: {found}"
    for name, index in old.indexes.items():
        kept = new.indexes.get(name)
        if kept is None or (kept.table, kept.places) != (index.table, index.places):
            yield f"keep the index {name} as it is: on {index.table}, by {', '.join(index.fields)}"
    for name, index in new.indexes.items():
        if name not in old.indexes and index.table in old.tables:
            yield f"the new index {name} would lack the rows that {index.table} has already; index a new table"


def _table_changes(before: TableSchema, after: TableSchema, compared: _Compared) -> Iterator[str]:
    if before.is_public and not after.is_public:
        yield "it must stay public, because other contracts may read it"
    if before.order != after.order:
        yield "it cannot become or cease to be an OrderedTable, or change its `per`; add a new table"
    yield from _value_changes(before.value, after.value, "its value", compared)


def _value_changes(old: Type, new: Type, what: str, compared: _Compared) -> Iterator[str]:
    if (old.name, new.name) in compared or old == new:
        return
    if old.fields and new.fields:
        compared.add((old.name, new.name))
    if old.is_tuple and new.is_tuple:
        yield from _value_changes(old.parts[0], new.parts[0], f"an item of {what}", compared)
    elif not old.fields or not new.fields:
        yield f"{what} was {old} and is now {new}; keep the type, and add a new field or table"
    elif new.fields[: len(old.fields)] != old.fields:
        was, now = next(pair for pair in zip(old.fields, (*new.fields, None), strict=False) if pair[0] != pair[1])
        found = f"has {now} where it had {was}" if now else f"lacks the field {was}"
        yield f"{new} {found}; keep the fields {', '.join(old.fields)} in this order, and add new ones after them"
    else:
        for field, was_type, now_type in zip(old.fields, old.parts, new.parts, strict=False):
            yield from _value_changes(was_type, now_type, f"{new}.{field}", compared)
        defaults = new.default_by_field
        for field in new.fields[len(old.fields) :]:
            if field not in defaults:
                yield f"the new field {new}.{field} needs a default, which the existing rows will have"
        for field, default in old.default_by_field.items():
            if defaults.get(field) != default:
                yield f"{new}.{field} must keep its default {default!r}, because older rows may have no other value"


def _key_differences(old: Type, new: Type) -> Iterator[str]:
    if (old.parts or old.name) != (new.parts or new.name) or (old.fields and new.fields and old.fields != new.fields):
        yield f"its key must be {_spelt_out(old)}, but is {_spelt_out(new)}"


def _spelt_out(key: Type) -> str:
    fields = ", ".join(f"{field}: {part}" for field, part in zip(key.fields, key.parts, strict=False))
    return f"({fields})" if fields else str(key)


def foreign_obstacles(foreign: ForeignSchema, owner: Program) -> Iterator[str]:
    """Yield what keeps a program from reading a table of `owner` as it has declared it."""
    table, name = owner.tables.get(foreign.table), f"the table {foreign.table} of {foreign.contract}"
    if table is None:
        yield f"{foreign.contract} has no table {foreign.table}; it has: {', '.join(owner.tables) or 'none'}"
    elif not table.is_public:
        yield f"{name} is not public; an upgrade of {foreign.contract} can define it with `public=True`"
    else:
        declared = foreign.schema
        for found in (
            *_key_differences(table.key, declared.key),
            *_misreadings(table.value, declared.value, "its value"),
        ):
            yield f"{name}: {found}"


def _misreadings(actual: Type, declared: Type, what: str) -> Iterator[str]:
    """Compare a type with the reader's declaration, which may leave out the last fields of a row."""
    if actual.is_tuple and declared.is_tuple:
        yield from _misreadings(actual.parts[0], declared.parts[0], f"an item of {what}")
    elif not actual.fields or not declared.fields:
        if actual != declared:
            yield f"{what} is {actual}, but is declared as {declared}"
    elif actual.fields[: len(declared.fields)] != declared.fields:
        yield f"{declared} must have the fields {', '.join(actual.fields)} in this order, or only the first of them"
    else:
        defaults = actual.default_by_field
        for field, actual_type, declared_type in zip(declared.fields, actual.parts, declared.parts, strict=False):
            yield from _misreadings(actual_type, declared_type, f"{declared}.{field}")
            if field in defaults and declared.default_by_field.get(field) != defaults[field]:
                yield f"{declared}.{field} must have the default {defaults[field]!r}, as it has there"
