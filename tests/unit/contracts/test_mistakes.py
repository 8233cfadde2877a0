"""A refused construct says what to write instead, and a fault names the author's line, table and key."""

import ast
import re

import pytest

from p2pledger.contracts import advice, interpreter
from p2pledger.contracts.faults import Source, describe_possible
from p2pledger.contracts.parser import translate
from p2pledger.contracts.testing import Faulted, Sandbox
from p2pledger.primitives.errors import InvalidInput
from tests.generated.fuzz.contract_programs import CALL

HEAD = "class Row(NamedTuple): a: int\nrows = Table[int, Row]()\n"
ACTION = HEAD + "@action\ndef f(call: Call, x: int, t: tuple[int, ...]) -> None:\n"
ACCEPTED = [
    "y: int = x + 1 - 2 * 3 // 4 % -x",
    "x += rows[1].a if 0 < x <= 1 or x > 2 and not x >= 3 else len((1, 2))",
    "if x == 1 != 2 and x in t and x not in t: return",
    "for y in t: del rows[y]",
    "emit(Row(a=1))",
]
REFUSED = {
    "def g() -> None: return": "define this one above",
    "async def g() -> None: return": "ordinary `def`",
    "class C: pass": "at the top level",
    "del x": "del table[key]",
    "del rows[1], rows[2]": "one at a time",
    "a, b = t": "one variable at a time",
    "a = b = 1": "one variable at a time",
    "y: int": "give the variable a value",
    "call.kind = 'a'": "_replace",
    "rows[1].a += 1": "_replace",
    "for a, b in t: return": "tuple of rows",
    "for a in t: return\n    else: return": "no `else`",
    "async for a in t: return": "ordinary `def`",
    "while x: return": "with `for`",
    "with x as y: return": "without it",
    "async with x: return": "ordinary `def`",
    "match x:\n     case 1: return": "`if` and `elif`",
    "raise x": "require(",
    "assert x": "require(",
    "try: return\n    except E: return": "test first",
    "try: return\n    except* E: return": "test first",
    "import time": "call.time_ms",
    "from time import time": "call.time_ms",
    "global y": "in a Table",
    "nonlocal y": "in a Table",
    "x + 1": "assign it",
    "pass": "write `return`",
    "...": "write `return`",
    "for y in t: break": "helper",
    "for y in t: continue": "under an `if`",
    "y = (z := 1)": "line of its own",
    "y = lambda: 1": "with `def`",
    "y = {1: 2}": "a row or a Table",
    "y = {1}": "use a tuple",
    "y = [1]": "use a tuple",
    "y = [a for a in t]": "`for` loop",
    "y = {a for a in t}": "`for` loop",
    "y = {a: a for a in t}": "`for` loop",
    "y = (a for a in t)": "`for` loop",
    "await x": "ordinary `def`",
    "yield x": "`emit`",
    "y = yield from t": "`emit`",
    "y = f'{x}'": "emit a row",
    "y = (*t, 1)": "join tuples",
    "y = t[1:]": "`items[0]`",
    "y = t.count(1)": "the only methods",
    "y = rows.get(1)": "table.get(key, default)",
    "y = Row(**t)": "name each field",
    "y = None": "key in table",
    "y = b'a'": "bytes.fromhex",
    "y = 1j": "use an int",
    "y = 0.5": "smaller unit",
    "y = x / 2": "use `//`",
    "y = x ** 2": "write the number out",
    "y = x @ x": "with `*`",
    **{f"y = x {operator} 1": "use `and` and `or`" for operator in ("<<", ">>", "|", "^", "&")},
    "y = ~x": "use `and` and `or`",
    "y = +x": "leave it out",
    "y = x is x": "with `==`",
    "y = x is not x": "with `!=`",
    "for y in range(3): return": "(0, 1, 2)",
    "y = abs(x)": "max(x, -x)",
    "y = sum(t)": "add the items up",
    "y = zip(t, t)": "tuple of rows",
    "print(x)": "`emit`",
    "y = emit(Row(1))": "a statement of its own",
    "y = Table[int, int]()": "at the top level",
    "type T = int": "write the type out",
    "y = t'{x}'": "emit a row",
}
NODE_NAMES = {name for name, kind in vars(ast).items() if isinstance(kind, type) and issubclass(kind, ast.AST)}


def refusal(source):
    with pytest.raises(InvalidInput) as refused:
        translate(source)
    message = str(refused.value).splitlines()[0]
    assert not {word for word in re.findall(r"\b[A-Z]\w+", message) if word in NODE_NAMES} - {"Call"}
    assert advice.for_syntax(ast.Load()) not in message, "this is only for what a later Python adds"
    return message


