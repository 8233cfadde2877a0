"""Generate well-typed contracts from bytes, and compare what the interpreter and CPython do with them.

`python -m tests.generated.fuzz.contract_programs COUNT` prints a digest of the programs, their steps and their results.
It needs only msgspec, so it shows whether another Python version or processor computes the same.
"""

import ast
import hashlib
import re
import sys
from collections import Counter
from typing import Any

from p2pledger import contracts
from p2pledger.contracts.checker import check
from p2pledger.contracts.interpreter import Aborted, Run
from p2pledger.contracts.parser import translate
from p2pledger.contracts.printer import to_source
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput

CALL = contracts.Call(contracts.Id(bytes(16)), "hospital", contracts.Id(b"o" * 16), ("nurse", "clerk"), 7)
ARGUMENTS = [(5, -2), (0, 1), (-(2**63), -1), (1, 3)]
TEMPLATE = """from typing import NamedTuple
from p2pledger.contracts import Call, Id, Table, action, emit, require
class Pair(NamedTuple):
    a: int
    b: tuple[int, ...]
HALF = (0, 1, 2, 3, 4, 5, 6, 7) + (8, 9, 10, 11, 12, 13, 14, -7 // 2)
numbers = Table[int, int]()
pairs = Table[tuple[Id, str, bool], Pair]()
def half(n: int) -> int:
    if n < 0:
        return -n // 2
    else:
        m = n % 5
    return m
def all_below(items: tuple[int, ...], n: int) -> bool:
    for item in items:
        if item >= n:
            return False
    return True
def note(x: int) -> None:
    if x in numbers:
        return
    numbers[x] = 0
@action
def f(call: Call, x: int, y: int) -> None:
    p = Pair(x, (y, 1))
    t: tuple[int, ...] = ()
    $S
    $S
    $S
    $S
    $S
    emit(Pair(x, t))
    emit(p._replace(a=y))
"""
LEAVES = {
    "I": "x|y|p.a|0|1|2|-3|7|call.time_ms|2147483648|9223372036854775807",
    "B": "True|False|(x < y)",
    "T": "t|p.b|HALF",
    "P": "p",
    "W": "call.kind|'nurse'|''",
    "D": f"call.caller|call.organisation|Id(bytes.fromhex('{'00' * 16}'))",
    "S": "x = $I|y += $I|x //= $I|t = $T|p = $P|numbers[$I] = $I|numbers[1] = $I|pairs[$D, $W, $B] = $P|emit($P)",
}
FORMS = {
    "I": "($I + $I)|($I - $I)|($I * $I)|($I // $I)|($I % $I)|(-$I)|min($I, $I)|max($I, $I)|half($I)|numbers[$I]|"
    "numbers.get($I, $I)|len($T)|($I if $B else $I)|$P.a",
    "B": "($I < $I <= $I)|($I > $I >= $I)|($I == $I)|($B != $B)|($B and $B)|($B or $B or $B)|(not $B)|($I in $T)|"
    "($I not in numbers)|($P == $P)|($T != ())|($W in call.roles)|($D == $D)|(($D, $W, $B) in pairs)|all_below($T, $I)",
    "T": "($I,)|($I, $I)|($T + $T)|(HALF + $T)|$P.b|(() if $B else $T)",
    "P": "Pair($I, $T)|Pair(b=$T, a=$I)|$P._replace(b=$T)|pairs.get(($D, $W, $B), $P)",
    "W": "($W if $B else $W)",
    "D": "($D if $B else $D)",
    "S": "require($B or $B, 'no')|note($I)|if $B:\n    return|if $B:\n    $S\nelif $B:\n    $S\nelse:\n    $S|"
    "if x in numbers:\n    numbers[x] += $I\n    del numbers[$I]|for y in $T:\n    $S|$S\n$S",
}


