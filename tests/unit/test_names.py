"""One word, one thing: a class of the product shares its name with no other."""

import ast
from collections import defaultdict
from pathlib import Path

PRODUCT = Path(__file__).parents[2] / "p2pledger"
APART = ("sim/checker/", "records/standalone_verify.py")
"""They judge the product, so they share neither code nor care for its names."""


def test_no_two_public_classes_share_a_name():
    places = defaultdict(list)
    for path in PRODUCT.rglob("*.py"):
        where = path.relative_to(PRODUCT).as_posix()
        if where.startswith(APART):
            continue
        for node in ast.parse(path.read_text(encoding="utf-8")).body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                places[node.name].append(where)
    assert len(places) > 500
    assert {name: where for name, where in places.items() if len(where) > 1} == {}
