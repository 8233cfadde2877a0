"""Check a script, and perform its instructions in a world."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, assert_never

import msgspec

from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim import script
from p2pledger.sim.message_names import KINDS, Described, describe_message
from p2pledger.sim.script import Instruction
from p2pledger.sim.spelling import unknown

if TYPE_CHECKING:
    from p2pledger.sim.world import World

PATIENCE_MS = 60_000
"""How long a script may still wait for a block or a message after the workload's last round."""


class ScriptError(InvalidInput):
    """A script or plan cannot be performed as it is written, so the run would pass without its faults."""


def check_script(instructions: Sequence[Instruction], nodes: int) -> None:
    """Raise ScriptError if an instruction is malformed, or names a node or a kind of message that does not exist."""
    for number, instruction in enumerate(instructions, 1):
        problem = next(_problems(instruction, nodes), None)
        if problem is not None:
            raise ScriptError(f"instruction {number} of the script, {instruction!r}: {problem}")


def _problems(instruction: object, nodes: int) -> Iterator[str]:
    if not isinstance(instruction, Instruction):
        yield "this is not an instruction of p2pledger.sim.script"
        return
    try:
        fields = {name: getattr(instruction, name) for name in instruction.__struct_fields__}
        msgspec.convert(fields, type(instruction))
    except msgspec.ValidationError as error:
        yield str(error)
    named = [fields.get(name) for name in ("node", "source", "target")]
    if isinstance(instruction, script.Split):
        named += [*instruction.side, *instruction.other]
        if not set(instruction.side).isdisjoint(instruction.other):
            yield "a node cannot be on both sides"
    for node in named:
        if node is not None and node >= nodes:
            yield f"there is no node {node}; the nodes are 0 to {nodes - 1}"
    if isinstance(instruction, script.AfterSending | script.Drop) and instruction.message not in KINDS:
        yield unknown("message", instruction.message, KINDS)
    if isinstance(instruction, script.Submit) and not isinstance(instruction.operations, str):
        yield "the operations must be a list of one or more Records"


