"""Find the checks of peers' messages in the source, and compile their functions with a switch around each.

A check is a condition under which a function raises or returns early, or a call that can only raise. Each operand of an
`or` is a check of its own, and so is each operand of the `and` that `wants_...` or `has_room_for` returns.
"""

import ast
import importlib
import inspect
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import reduce
from types import CodeType, FunctionType

from p2pledger.primitives.errors import InvalidInput, ProofError

SCOPE = {
    "consensus.verification": "*",
    "consensus.certificates": "check_certificate",
    "consensus.epoch_change": "check_epoch_change",
    "consensus.anchor": "check_signed",
    "consensus.replica": (
        "Replica.wants_message Replica.wants_certificate Replica._on_received Replica._on_pre_prepare "
        "Replica._on_new_view Replica._on_commit_certificate Replica._on_peer_status"
    ),
    "consensus.ballots": "Ballots.has_room_for Ballots.wants",
    "chain.batch": "parse_batch check_batch",
    "chain.epoch_config": "NextEpochConfig.after",
    "chain.pruned": "check_batches _check",
    "engine.proposals": "judge structure_fault _contents _roots",
    "engine.peer_heights": "PeerHeights.on_certificate",
    "engine.restart_queries": "RestartQueries.heard",
    "engine.engine": "Engine._on_relayed",
    "engine.gossip": "Router.on_relay Router._check Router._recall Router._on_reused",
    "engine.dissemination": "Dissemination.on_push",
    "engine.sync": "check_range _up_to_proven HeaderBackfill.take",
    "engine.catchup": "Catchup.check",
    "engine.forks": "check_range_for_fork check_certificate_for_fork _is_committed",
    "engine.certificates": "CertificateBackfill.take",
    "engine.statesync.fetch": "StateFetcher.hear StateFetcher._aim",
    "engine.statesync.pruned_blocks": "check_past _check_bodies _check_outcome",
    "engine.statesync.missing": "MissingState.take_rows MissingState._check_order _checked_part _checked_groups",
    "engine.lines.fetch": "LineFetcher.take",
    "engine.lines.copies": "GapFiller._unpack GapFiller._verify",
}
"""The functions that decide whether to believe a peer, by module."""
_CHOICES = {"certificate.height == self.committed", "peer.view != self.view or not self.is_active"}
"""Conditions that end a function early, but choose how to handle a message instead of refusing it."""
_CHECKING_CALL = re.compile(r"(self\.)?_?check\w*")


@dataclass
class Switches:
    """What the compiled functions consult."""

    removed: frozenset[str] = frozenset()
    fired: Counter[str] = field(default_factory=Counter)
    """How often each check has refused something, or would have."""

    def refuses(self, check: str, condition: object) -> bool:
        if condition:
            self.fired[check] += 1
        return bool(condition) and check not in self.removed

    @contextmanager
    def call(self, check: str) -> Iterator[None]:
        try:
            yield
        except InvalidInput, ProofError:
            if self.refuses(check, True):
                raise


class _Instrumenter(ast.NodeTransformer):
    def __init__(self, function: str) -> None:
        self.function = function
        self.checks: list[str] = []

    def _name(self, node: ast.expr) -> str:
        name = f"{self.function}: {ast.unparse(node)}"
        self.checks.append(f"{name} (2)" if name in self.checks else name)
        return repr(self.checks[-1])

    def _switched(self, test: ast.expr) -> ast.expr:
        if isinstance(test, ast.BoolOp) and isinstance(test.op, ast.Or):
            return ast.BoolOp(ast.Or(), [*map(self._switched, test.values)])
        return ast.parse(f"_switches.refuses({self._name(test)}, {ast.unparse(test)})", mode="eval").body

    def visit_If(self, node: ast.If) -> ast.If:
        if _refuses(node.body[-1], self.function) and ast.unparse(node.test) not in _CHOICES:
            node.test = self._switched(node.test)
        self.generic_visit(node)
        return node

    def visit_Return(self, node: ast.Return) -> ast.Return:
        is_conjunction = isinstance(node.value, ast.BoolOp) and isinstance(node.value.op, ast.And)
        if is_conjunction and re.search(r"\.(wants|has_room)", self.function):
            negated = [*map(_negated, node.value.values)]
            node.value = ast.UnaryOp(ast.Not(), self._switched(ast.BoolOp(ast.Or(), [*negated])))
        return node

    def visit_Expr(self, node: ast.Expr) -> ast.stmt:
        if not isinstance(node.value, ast.Call) or not _CHECKING_CALL.fullmatch(ast.unparse(node.value.func)):
            return node
        return ast.parse(f"with _switches.call({self._name(node.value)}): {ast.unparse(node)}").body[0]


def _negated(test: ast.expr) -> ast.expr:
    is_negation = isinstance(test, ast.UnaryOp) and isinstance(test.op, ast.Not)
    return test.operand if is_negation else ast.UnaryOp(ast.Not(), test)


def _refuses(last: ast.stmt, function: str) -> bool:
    """Tell whether a branch that ends with this statement turns a message down."""
    text = ast.unparse(last)
    if function.endswith("._aim"):  # Its other conditions choose a checkpoint.
        return text.startswith("yield from self._refuse")
    if isinstance(last, ast.Raise):
        return "ForkError" not in text
    return isinstance(last, ast.Return | ast.Continue) and not re.match(r"return \(?(self\.|fresh|blocks|known)", text)


def _functions() -> Iterator[tuple[str, FunctionType]]:
    for name, listed in SCOPE.items():
        module = importlib.import_module(f"p2pledger.{name}")
        own = [key for key, one in vars(module).items() if getattr(one, "__module__", "") == module.__name__]
        for function in own if listed == "*" else listed.split():
            found = reduce(getattr, function.split("."), module)
            assert isinstance(found, FunctionType), f"{name}.{function} is not a plain function"
            yield f"{name}.{function}", found


@contextmanager
def instrumented(switches: Switches) -> Iterator[list[str]]:
    """Make the nodes' code obey the switches, and yield the names of all checks."""
    checks: list[str] = []
    originals = {}
    try:
        for name, function in _functions():
            source, instrumenter = inspect.getsource(function), _Instrumenter(name)
            tree = instrumenter.visit(ast.parse(f"if True:\n{source}" if source[0] == " " else source))
            compiled = compile(ast.unparse(tree), f"<{name}>", "exec")
            checks += instrumenter.checks
            originals[function] = function.__code__
            function.__globals__["_switches"] = switches
            function.__code__ = next(
                one for one in compiled.co_consts if isinstance(one, CodeType) and one.co_name == function.__name__
            )
        yield checks
    finally:
        for function, code in originals.items():
            function.__code__ = code
