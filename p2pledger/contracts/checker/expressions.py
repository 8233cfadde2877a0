"""Check and price expressions. A node costs one step, or a few if it takes the interpreter longer."""

import operator
import re
from collections.abc import Sequence

from p2pledger.contracts import advice, hashing, interpreter, limits
from p2pledger.contracts.checker import prices
from p2pledger.contracts.checker.scope import Scope, require_item
from p2pledger.contracts.limits import ITEMS_MAX, READ_BYTES_PER_STEP, READ_STEPS, WORD_MAX
from p2pledger.contracts.program import Compiled
from p2pledger.contracts.tables import TableSchema
from p2pledger.contracts.tree import Tree
from p2pledger.contracts.values import (
    BOOL,
    BYTE_LENGTHS,
    CODE,
    CODE_PATTERN,
    CODE_RULE,
    EMPTY,
    HASH,
    INT,
    NONE,
    SCALARS,
    STR,
    Type,
    tuple_of,
)

_ARITHMETIC = {"+": operator.add, "-": operator.sub, "*": operator.mul, "//": operator.floordiv, "%": operator.mod}
_ORDER = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_COMPARISONS = {"==": operator.eq, "!=": operator.ne, **_ORDER}
_HEX = re.compile(r"[0-9a-f]*")
_CODE = re.compile(CODE_PATTERN)
_INDEX_ADVICE = "only clients can read an index; for the first entries in some order, keep them in an OrderedTable"


def check_value(tree: Tree, scope: Scope, expected: Type | None = None) -> Compiled:
    """Check an expression, which must have the type `expected` if that is given."""
    scope.reach(tree)
    value = _expression(tree, scope)
    if value.type == NONE:
        raise tree.error("this has no value")
    if expected is not None and not expected.accepts(value.type):
        raise tree.error(_mismatch(expected, value.type))
    return value


def _mismatch(expected: Type, found: Type) -> str:
    hint = ""
    if {expected, found} in ({CODE, STR}, {tuple_of(CODE), tuple_of(STR)}):
        hint = '; write a fixed code as `Code("J1100")`'
    elif expected == BOOL:
        hint = "; write the test out, as in `number != 0`, `len(items) > 0` or `key in table`"
    return f"expected {expected}, but this is {found}{hint}"


def _expression(tree: Tree, scope: Scope) -> Compiled:
    match tree.kind, tree.children:
        case kind, [] if kind in SCALARS:
            return Compiled(SCALARS[kind], interpreter.constant(_literal(tree, scope)), 1)
        case "name", []:
            return _name(tree, scope)
        case "field", [operand]:
            row = check_value(operand, scope)
            index = _field_index(tree, row.type)
            return Compiled(row.type.parts[index], interpreter.field(row.run, index), 1 + row.steps)
        case "not", [operand]:
            value = check_value(operand, scope, BOOL)
            return Compiled(BOOL, interpreter.unary(operator.not_, value.run), 1 + value.steps)
        case "and" | "or", [first, second]:
            left, right = check_value(first, scope, BOOL), check_value(second, scope, BOOL)
            combine = interpreter.both if tree.kind == "and" else interpreter.either
            return Compiled(BOOL, combine(left.run, right.run), 1 + left.steps + right.steps)
        case "choice", [condition, first, second]:
            test = check_value(condition, scope, BOOL)
            left, right = _same_type(first, second, scope)
            run = interpreter.branch(test.run, left.run, right.run)
            return Compiled(left.type, run, 1 + test.steps + max(left.steps, right.steps))
        case "tuple", _:
            return _tuple(tree, scope)
        case "in", [item, container]:
            return _membership(item, container, scope)
        case "load", [index] if scope.program.language > 1 and _is_value(str(tree.value), scope):
            return _item_at(tree, _name(tree, scope), index, scope)
        case "load", [_] | [_, _]:
            return _load(tree, scope)
        case "item", [operand, index] if scope.program.language > 1:
            return _item_at(tree, check_value(operand, scope), index, scope)
        case "first", [count, *group]:
            return _first(tree, count, group, scope)
        case "replace", [operand, *changes]:
            return _with_fields(tree, check_value(operand, scope), changes, scope)
        case "call", _:
            return check_call(tree, scope)
        case kind, [first, second] if kind in _ARITHMETIC or kind in _COMPARISONS:
            return _operator(tree, *_same_type(first, second, scope))
    raise tree.error("expected an expression here")


