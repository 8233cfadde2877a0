"""Check and price statements."""

from p2pledger.contracts import interpreter
from p2pledger.contracts.checker import prices
from p2pledger.contracts.checker.expressions import check_call, check_key, check_value
from p2pledger.contracts.checker.scope import Scope, resolve_type
from p2pledger.contracts.limits import EMIT_STEPS, ITEMS_MAX, REASON_MAX
from p2pledger.contracts.program import Compiled
from p2pledger.contracts.tables import TableSchema
from p2pledger.contracts.tree import Tree
from p2pledger.contracts.values import BOOL, EMPTY, NONE

_NO_ELSE = Compiled(NONE, interpreter.constant(None), 1)


def check_block(tree: Tree, scope: Scope) -> Compiled:
    """Check a sequence of statements."""
    if not tree.expect("block"):
        raise tree.error("this block is empty")
    statements = [_statement(child, scope) for child in tree.code()]
    run = interpreter.block([statement.run for statement in statements])
    return Compiled(NONE, run, 1 + sum(statement.steps for statement in statements))


def always_returns(block: Tree) -> bool:
    """Tell whether every path through a checked block ends with `return`."""
    last = block.children[-1]
    if last.kind == "if":
        return len(last.children) == 3 and all(map(always_returns, last.children[1:]))
    return last.kind == "return"


def _statement(tree: Tree, scope: Scope) -> Compiled:
    scope.reach(tree)
    match tree.kind, tree.children:
        case "assign", [operand, *annotation] if len(annotation) < 2:
            declared = resolve_type(annotation[0], scope.program) if annotation else None
            value = check_value(operand, scope, declared)
            slot = scope.assign(tree, declared or value.type)
            return Compiled(NONE, interpreter.assign(slot, value.run), 1 + value.steps)
        case "store", [index, operand]:
            return _store(tree, index, operand, scope)
        case "delete", [index]:
            return _delete(tree, index, scope)
        case "emit", [operand]:
            scope.emit(tree)
            scope.writes = True
            kind, run, steps, _ = check_value(operand, scope)
            if not kind.fields:
                raise operand.error(f"an event must be a row, but this is {kind}")
            scope.program.events[kind.name] = kind
            return Compiled(NONE, interpreter.emit(kind.name, run), steps + EMIT_STEPS + kind.size)
        case "if", [_, _] | [_, _, _]:
            return _if(tree, scope)
        case "for", [_, _]:
            return _for(tree, scope)
        case "return", []:
            if scope.returns != NONE:
                raise tree.error(f"this function must return {scope.returns}")
            return Compiled(NONE, interpreter.constant(interpreter.NO_VALUE), 1)
        case "return", [operand]:
            return check_value(operand, scope, scope.returns)
        case "require", [operand]:
            test, reasons = check_value(operand, scope, BOOL), scope.program.reasons
            reasons.append(tree.text(REASON_MAX))
            return Compiled(NONE, interpreter.require(test.run, len(reasons) - 1, tree.position), 1 + test.steps)
        case "call", _:
            call = check_call(tree, scope)
            if call.type != NONE:
                raise tree.error("the result of this call is not used; assign it to a variable")
            return Compiled(NONE, interpreter.discard(call.run), 1 + call.steps)
    raise tree.error("expected a statement here")


def _written_key(tree: Tree, index: Tree, scope: Scope) -> tuple[TableSchema, Compiled]:
    """Check the table and key of a write, and note that the function writes."""
    if tree.value in scope.program.foreign:
        owner = scope.program.foreign[str(tree.value)].contract
        raise tree.error(f"{tree.value} belongs to the contract {owner}, and only that contract can change it")
    scope.writes = True
    return check_key(tree, index, scope)


def _store(tree: Tree, index: Tree, operand: Tree, scope: Scope) -> Compiled:
    table, key = _written_key(tree, index, scope)
    value = check_value(operand, scope, table.value)
    if table.indexes or table.order:
        run = interpreter.store_with_upkeep(table, key.run, value.run)
    else:
        run = interpreter.store(interpreter.row_key(table.prefix, key.run), value.run)
    return Compiled(NONE, run, key.steps + value.steps + prices.store_steps(table))


def _delete(tree: Tree, index: Tree, scope: Scope) -> Compiled:
    table, key = _written_key(tree, index, scope)
    if table.indexes or table.order:
        run = interpreter.delete_with_upkeep(table, key.run, tree.position)
    else:
        run = interpreter.delete(interpreter.row_key(table.prefix, key.run), tree.position)
    return Compiled(NONE, run, key.steps + prices.delete_steps(table))


def _if(tree: Tree, scope: Scope) -> Compiled:
    condition, first, *second = tree.children
    test = check_value(condition, scope, BOOL)
    before = set(scope.assigned)
    then = check_block(first, scope)
    after_then, scope.assigned = scope.assigned, before
    otherwise = check_block(second[0], scope) if second else _NO_ELSE
    # A branch that returns never reaches the next statement, so it need not assign anything.
    if second and always_returns(second[0]):
        scope.assigned = after_then
    elif not always_returns(first):
        scope.assigned &= after_then
    run = interpreter.branch(test.run, then.run, otherwise.run)
    return Compiled(NONE, run, 1 + test.steps + max(then.steps, otherwise.steps))


def _for(tree: Tree, scope: Scope) -> Compiled:
    operand, block = tree.children
    items = check_value(operand, scope)
    if not items.type.is_tuple or items.type == EMPTY:
        raise operand.error(f"`for` loops over a tuple, but this is {items.type}")
    before = set(scope.assigned)
    slot = scope.assign(tree, items.type.parts[0])
    body = check_block(block, scope)
    scope.assigned = before  # The tuple may be empty.
    each = 1 + body.steps
    rounds = ITEMS_MAX if scope.program.language == 1 else items.items_max
    scope.loops.append((rounds, each, tree.position))
    return Compiled(NONE, interpreter.loop(slot, items.run, body.run), 1 + items.steps + rounds * each)
