"""Fuzz targets for the contract language: whatever the checker accepts must run, keep its types and stay in budget."""

from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from p2pledger.contracts.checker import check
from p2pledger.contracts.interpreter import Aborted, Run
from p2pledger.contracts.limits import INT_MAX, ITEMS_MAX, WRITE_STEPS
from p2pledger.contracts.parser import translate
from p2pledger.contracts.printer import to_source
from p2pledger.contracts.program import Function, Program
from p2pledger.contracts.tree import FlatTree, Node, Tree, decode_tree
from p2pledger.contracts.values import CODE_MAX, NONE, Type, decoder_of
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from tests.generated.fuzz import contract_programs
from tests.generated.fuzz.judging import Decoder

POLICY = """
class Seen(NamedTuple):
    day: int
    patients: tuple[Id, ...]
seen = Table[Id, Seen]()
@admits
def count(access: Access, most: int) -> None:
    found = seen.get(access.reader, Seen(0, ()))
    seen[access.reader] = found._replace(patients=found.patients + (access.patient,))
@holds
def few(access: Access, most: int) -> None:
    require("nurse" in access.roles and len(seen[access.reader].patients) <= most, "too many")
"""
SEEDS = (0, 3, 4)
EXAMPLES = Path(__file__).parents[3] / "examples" / "contracts"
SOURCES = [
    POLICY,
    (EXAMPLES / "authorisations.py").read_text(),
    *(contract_programs.generate(contract_programs.seed(number)) for number in SEEDS),
    *((EXAMPLES / f"{name}.py").read_text() for name in ("claims", "credentialing", "organs")),
]


@cache
def programs() -> list[bytes]:
    return [translate(source) for source in SOURCES]


def sample(kind: Type, number: int) -> Any:
    """Return a value of a type. The number sets its integers and the length of its tuples."""
    if kind.parts:
        parts = kind.parts * min(number, ITEMS_MAX) if kind.is_tuple else kind.parts
        return tuple(sample(part, number) for part in parts)
    fixed = {"str": "hospital", "Code": "1" * CODE_MAX, "Id": bytes(16), "Hash": bytes(32)}
    return {"int": number, "bool": number > 0, **fixed}[kind.name]


def exercise(data: bytes) -> None:
    """Check a program and call all its functions. Only InvalidInput from the checker or printer may come out."""
    program, rows = check(data), dict[bytes, bytes | None]()
    for number in (1, 0, INT_MAX):
        for function in program.functions.values():
            run = Run(rows, b"", lambda _: {}.get)
            with suppress(Aborted):
                result = function(run, *(sample(kind, number) for kind in function.parameters.values()))
                if function.returns != NONE:
                    _assert_type(encode(result), function.returns)
                rows.update(run.writes)
            _assert_effects(program, function, run)
    to_source(data)


def _assert_effects(program: Program, function: Function, run: Run) -> None:
    assert WRITE_STEPS * (len(run.writes) + len(run.events)) <= (function.steps if function.writes else 0)
    assert function.emits or not run.events
    for key, value in run.writes.items():
        name, _, index = key.partition(b"\0")
        if not name.decode("latin-1").isidentifier():  # An index's entry, or a node of an ordered table's tree.
            assert program.language > 1
            continue
        _assert_type(index, program.tables[name.decode()].key)
        if value is not None:
            _assert_type(value, program.tables[name.decode()].value)
    for row, fields in run.events:
        _assert_type(fields, program.rows[row])


def _assert_type(data: bytes, kind: Type) -> None:
    assert encode(decoder_of(kind)(data)) == data and len(data) <= kind.size


def _walk(tree: Tree) -> list[Tree]:
    return [tree, *(node for child in tree.children for node in _walk(child))]


def graft(edits: bytes) -> bytes:
    """Move subtrees around in a valid program. Unlike changed bytes, the result is always a tree."""
    data = programs()[edits[0] % len(SOURCES) if edits else 0]
    for start in range(1, min(len(edits) - 4, 21), 5):
        nodes = _walk(decode_tree(data))
        places = [(node.children, index) for node in nodes for index in range(len(node.children))]
        siblings, index = places[int.from_bytes(edits[start : start + 2]) % len(places)]
        donor = _walk(decode_tree(data))[int.from_bytes(edits[start + 2 : start + 4]) % len(nodes)]
        old = siblings[index]
        options = [[donor], [donor, old], [], [donor._replace(children=old.children)], old.children]
        siblings[index : index + 1] = options[edits[start + 4] % len(options)]
        data = encode(FlatTree(1, tuple(Node(one.kind, one.value, len(one.children)) for one in _walk(nodes[0]))))
        if not nodes[0].children:
            break
    return data


def _compare(choices: bytes) -> None:
    """Compare a generated program with CPython. Any bytes are valid choices, so this target refuses nothing."""
    with suppress(InvalidInput):  # `compare` has asserted that the program merely exceeds a limit.
        contract_programs.compare(choices)


@cache
def _action() -> Function:
    return check(
        translate(POLICY + "@action\ndef f(c: Call, a: Seen, b: tuple[str, ...], d: bool) -> None: return")
    ).actions["f"]


def contract_decoders() -> list[Decoder]:
    """Return the targets. Those that run whole programs get fewer inputs in the short search."""
    arguments = [encode(((1, [bytes(16)]), ["nurse"], True))]
    edits = [bytes([number]) + b"\0\0\0\1\0" * count for number in range(len(SOURCES)) for count in (1, 2)]
    seeds = [contract_programs.seed(number) for number in SEEDS]
    return [
        Decoder("contract-trees", exercise, programs, runs=300),
        Decoder("contract-grafts", lambda data: exercise(graft(data)), lambda: edits, "bytes", runs=100),
        Decoder(
            "contract-sources",
            lambda data: exercise(translate(data.decode(errors="replace"))),
            lambda: [source.encode() for source in SOURCES],
            "text",
            runs=200,
        ),
        Decoder("contract-results", _compare, lambda: seeds, "bytes", refusal=(), runs=20),
        Decoder(
            "contract-arguments",
            lambda data: _action().decode_arguments(data),
            lambda: arguments,
            write=encode,
            is_exact=True,
        ),
    ]
