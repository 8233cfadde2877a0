"""Check and price expressions. A node costs one step, or a few if it takes the interpreter longer."""

import operator
import re
from collections.abc import Sequence

from p2pledger.contracts import interpreter
from p2pledger.contracts.checker.scope import Scope
from p2pledger.contracts.limits import ITEMS_MAX, READ_BYTES_PER_STEP, READ_STEPS, WORD_MAX
from p2pledger.contracts.program import Compiled, TableSchema
from p2pledger.contracts.tree import Tree
from p2pledger.contracts.values import BOOL, BYTE_LENGTHS, EMPTY, INT, NONE, SCALARS, Type, tuple_of

_ARITHMETIC = {"+": operator.add, "-": operator.sub, "*": operator.mul, "//": operator.floordiv, "%": operator.mod}
_ORDER = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_COMPARISONS = {"==": operator.eq, "!=": operator.ne, **_ORDER}
_HEX = re.compile(r"[0-9a-f]*")


def check_value(tree: Tree, scope: Scope, expected: Type | None = None) -> Compiled:
    """Check an expression, which must have the type `expected` if that is given."""
    scope.reach(tree)
    value = _expression(tree, scope)
    if value.type == NONE:
        raise tree.error("this has no value")
    if expected is not None and not expected.accepts(value.type):
        raise tree.error(f"expected {expected}, but this is {value.type}")
    return value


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
        case "load", [_] | [_, _]:
            return _load(tree, scope)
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
    if name in scope.program.tables:
        raise tree.error(f"a table can only be read by key, as in `{name}[key]`")
    if name in scope.variables:
        raise tree.error(f"{name} is not assigned on every path to this line")
    raise tree.error(f"{name} is not a variable or a constant defined above")


def _field_index(tree: Tree, row: Type) -> int:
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
    raise second.error(f"expected {left.type}, but this is {right.type}")


def _operator(tree: Tree, left: Compiled, right: Compiled) -> Compiled:
    kind, steps = left.type, left.steps + right.steps
    if tree.kind == "+" and kind.is_tuple:
        return Compiled(kind, interpreter.concatenate(left.run, right.run), steps + 4)
    if kind != INT and tree.kind not in ("==", "!="):
        raise tree.error(f"`{tree.kind}` works on int, but this is {kind}")
    if tree.kind in _ARITHMETIC:
        return Compiled(INT, interpreter.arithmetic(_ARITHMETIC[tree.kind], left.run, right.run), steps + 2)
    run = interpreter.binary(_COMPARISONS[tree.kind], left.run, right.run)
    return Compiled(BOOL, run, steps + 1 + kind.size // READ_BYTES_PER_STEP)


def _tuple(tree: Tree, scope: Scope) -> Compiled:
    if not tree.children:
        return Compiled(EMPTY, interpreter.constant(()), 1)
    if len(tree.children) > ITEMS_MAX:
        raise tree.error(f"a tuple has at most {ITEMS_MAX} items")
    first = _item(tree.children[0], scope)
    rest = [check_value(item, scope, first.type) for item in tree.children[1:]]
    return _sequence(tuple_of(first.type), [first, *rest])


def _item(tree: Tree, scope: Scope) -> Compiled:
    item = check_value(tree, scope)
    if item.type.name not in SCALARS:
        raise tree.error(f"a tuple cannot contain {item.type}")
    return item


def _sequence(kind: Type, items: Sequence[Compiled]) -> Compiled:
    run = interpreter.make_tuple([item.run for item in items])
    return Compiled(kind, run, 4 + sum(1 + item.steps for item in items))


def _membership(operand: Tree, container: Tree, scope: Scope) -> Compiled:
    if container.kind == "name" and container.value in scope.program.tables:
        container.expect("name", 0)
        _, key = check_key(container, operand, scope)
        return Compiled(BOOL, interpreter.has_row(key.run), key.steps + READ_STEPS)
    item = _item(operand, scope)
    items = check_value(container, scope, tuple_of(item.type))
    return Compiled(BOOL, interpreter.contains(item.run, items.run), item.steps + items.steps + ITEMS_MAX // 2)


def check_key(tree: Tree, index: Tree, scope: Scope) -> tuple[TableSchema, Compiled]:
    """Return the table that `tree` names, and the expression that encodes `index` as a key of that table."""
    table = scope.program.tables.get(tree.name())
    if table is None:
        raise tree.error(f"{tree.value} is not a table defined above, and only tables can be indexed")
    if scope.role == "constant":
        raise tree.error("a constant cannot read a table")
    if not table.key.parts:
        key = check_value(index, scope, table.key)
    elif index.kind == "tuple" and len(index.children) == len(table.key.parts):
        pairs = zip(index.children, table.key.parts, strict=True)
        key = _sequence(table.key, [check_value(part, scope, kind) for part, kind in pairs])
    else:
        raise index.error(f"write out each part of this key, which is {table.key}")
    return table, Compiled(NONE, interpreter.row_key(table.prefix, key.run), key.steps + 4)


def _load(tree: Tree, scope: Scope) -> Compiled:
    table, key = check_key(tree, tree.children[0], scope)
    steps = key.steps + READ_STEPS + table.value.size // READ_BYTES_PER_STEP
    if len(tree.children) == 1:
        return Compiled(table.value, interpreter.load(key.run, table.decode, None), steps)
    default = check_value(tree.children[1], scope, table.value)
    return Compiled(table.value, interpreter.load(key.run, table.decode, default.run), steps + default.steps)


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
    if is_new and len(values) < len(kind.fields):
        missing = [name for index, name in enumerate(kind.fields) if index not in values]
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
    row = scope.program.rows.get(str(tree.value))
    if row is None:
        return _helper_call(tree, scope)
    return _with_fields(tree, Compiled(row, interpreter.constant((None,) * len(row.fields)), 0), tree.children, scope)


def _helper_call(tree: Tree, scope: Scope) -> Compiled:
    helper = scope.program.functions.get(str(tree.value))
    if helper is None or helper.role != "helper":
        raise tree.error(f"{tree.value!a} is not a helper or a row defined above, and a function cannot call itself")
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
