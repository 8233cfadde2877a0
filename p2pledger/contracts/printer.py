"""Print an encoded program as Python, so that voters read exactly what would run."""

import ast
import re
from collections.abc import Sequence

from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from p2pledger.contracts.tree import Tree, decode_tree
from p2pledger.primitives.errors import InvalidInput

_IMPORTS = """from typing import NamedTuple

from p2pledger.contracts import Access, Call, Hash, Id, Table, action, admits, emit, holds, require"""
_LATER_IMPORTS = "\nfrom p2pledger.contracts import Code, ForeignTable, Index, OrderedTable, sha256"
_TEXT_WIDTH = 100
_TEXT_PIECE = re.compile(rf".{{0,{_TEXT_WIDTH}}}\n|.{{1,{_TEXT_WIDTH}}}(?: |\Z)|.{{{_TEXT_WIDTH}}}")
_LONG_DOCSTRING = re.compile(r"^( *)_doc = (.*)$", re.MULTILINE)
"""The stand-in that keeps `ast.unparse` from printing a docstring over several lines. No program can use this name."""


def to_source(data: bytes) -> str:
    """Return a program's source. Raise InvalidInput unless that source translates to the same bytes again."""
    imports = _IMPORTS if check(data).language == 1 else _IMPORTS + _LATER_IMPORTS
    definitions = decode_tree(data).children
    texts = [ast.unparse(ast.parse("\n".join(_lines(definition)))) for definition in definitions]
    texts.insert(1 if definitions and definitions[0].kind == "doc" else 0, imports)
    source = _LONG_DOCSTRING.sub(_quote_each_line, "\n\n".join(texts)) + "\n"
    if translate(source) != data:
        raise InvalidInput("no source file gives this program, so it cannot be shown faithfully. Do not vote for it")
    return source


def _quote_each_line(found: re.Match[str]) -> str:
    """Print a long docstring as adjacent string literals, so that none of its lines can be mistaken for code."""
    pieces = [f"    {piece!r}" for piece in _TEXT_PIECE.findall(ast.literal_eval(found[2]))]
    return "\n".join(found[1] + line for line in ("(", *pieces, ")"))


def _lines(tree: Tree) -> list[str]:
    name, parts = tree.value, tree.children
    match tree.kind:
        case "doc" if "\n" in str(name) or len(str(name)) > _TEXT_WIDTH:
            return [f"_doc = {name!r}"]
        case "block":
            return [f"    {line}" for part in parts for line in _lines(part)]
        case "row":
            return [f"class {name}(NamedTuple):", *_lines(tree._replace(kind="block"))]
        case "action" | "admits" | "holds" | "helper":
            head = f"def {name}({_joined(parts[:-2])}) -> {_inline(parts[-2])}:"
            return [*([] if tree.kind == "helper" else [f"@{tree.kind}"]), head, *_lines(parts[-1])]
        case "table":
            return [_table(tree)]
        case "index":
            return [f"{name} = Index({parts[0].value}, {', '.join(repr(field.value) for field in parts[1:])})"]
        case "if":
            return [f"if {_inline(parts[0])}:", *_lines(parts[1]), *(["else:", *_lines(parts[2])] if parts[2:] else [])]
        case "for":
            return [f"for {name} in {_inline(parts[0])}:", *_lines(parts[1])]
    return [_inline(tree)]


def _table(tree: Tree) -> str:
    options = {option.kind: tuple(field.value for field in option.children) for option in tree.children[2:]}
    written = [f"per={options['ordered']!r}"] if options.get("ordered") else []
    written += ["public=True"] if "public" in options else []
    kind = "OrderedTable" if "ordered" in options else "Table"
    return f"{tree.value} = {kind}[{_joined(tree.children[:2])}]({', '.join(written)})"


def _joined(parts: Sequence[Tree]) -> str:
    return ", ".join(map(_inline, parts))


_FORMS = {
    "doc": "{v!r}",
    "str": "{v!r}",
    "int": "({v})",
    "Id": "Id(bytes.fromhex({v!r}))",
    "Hash": "Hash(bytes.fromhex({v!r}))",
    "name": "{v}",
    "type": "{v}",
    "field": "{0}.{v}",
    "constant": "{v} = {0}",
    "assign": "{v} = {0}",
    "foreign": "{v} = ForeignTable[{0}, {1}]({2}, {3!r})",
    "contract": "{v!r}",
    "item": "{0}[{1}]",
    "first": "{v}.first({all})",
    "typed": "{v}: {0}",
    "many": "tuple[{0}, ...]",
    "key": "tuple[{all}]",
    "store": "{v}[{0}] = {1}",
    "delete": "del {v}[{0}]",
    "return": "return {all}",
    "require": "require({0}, {v!r})",
    "emit": "emit({0})",
    "call": "{v}({all})",
    "named": "{v}={0}",
    "not": "(not {0})",
    "choice": "({1} if {0} else {2})",
}


def _inline(tree: Tree) -> str:
    parts = tree.children
    if tree.kind == "not" and parts[0].kind == "in":
        return "({} not in {})".format(*map(_inline, parts[0].children))
    texts = [*map(_inline, parts)]
    match tree.kind:
        case "bool":
            return str(tree.value == 1)
        case "assign" if len(parts) == 2:
            return f"{tree.value}: {texts[1]} = {texts[0]}"
        case "typed" if len(parts) == 2:
            return f"{tree.value}: {texts[0]} = {texts[1]}"
        case "tuple":
            return "(" + "".join(f"{one}, " for one in texts) + ")"
        case "load":
            return f"{tree.value}.get({', '.join(texts)})" if texts[1:] else f"{tree.value}[{texts[0]}]"
        case "replace":
            return f"{texts[0]}._replace({', '.join(texts[1:])})"
        case kind if kind in _FORMS:
            return _FORMS[kind].format(*texts, v=tree.value, all=", ".join(texts))
    return f"({texts[0]} {tree.kind} {texts[1]})"
