"""Tell an author what to write instead of a construct that the contract language lacks."""

import ast
from collections.abc import Container

NEEDS_VERSION_TWO = (
    "this needs version 2 of the contract language, which a chain has from protocol version 4 on; "
    "see 'p2pledger chain upgrade status'"
)
DEFINITIONS = {
    "Table": "define a table as `cases = Table[Id, Case]()`, or with `public=True` to let other contracts read it",
    "OrderedTable": 'define an ordered table as `waiting = OrderedTable[Place, int]()`, optionally with `per="group"`',
    "ForeignTable": 'name another contract\'s table as `licences = ForeignTable[int, Licence]("contract", "table")`',
    "Index": 'define an index as `by_insurer = Index(cases, "insurer")`',
}

_REFUSE = 'refuse with `require(condition, "reason")`'
_LOOP = "there are no comprehensions; use a `for` loop"
_NO_BITS = "there are no bit operations; use `and` and `or` on bools, or `*`, `//` and `%` on numbers"
_NO_TEXT = "strings cannot be built, because nothing personal may reach the chain; emit a row with the values"
_NO_WAITING = "a call runs from start to end at once; write an ordinary `def`, `for` or `return`"
_NO_IMPORTS = "only p2pledger.contracts and NamedTuple can be imported, at the top level; the time is `call.time_ms`"
_NO_SHARING = "variables last for one call of their function; keep shared values in a Table"
_TEST_FIRST = "faults cannot be caught; test first, as in `if key in table:`, or use `table.get(key, default)`"
_ONE_VARIABLE = "there is no unpacking; assign one variable at a time, and read a row's fields by name"
_METHODS = "the only methods are `table.get(key, default)`, `table.first(count)` and `row._replace(field=value)`"

# By name, because not every Python version has every class.
_BY_SYNTAX = {
    "AnnAssign": "give the variable a value too, as in `total: int = 0`",
    "Assert": _REFUSE,
    "Assign": _ONE_VARIABLE,
    "AsyncFor": _NO_WAITING,
    "AsyncFunctionDef": _NO_WAITING,
    "AsyncWith": _NO_WAITING,
    "Await": _NO_WAITING,
    "BitAnd": _NO_BITS,
    "BitOr": _NO_BITS,
    "BitXor": _NO_BITS,
    "Break": "there is no `break`; move the loop into a helper and `return` from it",
    "Call": _METHODS,
    "ClassDef": "define a row at the top level as `class Case(NamedTuple):`, without other bases or decorators",
    "Continue": "there is no `continue`; put the rest of the loop under an `if`",
    "Delete": "only a table's row can be deleted, one at a time: `del table[key]`",
    "Dict": "there are no dictionaries; use a row or a Table",
    "DictComp": _LOOP,
    "Div": "there are no floats; use `//`, and count in a smaller unit",
    "Expr": "this value is not used; assign it to a variable, or test it with `require`",
    "For": "write `for item in items:` with one variable and no `else`; to pair values, loop over a tuple of rows",
    "FunctionDef": "functions cannot be nested; define this one above as a helper",
    "GeneratorExp": _LOOP,
    "Global": _NO_SHARING,
    "Import": _NO_IMPORTS,
    "ImportFrom": _NO_IMPORTS,
    "Invert": _NO_BITS,
    "Is": "there is no `is`; compare with `==`, or test for a row with `key in table`",
    "IsNot": "there is no `is not`; compare with `!=`, or test for a row with `key in table`",
    "JoinedStr": _NO_TEXT,
    "Lambda": "there is no `lambda`; define a helper with `def`",
    "List": "there are no lists; use a tuple",
    "ListComp": _LOOP,
    "LShift": _NO_BITS,
    "Match": "there is no `match`; use `if` and `elif`",
    "MatMult": "there is no `@`; multiply numbers with `*`",
    "NamedExpr": "there is no `:=`; assign the variable on a line of its own",
    "Nonlocal": _NO_SHARING,
    "Pass": "there is no `pass`; write `return` or a docstring",
    "Pow": "there is no `**`; write the number out",
    "Raise": _REFUSE,
    "RShift": _NO_BITS,
    "Set": "there are no sets; use a tuple, or a Table with the values as keys",
    "SetComp": _LOOP,
    "Slice": "there are no slices; take one item with `items[0]`, or build a tuple in a `for` loop",
    "Starred": "there is no unpacking; join tuples with `+`, and write out each argument",
    "TemplateStr": _NO_TEXT,
    "Try": _TEST_FIRST,
    "TryStar": _TEST_FIRST,
    "TypeAlias": "there are no type aliases; write the type out, or define a row",
    "UAdd": "there is no unary `+`; leave it out",
    "While": "there is no `while`, so that every call ends; loop over a tuple with `for`",
    "With": "there is no `with`, and nothing to open or lock; write the statements without it",
    "Yield": "there are no generators; return a tuple from a helper, or send an event with `emit`",
    "YieldFrom": "there are no generators; return a tuple from a helper, or send an event with `emit`",
}
_BY_CONSTANT = {
    float: "there are no floats; count in a smaller unit",
    complex: "there are no complex numbers; use an int",
    bytes: 'write fixed bytes as `Id(bytes.fromhex("..."))` or `Hash(bytes.fromhex("..."))`',
    type(None): "there is no None; test with `key in table`, or let a fixed value stand for none",
    type(...): "there is no `...`; write `return` or a docstring",
}
_ANY_OTHER = "the contract language lacks this; use only the statements and expressions in its reference"

