"""Language version 2: what it adds, what it refuses, and that it leaves the programs of version 1 alone."""

import hashlib
from pathlib import Path
from random import Random

import pytest

from p2pledger import contracts
from p2pledger.contracts import Unmet, limits
from p2pledger.contracts.arguments import format_value, parse_key, parse_value, with_field_names
from p2pledger.contracts.checker import check
from p2pledger.contracts.interpreter import Run
from p2pledger.contracts.parser import translate
from p2pledger.contracts.printer import to_source
from p2pledger.contracts.testing import Sandbox
from p2pledger.contracts.tree import count_nodes, decode_tree, encode_tree
from p2pledger.contracts.values import CODE
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from tests.generated.fuzz.contract_programs import CALL

EXAMPLES = Path(__file__).parents[3] / "examples" / "contracts"
TOP = """from typing import NamedTuple
from p2pledger.contracts import Call, Code, Index, OrderedTable, Table, action, emit, require, sha256
class Key(NamedTuple):
    group: str
    rank: int
    code: Code
class Row(NamedTuple):
    a: int
    b: bool = False
class Seen(NamedTuple):
    keys: tuple[Key, ...]
GROUPS = ("", "a", "ab")
rows = OrderedTable[Key, Row](per="group")
by_a = Index(rows, "a", "b")
by_code = Index(rows, "code")
"""
ACTION = TOP + "@action\ndef f(call: Call, x: int, t: tuple[Row, ...]) -> None:\n    "
CHANGES = (
    TOP
    + """@action
def put(call: Call, key: Key, a: int) -> None:
    rows[key] = Row(a) if a > 0 else Row(a, True)
    emit(Seen(rows.first(3, key.group)))
@action
def drop(call: Call, key: Key) -> None:
    if key in rows:
        del rows[key]
    emit(Seen(rows.first(3, key.group)))
"""
)


def test_ordered_tables_and_indexes_follow_any_sequence_of_writes_as_in_cpython():
    random, sandbox, python = Random(1), Sandbox(CHANGES), {}
    exec(to_source(translate(CHANGES)), python)
    for _ in range(500):
        group, rank = random.choice(python["GROUPS"]), random.choice([-(2**63), -1, 0, 1, 256, 2**63 - 1])
        key = python["Key"](group, rank, random.choice(["A", "A1", "A10", "B"]))
        action, more = random.choice([("put", (random.randint(-1, 2),)), ("drop", ())])
        python[action](CALL, key, *more)
        first = tuple(one._asdict() for one in contracts.EMITTED.pop().keys)
        assert sandbox.call(action, CALL, key, *more) == [("Seen", {"keys": first})]

    def listed(*arguments):
        return [(tuple(key.values()), tuple(value.values())) for key, value in sandbox.rows(*arguments)]

    model = sorted(python["rows"].items())
    assert len(model) > 20 and sorted(listed("rows")) == model
    assert listed("rows", "a") == [one for one in model if one[0].group == "a"]
    assert sorted(listed("rows", "a", -1)) == [one for one in model if one[0][:2] == ("a", -1)]
    assert listed("by_a") == sorted(model, key=lambda one: one[1])
    assert listed("by_a", 2, False) == [one for one in model if one[1].a == 2]
    assert listed("by_code", "A1") == [one for one in model if one[0].code == "A1"]


class Metered(Run):
    """Charges the least that the reference asks for each read and write."""

    steps = 0

    def read(self, key):
        self.steps += limits.READ_STEPS
        return super().read(key)

    def write(self, key, value):
        self.steps += limits.WRITE_STEPS - limits.READ_STEPS + len(value or b"") // limits.WRITE_BYTES_PER_STEP
        super().write(key, value)


def test_the_price_covers_the_upkeep_of_the_deepest_tree_and_of_every_index():
    program, state = check(translate(CHANGES)), {}
    ranks = [-(2**63) + 256**byte for byte in range(8)]
    codes = ["1" * length + "2" for length in range(20)]
    keys = [
        *(("a", rank, "1") for rank in ranks),
        *(("a", -(2**63), code) for code in codes),
        ("a", -(2**63), "1" * 20),
    ]
    for action, *arguments in [*(("put", key, 1) for key in keys), ("put", keys[-1], 2), ("drop", keys[-1])]:
        run = Metered(state, b"")
        program.actions[action](run, CALL, *arguments)
        assert run.steps <= program.actions[action].steps
        state.update(run.writes)
    assert run.steps > 2 * len(keys) * limits.READ_STEPS, "removing and `first` both went down the deepest path"


