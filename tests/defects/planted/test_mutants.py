"""Removing any rule that `rules.py` names makes a test fail.

The same holds for those promises in tests/lint/claims/promises.toml that have mutants.
"""

import ast
import re
import subprocess
import sys
from functools import cache

import pytest

from p2pledger.execution.governance import Periods, Ready
from p2pledger.health.access.leases import LeaseClose
from p2pledger.health.protocol_versions import three, two
from tests.defects.planted import rules
from tests.defects.planted.mutant import LINES_MAX, ROOT, Mutant, load_all
from tests.defects.planted.report import load_found, page
from tests.lint.claims.promises import promises

MUTANTS = load_all()
CHUNK = 12
CHUNKS = [MUTANTS[start : start + CHUNK] for start in range(0, len(MUTANTS), CHUNK)]
REQUIRED, ALLOWED = rules.required(), rules.allowed()
PROMISES = set(promises())
"""Of the health layer; not each of them is a rule that a few lines could take away."""


@cache
def functions(file: str) -> dict[str, ast.FunctionDef | ast.AsyncFunctionDef]:
    """Every test function in a file."""
    tree = ast.parse((ROOT / file).read_text())
    return {node.name: node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_the_patch_applies_and_its_tests_cite_its_rules(mutant: Mutant) -> None:
    """This is the cheap check for every commit. Planting the mutants belongs to the extended tier."""
    assert 1 <= mutant.lines <= LINES_MAX
    assert (mutant.seeds is None) == bool(mutant.without_seeds), "name the seeds, or say why there are none"
    for file, text in mutant.patched().items():
        compile(text, file, "exec")

    assert set(mutant.rules) <= ALLOWED | PROMISES
    docstrings = ""
    for test in mutant.tests:
        file, name = test.split("::")
        assert name in functions(file), f"{test} does not exist"
        function = functions(file)[name]
        # An attack test quotes the source of a check, so it would fail on the changed text rather than on the defect.
        assert "without" not in [argument.arg for argument in function.args.args], test
        docstrings += ast.get_docstring(function) or ""
    for rule in filter(re.compile(r"[A-Z]-?\d").match, mutant.rules):
        assert re.search(rf"\b{rule}\b", docstrings), f"no cited test says that it is about {rule}"


def test_every_rule_has_a_mutant() -> None:
    missing = sorted(REQUIRED - {rule for mutant in MUTANTS for rule in mutant.rules})
    assert not missing, (
        "add a patch to tests/defects/planted that breaks each of these, and names it in its line `# rules:`"
    )


def test_whatever_a_protocol_version_changes_counts_as_a_rule() -> None:
    assert {"P1", "P10b", "P25", "A3", "I-17"} <= REQUIRED
    assert {"LeaseClose", "AccessRequest"} <= set(rules.changed_operations(two.CONTRACTS, three.CONTRACTS))
    assert {"closing_writes", "opening_writes"} <= set(rules.own_hooks(three.RULES))
    rebound = {**three.CONTRACTS, **three.governance_contracts(Periods())}
    assert list(rules.changed_operations(three.CONTRACTS, rebound)) == []
    del rebound[Ready]
    rebound[LeaseClose] = rebound[LeaseClose].__call__
    assert set(rules.changed_operations(three.CONTRACTS, rebound)) == {"Ready", "LeaseClose"}


def test_seeds_have_found_every_mutant_that_they_must_find() -> None:
    """Within the budget of the patch; after a change run `python -m tests.defects.planted.run --write NAME`."""
    found = load_found()
    budgets = {one.name: one.seeds.beyond - one.seeds.first for one in MUTANTS if one.seeds is not None}
    assert found.keys() == budgets.keys()
    assert [name for name, allowed in budgets.items() if not 1 <= found[name].seeds <= allowed] == []


def test_the_report_has_every_mutant_and_every_rule() -> None:
    """`python -m tests.defects.planted.report` prints it."""
    rows = re.findall(r"^\| (\S+) \| (.*)$", page(MUTANTS, load_found()), re.MULTILINE)
    named = dict(rows)
    assert named.keys() >= {mutant.name for mutant in MUTANTS} | REQUIRED
    assert [mutant.name for mutant in MUTANTS if mutant.stands_for not in named[mutant.name]] == []


@pytest.mark.extended("mutants")
@pytest.mark.parametrize("chunk", CHUNKS, ids=lambda chunk: f"{chunk[0].name}..{chunk[-1].name}")
def test_what_it_removes_is_missed(chunk: list[Mutant]) -> None:
    """Every cited test fails where its rule is removed. `make mutants` runs the seeds, too."""
    command = [sys.executable, "-m", "tests.defects.planted.run", "--cited", *(mutant.name for mutant in chunk)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
