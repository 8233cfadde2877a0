"""Check a program's top level: constants, rows, tables and functions. Each can use only those above it."""

from p2pledger.contracts import advice, interpreter, limits
from p2pledger.contracts.checker import prices
from p2pledger.contracts.checker.expressions import check_value
from p2pledger.contracts.checker.scope import Scope, resolve_type
from p2pledger.contracts.checker.statements import always_returns, check_block
from p2pledger.contracts.checker.tables import check_foreign, check_index, check_table
from p2pledger.contracts.program import Compiled, Function, Program
from p2pledger.contracts.tree import TooExpensive, Tree, decode_tree, language_of
from p2pledger.contracts.values import ACCESS, CALL, NONE, Type, decoder_of, row_of, sequence_of


def check(data: bytes, newest: int = limits.LANGUAGE) -> Program:
    """Check an encoded program and make it ready to run. Raise InvalidInput if it breaks any rule of the language.

    `newest` is the newest language version to accept.
    """
    root = decode_tree(data)
    if language_of(root) > newest:
        raise root.error(advice.NEEDS_VERSION_TWO)
    root.expect("module")
    definitions = _by_name(root.code())
    program = Program(frozenset(definitions), language_of(root))
    for name, tree in definitions.items():
        match tree.kind:
            case "constant":
                program.constants[name] = _constant(tree, tree.expect("constant", 1)[0], program)
            case "row":
                program.rows[name] = _row(tree, program)
            case "table":
                program.tables[name] = check_table(tree, program)
            case "index" if program.language > 1:
                index = program.indexes[name] = check_index(tree, program)
                table = program.tables[index.table]
                program.tables[index.table] = table._replace(indexes=(*table.indexes, index))
            case "foreign" if program.language > 1:
                program.foreign[name] = check_foreign(tree, program)
            case _:
                function = program.functions[name] = _function(tree, program)
                if function.role != "helper":
                    _add_entry_point(tree, function, program)
    return program


def _by_name(trees: list[Tree]) -> dict[str, Tree]:
    named: dict[str, Tree] = {}
    for tree in trees:
        if named.setdefault(tree.name(), tree) is not tree:
            raise tree.error(f"{tree.value} is defined twice")
    return named


def _typed_names(trees: list[Tree], program: Program) -> dict[str, Type]:
    return {name: resolve_type(tree.expect("typed", 1)[0], program) for name, tree in _by_name(trees).items()}


def _constant(tree: Tree, operand: Tree, program: Program, expected: Type | None = None) -> Compiled:
    compiled = check_value(operand, Scope(program, "constant"), expected)
    try:
        value = compiled.run([])
    except interpreter.Aborted as aborted:
        raise tree.error(program.reasons[aborted.reason]) from None
    return Compiled(compiled.type, interpreter.constant(value), 1, len(value) if compiled.type.is_tuple else 0)


def _row(tree: Tree, program: Program) -> Type:
    declared = tree.code()
    if not 0 < len(declared) <= limits.FIELDS_MAX:
        raise tree.error(f"a row has 1 to {limits.FIELDS_MAX} fields")
    children_max = 1 if program.language == 1 else 2  # The second child is the default.
    fields = _typed_names([field._replace(children=field.children[:1]) for field in declared], program)
    defaults = []
    for field, kind in zip(declared, fields.values(), strict=True):
        if kind.fields:
            raise field.error("a row cannot contain a row; repeat its fields here, or keep it in a table of its own")
        if len(field.children) > 1:
            defaults.append(_constant(field, field.expect("typed", children_max)[1], program, kind).run([]))
        elif defaults:
            raise field.error("a field without a default cannot follow one with a default")
    return row_of(tree.name(), **fields)._replace(defaults=tuple(defaults))


def _function(tree: Tree, program: Program) -> Function:
    if tree.kind not in limits.STEPS_MAX or not 2 <= len(tree.children) <= 2 + limits.FIELDS_MAX:
        raise tree.error(f"expected a function with at most {limits.FIELDS_MAX} parameters")
    *declared, result, block = tree.children
    returns_none = (result.kind, result.value, result.children) == ("type", "None", [])
    scope = Scope(program, tree.kind, NONE if returns_none else resolve_type(result, program))
    parameters = _typed_names(declared, program)
    for parameter, kind in zip(declared, parameters.values(), strict=True):
        scope.assign(parameter, kind)
    body = check_block(block, scope)
    if not returns_none and not always_returns(block):
        raise tree.error(f"{tree.value} can end without `return`")
    if not returns_none and scope.writes:
        raise tree.error(f"{tree.value} writes or emits, so it must return None")
    inputs = sequence_of(*list(parameters.values())[1:])
    steps = limits.CALL_STEPS + len(scope.variables) + body.steps
    if tree.kind != "helper":
        steps += prices.argument_steps(inputs)
    if steps > limits.STEPS_MAX[tree.kind]:
        raise _too_expensive(tree, steps, scope)
    return Function(
        role=tree.kind,
        parameters=parameters,
        returns=scope.returns,
        body=body.run,
        local_variables=len(scope.variables) - len(parameters),
        steps=steps,
        depth=scope.depth,
        writes=scope.writes,
        emits=scope.emits,
        input_type=inputs,
        decode=decoder_of(inputs),
        words=program.words,
    )


def _too_expensive(tree: Tree, steps: int, scope: Scope) -> TooExpensive:
    reason = f"{tree.value} can take {steps:,} steps, and the limit is {limits.STEPS_MAX[tree.kind]:,}"
    if not scope.loops:
        return TooExpensive(tree.position, reason)
    rounds, each, position = max(scope.loops, key=lambda loop: (loop[0] * loop[1], loop[2]))
    return TooExpensive(position, f"{reason}; this loop counts as {rounds} rounds of {each:,} steps")


def _add_entry_point(tree: Tree, function: Function, program: Program) -> None:
    role = function.role
    first = CALL if role == "action" else ACCESS
    if next(iter(function.parameters.values()), None) != first:
        raise tree.error(f"the first parameter of an @{role} function must have the type {first}")
    if function.returns != NONE:
        raise tree.error(f"an @{role} function returns None; refuse with `require`")
    if role == "action":
        program.actions[tree.name()] = function
        return
    if role in program.hooks:
        raise tree.error(f"there is already an @{role} function")
    if role == "holds" and function.writes:
        raise tree.error("@holds runs before every key release, so it cannot write; do that in @admits")
    if any(list(other.inputs.items()) != list(function.inputs.items()) for other in program.hooks.values()):
        raise tree.error("@admits and @holds must have the same settings, in the same order")
    program.hooks[role] = function
