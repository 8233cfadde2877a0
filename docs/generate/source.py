"""Read what Python does not keep at run time: the docstrings below fields, annotations as written, and calls."""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path

PACKAGE = Path(__file__).parents[2] / "p2pledger"


@cache
def parse(path: Path) -> ast.Module:
    """Parse a source file."""
    return ast.parse(path.read_text(encoding="utf-8"))


def class_body(kind: type) -> list[ast.stmt]:
    """Return the statements of a top-level class of p2pledger, and nothing for any other class."""
    if not kind.__module__.startswith("p2pledger."):
        return []
    module = parse(Path(inspect.getfile(sys.modules[kind.__module__])))
    return next(node.body for node in module.body if isinstance(node, ast.ClassDef) and node.name == kind.__name__)


def fields(kind: type) -> dict[str, tuple[str, str]]:
    """Return the annotation and the docstring of each field of a class, including inherited fields."""
    found = {}
    for base in reversed(kind.__mro__):
        for node, following in pairwise([*class_body(base), ast.Pass()]):
            if isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name):
                text = ast.get_docstring(ast.Module([following], []))
                found[node.target.id] = (ast.unparse(_WithoutConstraints().visit(_copy(node.annotation))), text or "")
    return found


def calls(*folders: str) -> Iterator[tuple[Path, ast.Call]]:
    """Yield every call in these folders of the package, with the path of its file within the package."""
    for folder in folders:
        assert (PACKAGE / folder / "__init__.py").exists(), f"there is no package {folder}"
        for path in sorted((PACKAGE / folder).rglob("*.py")):
            yield from (
                (path.relative_to(PACKAGE), node) for node in ast.walk(parse(path)) if isinstance(node, ast.Call)
            )


def _copy(node: ast.expr) -> ast.expr:
    return ast.parse(ast.unparse(node), mode="eval").body


class _WithoutConstraints(ast.NodeTransformer):
    """Shortens `Annotated[T, ...]` to `T`."""

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        self.generic_visit(node)
        if ast.unparse(node.value) == "Annotated" and isinstance(node.slice, ast.Tuple):
            return node.slice.elts[0]
        return node