def generate(data: bytes) -> str:
    """Return the source of a contract. Each byte makes one choice, so a fuzzer's mutations change it locally."""
    choices = iter(data)

    def expand(text: str, depth: int) -> str:
        def choose(found: re.Match[str]) -> str:
            indent, symbol = found.groups()
            choice = next(choices, 0)
            options = (FORMS if depth > 0 and choice % 2 else LEAVES)[symbol].split("|")
            return indent + expand(options[choice // 2 % len(options)], depth - 1).replace("\n", "\n" + indent)

        return re.sub(r"( *)\$([A-Z])", choose, text)

    return expand(TEMPLATE, 4)


class _WithBounds(ast.NodeTransformer):
    """Add the language's two deliberate differences to Python: integers have 64 bits, and tuples 32 items."""

    def visit_BinOp(self, node: ast.expr) -> ast.AST:
        return ast.Call(ast.Name("_bounded", ast.Load()), [self.generic_visit(node)], [])

    def visit_UnaryOp(self, node: ast.expr) -> ast.AST:
        return self.visit_BinOp(node)

    def visit_AugAssign(self, node: ast.AugAssign) -> list[ast.AST]:
        return [self.generic_visit(node), *ast.parse(f"_bounded({ast.unparse(node.target)})").body]


def _bounded(value: Any) -> Any:
    if isinstance(value, tuple):
        contracts.require(len(value) <= 32, "a tuple is too long")
    else:
        contracts.require(-(2**63) <= value < 2**63, "a number is too large")
    return value


def by_cpython(source: str) -> list[Any]:
    """Run the calls as ordinary Python. Each gives its reason, or all rows and its events."""
    space: dict[str, Any] = {"_bounded": _bounded}
    exec(compile(ast.fix_missing_locations(_WithBounds().visit(ast.parse(source))), "contract", "exec"), space)
    results: list[Any] = []
    for arguments in ARGUMENTS:
        before = {name: dict(space[name]) for name in ("numbers", "pairs")}
        contracts.EMITTED.clear()
        try:
            space["f"](CALL, *arguments)
        except (ZeroDivisionError, KeyError, contracts.Unmet) as error:
            faults = {ZeroDivisionError: "division by zero", KeyError: "there is no such row"}
            results.append(faults.get(type(error), str(error)))
            space.update(before)
            continue
        rows = [(f"{name}\0".encode() + encode(k), encode(v)) for name in before for k, v in space[name].items()]
        results.append((sorted(rows), list(map(encode, contracts.EMITTED))))
    return results


def by_interpreter(data: bytes) -> list[Any]:
    """Run the same calls as a node does."""
    program, results, rows, size = check(data), list[Any](), dict[bytes, bytes](), 0
    for arguments in ARGUMENTS:
        run = Run(rows, b"")
        try:
            program.actions["f"](run, CALL, *arguments)
        except Aborted as aborted:
            results.append(program.reasons[aborted.reason])
            continue
        rows = {key: value for key, value in (rows | run.writes).items() if value is not None}
        size += run.added_bytes
        assert size == sum(len(key) + len(value) for key, value in rows.items())
        results.append((sorted(rows.items()), [fields for _, fields in run.events]))
    return results


def compare(choices: bytes) -> tuple[bytes, list[Any]]:
    """Assert that the interpreter and CPython agree, also on the printed source. Raise InvalidInput beyond a limit."""
    source = generate(choices)
    try:
        data = translate(source, newest=1)
        printed = to_source(data)
    except InvalidInput as error:
        assert "limit" in str(error), error
        raise
    results = by_interpreter(data)
    assert results == by_cpython(source) == by_cpython(printed), source
    return data, results


def seed(number: int) -> bytes:
    return hashlib.shake_128(b"%d" % number).digest(400)


def survey(count: int) -> tuple[str, Counter[str]]:
    """Compare some programs, and return a digest of everything that nodes must agree on, and how the calls ended."""
    digest, endings = hashlib.sha256(), Counter[str]()
    for number in range(count):
        try:
            data, results = compare(seed(number))
        except InvalidInput:
            endings["too expensive"] += 1
            continue
        digest.update(encode((data, check(data).actions["f"].steps, results)))
        endings.update(result if isinstance(result, str) else "succeeded" for result in results)
    return digest.hexdigest()[:16], endings


if __name__ == "__main__":
    print(sys.version.split()[0], *survey(int(sys.argv[1])))
