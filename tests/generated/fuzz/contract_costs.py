"""Search for the programs that take a node the most time for their price:
`python -m tests.generated.fuzz.contract_costs`.

Each construct is repeated, with the largest values, until the checker refuses. A hill climb over generated programs
looks for a combination that takes longer per step. Rows are in memory, so the times do not include the state store.
"""

import argparse
import time
from bisect import bisect_left
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from p2pledger.contracts.checker import check
from p2pledger.contracts.interpreter import Aborted, Run
from p2pledger.contracts.limits import INT_MAX, NODES_MAX
from p2pledger.contracts.parser import translate
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from tests.generated.fuzz import contract_programs
from tests.generated.fuzz.contracts import sample

HEAD = (
    "class Wide(NamedTuple):\n"
    + "".join(f"    f{number}: tuple[int, ...]\n" for number in range(16))
    + """class Small(NamedTuple):
    a: int
numbers = Table[int, int]()
wide = Table[int, Wide]()
def nothing() -> None:
    return
@action
def fill(call: Call, w: Wide) -> None:
    wide[0] = w
    numbers[0] = 0
@action
def f(call: Call, x: int, t: tuple[int, ...], w: Wide) -> None:
    v = wide[0]
"""
)
STATEMENTS = {
    "assignment": "y = x",
    "arithmetic": "y = x // 3 % x * 2 - x",
    "comparison": "y = x < x or not x == x",
    "min": "y = min(max(x, x), len(t))",
    "branch": "if True: ''",
    "empty loop": "for y in t: ''",
    "helper": "nothing()",
    "tuple": "y = (x,) + (x,)",
    "membership": f"y = {INT_MAX - 1} in t",
    "replace": "y = w._replace(f0=t)",
    "wide comparison": "y = v == w",
    "read": "y = numbers[0]",
    "wide read": "y = wide[0]",
    "write": "numbers[#] = x",
    "wide write": "wide[#] = w",
    "event": "emit(Small(x))",
    "require": "require(True, '')",
}
SECOND_HEAD = """class Line(NamedTuple):
    code: Code
    units: int = 1
class Claim(NamedTuple):
    word: str
    lines: tuple[Line, ...] = ()
claims = Table[int, Claim]()
small = Table[int, Line]()
by_code = Index(small, "code", "units")
by_units = Index(small, "units")
theirs = ForeignTable[int, Line]("other", "wide")
queue = OrderedTable[Hash, int]()
@action
def fill(call: Call, h: Hash, claim: Claim) -> None:
    queue[h] = 0
    claims[0] = claim
@action
def f(call: Call, h: Hash, claim: Claim) -> None:
    line = claim.lines[0]
"""
SECOND_STATEMENTS = {
    "item": "y = claim.lines[-1]",
    "hash": "y = sha256(h, line.code, line.units)",
    "row membership": "y = Line(line.code, 0) in claim.lines",
    "read of rows": "y = claims[0]",
    "foreign read": "y = theirs[0]",
    "indexed write": "small[0] = Line(line.code, #)",
    "ordered write": "del queue[h]; queue[h] = 0",
    "first": "y = queue.first(1)",
    "first 32": "y = queue.first(32)",
    "arguments": "''",
}
"""Constructs of language version 2. The ordered table's tree is as deep as it can be."""
DEFINITIONS = {
    "constants": "C# = 'w#'",
    "rows": "class R#(NamedTuple): a: int",
    "tables": "t# = Table[int, Wide]()",
    "helpers": "def h#() -> None: ''",
    "actions": "@action\ndef a#(call: Call, w: Wide) -> None: ''",
    "nested returns": "def h#() -> None:\n if True: return\n" + " elif True: return\n" * 13 + " else: return",
}


