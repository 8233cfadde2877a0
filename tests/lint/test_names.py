"""Within one top-level package, a class name means one thing."""

import ast
from collections import defaultdict
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

PRODUCT = Path(__file__).parents[2] / "p2pledger"
INDEPENDENT = ("sim/checker/", "records/standalone_verify.py")
"""These verify the product without sharing its code, so they have their own versions of its types."""


def test_no_two_public_classes_of_a_package_share_a_name():
    places = defaultdict(list)
    for path in PRODUCT.rglob("*.py"):
        where = path.relative_to(PRODUCT).as_posix()
        if where.startswith(INDEPENDENT):
            continue
        for node in ast.parse(path.read_text(encoding="utf-8")).body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                places[where.partition("/")[0], node.name].append(where)
    assert len(places) > 500
    assert {name: where for name, where in places.items() if len(where) > 1} == {}