def _literal(tree: Tree, scope: Scope) -> object:
    match tree.kind:
        case "int":
            return tree.value
        case "bool":
            if tree.value not in (0, 1):
                raise tree.error("expected True or False")
            return tree.value == 1
        case "str":
            scope.program.words.add(tree.text(WORD_MAX))
            return tree.value
    digits, length = str(tree.value), 2 * BYTE_LENGTHS[tree.kind]
    if len(digits) != length or not _HEX.fullmatch(digits):
        raise tree.error(f"expected {length} lower-case hexadecimal digits")
    return bytes.fromhex(digits)


def _name(tree: Tree, scope: Scope) -> Compiled:
    name = tree.name()
    if name in scope.assigned:
        slot, kind = scope.variables[name]
        return Compiled(kind, interpreter.variable(slot), 1)
    if name in scope.program.constants:
        return scope.program.constants[name]
    if scope.program.readable_table(name) is not None:
        raise tree.error(f"a table can only be read by key, as in `{name}[key]`, or with an OrderedTable's `first`")
    if name in scope.program.indexes:
        raise tree.error(_INDEX_ADVICE)
    if name in scope.variables:
        raise tree.error(f"{name} is not assigned on every path to this line")
    raise tree.error(f"{name} is not a variable or a constant defined above")


def _is_value(name: str, scope: Scope) -> bool:
    return name in scope.variables or name in scope.program.constants


def _item_at(tree: Tree, items: Compiled, index: Tree, scope: Scope) -> Compiled:
    if not items.type.is_tuple or items.type == EMPTY:
        hint = f"; read a field by its name, as in `.{items.type.fields[0]}`" if items.type.fields else ""
        raise tree.error(f"only tables and tuples can be indexed, but this is {items.type}{hint}")
    at = check_value(index, scope, INT)
    run = interpreter.item_at(items.run, at.run, tree.position)
    return Compiled(items.type.parts[0], run, 3 + items.steps + at.steps)


def _field_index(tree: Tree, row: Type) -> int:
    if row.is_tuple:
        raise tree.error(f"{row} has no fields; loop over it with `for`, or take one item with `items[0]`")
    if tree.value not in row.fields:
        raise tree.error(f"{row} has no field {tree.name()}; it has: {', '.join(row.fields) or 'none'}")
    return row.fields.index(str(tree.value))


def _same_type(first: Tree, second: Tree, scope: Scope) -> tuple[Compiled, Compiled]:
    """Check two operands that must have one type, which the first result carries. Either of them may be `()`."""
    left, right = check_value(first, scope), check_value(second, scope)
    if left.type.accepts(right.type):
        return left, right
    if right.type.accepts(left.type):
        return left._replace(type=right.type), right
    raise second.error(_mismatch(left.type, right.type))


