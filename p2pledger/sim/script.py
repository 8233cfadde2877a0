"""Scripts: faults and submissions at moments that you choose, instead of at random.

    script = [AtHeight(5), Split({0, 1}, {2, 3}), AfterSending(2, "PREPARE"), Crash(2), Wait(3_000)]
    run_plan(Plan(seed=1, script=script), workload)

The instructions run in order. `AtHeight`, `AfterCommit`, `AfterSending`, `AtTime` and `Wait` wait for something, and
the others act at once. The workload keeps submitting meanwhile, and the world does not heal before the script has
ended. A script that waits for something that never happens is an error. Nodes are numbered from 0, and times are in ms.
"""

from collections.abc import Collection, Sequence
from typing import Annotated, Any, TypeAlias

from msgspec import Meta, Struct
from msgspec.structs import force_setattr

from p2pledger.primitives.codec import Record, encode
from p2pledger.sim.notation import shortened

Node = Annotated[int, Meta(ge=0)]
Ms = Annotated[int, Meta(ge=0, le=86_400_000)]
BlockHeight = Annotated[int, Meta(ge=1)]


class _Instruction(Struct, frozen=True, tag=True, tag_field="do", forbid_unknown_fields=True, omit_defaults=True):
    pass


def _lasting(for_ms: int | None) -> str:
    return "" if for_ms is None else f" for {for_ms} ms"


def _set_of(nodes: Collection[int]) -> str:
    return f"{{{', '.join(map(str, sorted(nodes)))}}}"


class AtHeight(_Instruction, frozen=True):
    """Wait until a primary has proposed the block at this height. The proposal is then on its way to the others."""

    height: BlockHeight

    def __str__(self) -> str:
        return f"when block {self.height} has been proposed"


class AfterCommit(_Instruction, frozen=True):
    """Wait until `node`, or by default any honest node, has committed the block at this height."""

    height: BlockHeight
    node: Node | None = None

    def __str__(self) -> str:
        return f"when {'a node' if self.node is None else f'node {self.node}'} has committed block {self.height}"


class AfterSending(_Instruction, frozen=True):
    """Wait until a node next sends a message of this kind, such as "PREPARE", and optionally for this height.

    The next instruction runs before the node does anything else.
    """

    node: Node
    message: str
    height: BlockHeight | None = None

    def __str__(self) -> str:
        return f"after node {self.node} sends {self.message}{f' for block {self.height}' if self.height else ''}"


class AtTime(_Instruction, frozen=True):
    """Wait until this many ms have passed since the start of the run."""

    ms: Ms

    def __str__(self) -> str:
        return f"at {self.ms} ms"


class Wait(_Instruction, frozen=True):
    """Wait for this many ms."""

    ms: Ms

    def __str__(self) -> str:
        return f"{self.ms} ms later"


class Split(_Instruction, frozen=True):
    """Drop all messages between two sets of nodes, for `for_ms` or else until `Reconnect` or the end of the faults.

    Messages that are already on their way still arrive. With `one_way`, only those from `side` to `other` are dropped.
    """

    side: Annotated[Collection[Node], Meta(min_length=1)]
    other: Annotated[Collection[Node], Meta(min_length=1)]
    for_ms: Ms | None = None
    one_way: bool = False

    def __post_init__(self) -> None:
        for name in ("side", "other"):
            if isinstance(nodes := getattr(self, name), Collection):  # `Plan.check` refuses anything else.
                force_setattr(self, name, tuple(sorted(nodes, key=lambda node: (len(str(node)), str(node)))))

    def __str__(self) -> str:
        verb = "cut the links from {} to {}" if self.one_way else "split {} from {}"
        return verb.format(_set_of(self.side), _set_of(self.other)) + _lasting(self.for_ms)


class Drop(_Instruction, frozen=True):
    """Drop the messages of one kind, optionally only from `source` or to `target`. It ends like a `Split`."""

    message: str
    source: Node | None = None
    target: Node | None = None
    for_ms: Ms | None = None

    def __str__(self) -> str:
        ends = [f" {word} node {end}" for word, end in (("from", self.source), ("to", self.target)) if end is not None]
        return f"drop every {self.message}{''.join(ends)}{_lasting(self.for_ms)}"


class Reconnect(_Instruction, frozen=True):
    """End every `Split` and `Drop`."""

    def __str__(self) -> str:
        return "reconnect all nodes"


class Crash(_Instruction, frozen=True):
    """Crash a node. It restarts after `for_ms`, or else at `Restart` or at the end of the faults."""

    node: Node
    for_ms: Ms | None = None

    def __str__(self) -> str:
        return f"crash node {self.node}{_lasting(self.for_ms)}"


class Restart(_Instruction, frozen=True):
    """Restart a crashed node from its disk."""

    node: Node

    def __str__(self) -> str:
        return f"restart node {self.node}"


class Pause(_Instruction, frozen=True):
    """Freeze a node. It keeps its memory, and handles the messages that have piled up when it resumes."""

    node: Node
    for_ms: Ms

    def __str__(self) -> str:
        return f"pause node {self.node}{_lasting(self.for_ms)}"


class Submit(_Instruction, frozen=True):
    """Submit a transaction to a node, signed by that node's member, as in `Submit(0, [Take(3)])`."""

    node: Node
    operations: Any
    """The operations. They are kept in their canonical encoding, in hex, which is how a scenario file stores them."""
    text: str = ""
    """The operations in words, for reports."""

    def __post_init__(self) -> None:
        given = [self.operations] if isinstance(self.operations, Record) else self.operations
        if isinstance(given, Sequence) and given and all(isinstance(operation, Record) for operation in given):
            force_setattr(self, "text", shortened(", ".join(map(repr, given))))
            force_setattr(self, "operations", encode(tuple(given)).hex())

    def __str__(self) -> str:
        return f"submit {self.text or 'a transaction'} to node {self.node}"


Trigger: TypeAlias = AtHeight | AfterCommit | AfterSending | AtTime | Wait
Action: TypeAlias = Split | Drop | Reconnect | Crash | Restart | Pause | Submit
Instruction: TypeAlias = Trigger | Action


def describe(script: Sequence[Instruction]) -> list[str]:
    """Return a script in words, with one line for each action and the triggers before it."""
    lines, words = [], []
    for instruction in script:
        words.append(str(instruction))
        if not isinstance(instruction, Trigger):
            lines.append(", ".join(words))
            words.clear()
    return [*lines, ", ".join([*words, "end the script"])] if words else lines


def timed(actions: Collection[tuple[int, Action]]) -> tuple[Instruction, ...]:
    """Return a script that performs each action at its time."""
    return tuple(part for ms, action in sorted(actions, key=lambda pair: pair[0]) for part in (AtTime(ms), action))
