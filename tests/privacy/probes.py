"""Record which functions of the health services run, and how each of their conditions comes out.

Line coverage would not tell `a and b` from `a`, and tracing would double the time of a case. So the modules are
compiled with probes. An outcome is named by its file and text, and keeps that name when lines move.
"""

import ast
import builtins
import re
from importlib.machinery import SourceFileLoader
from types import CodeType

SEEN: set[str] = set()
_PROBED = re.compile(r".*p2pledger/((?:gateway|custodian|hospital|health/access|health/consent|records).*)")


def install() -> None:
    """Add probes to the modules that are imported from now on."""
    plain = SourceFileLoader.get_code

    def get_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        found = _PROBED.fullmatch(loader.path)
        return compiled(loader.get_source(name), found[1]) if found else plain(loader, name)

    SourceFileLoader.get_code = get_code


def compiled(source: str, path: str) -> CodeType:
    """Compile a module, so that running it adds its outcomes to `SEEN`."""
    builtins._probe_ = _probe
    tree = ast.fix_missing_locations(_Probes(path).visit(ast.parse(source)))
    return compile(tree, path, "exec", dont_inherit=True)


def _probe(if_true: str, if_false: str = "", value: object = True) -> object:
    SEEN.add(if_true if value else if_false)
    return value


def _call(*arguments: ast.expr) -> ast.Call:
    return ast.Call(ast.Name("_probe_", ast.Load()), [*arguments], [])


class _Probes(ast.NodeTransformer):
    def __init__(self, path: str) -> None:
        self._path = path

    def visit_If(self, node: ast.If | ast.IfExp) -> ast.AST:
        test, node.test = self._probed(node.test), ast.Constant(None)
        self.generic_visit(node).test = test
        return node

    def visit_IfExp(self, node: ast.IfExp) -> ast.AST:
        return self.visit_If(node)

    def visit_comprehension(self, node: ast.comprehension) -> ast.AST:
        tests, node.ifs = [*map(self._probed, node.ifs)], []
        self.generic_visit(node).ifs = tests
        return node

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.AST:
        *first, last = node.values
        is_condition = isinstance(last, ast.Compare | ast.UnaryOp)  # Any other value may have no truth value.
        node.values = [*map(self._probed, first), self._probed(last) if is_condition else self.visit(last)]
        return node

    def visit_ExceptHandler(self, node: ast.ExceptHandler) -> ast.AST:
        return self._marked(node, self._name("entered", node))

    def visit_FunctionDef(self, node: ast.FunctionDef | ast.AsyncFunctionDef) -> ast.AST:
        return self._marked(node, ast.Constant(f"{self._path}|def|{node.name}"))

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.AST:
        return self.visit_FunctionDef(node)

    def _probed(self, test: ast.expr) -> ast.expr:
        if isinstance(test, ast.BoolOp):
            test.values = [*map(self._probed, test.values)]
            return test
        return ast.copy_location(_call(self._name("true", test), self._name("false", test), self.visit(test)), test)

    def _marked(self, node: ast.ExceptHandler | ast.FunctionDef | ast.AsyncFunctionDef, name: ast.Constant) -> ast.AST:
        first = self.generic_visit(node).body[0]
        has_docstring = isinstance(first, ast.Expr) and isinstance(first.value, ast.Constant)
        node.body.insert(int(has_docstring), ast.copy_location(ast.Expr(_call(name)), first))
        return node

    def _name(self, outcome: str, node: ast.AST) -> ast.Constant:
        return ast.Constant(f"{self._path}|{outcome}|{ast.unparse(node).splitlines()[0][:90]}")
