"""Translate an author's Python file into an encoded program. Nodes never run this, so it may change in any release."""

import ast
from collections.abc import Container, Iterator, Sequence
from itertools import islice, pairwise
from typing import NamedTuple

from p2pledger.contracts import advice
from p2pledger.contracts.checker import check
from p2pledger.contracts.limits import DEPTH_MAX, INT_MAX, INT_MIN, LANGUAGE, NODES_MAX, PROGRAM_BYTES_MAX
from p2pledger.contracts.program import Program
from p2pledger.contracts.tree import FlatTree, InvalidProgram, Node, TooExpensive
from p2pledger.contracts.values import EMPTY, Type
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput

SOURCE_LENGTH_MAX = 1024 * 1024

_OPERATORS: dict[type[ast.AST], str] = {
    ast.Add: "+",
    ast.Sub: "-",
    ast.Mult: "*",
    ast.FloorDiv: "//",
    ast.Mod: "%",
    ast.And: "and",
    ast.Or: "or",
    ast.Lt: "<",
    ast.LtE: "<=",
    ast.Gt: ">",
    ast.GtE: ">=",
    ast.Eq: "==",
    ast.NotEq: "!=",
    ast.In: "in",
}
_TABLES = ("Table", "OrderedTable", "ForeignTable")


class _Part(NamedTuple):
    node: ast.AST
    kind: str
    value: int | str | None = None
    children: "Sequence[_Part]" = ()
    annotation: ast.expr | None = None
    """The type that the author gave a constant. It is checked here, and is not part of the program."""


class _Unsupported(Exception):
    def __init__(self, node: ast.AST, reason: str = "", what: ast.AST | None = None) -> None:
        self.node, self.reason = node, reason or advice.for_syntax(what or node)


def translate(text: str, file: str = "contract", newest: int = LANGUAGE) -> bytes:
    """Return the encoded program, checked as nodes will check it. Raise InvalidInput, which shows the faulty line.

    The program gets the oldest language version that accepts it, so that as many chains and clients as possible do.
    Pass `newest` for a chain that lacks the later versions.
    """
    parts = _parse(text, file)
    if len(parts) > NODES_MAX:
        raise _error(text, file, parts[-1].node, f"the program exceeds the limit of {NODES_MAX:,} syntax nodes here")
    nodes = [Node(part.kind, part.value, len(part.children)) for part in parts]
    try:
        data, program = _checked(nodes, file)
    except InvalidProgram as older:
        try:
            data, program = _checked([Node("module", LANGUAGE, nodes[0].children), *nodes[1:]], file)
        except InvalidProgram as error:
            raise _error(text, file, parts[error.position].node, str(error)) from None
        if newest < LANGUAGE:
            cost = f"{older}; to be priced lower, " if isinstance(older, TooExpensive) else ""
            raise _error(text, file, parts[older.position].node, cost + advice.NEEDS_VERSION_TWO) from None
    for part in parts:
        if part.annotation and not _describes(part.annotation, kind := program.constants[str(part.value)].type):
            raise _error(text, file, part.annotation, f"{part.value} has the type {kind}")
    return data


def _checked(nodes: Sequence[Node], file: str) -> tuple[bytes, Program]:
    data = encode(FlatTree(1, tuple(nodes)))
    if len(data) > PROGRAM_BYTES_MAX:
        raise InvalidInput(f"{file}: the program takes {len(data):,} bytes, and the limit is {PROGRAM_BYTES_MAX:,}")
    return data, check(data)


def _describes(annotation: ast.expr, kind: Type) -> bool:
    match annotation:
        case ast.Name("Final"):
            return True
        case ast.Subscript(ast.Name("Final"), inner):
            return _describes(inner, kind)
        case ast.Subscript(ast.Name("tuple")) if kind == EMPTY:
            return True
    return ast.unparse(annotation) == str(kind)


def error_at(text: str, file: str, position: int, reason: str) -> InvalidInput:
    """Return an error that shows the line of a node in the program that `text` translates to."""
    return _error(text, file, _parse(text, file)[position].node, reason)


def lines_of(text: str) -> list[int]:
    """Return the line of each node of the program that `text` translates to, by the node's position."""
    return [getattr(part.node, "lineno", 1) for part in _parse(text, "contract")]