@pytest.mark.parametrize("statement", REFUSED)
def test_a_refused_construct_says_what_to_write_instead(statement):
    assert REFUSED[statement] in refusal(f"{ACTION}    {statement}")


def test_every_statement_is_explained_at_the_top_level_too():
    for statement in (*REFUSED, "if True: A = 1", "A += 1", "return", "rows[1] = Row(1)", "from typing import X as Y"):
        if not statement.startswith(("def ", "y = Table")):
            refusal(HEAD + statement.replace("\n    ", "\n"))


@pytest.mark.parametrize(
    "definition", ["def g[T]() -> None: return", "class Pair[T](NamedTuple): a: int", "lazy from typing import Final"]
)
def test_a_definition_that_python_3_11_could_not_parse_is_refused_by_every_python(definition):
    assert refusal(f"{HEAD}{definition}\n").startswith("contract:3:")


def test_the_cases_cover_every_kind_of_statement_expression_and_operator():
    bases = (ast.stmt, ast.expr, ast.operator, ast.unaryop, ast.cmpop, ast.boolop)
    kinds = {kind for base in bases for kind in base.__subclasses__()}
    used = {type(node) for one in (*ACCEPTED, *REFUSED) for node in ast.walk(ast.parse(f"{ACTION}    {one}"))}
    assert kinds - used == set()
    assert all(translate(f"{ACTION}    {statement}") for statement in ACCEPTED)


FAULTY = """fees = Table[tuple[Id, Code], int]()
plans = Table[int, int]()
def fee(call: Call) -> int:
    return fees[call.caller, Code("J1100")]
def unused() -> int:
    return plans[0]
@action
def f(call: Call, x: int, t: tuple[int, ...]) -> None:
    plans[1] = 80 // x
    if x == 1:
        y = plans[1] * fee(call)
    if x == 2:
        del plans[-x]
    y = x * x
    t += t
    y = t[x]
"""


@pytest.mark.parametrize(
    ("x", "items", "reason", "note"),
    [
        (0, 0, "division by zero", "at c.py:9, in f: plans[1] = 80 // x"),
        (
            1,
            0,
            "there is no such row",
            f"at c.py:4, in fee: {FAULTY.splitlines()[3].strip()}\n    table fees, key {'00' * 16},J1100",
        ),
        (2, 0, "there is no such row", "at c.py:13, in f: del plans[-x]\n    table plans, key -2"),
        (2**32, 0, "a number is too large", "at c.py:14, in f: y = x * x"),
        (3, 17, "a tuple is too long", "at c.py:15, in f: t += t"),
        (3, 1, "there is no such item", "at c.py:16, in f: y = t[x]"),
    ],
)
def test_a_fault_names_its_line_table_and_key(x, items, reason, note):
    sandbox = Sandbox(FAULTY, "c.py")
    with pytest.raises(Faulted) as faulted:
        sandbox.call("f", CALL, x, (1,) * items)
    assert (str(faulted.value), faulted.value.__notes__) == (reason, [note])
    possible = describe_possible(sandbox.program.reasons.index(reason), "f", sandbox.program, Source(FAULTY, "c.py"))
    assert faulted.value.fault.places[0] in possible.places


def test_without_the_rows_only_the_places_that_the_action_can_reach_are_named():
    fault = describe_possible(interpreter.NO_ROW, "f", Sandbox(FAULTY).program, Source(FAULTY))
    assert [(place.line, place.table) for place in fault.places] == [(4, "fees"), (11, "plans"), (13, "plans")]
    assert str(fault).startswith("at one of these lines:\n    contract:4, in fee: ")


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("other = Table[Id, int]", "define a table as `cases = Table[Id, Case]()`"),
        ("    x = queue[1, 2]", "write it as `Place(rank, number)`"),
        ("    x = queue.first(1).rank", "take one item with `items[0]`"),
        ("    if queue.first(1): return", "`len(items) > 0`"),
        ("    x = code in ('A1', 'B2')", 'write a fixed code as `Code("J1100")`'),
    ],
)
def test_a_habit_from_python_is_answered_with_what_to_write(line, advice):
    head = "class Place(NamedTuple):\n    rank: int\n    number: int\nqueue = OrderedTable[Place, bool]()\n"
    with pytest.raises(InvalidInput) as refused:
        translate(f"{head}def f(code: Code) -> None:\n    y = 1\n{line}\n")
    assert str(refused.value).startswith("contract:7:") and advice in str(refused.value)
