"""The contract language: what it refuses and where, that it agrees with CPython, and that its limits hold."""

import inspect
import sys

import pytest

from p2pledger import contracts
from p2pledger.contracts import Unmet, limits, values
from p2pledger.contracts.arguments import parse_value
from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from p2pledger.contracts.printer import to_source
from p2pledger.contracts.testing import Sandbox
from p2pledger.contracts.tree import FlatTree, Node
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from tests.generated.fuzz.contract_programs import CALL, survey
from tests.generated.fuzz.contracts import POLICY, sample

TOP = "class Row(NamedTuple): a: int\nrows = Table[int, Row]()\n"
ACTION = TOP + "@action\ndef f(call: Call, x: int, t: tuple[int, ...]) -> None:\n    "


@pytest.mark.parametrize(
    ("source", "words"),
    [
        (ACTION + "x = call.tiem_ms", "Call has no field tiem_ms; it has: caller"),
        (ACTION + "if False: x = x + 'units'", "expected int, but this is str"),
        (ACTION + "x = True", "x has the type int"),
        (ACTION + "y = 'a' + 'b'", "works on int"),
        (ACTION + "while True: return", "no `while`"),
        (ACTION + "f(call, x, t)", "cannot call itself"),
        (ACTION + "x = x ** x", "no `**`"),
        (ACTION + "x = 9223372036854775808", "64 bits"),
        (ACTION + "x = 0.5", "no floats"),
        (ACTION + "y = call.__class__", "a name starts with a letter"),
        (ACTION + "y = eval('1')", "not a helper"),
        (ACTION + "y = ()", "needs a type"),
        (ACTION + "y = (t, t)", "a tuple cannot contain"),
        (ACTION + "y = Row()", "also needs: a"),
        (ACTION + "rows = 1", "already defined"),
        (ACTION + "for y in rows: return", "only be read by key"),
        (ACTION + "if x > 0: y = 1\n    x = y", "not assigned on every path"),
        (ACTION + "for y in t: return\n    x = y", "not assigned on every path"),
        (ACTION + "for y in t: rows[y] = rows[x]; rows[x] = rows[y]; del rows[x]", "this loop counts as 32 rounds"),
        (ACTION + "require(True, '\\u202e')", "ASCII"),
        (ACTION + "require(True, '\\x1b[2J')", "printable"),
        (ACTION + "x = " + "-" * 40 + "x", "nested more than 32"),
        (ACTION + "x = (", "never closed"),
        (ACTION + "x = 1;" * 3_000, "4,096 syntax nodes"),
        ("import time", "can be imported"),
        ("A = 4294967296\nB = A * A", "too large"),
        (TOP + "A = rows[1]", "cannot read a table"),
        (TOP + "def h() -> int: 'nothing'", "can end without"),
        (TOP + "def h() -> None: del rows[1]\n@holds\ndef f(a: Access) -> None: h()", "cannot write"),
        (TOP + "def h() -> None: emit(Row(1))\n@admits\ndef f(a: Access) -> None: h()", "cannot emit"),
        ("@action\ndef f(x: int) -> None: return", "must have the type Call"),
    ],
    ids=lambda text: text[-30:],
)
def test_a_mistake_is_refused_with_its_line(source, words):
    with pytest.raises(InvalidInput) as refused:
        translate(source, "mine.py")
    assert str(refused.value).startswith(f"mine.py:{len(source.splitlines())}:") and words in str(refused.value)


@pytest.mark.parametrize(
    "source",
    [
        "\0",
        "\ud800",
        "A = " + "9" * 5_000,
        "A = " + "-" * 50_000 + "1",
        "A = 1" + "+1" * 50_000,
        "A = " + "(1 < " * 60 + "1" + " < 1)" * 60,
    ],
    ids=["null", "surrogate", "huge number", "deep", "long chain", "doubling comparisons"],
)
def test_absurd_source_is_refused(source):
    with pytest.raises(InvalidInput):
        translate(source)