def _parse(text: str, file: str) -> list[_Part]:
    """Return the nodes in the order of the flat tree, stopping at the first one beyond the limit."""
    if len(text) > SOURCE_LENGTH_MAX:
        raise InvalidInput(f"{file} is longer than the limit of {SOURCE_LENGTH_MAX:,} characters")
    try:
        module = ast.parse(text, file)
        rows = {top.name for top in module.body if isinstance(top, ast.ClassDef)}
        root = _Part(module, "module", None, [part for top in module.body for part in _definition(top, rows)])
        return list(islice(_flatten(root), NODES_MAX + 1))
    except SyntaxError as error:
        raise InvalidInput(f"{file}:{error.lineno or 1}:{error.offset or 1}: {error.msg}") from error
    except ValueError as error:
        raise InvalidInput(f"{file} is not Python source: {error}") from error
    except (RecursionError, MemoryError) as error:  # Python's parser reports deep nesting as either.
        raise InvalidInput(f"{file}: an expression is nested far more than {DEPTH_MAX} levels deep") from error
    except _Unsupported as error:
        raise _error(text, file, error.node, error.reason) from None


def _error(text: str, file: str, node: ast.AST, reason: str) -> InvalidInput:
    number, column = getattr(node, "lineno", 1), getattr(node, "col_offset", 0)
    line = text.encode().splitlines()[number - 1].decode()  # Unlike str, bytes split only where Python ends a line.
    return InvalidInput(f"{file}:{number}:{column + 1}: {reason}\n    {line}\n    {' ' * column}^")


def _flatten(part: _Part) -> Iterator[_Part]:
    if isinstance(part.value, str) and not part.value.isascii():
        raise _Unsupported(part.node, "names and text must be ASCII, so that they cannot hide anything from the voters")
    yield part
    for child in part.children:
        yield from _flatten(child)


def _definition(node: ast.stmt, rows: Container[str]) -> list[_Part]:
    """Translate a statement at the top level. `rows` has the names of the file's classes, which hide built-in names."""
    match node:
        # Later Pythons put these into further fields, which the patterns below would silently drop.
        case ast.FunctionDef(type_params=[parameter, *_]) | ast.ClassDef(type_params=[parameter, *_]):
            raise _Unsupported(parameter, "there are no type parameters; write the type out")
        case ast.ImportFrom() if getattr(node, "is_lazy", False):
            raise _Unsupported(node, "there are no lazy imports; leave out `lazy`")
        case ast.ImportFrom("typing" | "p2pledger.contracts", names, 0) if not any(one.asname for one in names):
            return []
        case ast.Expr(ast.Constant(str(text))):
            return [_Part(node, "doc", text)]
        case ast.Assign([ast.Name(name)], ast.Call(ast.Subscript(ast.Name(kind)) | ast.Name(kind)) as call) if (
            kind in (*_TABLES, "Index") and kind not in rows
        ):
            return [(_index(call) if kind == "Index" else _table(kind, call))._replace(node=node, value=name)]
        case ast.Assign([ast.Name()], ast.Subscript(ast.Name(kind), ast.Tuple()) as uncalled) if kind in _TABLES:
            raise _Unsupported(uncalled, advice.DEFINITIONS[kind])
        case ast.Assign([ast.Name(name)], value):
            return [_Part(node, "constant", name, [_value(value)])]
        case ast.AnnAssign(ast.Name() as target, annotation, ast.expr() as value):
            (part,) = _definition(ast.copy_location(ast.Assign([target], value), node), rows)
            return [part._replace(annotation=annotation) if part.kind == "constant" else part]
        case ast.AnnAssign(ast.Name()):
            raise _Unsupported(node, "a constant needs a value")
        case ast.ClassDef(name, [ast.Name("NamedTuple")], [], body, []):
            return [_Part(node, "row", name, [*map(_field, body)])]
        case ast.FunctionDef(
            name, ast.arguments([], arguments, None, [], [], None, []), body, decorators, ast.expr() as returns
        ):
            if len(decorators) > 1 or (decorators and ast.unparse(decorators[0]) not in ("action", "admits", "holds")):
                raise _Unsupported(
                    decorators[0], "a function has one of the decorators @action, @admits and @holds, or none"
                )
            typed = [_Part(one, "typed", one.arg, [_type(one.annotation or one)]) for one in arguments]
            return [
                _Part(
                    node,
                    ast.unparse(decorators[0]) if decorators else "helper",
                    name,
                    [*typed, _type(returns), _block(body)],
                )
            ]
        case ast.FunctionDef():
            raise _Unsupported(
                node, "a function needs a return type, and typed parameters without defaults, `*` or `/`"
            )
    raise _Unsupported(node, advice.for_top_level(node))


