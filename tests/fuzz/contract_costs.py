"""Search for the programs that take a node the most time for their price: `python -m tests.fuzz.contract_costs`.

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
from p2pledger.primitives.errors import InvalidInput
from tests.fuzz import contract_programs
from tests.fuzz.contracts import sample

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
DEFINITIONS = {
    "constants": "C# = 'w#'",
    "rows": "class R#(NamedTuple): a: int",
    "tables": "t# = Table[int, Wide]()",
    "helpers": "def h#() -> None: ''",
    "actions": "@action\ndef a#(call: Call, w: Wide) -> None: ''",
    "nested returns": "def h#() -> None:\n if True: return\n" + " elif True: return\n" * 13 + " else: return",
}


def largest(piece: str) -> bytes:
    """Return the program with as many copies of a piece as the checker accepts. `#` stands for the copy's number."""

    def program(copies: int) -> bytes:
        with suppress(InvalidInput):
            return translate(HEAD + "".join(piece.replace("#", str(number)) + "\n" for number in range(copies)))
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


def check_cost(data: bytes) -> tuple[int, int]:
    return best_ns(partial(check, data)), ContractPropose("a", Deploy("contract", data, 0)).cost()


def _generated_cost(choices: bytes) -> tuple[int, int]:
    with suppress(InvalidInput, Aborted):
        action = check(translate(contract_programs.generate(choices))).actions["f"]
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
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz.contract_costs", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3_000, help="rounds of the hill climb")
    costs = {"run generated": climb(parser.parse_args().rounds)}
    for name, statement in STATEMENTS.items():
        straight = largest(f"    {statement}")
        costs[f"run {name}"], costs[f"check {name}"] = run_cost(straight), check_cost(straight)
        if "wide" not in name:  # Not even one of those fits in a loop.
            costs[f"run {name}, in loops"] = run_cost(largest(f"    for z in t:\n        {statement}"))
    costs |= {f"check {name}": check_cost(largest(piece)) for name, piece in DEFINITIONS.items()}
    for name, (ns, steps) in sorted(costs.items(), key=lambda item: -item[1][0] / item[1][1]):
        print(f"{name:30} {ns / 1e6:7.2f} ms {steps:8,} steps {ns / steps:6.0f} ns/step")


if __name__ == "__main__":
    main()