_BY_FUNCTION = {
    name: advice
    for names, advice in {
        "range": "loop over a tuple, such as `(0, 1, 2)`",
        "abs": "write `max(x, -x)`",
        "sum": "add the items up in a `for` loop",
        "any all": "write a helper with a `for` loop that returns early",
        "enumerate": "count in a variable: `number += 1`",
        "zip": "loop over a tuple of rows, or count in a variable and use `items[number]`",
        "sorted reversed": "keep the keys in an OrderedTable, and take them with `first`",
        "map filter": "build the tuple in a `for` loop",
        "round float": "count in a smaller unit, and divide with `//`",
        "divmod": "use `//` and `%`",
        "pow": "write the number out, or multiply",
        "int bool": "convert with a condition, as in `1 if flag else 0` or `number != 0`",
        "str repr format bytes": "pass a `Code`, an `Id` or a `Hash`, because text cannot be built",
        "list set frozenset tuple": "write a tuple as `(a, b)`",
        "dict": "use a row or a Table",
        "hash": "use `sha256(a, b)`",
        "print": "send an event with `emit`",
        "isinstance type": "leave the test out, because every value has a fixed type",
        "getattr setattr hasattr": "read a field as `row.field`, and change it with `_replace`",
    }.items()
    for name in names.split()
}


def for_syntax(node: ast.AST) -> str:
    """Return the advice for a statement, expression or operator within a function."""
    match node:
        case ast.Constant(value) | ast.Expr(ast.Constant(value)) if type(value) in _BY_CONSTANT:
            return _BY_CONSTANT[type(value)]
        case ast.UnaryOp(inner) | ast.Expr(ast.Yield() | ast.YieldFrom() | ast.Await() as inner):
            return for_syntax(inner)
        case ast.Call(ast.Subscript(ast.Name(name))) if name in DEFINITIONS:
            return for_call(name, ())
        case ast.Assign([ast.Attribute() | ast.Subscript()]) | ast.AnnAssign(ast.Attribute() | ast.Subscript()):
            return "rows and tuples are immutable; make a new row with `_replace`, and store it with `table[key] = row`"
    return _BY_SYNTAX.get(type(node).__name__, _ANY_OTHER)


def for_top_level(node: ast.stmt) -> str:
    """Return the advice for a statement outside any function."""
    if isinstance(node, ast.ImportFrom) and any(name.asname for name in node.names):
        return "import each name as it is, without `as`"
    if isinstance(node, ast.Import | ast.ImportFrom | ast.ClassDef | ast.AsyncFunctionDef):
        return for_syntax(node)
    if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name | ast.Tuple):
        return "define one constant at a time, as in `UNITS_MAX = 1000`"
    if type(node).__name__ == "TypeAlias":
        return for_syntax(node)
    return "the top level only defines constants, rows, tables and functions; move this into an @action"


def for_call(name: str, defined: Container[str]) -> str:
    """Return the advice for a call of something that is not a helper or row defined above."""
    if name in defined:
        return f"{name} is not a helper defined above: a function cannot call itself, an action or anything below it"
    if name in ("emit", "require"):
        return 'write `emit(Row(...))` or `require(condition, "reason")` as a statement of its own'
    if name in DEFINITIONS:
        return f"{DEFINITIONS[name]}, at the top level"
    if name in _BY_FUNCTION:
        return f"there is no `{name}`; {_BY_FUNCTION[name]}"
    return f"{name!a} is not a helper or a row defined above; the built-in functions are len, min, max and sha256"