def largest(piece: str, head: str = HEAD) -> bytes:
    """Return the program with as many copies of a piece as the checker accepts. `#` stands for the copy's number."""

    newest = 1 if head == HEAD else 2

    def program(copies: int) -> bytes:
        with suppress(InvalidInput):
            return translate(
                head + "".join(piece.replace("#", str(number)) + "\n" for number in range(copies)), newest=newest
            )
        return b""

    most = NODES_MAX // (1 + piece.count("\n"))
    return program(bisect_left(range(most), True, key=lambda copies: not program(copies)) - 1)


def best_ns(work: Callable[[], object]) -> int:
    """Return the CPU time of the fastest of five runs."""
    times = []
    for _ in range(5):
        began = time.process_time_ns()
        work()
        times.append(time.process_time_ns() - began)
    return min(times)


def run_cost(data: bytes) -> tuple[int, int]:
    program, filled = check(data), Run({}, b"")
    action = program.actions["f"]
    arguments = [sample(kind, INT_MAX) for kind in action.parameters.values()]
    program.actions["fill"](filled, arguments[0], arguments[-1])
    return best_ns(lambda: action(Run(filled.writes, b""), *arguments)), action.steps


def second_run_cost(data: bytes) -> tuple[int, int]:
    """Time a call with its arguments. The other contract's row has the most unknown fields that it can have."""
    program, filled = check(data), Run({}, b"")
    action, claim = program.actions["f"], ("", sample(program.rows["Claim"], INT_MAX)[1])
    program.words.add("")
    for depth in range(33):
        program.actions["fill"](filled, contract_programs.CALL, (bytes(depth) + b"\1" + bytes(32))[:32], claim)
    theirs = {b"wide\0\0": encode(["A", 1, *[[INT_MAX] * 32] * 13])}
    arguments = encode([bytes(32), claim])

    def call() -> None:
        action(
            Run(filled.writes, b"", lambda _: theirs.get), contract_programs.CALL, *action.decode_arguments(arguments)
        )

    return best_ns(call), action.steps


def check_cost(data: bytes) -> tuple[int, int]:
    return best_ns(partial(check, data)), ContractPropose("a", Deploy("contract", data, 0)).cost()


def _generated_cost(choices: bytes) -> tuple[int, int]:
    with suppress(InvalidInput, Aborted):
        action = check(translate(contract_programs.generate(choices), newest=1)).actions["f"]
        return best_ns(lambda: action(Run({}, b""), contract_programs.CALL, 5, -2)), action.steps
    return 0, 1


def climb(rounds: int) -> tuple[int, int]:
    """Mutate a generated program, keeping each change that raises its time per step."""
    random, best, cost = Random(1), contract_programs.seed(0), (0, 1)
    for _ in range(rounds):
        changed = bytes(random.randrange(256) if random.random() < 0.03 else byte for byte in best)
        found = _generated_cost(changed)
        if found[0] / found[1] > cost[0] / cost[1]:
            best, cost = changed, found
    return cost


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.generated.fuzz.contract_costs", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3_000, help="rounds of the hill climb")
    costs = {"run generated": climb(parser.parse_args().rounds)}
    for name, statement in STATEMENTS.items():
        straight = largest(f"    {statement}")
        costs[f"run {name}"], costs[f"check {name}"] = run_cost(straight), check_cost(straight)
        if "wide" not in name:  # Not even one of those fits in a loop.
            costs[f"run {name}, in loops"] = run_cost(largest(f"    for z in t:\n        {statement}"))
    for name, statement in SECOND_STATEMENTS.items():
        straight = largest(f"    {statement}", SECOND_HEAD) if name != "arguments" else translate(SECOND_HEAD)
        costs[f"run {name}"], costs[f"check {name}"] = second_run_cost(straight), check_cost(straight)
    costs |= {f"check {name}": check_cost(largest(piece)) for name, piece in DEFINITIONS.items()}
    for name, (ns, steps) in sorted(costs.items(), key=lambda item: -item[1][0] / item[1][1]):
        print(f"{name:30} {ns / 1e6:7.2f} ms {steps:8,} steps {ns / steps:6.0f} ns/step")


if __name__ == "__main__":
    main()