def _operator(tree: Tree, left: Compiled, right: Compiled) -> Compiled:
    kind, steps = left.type, left.steps + right.steps
    if tree.kind == "+" and kind.is_tuple:
        items_max = min(ITEMS_MAX, left.items_max + right.items_max)
        return Compiled(kind, interpreter.concatenate(left.run, right.run, tree.position), steps + 4, items_max)
    if kind != INT and tree.kind not in ("==", "!="):
        raise tree.error(f"`{tree.kind}` works on int, but this is {kind}")
    if tree.kind in _ARITHMETIC:
        run = interpreter.arithmetic(_ARITHMETIC[tree.kind], left.run, right.run, tree.position)
        return Compiled(INT, run, steps + 2)
    run = interpreter.binary(_COMPARISONS[tree.kind], left.run, right.run)
    return Compiled(BOOL, run, steps + 1 + kind.size // READ_BYTES_PER_STEP)


def _tuple(tree: Tree, scope: Scope) -> Compiled:
    if not tree.children:
        return Compiled(EMPTY, interpreter.constant(()), 1, 0)
    if len(tree.children) > ITEMS_MAX:
        raise tree.error(f"a tuple has at most {ITEMS_MAX} items")
    first = _item(tree.children[0], scope)
    rest = [check_value(item, scope, first.type) for item in tree.children[1:]]
    return _sequence(tuple_of(first.type), [first, *rest])


def _item(tree: Tree, scope: Scope) -> Compiled:
    item = check_value(tree, scope)
    require_item(tree, item.type, scope.program)
    return item


def _sequence(kind: Type, items: Sequence[Compiled]) -> Compiled:
    run = interpreter.make_tuple([item.run for item in items])
    return Compiled(kind, run, 4 + sum(1 + item.steps for item in items), len(items))


def _membership(operand: Tree, container: Tree, scope: Scope) -> Compiled:
    if container.kind == "name" and scope.program.readable_table(str(container.value)) is not None:
        container.expect("name", 0)
        table, key = check_key(container, operand, scope)
        fetch, steps = _fetch(container, scope)
        return Compiled(BOOL, interpreter.has_row(fetch, interpreter.row_key(table.prefix, key.run)), key.steps + steps)
    item = _item(operand, scope)
    items = check_value(container, scope, tuple_of(item.type))
    steps = item.steps + items.steps + ITEMS_MAX // 2
    if item.type.fields:
        steps += ITEMS_MAX * (1 + item.type.size // READ_BYTES_PER_STEP)
    return Compiled(BOOL, interpreter.contains(item.run, items.run), steps)


def _table(tree: Tree, scope: Scope) -> TableSchema:
    table = scope.program.readable_table(tree.name())
    if tree.value in scope.program.indexes:
        raise tree.error(_INDEX_ADVICE)
    if table is None and _is_value(tree.name(), scope):
        raise tree.error(f"{tree.value} is not a table; tuples and rows are immutable, so make a new one")
    if table is None:
        raise tree.error(f"{tree.value} is not a table defined above")
    if scope.role == "constant":
        raise tree.error("a constant cannot read a table")
    return table


def check_key(tree: Tree, index: Tree, scope: Scope) -> tuple[TableSchema, Compiled]:
    """Return the table that `tree` names, and `index` as a key of that table. The steps include encoding the key."""
    table = _table(tree, scope)
    if table.key.fields and index.kind == "tuple":
        raise index.error(f"this table's key is a row; write it as `{table.key}({', '.join(table.key.fields)})`")
    if not table.key.parts or table.key.fields:
        key = check_value(index, scope, table.key)
    elif index.kind == "tuple" and len(index.children) == len(table.key.parts):
        pairs = zip(index.children, table.key.parts, strict=True)
        key = _sequence(table.key, [check_value(part, scope, kind) for part, kind in pairs])
    else:
        raise index.error(f"write out each part of this key, which is {table.key}")
    return table, key._replace(steps=key.steps + 4)


def _fetch(tree: Tree, scope: Scope) -> tuple[interpreter.Fetch, int]:
    """Return how to read a row of the table that `tree` names, and the steps for it."""
    foreign = scope.program.foreign.get(str(tree.value))
    if foreign is None:
        return interpreter.Run.read, READ_STEPS
    return interpreter.fetch_foreign(foreign.contract, tree.position), READ_STEPS + limits.FOREIGN_STEPS


def _load(tree: Tree, scope: Scope) -> Compiled:
    table, key = check_key(tree, tree.children[0], scope)
    fetch, steps = _fetch(tree, scope)
    steps += key.steps + prices.row_decoding_steps(table.value, scope.program.language)
    default = check_value(tree.children[1], scope, table.value) if tree.children[1:] else None
    encoded = interpreter.row_key(table.prefix, key.run)
    run = interpreter.load(fetch, encoded, table.decode, default.run if default else None, tree.position)
    return Compiled(table.value, run, steps + (default.steps if default else 0))


def _first(tree: Tree, count: Tree, group: Sequence[Tree], scope: Scope) -> Compiled:
    table = _table(tree, scope)
    if table.order is None:
        raise tree.error(f"`first` works on an OrderedTable of this contract, and {tree.value} is not one")
    is_fixed = count.kind == "int" or (count.kind == "name" and count.value in scope.program.constants)
    if not is_fixed or not 1 <= (most := check_value(count, scope, INT).run([])) <= ITEMS_MAX:
        raise count.error(f"the number of keys must be a literal or a constant from 1 to {ITEMS_MAX}")
    if len(group) != len(table.order.group):
        wanted = ", ".join(("count", *table.key.fields[: len(table.order.group)]))
        raise tree.error(f"write `{tree.value}.first({wanted})`")
    pairs = zip(group, table.order.group, strict=True)
    parts = _sequence(NONE, [check_value(part, scope, kind) for part, kind in pairs])
    steps = parts.steps + prices.first_steps(table.order, most)
    return Compiled(tuple_of(table.key), interpreter.first(table, most, parts.run), steps, most)


def _with_fields(tree: Tree, row: Compiled, arguments: Sequence[Tree], scope: Scope) -> Compiled:
    """Check the arguments of a row's constructor, which must set every field, or those of `_replace`."""
    kind, is_new = row.type, tree.kind == "call"
    if not kind.fields:
        raise tree.error(f"`_replace` works on rows, but this is {kind}")
    values: dict[int, Compiled] = {}
    for position, argument in enumerate(arguments):
        if argument.kind == "named":
            index, operand = _field_index(argument, kind), argument.expect("named", 1)[0]
        elif is_new and position < len(kind.fields) and (position == 0 or arguments[position - 1].kind != "named"):
            index, operand = position, argument
        else:
            raise argument.error(f"this matches no field of {kind}, which has: {', '.join(kind.fields)}")
        if index in values:
            raise argument.error(f"{kind.fields[index]} is given twice")
        values[index] = check_value(operand, scope, kind.parts[index])
    required = kind.fields[: len(kind.fields) - len(kind.defaults)] if is_new else ()
    if missing := [name for index, name in enumerate(required) if index not in values]:
        raise tree.error(f"{kind} also needs: {', '.join(missing)}")
    run = interpreter.replace_fields(row.run, {index: value.run for index, value in values.items()})
    return Compiled(kind, run, 6 + row.steps + sum(1 + value.steps for value in values.values()))


def check_call(tree: Tree, scope: Scope) -> Compiled:
    """Check a call of a built-in function, a row's constructor or a helper."""
    match tree.value, tree.children:
        case "len", [operand]:
            items = check_value(operand, scope)
            if not items.type.is_tuple:
                raise operand.error(f"`len` works on tuples, but this is {items.type}")
            return Compiled(INT, interpreter.unary(len, items.run), 1 + items.steps)
        case "min" | "max", [first, second]:
            left, right = check_value(first, scope, INT), check_value(second, scope, INT)
            run = interpreter.binary(min if tree.value == "min" else max, left.run, right.run)
            return Compiled(INT, run, 3 + left.steps + right.steps)
        case "len" | "min" | "max", _:
            raise tree.error("`len` takes one tuple, and `min` and `max` take two numbers")
        case "Code" | "sha256" as name, _ if scope.program.has_built_in(name) and name not in scope.variables:
            return _code(tree) if name == "Code" else _sha256(tree, scope)
    row = scope.program.rows.get(str(tree.value))
    if row is None:
        return _helper_call(tree, scope)
    blank = (None,) * (len(row.fields) - len(row.defaults)) + row.defaults
    return _with_fields(tree, Compiled(row, interpreter.constant(blank), 0), tree.children, scope)


def _code(tree: Tree) -> Compiled:
    if len(tree.children) != 1 or tree.children[0].kind != "str" or tree.children[0].children:
        raise tree.error('write a fixed code as `Code("J1100")`')
    text = tree.children[0].text(WORD_MAX)
    if not _CODE.match(text):
        raise tree.error(CODE_RULE)
    return Compiled(CODE, interpreter.constant(text), 1)


def _sha256(tree: Tree, scope: Scope) -> Compiled:
    if not 0 < len(tree.children) <= limits.FIELDS_MAX or any(child.kind == "named" for child in tree.children):
        raise tree.error(f"`sha256` takes 1 to {limits.FIELDS_MAX} positional arguments")
    values = [check_value(child, scope) for child in tree.children]
    for child, value in zip(tree.children, values, strict=True):
        if not value.type.is_scalar:
            raise child.error(f"`sha256` takes single values, but this is {value.type}; pass its parts one by one")
    operands = _sequence(NONE, values)
    steps = operands.steps + limits.HASH_STEPS + limits.PART_STEPS * len(values)
    return Compiled(HASH, interpreter.spread(hashing.sha256, operands.run), steps)


def _helper_call(tree: Tree, scope: Scope) -> Compiled:
    helper = scope.program.functions.get(str(tree.value))
    if helper is None or helper.role != "helper":
        raise tree.error(advice.for_call(str(tree.value), scope.program.names))
    if scope.role == "constant":
        raise tree.error("a constant cannot call a helper")
    if len(tree.children) != len(helper.parameters) or any(child.kind == "named" for child in tree.children):
        raise tree.error(f"{tree.value} takes these positional arguments: {', '.join(helper.parameters) or 'none'}")
    pairs = zip(tree.children, helper.parameters.values(), strict=True)
    arguments = _sequence(NONE, [check_value(argument, scope, kind) for argument, kind in pairs])
    scope.reach(tree, helper.depth)
    if helper.emits:
        scope.emit(tree)
    scope.writes |= helper.writes
    run = interpreter.call(helper.body, arguments.run, helper.local_variables)
    return Compiled(helper.returns, run, arguments.steps + helper.steps)
