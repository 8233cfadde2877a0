"""Functions can be read at one glance."""

import ast
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

LINES_MAX = 70
LONGER = {"make_metrics"}
"""A list of metrics: may go from here, nothing may come."""


def test_no_function_is_longer_than_a_page() -> None:
    sources = (Path(__file__).parents[2] / "p2pledger").rglob("*.py")
    nodes = (node for source in sources for node in ast.walk(ast.parse(source.read_text())))
    functions = [node for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    long = {each.name for each in functions if (each.end_lineno or 0) - each.lineno >= LINES_MAX}
    assert functions and long <= LONGER