def _table(kind: str, call: ast.Call) -> _Part:
    match kind, call:
        case "ForeignTable", ast.Call(
            ast.Subscript(_, ast.Tuple([key, value])), [ast.Constant(str(contract)) as owner, table], []
        ):
            names = [_Part(owner, "contract", contract), _quoted_name(table)]
            return _Part(call, "foreign", None, [_type(key), _type(value), *names])
        case "Table" | "OrderedTable", ast.Call(ast.Subscript(_, ast.Tuple([key, value])), [], named):
            return _Part(call, "table", None, [_type(key), _type(value), *_options(kind, call, named)])
    raise _Unsupported(call, advice.DEFINITIONS[kind])


def _options(kind: str, call: ast.Call, named: Sequence[ast.keyword]) -> list[_Part]:
    group, public = list[_Part](), list[_Part]()
    for option in named:
        match option.arg, option.value:
            case "public", ast.Constant(bool(is_public)):
                public = [_Part(option, "public")] if is_public else []
            case "per", fields if kind == "OrderedTable":
                group = [*map(_quoted_name, fields.elts if isinstance(fields, ast.Tuple) else [fields])]
            case _:
                raise _Unsupported(option, advice.DEFINITIONS[kind])
    return [_Part(call, "ordered", None, group), *public] if kind == "OrderedTable" else public


def _index(call: ast.Call) -> _Part:
    match call:
        case ast.Call(ast.Name(), [ast.Name(name) as table, *fields], []):
            return _Part(call, "index", None, [_Part(table, "name", name), *map(_quoted_name, fields)])
    raise _Unsupported(call, advice.DEFINITIONS["Index"])


def _quoted_name(node: ast.expr) -> _Part:
    match node:
        case ast.Constant(str(name)):
            return _Part(node, "name", name)
    raise _Unsupported(node, 'write this name in quotes, as in "insurer"')


def _field(node: ast.stmt) -> _Part:
    match node:
        case ast.Expr(ast.Constant(str(text))):
            return _Part(node, "doc", text)
        case ast.AnnAssign(ast.Name(name), kind, default):
            return _Part(node, "typed", name, [_type(kind), *([] if default is None else [_value(default)])])
    raise _Unsupported(node, "a row has only fields, such as `units: int`; write a method as a helper function")


def _type(node: ast.AST) -> _Part:
    match node:
        case ast.Name(name):
            return _Part(node, "type", name)
        case ast.Constant(None):
            return _Part(node, "type", "None")
        case ast.Subscript(ast.Name("tuple"), ast.Tuple([item, ast.Constant(dots)])) if dots is ...:
            return _Part(node, "many", None, [_type(item)])
        case ast.Subscript(ast.Name("tuple"), ast.Tuple(parts)):
            return _Part(node, "key", None, [*map(_type, parts)])
    raise _Unsupported(node, "expected a type: int, bool, str, Id, Hash, Code, a row, or tuple[one of these, ...]")


def _block(body: Sequence[ast.stmt]) -> _Part:
    return _Part(body[0], "block", None, [*map(_statement, body)])


def _statement(node: ast.stmt) -> _Part:
    match node:
        case ast.Expr(ast.Constant(str(text))):
            return _Part(node, "doc", text)
        case ast.Expr(ast.Call(ast.Name("require"), [test, ast.Constant(str(reason))], [])):
            return _Part(node, "require", reason, [_value(test)])
        case ast.Expr(ast.Call(ast.Name("require"))):
            raise _Unsupported(node, 'write `require(condition, "a fixed reason")`')
        case ast.Expr(ast.Call(ast.Name("emit"), [event], [])):
            return _Part(node, "emit", None, [_value(event)])
        case ast.Expr(ast.Call() as call):
            return _value(call)
        case ast.Assign([ast.Name(name)], value):
            return _Part(node, "assign", name, [_value(value)])
        case ast.AnnAssign(ast.Name(name), kind, ast.expr() as value):
            return _Part(node, "assign", name, [_value(value), _type(kind)])
        case ast.Assign([ast.Subscript(ast.Name(table), key)], value):
            return _Part(node, "store", table, [_value(key), _value(value)])
        case ast.AugAssign(target, operator, value):
            return _statement(
                ast.copy_location(
                    ast.Assign([target], ast.copy_location(ast.BinOp(target, operator, value), node)), node
                )
            )
        case ast.Delete([ast.Subscript(ast.Name(table), key)]):
            return _Part(node, "delete", table, [_value(key)])
        case ast.If(test, then, otherwise):
            return _Part(node, "if", None, [_value(test), _block(then), *([_block(otherwise)] if otherwise else [])])
        case ast.For(ast.Name(name), items, body, []):
            return _Part(node, "for", name, [_value(items), _block(body)])
        case ast.Return(value):
            return _Part(node, "return", None, [] if value is None else [_value(value)])
    raise _Unsupported(node)


