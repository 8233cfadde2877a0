"""Which test shows which attack, and without which check, read from the tests themselves:
`python -m tests.lint.claims.threats`.
"""

import ast
import tomllib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import msgspec

ROOT = Path(__file__).parents[3]
ROWS = ROOT / "tests" / "lint" / "claims" / "threats.toml"

HEADING = """# Attacks and the checks that refuse them

For each row of tests/lint/claims/threats.toml: the tests that show the attack succeed with one check switched off, and
refused with it on. A check is named by its function and the beginning of its statement. Where the precaution is not our
code (a trust store, a setting), the victim is set up without it, and the precaution is described in words.
"""


class Threat(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One row."""

    by: str
    attack: str
    outcome: str
    untested: str = ""
    """Why no attack test shows it."""


@dataclass(frozen=True)
class Shown:
    """An attack test."""

    rows: tuple[str, ...]
    path: str
    name: str
    checks: tuple[str, ...]


@cache
def shown_attacks() -> tuple[Shown, ...]:
    """All tests with the mark and a row, in the order of their files."""
    return tuple(_shown_attacks())


def _shown_attacks() -> Iterator[Shown]:
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                rows = [row for mark in node.decorator_list for row in _rows(mark)]
                if rows:
                    where = str(path.relative_to(ROOT))
                    yield Shown(tuple(rows), where, node.name, tuple(dict.fromkeys(_checks(node))))


def _rows(mark: ast.expr) -> list[str]:
    if not isinstance(mark, ast.Call) or ast.unparse(mark.func) != "pytest.mark.attack":
        return []
    return [argument.value for argument in mark.args if isinstance(argument, ast.Constant)]


def _checks(test: ast.AST) -> Iterator[str]:
    for node in ast.walk(test):
        if not isinstance(node, ast.Call) or not node.args:
            continue
        match ast.unparse(node.func):
            case "without" | "Check" if len(node.args) == 2:
                function, decision = node.args
                assert isinstance(decision, ast.Constant), f"a check is named in so many words: {ast.unparse(node)}"
                yield f"`{ast.unparse(function)}`: `{decision.value}`"
            case "without.setup":
                assert isinstance(node.args[0], ast.Constant), "a precaution is named in so many words"
                yield str(node.args[0].value)


def numbered(first: str, last: str = "") -> list[str]:
    """The names from `first` to `last`, such as T5 to T10."""
    return [f"T{number}" for number in range(int(first[1:]), int((last or first)[1:]) + 1)]


@cache
def threats() -> Mapping[str, Threat]:
    """All rows in their order, T5 to T10 counted one by one; raises ValidationError where the file has another form."""
    found = msgspec.convert(tomllib.loads(ROWS.read_text()), dict[str, Threat])
    rows = [(row, threat) for name, threat in found.items() for row in numbered(*name.split("-"))]
    assert len(rows) == len(dict(rows)), "a number names one threat"
    return dict(rows)


def report() -> str:
    """Every threat with the tests that show it, as Markdown."""
    of_row: dict[str, list[Shown]] = defaultdict(list)
    for shown in shown_attacks():
        for row in shown.rows:
            of_row[row].append(shown)
    parts = [HEADING]
    for row, threat in threats().items():
        parts.append(f"\n## {row}\n\n")
        parts.append(f"Attack ({threat.by}): {threat.attack}.\n\nWhat happens: {threat.outcome}.\n\n")
        if threat.untested:
            parts.append(f"{threat.untested}\n")
        for shown in of_row[row]:
            parts.append(f"- {shown.path} `{shown.name}`; without\n")
            parts += [f"  - {check}\n" for check in shown.checks]
    return "".join(parts)


if __name__ == "__main__":
    print(report(), end="")
