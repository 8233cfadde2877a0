"""A name means one thing: a class's within its top-level package, and an annotation's within its class."""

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


def test_no_member_of_a_class_hides_a_name_in_its_annotations():
    """Python evaluates annotations late, when the member has taken the name. The type checker does not notice."""
    hidden = [
        f"{path.name}: {name}"
        for folder in ("p2pledger", "bench", "examples")
        for path in PRODUCT.with_name(folder).rglob("*.py")
        for name in hidden_in(path.read_text(encoding="utf-8"))
    ]
    assert hidden == []


@pytest.mark.parametrize(
    ("source", "hidden"),
    [
        ("class Visit:\n def date(self) -> date: ...", ["Visit.date"]),
        ("class Visit:\n date: date | None = None", ["Visit.date"]),
        ("class Visit(Struct):\n date: date", ["Visit.date"]),
        ("class Stay:\n class Visit:\n  def date(self) -> date: ...", ["Visit.date"]),
        ("@dataclass\nclass Visit:\n date: date", []),
    ],
)
def test_hidden_names_are_found(source, hidden):
    assert hidden_in(source) == hidden


def hidden_in(source):
    kinds = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.ClassDef)]
    return [f"{kind.name}.{name}" for kind in kinds for name in members_of(kind) & annotated_with(kind)]


def members_of(kind):
    names = set()
    for node in kind.body:
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                names.add(name)
            case ast.AnnAssign(target=ast.Name(id=name), value=ast.expr()) | ast.Assign(targets=[ast.Name(id=name)]):
                names.add(name)
            case ast.AnnAssign(target=ast.Name(id=name)) if kind.bases:
                names.add(name)  # Any base may be a msgspec Struct, where a field without a default is a member too.
    return names


def annotated_with(kind):
    annotations = []
    for node in kind.body:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                annotations += [node.returns, *(arg.annotation for arg in ast.walk(node.args) if type(arg) is ast.arg)]
            case ast.AnnAssign():
                annotations.append(node.annotation)
    return {node.id for one in annotations if one for node in ast.walk(one) if isinstance(node, ast.Name)}
