"""Tell a mutant that breaks a rule from one that merely crashes.

A patch that uses a renamed attribute makes every test fail, so its failure says nothing about the rule. The error does
not always reach the test: the ledger turns a contract's exception into a failed receipt, and a node may run in another
process. Each patched function therefore also notes such errors in a file as they pass through it.
"""

import ast
import re
from collections.abc import Collection, Iterator
from pathlib import Path

CRASHES = (AttributeError, ImportError, NameError, TypeError)
_NAMED = re.compile(r"\b(?:Attribute|Import|ModuleNotFound|Name|Type|UnboundLocal)Error: .*")
_GUARD = """
try:
    pass
except ({kinds}) as _crash:
    with open({notes!r}, "a") as _notes:
        print(f"{{type(_crash).__name__}}: {{_crash}}", file=_notes)
    raise
"""


def guarded(source: str, lines: Collection[int], notes: Path) -> str:
    """Return a module in which the functions that contain these lines append their crashes to the file `notes`."""
    module = ast.parse(source)
    for node in list(ast.walk(module)):
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        if is_function and any(node.lineno <= line <= node.end_lineno for line in lines):
            kinds = ", ".join(kind.__name__ for kind in CRASHES)
            (guard,) = ast.parse(_GUARD.format(kinds=kinds, notes=str(notes))).body
            first = 0 if ast.get_docstring(node) is None else 1
            guard.body = node.body[first:] or guard.body
            node.body[first:] = [guard]
    return ast.unparse(module)


def take_note(notes: Path) -> str:
    """Return the first crash that the patched functions have noted since the last call, or "" if there is none."""
    text = notes.read_text() if notes.exists() else ""
    notes.unlink(missing_ok=True)
    return text.partition("\n")[0]


def crash_behind(error: BaseException) -> str:
    """Return the crash that led to an error, or "" if there is none."""
    for one in _with_causes(error, set()):
        if isinstance(one, CRASHES):
            return f"{type(one).__name__}: {one}"
        if named := _NAMED.search(str(one)):
            return named[0]
    return ""


def _with_causes(error: BaseException | None, seen: set[int]) -> Iterator[BaseException]:
    if error is None or id(error) in seen:
        return
    seen.add(id(error))
    yield error
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    for other in (error.__cause__, error.__context__, *members):
        yield from _with_causes(other, seen)
