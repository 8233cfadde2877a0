"""Check the definitions of tables, indexes and other contracts' tables."""

import re

from p2pledger.contracts import limits, tables
from p2pledger.contracts.checker.scope import resolve_scalar, resolve_type
from p2pledger.contracts.program import Program
from p2pledger.contracts.sorting import sorted_size
from p2pledger.contracts.tables import ForeignSchema, IndexSchema, Order, TableSchema
from p2pledger.contracts.tree import Tree
from p2pledger.contracts.values import Type, exact_or_stored_decoder_of, sequence_of, stored_decoder_of

_CONTRACT_NAME = re.compile(r"[a-z][a-z0-9-]{0,31}")


def check_table(tree: Tree, program: Program) -> TableSchema:
    """Check a table. Its options follow its types: first `ordered`, then `public`."""
    if program.language == 1 or len(tree.children) < 2:
        tree.expect("table", 2)
    key, value, *options = tree.children
    table = _schema(tree.name(), key, value, program)
    if options and options[0].kind == "ordered":
        table = table._replace(order=_order(tree.name(), options.pop(0), table))
    if options:
        options.pop(0).expect("public", 0)
        _require_small(value, table.value)
        table = table._replace(is_public=True)
    if options:
        raise options[0].error("a table has no such option")
    return table


def _schema(name: str, key: Tree, value: Tree, program: Program) -> TableSchema:
    key_type, value_type = _key_type(key, program), resolve_type(value, program)
    decode = exact_or_stored_decoder_of(value_type) if program.language == 1 else stored_decoder_of(value_type)
    return TableSchema(key_type, value_type, name.encode() + tables.ROWS, decode)


def _key_type(key: Tree, program: Program) -> Type:
    if key.kind == "key":
        if not 2 <= len(key.children) <= limits.KEY_PARTS_MAX:
            raise key.error(f"a compound key has 2 to {limits.KEY_PARTS_MAX} parts")
        return sequence_of(*(resolve_scalar(part, program) for part in key.children))
    if program.language == 1 or key.value not in program.rows:
        return resolve_scalar(key, program)
    row = resolve_type(key, program)
    if not row.is_flat or not 2 <= len(row.fields) <= limits.KEY_PARTS_MAX:
        raise key.error(f"a row that is a key has 2 to {limits.KEY_PARTS_MAX} fields, none of which is a tuple")
    return row


def _order(name: str, option: Tree, table: TableSchema) -> Order:
    if table.key.parts and not table.key.fields:
        raise option.error("the compound key of an ordered table must be a row, so that its parts have names")
    group = _names(option.children)
    if group != table.key.fields[: len(group)] or len(group) >= len(table.key_types):
        raise option.error("`per` names the first fields of the key, in order, and leaves at least one to sort by")
    return Order(table.key_types[: len(group)], table.key_types[len(group) :], name.encode() + tables.NODES)


def _require_small(tree: Tree, value: Type) -> None:
    if value.size > limits.PUBLIC_ROW_BYTES_MAX:
        raise tree.error(
            f"{value} can take {value.size:,} bytes, and the limit in a public table is "
            f"{limits.PUBLIC_ROW_BYTES_MAX:,}; move its tuples into a table of their own"
        )


def _names(trees: list[Tree]) -> tuple[str, ...]:
    for tree in trees:
        tree.expect("name", 0)
    return tuple(tree.name() for tree in trees)


def check_index(tree: Tree, program: Program) -> IndexSchema:
    """Check an index. Its children name the table and then the fields."""
    if not 1 <= len(tree.children) - 1 <= limits.KEY_PARTS_MAX:
        raise tree.error(f"an index has 1 to {limits.KEY_PARTS_MAX} fields")
    name, *fields = _names(tree.children)
    table = program.tables.get(name)
    if table is None:
        raise tree.children[0].error(f"{name} is not a table of this contract that is defined above")
    if program.functions:  # Their writes were compiled and priced without this index.
        raise tree.error("define every index above the first function")
    if len(table.indexes) == limits.INDEXES_MAX:
        raise tree.error(f"a table has at most {limits.INDEXES_MAX} indexes")
    places = tuple(_place(field, table) for field in tree.children[1:])
    if len(set(places)) < len(places):
        raise tree.error("this index names a field twice")
    types = tuple((table.key if in_key else table.value).parts[position] for in_key, position in places)
    if (size := sorted_size((*types, *table.key_types))) > limits.ENTRY_BYTES_MAX:
        raise tree.error(
            f"these fields and the table's key take {size} bytes, and the limit is {limits.ENTRY_BYTES_MAX}; "
            "index fewer fields"
        )
    return IndexSchema(name, tuple(fields), types, places, tree.name().encode() + tables.ENTRIES, size)


def _place(field: Tree, table: TableSchema) -> tuple[bool, int]:
    name = field.name()
    in_key = name in table.key.fields
    if in_key == (name in table.value.fields):
        known = ", ".join((*table.key.fields, *table.value.fields)) or "none"
        raise field.error(f"{name} must be exactly one field of the table's key or rows, which have: {known}")
    row = table.key if in_key else table.value
    position = row.fields.index(name)
    if row.parts[position].is_tuple:
        raise field.error(f"{name} is a tuple, which cannot be indexed; keep its items in a table of their own")
    return in_key, position


def check_foreign(tree: Tree, program: Program) -> ForeignSchema:
    """Check the declaration of another contract's table. Whether it matches is checked when it is proposed."""
    key, value, contract, table = tree.expect("foreign", 4)
    contract.expect("contract", 0)
    if not _CONTRACT_NAME.fullmatch(str(contract.value)):
        raise contract.error("a contract's name has up to 32 of a-z, 0-9 and -, and starts with a letter")
    if len(program.foreign) == limits.FOREIGN_TABLES_MAX:
        raise tree.error(f"a program reads at most {limits.FOREIGN_TABLES_MAX} tables of other contracts")
    (name,) = _names([table])
    return ForeignSchema(str(contract.value), name, _schema(name, key, value, program))