@pytest.mark.parametrize(
    ("source", "words"),
    [
        (ACTION + "y = rows.first(x, 'a')", "a literal or a constant from 1 to 32"),
        (ACTION + "y = rows.first(33, 'a')", "from 1 to 32"),
        (ACTION + "y = rows.first(1)", "write `rows.first(count, group)`"),
        (ACTION + "y = by_a[1]", "only clients can read an index"),
        (ACTION + "y = t[0][0]", "read a field by its name"),
        (ACTION + "t[0] = Row(1)", "immutable"),
        (ACTION + "y = Code('Smith')", "at most 6 letters"),
        (ACTION + "y = Code('A1') == 'A1'", 'write a fixed code as `Code("J1100")`'),
        (ACTION + "y = sha256(t)", "pass its parts one by one"),
        (ACTION + "for y in t: rows[Key('a', x, Code('A'))] = y", "counts as 32 rounds"),
        (ACTION + "return\nlate = Index(rows, 'b')", "above the first function"),
        (TOP + "i = Index(rows, 'c')", "which have: group, rank, code, a, b"),
        (TOP + "i = Index(rows, 'a', 'a')", "twice"),
        (TOP + "i = Index(rows, a)", "in quotes"),
        (TOP + "s = Table[int, Seen]()\ni = Index(s, 'keys')", "cannot be indexed"),
        (TOP + "s = Table[Seen, int]()", "a row that is a key"),
        (TOP + "s = Table[int, tuple[Seen, ...]]()", "a tuple cannot contain Seen"),
        (TOP + "s = Table[int, int](per='a')", "define a table as"),
        (TOP + "s = OrderedTable[Key, int](per='rank')", "the first fields of the key"),
        (TOP + "s = OrderedTable[tuple[int, int], int]()", "must be a row"),
        (TOP + "class R(NamedTuple):\n a: int = 1\n b: int", "cannot follow"),
        (TOP + "class R(NamedTuple):\n a: int = True", "expected int"),
        (TOP + "s = ForeignTable[int, int]('No', 't')", "a contract's name"),
        (TOP + "s = ForeignTable[int, int]('c', 't')\ndef h() -> None: del s[1]", "only that contract can change it"),
        (
            "class R(NamedTuple):\n"
            + "".join(f" f{n}: tuple[Hash, ...]\n" for n in range(4))
            + "s = Table[int, R](public=True)",
            "the limit in a public table is 4,096",
        ),
    ],
    ids=lambda text: text[-30:],
)
def test_a_mistake_is_refused_with_its_line(source, words):
    with pytest.raises(InvalidInput) as refused:
        translate(source, "mine.py")
    assert str(refused.value).startswith(f"mine.py:{len(source.splitlines())}:") and words in str(refused.value)


@pytest.mark.parametrize(
    "code",
    ["J1100", "99213", "E11.9", "0DTJ4ZZ", "8867-4", "0002-1433-80", "1234567893", "TC", "O", "asset1", "9" * 20],
)
def test_the_codes_of_real_systems_are_codes(code):
    assert Sandbox("@action\ndef f(c: Call, code: Code) -> None: return").call("f", CALL, parse_value(code, CODE)) == []


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            "ann",
            "SMITH",
            "Smith1",
            "JOHNSON1",
            "A.B.C.D.E.F.G1",
            "J 1100",
            "a1@b.de",
            "J1100\n",
            "A\n",
            "É1",
            "\u0661",
        ),
        *("-1", "9" * 21, "1980-04-23", "23.04.1980", "123-45-6789"),
    ],
    ids=ascii,
)
def test_personal_text_is_not_a_code_anywhere_in_the_arguments(text):
    action = check(translate(CHANGES)).actions["drop"]
    with pytest.raises(InvalidInput):
        action.decode_arguments(encode([("a", 1, text)]))
    with pytest.raises(InvalidInput, match="at most 6 letters"):
        Sandbox(CHANGES).call("drop", CALL, ("a", 1, text))