def _value(node: ast.expr) -> _Part:
    match node:
        case ast.Constant(bool(truth)):
            return _Part(node, "bool", int(truth))
        case ast.Constant(int(number)) | ast.UnaryOp(ast.USub(), ast.Constant(int(number))):
            number = number if isinstance(node, ast.Constant) else -number
            if not INT_MIN <= number <= INT_MAX:
                raise _Unsupported(node, "this number does not fit in 64 bits")
            return _Part(node, "int", number)
        case ast.Constant(str(word)):
            return _Part(node, "str", word)
        case ast.Name(name):
            return _Part(node, "name", name)
        case ast.Attribute(row, name):
            return _Part(node, "field", name, [_value(row)])
        case ast.UnaryOp(ast.Not(), inner):
            return _Part(node, "not", None, [_value(inner)])
        case ast.UnaryOp(ast.USub(), inner):
            return _Part(node, "-", None, [_Part(node, "int", 0), _value(inner)])
        case ast.BinOp(left, operator, right):
            return _binary(node, operator, _value(left), _value(right))
        case ast.BoolOp(operator, values):
            return _chained(node, _OPERATORS[type(operator)], [*map(_value, values)])
        case ast.Compare(left, operators, rights):
            pairs = pairwise(map(_value, [left, *rights]))
            return _chained(
                node, "and", [_binary(node, operator, *pair) for operator, pair in zip(operators, pairs, strict=True)]
            )
        case ast.IfExp(test, yes, no):
            return _Part(node, "choice", None, [_value(test), _value(yes), _value(no)])
        case ast.Tuple(items):
            return _Part(node, "tuple", None, [*map(_value, items)])
        case ast.Subscript(ast.Name(table), key):
            return _Part(node, "load", table, [_value(key)])
        case ast.Subscript(items, index):
            return _Part(node, "item", None, [_value(items), _value(index)])
        case ast.Call():
            return _call(node)
    raise _Unsupported(node)


def _call(node: ast.Call) -> _Part:
    match node:
        case ast.Call(
            ast.Name("Id" | "Hash" as kind),
            [ast.Call(ast.Attribute(ast.Name("bytes"), "fromhex"), [ast.Constant(str(digits))], [])],
            [],
        ):
            return _Part(node, kind, digits)
        case ast.Call(ast.Name("Id" | "Hash" as kind)):
            raise _Unsupported(node, f'write a fixed value as `{kind}(bytes.fromhex("..."))`')
        case ast.Call(ast.Attribute(ast.Name(table), "get"), [key, default], []):
            return _Part(node, "load", table, [_value(key), _value(default)])
        case ast.Call(ast.Attribute(ast.Name(table), "first"), [_, *_] as arguments, []):
            return _Part(node, "first", table, [*map(_value, arguments)])
        case ast.Call(ast.Attribute(row, "_replace"), [], named):
            return _Part(node, "replace", None, [_value(row), *map(_named, named)])
        case ast.Call(ast.Name(name), arguments, named):
            return _Part(node, "call", name, [*map(_value, arguments), *map(_named, named)])
    raise _Unsupported(node)


def _named(node: ast.keyword) -> _Part:
    if node.arg is None:
        raise _Unsupported(node, "there is no `**`; name each field")
    return _Part(node, "named", node.arg, [_value(node.value)])


def _binary(node: ast.expr, operator: ast.AST, left: _Part, right: _Part) -> _Part:
    if isinstance(operator, ast.NotIn):
        return _Part(node, "not", None, [_binary(node, ast.In(), left, right)])
    if type(operator) not in _OPERATORS:
        raise _Unsupported(node, what=operator)
    return _Part(node, _OPERATORS[type(operator)], None, [left, right])


def _chained(node: ast.expr, kind: str, parts: Sequence[_Part]) -> _Part:
    return parts[0] if len(parts) == 1 else _Part(node, kind, None, [_chained(node, kind, parts[:-1]), parts[-1]])
