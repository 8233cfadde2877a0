"""The reference of the Python library, from the signatures and docstrings of its main modules."""

import ast
import inspect
from collections.abc import Iterator
from copy import copy
from importlib import import_module
from pathlib import Path

from docs.generate import source
from docs.generate.markdown import code, one_line, paragraphs, table

_MODULES = (
    *("sdk.blocking", "aio", "sdk.target", "sdk.session", "sdk.results"),
    *("client.ledger", "client.links", "client.epochs", "client.feed", "client.export"),
    *("client.contracts", "client.rows", "contracts.testing", "contracts.faults"),
    *("wallet.keyring", "wallet.consents", "wallet.consent_client", "wallet.consent_entries", "wallet.consent_effects"),
    *("records.reader", "records.chart_index", "records.vault"),
    *("custodian.ingest.seal", "custodian.ingest.commit"),
    "primitives.errors",
    *("execution.contract", "sim.workload", "sim.campaign", "sim.plan", "sim.strategies"),
    *("sim.history", "sim.script", "sim.failure", "sim.shrink", "sim.contracts", "sim.people"),
)
_INHERITED = {"LedgerClient": ("client.requests", {"status", "condition", "has_connected", "unreachable"})}
"""Documented methods that a class inherits from a module which is not documented itself."""
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def page() -> list[str]:
    """Describe the public classes and functions of the modules that programs use."""
    exported = ", ".join(f"`{name}`" for name in import_module("p2pledger.client").__all__)
    blocks = [
        "# Python API",
        "These are the modules that programs use to read and write the ledger, and to test contracts. Applications "
        "start with [the Python library](library.md). Coroutines outside `p2pledger.aio` run "
        "under [trio](https://trio.readthedocs.io). What a program can submit is listed in "
        "[Operations and events](operations.md).",
        f"`p2pledger.client` exports the most common names: {exported}.",
    ]
    for name in _MODULES:
        module = _parse(name)
        blocks += [f"## p2pledger.{name}", paragraphs(ast.get_docstring(module))]
        for node in module.body:
            if isinstance(node, _Function | ast.ClassDef) and not node.name.startswith("_"):
                blocks += [f"### {node.name}", *_describe(f"p2pledger.{name}", node)]
    return blocks


def _describe(module: str, node: _Function | ast.ClassDef) -> Iterator[str]:
    yield code(_signature(node), "python")
    yield paragraphs(ast.get_docstring(node))
    if isinstance(node, ast.ClassDef):
        fields = source.fields(getattr(import_module(module), node.name))
        rows = [[f"`{name}`", f"`{kind}`", one_line(text)] for name, (kind, text) in fields.items() if name[0] != "_"]
        yield table(["Field", "Type", "Notes"], rows)
        for member in (*node.body, *_inherited(node.name)):
            if isinstance(member, _Function) and (member.name == "__init__" or not member.name.startswith("_")):
                yield f"#### `{node.name}.{member.name}`"
                yield from _describe(module, member)


def _inherited(class_name: str) -> list[_Function]:
    if class_name not in _INHERITED:
        return []
    module, names = _INHERITED[class_name]
    found = [node for node in ast.walk(_parse(module)) if isinstance(node, _Function) and node.name in names]
    assert len(found) == len(names), f"{module} must define each of {sorted(names)} once"
    return found


def _parse(module: str) -> ast.Module:
    return source.parse(Path(inspect.getfile(import_module(f"p2pledger.{module}"))))


def _signature(node: _Function | ast.ClassDef) -> str:
    head = copy(node)
    head.body = [ast.Pass()]
    return ast.unparse(head).removesuffix(":\n    pass").strip()