def test_a_str_in_a_list_of_rows_is_still_one_of_the_programs_words():
    action = check(translate(TOP + "@action\ndef f(call: Call, seen: Seen) -> None: return")).actions["f"]
    assert action.decode_arguments(encode([[[("ab", 1, "A")]]]))
    with pytest.raises(InvalidInput, match="free text"):
        action.decode_arguments(encode([[[("ab", 1, "A"), ("my illness", 1, "A")]]]))


def test_a_contract_opens_a_commitment_that_any_sha256_made():
    opener = Sandbox(
        "@action\ndef f(c: Call, sealed: Hash, salt: Id, code: Code, n: int, b: bool) -> None:\n"
        "    require(sha256(salt, code, n, b) == sealed, 'no')"
    )
    sealed = hashlib.sha256(b"s" * 16 + b"\x05J1100" + b"\xff" * 7 + b"\xfe" + b"\x01").digest()
    assert opener.call("f", CALL, sealed, b"s" * 16, "J1100", -2, True) == []
    assert contracts.sha256(b"s" * 16, "J1100", -2, True) == sealed
    with pytest.raises(Unmet):
        opener.call("f", CALL, sealed, b"s" * 16, "J1100", -1, True)


def test_items_are_counted_from_either_end():
    sandbox = Sandbox(ACTION + "emit(t[x])")
    assert [sandbox.call("f", CALL, at, [(5, True), {"a": 6}])[0][1]["a"] for at in (0, 1, -1, -2)] == [5, 6, 6, 5]
    for at in (2, -3):
        with pytest.raises(Unmet, match="no such item"):
            sandbox.call("f", CALL, at, [(5, True), (6, True)])


def test_loops_over_constants_are_priced_by_their_length_where_version_one_would_refuse_them():
    source = """A = (1, 2, 3)
t = Table[int, int]()
@action
def f(call: Call) -> None:
    for a in A:
        for b in (1,) + (2,):
            t[a * b] = 0"""
    assert 600 < check(translate(source)).actions["f"].steps < 800
    with pytest.raises(InvalidInput, match=r"contract:5:5: .* 32 rounds .* protocol version 4"):
        translate(source, newest=1)


def test_a_file_that_version_one_accepts_keeps_it_and_its_own_names():
    source = """class Code(NamedTuple): a: int
class Index(NamedTuple): a: int
A = 1
B = Index(A)
def sha256(code: Code) -> int: return code.a
@action
def f(call: Call, code: Code) -> None: emit(Code(sha256(code) + B.a))"""
    assert check(translate(source)).language == 1
    for text in (source, source + "\nt = Table[int, Code](public=True)"):
        assert Sandbox(text).call("f", CALL, (4,)) == [("Code", {"a": 5})]


@pytest.mark.parametrize("name", ["claims", "credentialing", "organs"])
def test_the_examples_are_printed_faithfully_and_refused_as_version_one(name):
    data = translate((EXAMPLES / f"{name}.py").read_text())
    assert translate(to_source(data)) == data
    assert count_nodes(data) == len(list(decode_tree(data).walk())), "older releases price the proposal alike"
    with pytest.raises(InvalidInput, match="protocol version 4"):
        check(data, newest=1)
    with pytest.raises(InvalidInput):
        check(encode_tree(decode_tree(data)._replace(value=None)))


def test_nested_values_are_written_and_read_on_the_command_line():
    rows = check(translate(TOP + "class Both(NamedTuple):\n a: tuple[Row, ...]\n b: tuple[int, ...]")).rows
    value = parse_value("(1;true,2);3,4", rows["Both"])
    assert value == (((1, True), (2, False)), (3, 4))
    assert parse_value(format_value(with_field_names(value, rows["Both"])), rows["Both"]) == value
    assert parse_key("a,-1,J1100", rows["Key"]) == ("a", -1, "J1100")


def test_in_plain_python_a_table_takes_its_rows_as_a_dict_does():
    assert contracts.Table[str, int]({"a": 1}, b=2, public=True) == {"a": 1, "b": 2}


def test_the_sandbox_refuses_a_caller_that_no_chain_could_have():
    sandbox = Sandbox("q = OrderedTable[Id, int]()\n@action\ndef join(call: Call) -> None: q[call.caller] = 1")
    for caller in (b"alice", "alice"):
        with pytest.raises(InvalidInput, match="call must be Call: Expected `bytes`"):
            sandbox.call("join", CALL._replace(caller=caller))
