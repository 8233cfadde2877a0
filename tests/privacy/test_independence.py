"""The oracle shares no code with the product, and the gateway is a black box to all but one module."""

import ast
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent


def _imports(path):
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            yield from (one.name for one in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from ("." * node.level + f"{node.module}.{one.name}" for one in node.names)


def test_the_oracle_and_the_generators_import_only_themselves_and_the_standard_library():
    own = {"oracle": ("tests.privacy.oracle.",), "generators": ("tests.privacy.oracle.", "tests.privacy.generators.")}
    allowed = sys.stdlib_module_names - {"importlib", "runpy"}
    found = [(folder, name) for folder in own for path in (HERE / folder).rglob("*.py") for name in _imports(path)]
    assert len(found) > 100
    assert [
        name for folder, name in found if name.partition(".")[0] not in allowed and not name.startswith(own[folder])
    ] == []


def test_only_one_module_imports_from_the_gateway():
    inside = ("p2pledger.gateway", "tests.unit.gateway")
    users = {path for path in HERE.rglob("*.py") if any(name.startswith(inside) for name in _imports(path))}
    assert users == {HERE / "harness" / "gateway.py"}
