"""Write the rule of `named_purposes` into a program, for a chain of protocol version 3, which does not apply it.

Each hook then begins with statements like this one, which mean the same after the upgrade:

    if access.purpose in ("COC", "POPHLTH"):
        access = access._replace(purpose="TREAT")

Nodes never run this module, so it may change in any release.
"""

from collections.abc import Collection
from itertools import dropwhile, takewhile

from p2pledger.contracts.tree import Tree, encode_tree
from p2pledger.health.consent.purposes import PARENTS
from p2pledger.health.policies.named_purposes import as_named

_HOOKS = ("admits", "holds")


def implied_purposes(root: Tree) -> dict[str, list[str]]:
    """Return the purposes that a program does not name, by the named one that its hooks see instead."""
    words, implied = {str(node.value) for node in root.walk() if node.kind == "str"}, dict[str, list[str]]()
    for purpose in sorted(PARENTS) if any(one.kind in _HOOKS for one in root.children) else ():
        if (named := as_named(purpose, words)) != purpose:
            implied.setdefault(named, []).append(purpose)
    return implied


def expanded(root: Tree) -> Tree:
    """Return a checked program with the statements that make its purposes cover those below them."""
    implied = implied_purposes(root)

    def expand(hook: Tree) -> Tree:
        docs, rest = _split_body(hook)
        access = str(hook.children[0].value)
        return _with_body(hook, [*docs, *(_replacing(access, *one) for one in implied.items()), *rest])

    return root._replace(children=[expand(one) if one.kind in _HOOKS else one for one in root.children])


def as_written(root: Tree) -> Tree:
    """Undo `expanded`, keeping the nodes' positions. Return any program that it did not produce unchanged."""

    def strip(hook: Tree) -> Tree:
        docs, rest = _split_body(hook)
        return _with_body(hook, [*docs, *dropwhile(_may_be_replacing, rest)])

    stripped = root._replace(children=[strip(one) if one.kind in _HOOKS else one for one in root.children])
    return stripped if encode_tree(expanded(stripped)) == encode_tree(root) else root


def _split_body(hook: Tree) -> tuple[list[Tree], list[Tree]]:
    """Return a function's docstrings, and the statements after them."""
    body = hook.children[-1].children
    docs = list(takewhile(lambda one: one.kind == "doc", body))
    return docs, body[len(docs) :]


def _with_body(hook: Tree, body: list[Tree]) -> Tree:
    return hook._replace(children=[*hook.children[:-1], hook.children[-1]._replace(children=body)])


def _replacing(access: str, named: str, below: Collection[str]) -> Tree:
    purposes = _node("tuple", None, *(_node("str", one) for one in below))
    test = _node("in", None, _node("field", "purpose", _node("name", access)), purposes)
    changed = _node("replace", None, _node("name", access), _node("named", "purpose", _node("str", named)))
    return _node("if", None, test, _node("block", None, _node("assign", access, changed)))


def _may_be_replacing(statement: Tree) -> bool:
    kinds = [node.kind for node in statement.walk() if node.kind != "str"]
    return kinds == ["if", "in", "field", "name", "tuple", "block", "assign", "replace", "name", "named"]


def _node(kind: str, value: str | None, *children: Tree) -> Tree:
    return Tree(kind, value, list(children), position=0, depth=0)