def test_a_deep_tree_that_no_file_gave_is_refused_without_recursion():
    nodes = (Node("module", None, 1), Node("constant", "A", 1), *[Node("not", None, 1)] * 4_000, Node("bool", 1, 0))
    with pytest.raises(InvalidInput, match="nested"):
        check(encode(FlatTree(1, nodes)))


def helpers(count):
    chain = "".join(f"def h{n + 1}() -> None: h{n}()\n" for n in range(count))
    return f"def h0() -> None: return\n{chain}{ACTION}h{count}()"


@pytest.mark.parametrize(
    "nested",
    [
        helpers,
        lambda n: f"def h(x: int) -> int: return x\n{ACTION}x = {'h(' * n}x{')' * n}",
        lambda n: f"{ACTION}x = {'-' * n}x",
    ],
)
def test_the_deepest_programs_need_a_fifth_of_pythons_stack(nested):
    """A RecursionError would stop the node."""
    with pytest.raises(InvalidInput, match="nested"):
        for depth in range(limits.DEPTH_MAX):
            data, sandbox = translate(nested(depth)), Sandbox(nested(depth))
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(len(inspect.stack(0)) + 200)
    try:
        check(data)
        assert sandbox.call("f", CALL, 1, ()) == []
    finally:
        sys.setrecursionlimit(before)


@pytest.mark.slow
def test_generated_programs_do_what_cpython_does_and_keep_their_steps():
    """The digest covers programs, steps and results. If steps or results change, so does protocol version 3."""
    digest, endings = survey(100)
    assert digest == "20404fb99454e922"
    assert endings["succeeded"] > 150 and len(endings) == 7, "every fault occurs"


def test_authors_and_nodes_have_the_same_fields():
    assert (contracts.Call._fields, contracts.Access._fields) == (values.CALL.fields, values.ACCESS.fields)


def test_a_denying_policy_keeps_no_writes():
    policy = Sandbox(to_source(translate(POLICY)))
    access = contracts.Access(*sample(values.ACCESS, 1))._replace(roles=("nurse",))
    policy.decide(access, most=1)
    with pytest.raises(Unmet, match="too many"):
        policy.decide(access, most=1)
    assert policy.row("seen", access.reader) == {"day": 0, "patients": (access.patient,)}


@pytest.mark.parametrize("arguments", [(1,), (True, ()), (2**63, ()), (2**99, ()), (1.0, ()), (1, (1,) * 33)])
def test_arguments_must_fit_their_types(arguments):
    with pytest.raises(InvalidInput):
        Sandbox(ACTION + "return").call("f", CALL, *arguments)


def test_values_are_parsed_strictly():
    row = values.row_of("Row", a=values.BOOL, b=values.tuple_of(values.INT), c=values.ID)
    assert parse_value("true;-1,2;" + "00" * 16, row) == (True, (-1, 2), bytes(16))
    assert parse_value("false;;Berg", row, str.encode) == (False, (), b"Berg")
    for text in ("yes;;" + "00" * 16, "true;1.5;" + "00" * 16, "true;;00", "true;"):
        with pytest.raises(InvalidInput):
            parse_value(text, row)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [("int", "1000"), ("Final", "1"), ("Final[str]", "'a'"), ("tuple[int, ...]", "(1, 2)"), ("tuple[Id, ...]", "()")],
)
def test_a_constant_may_state_its_type(annotation: str, value: str) -> None:
    """The program is the same, so nodes of every release accept it."""
    rest = f" = {value}\n{ACTION}return"
    assert translate(f"MOST: {annotation}{rest}") == translate(f"MOST{rest}")
    with pytest.raises(InvalidInput, match="MOST has the type"):
        translate(f"MOST: bool{rest}")


def test_arguments_may_be_written_as_people_write_them() -> None:
    numbers = values.tuple_of(values.INT)
    assert [parse_value(text, numbers) for text in ("1, 2", "(1, 2)", "(1,)", "()")] == [(1, 2), (1, 2), (1,), ()]
    assert parse_value("00010203-0405-0607-0809-0A0b0c0d0e0f", values.ID, str.encode) == bytes(range(16))