class ScriptRunner:
    """Performs one world's script. The world reports the events that a script can wait for."""

    def __init__(self, world: "World", instructions: Sequence[Instruction]) -> None:
        check_script(instructions, world.n + world.candidates)
        self._world = world
        self._count = len(instructions)
        self._left = deque(instructions)
        self._filters: list[script.Split | script.Drop] = []
        self._proposed = 0
        self._timers = 0
        """The number of waits and temporary faults that have begun but not ended."""
        self._is_sleeping = False
        self._is_advancing = False

    @property
    def is_done(self) -> bool:
        """Whether every instruction has been performed, and every temporary fault has ended."""
        return not self._left and not self._timers

    def extend(self, instructions: Sequence[Instruction]) -> None:
        """Append instructions to the script, and perform those that are due."""
        check_script(instructions, self._world.n + self._world.candidates)
        self._count += len(instructions)
        self._left.extend(instructions)
        self.advance()

    def finish(self) -> None:
        """Let time pass until the script is done. Raise ScriptError if it waits for something that does not happen."""
        world = self._world
        left, since = len(self._left), world.now
        while not self.is_done:
            if self._timers or len(self._left) < left:
                left, since = len(self._left), world.now
            if world.now > since + PATIENCE_MS or not world.step():
                raise ScriptError(
                    f"the script is stuck at instruction {self._count - left + 1}, {self._left[0]!r}, which had not "
                    f"happened after {world.now} ms; the honest nodes are at heights {world.heights()}. Check that "
                    "the faults before it leave a quorum, and that the plan has enough rounds"
                )
        if self._count:
            world.run_until(world.now)

    def stop(self) -> None:
        """End the script and its network faults, because the world heals."""
        self._left.clear()
        self._filters.clear()

    def drops(self, source: int, target: int, body: bytes) -> bool:
        """Return whether a scripted fault drops this message."""
        return bool(self._filters) and any(_matches(fault, source, target, body) for fault in self._filters)

    def sent(self, node: int, body: bytes) -> None:
        """React to a message that a node has just put on the network."""
        if not self._left:
            return
        message = describe_message(body)
        if message.kind == "PRE-PREPARE":
            self._proposed = max(self._proposed, message.height or 0)
        if self._is_awaited(node, message):
            self._left.popleft()
        self.advance()

    def _is_awaited(self, node: int, message: Described) -> bool:
        wanted = self._left[0]
        if self._is_sleeping or not isinstance(wanted, script.AfterSending):
            return False
        is_own = message.origin in (None, self._world.nodes[node].id)
        is_at_height = wanted.height is None or self._world.began_height + wanted.height == message.height
        return is_own and is_at_height and (wanted.node, wanted.message) == (node, message.kind)

    def advance(self) -> None:
        """Perform instructions until one of them has to wait."""
        if self._is_advancing:  # A node that the script restarts sends messages at once.
            return
        self._is_advancing = True
        try:
            while self._left and not self._is_sleeping and self._is_due(self._left[0]):
                self._perform(self._left.popleft())
        finally:
            self._is_advancing = False

    def _is_due(self, instruction: Instruction) -> bool:
        world = self._world
        match instruction:
            case script.AtHeight(height):  # A lone validator sends no proposals.
                return max(self._proposed, *world.heights()) >= world.began_height + height
            case script.AfterCommit(height, node):
                tip = max(world.heights()) if node is None else world.nodes[node].ledger.tip()
                return tip >= world.began_height + height
        return not isinstance(instruction, script.AfterSending)

    def _perform(self, instruction: Instruction) -> None:
        if isinstance(instruction, script.AtTime):
            self._sleep(self._world.began_ms + instruction.ms - self._world.now)
        elif isinstance(instruction, script.Wait):
            self._sleep(instruction.ms)
        elif not isinstance(instruction, script.Trigger):
            self._act(instruction)

    def _act(self, action: script.Action) -> None:
        world = self._world
        match action:
            case script.Split() | script.Drop():
                world.network_fault(action)
                self._filters.append(action)
                if action.for_ms is not None:
                    self._later(action.for_ms, lambda: self._lift(action))
            case script.Reconnect():
                world.network_fault(action)
                self._filters.clear()
            case script.Crash(node, for_ms):
                if world.nodes[node].engine is not None:
                    world.crash(node)
                if for_ms is not None:
                    self._later(for_ms, lambda: world.restart(node))
            case script.Restart(node):
                world.restart(node)
            case script.Pause(node, for_ms):
                world.timeline.add(world.now, "fault", node, f"node {node} freezes for {for_ms} ms")
                world.recording.actions.append((world.now, action))
                world.nodes[node].pause(for_ms)
                self._later(for_ms, lambda: None)
            case script.Submit(node):
                world.recording.actions.append((world.now, action))
                if world.submit_operations(node, self._decoded(action)) is None:
                    world.timeline.add(world.now, "client", node, f"node {node} is down and misses {action.text}")
            case _:
                assert_never(action)

    def _decoded(self, action: script.Submit) -> Sequence[Record]:
        try:
            return self._world.decode(bytes.fromhex(action.operations))
        except (InvalidInput, ValueError) as error:
            raise ScriptError(f"cannot {action}: the application does not know these operations ({error})") from error

    def _lift(self, fault: script.Split | script.Drop) -> None:
        self._filters = [other for other in self._filters if other is not fault]

    def _sleep(self, ms: int) -> None:
        def wake() -> None:
            self._is_sleeping = False
            self.advance()

        if ms > 0:
            self._is_sleeping = True
            self._later(ms, wake)

    def _later(self, ms: int, what: Callable[[], object]) -> None:
        def fire() -> None:
            self._timers -= 1
            what()

        self._timers += 1
        self._world.at(ms, fire)


def _matches(fault: script.Split | script.Drop, source: int, target: int, body: bytes) -> bool:
    if isinstance(fault, script.Drop):
        is_on_link = fault.source in (None, source) and fault.target in (None, target)
        return is_on_link and describe_message(body).kind == fault.message
    is_reverse = not fault.one_way and source in fault.other and target in fault.side
    return is_reverse or (source in fault.side and target in fault.other)
