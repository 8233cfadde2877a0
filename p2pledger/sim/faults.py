"""The faults that a simulation injects, and its independent random streams."""

import hashlib
import random
from dataclasses import dataclass, fields

from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.spelling import unknown
from p2pledger.sim.wan import Wan

AIMS = ["PrePrepare", "Prepare", "Commit", "ViewChange", "NewView", "ViewRecord", "LockRecord", "AppendBlock"]
"""The kinds of write that faults can target, one for each protocol phase. A validator writes `LockRecord` when it
locks.
"""
_RARE_AIMS = ["BlockRecord", "EvidenceRecord", "PutBody", "KeepCertificate", "KeepCharter", "LetGo", "ReserveSerials"]
"""The other kinds of write that faults can target. Drawn plans never do."""


@dataclass(frozen=True, slots=True)
class Faults:
    """The faults to inject until the world heals. Probabilities range from 0 to 1, and times are in milliseconds.

    Raises InvalidInput for a fault that could not happen as it is written.
    """

    loss: float = 0.0
    """The fraction of messages that are lost."""
    duplicate: float = 0.0
    """The fraction of messages that are delivered twice, at different times."""
    delay_ms: tuple[int, int] = (1, 20)
    """The range from which each message's delay is drawn, so that messages can overtake each other."""
    heavy_tail: float = 0.0
    """The fraction of messages whose delay is Pareto distributed (shape 1.1, capped at 10 s)."""
    slow: float = 0.0
    """The fraction of messages that are delayed by up to 3 s, usually beyond the timeout."""
    partition: float = 0.0
    """The probability, every 200 ms, of a network partition. It lasts for 200 ms."""
    one_way: float = 0.0
    """The probability that a partition lets messages through in one direction."""
    isolate_at: str = ""
    """A kind of write (see AIMS). After such a write, the node is cut off from the network for `isolate_ms`, with
    probability `isolate`.
    """
    isolate: float = 0.0
    isolate_ms: int = 1_000
    crash: float = 0.0
    """The probability of a crash between any two effects."""
    crash_at: str = ""
    """A kind of write (see AIMS). While a node handles events that make such a write, the probability of a crash rises
    to `crash_aimed`.
    """
    crash_aimed: float = 0.0
    disk: float = 0.0
    """The probability that a write fails, which stops the node. The data may or may not have reached the disk."""
    disk_full: float = 0.0
    """The probability that a write finds the disk full. It stays full for a few seconds."""
    stall: float = 0.0
    """The probability that a disk sync takes up to `stall_ms` instead of no time."""
    stall_ms: int = 2_000
    slow_nodes: int = 0
    """The number of nodes that take `busy_ms` to handle each event."""
    busy_ms: int = 5
    skew_ms: int = 0
    """The maximum error of a node's wall clock."""
    clock_jump: float = 0.0
    """The probability, every 200 ms, that one node's wall clock jumps to an error of up to `jump_ms` either way."""
    jump_ms: int = 20_000
    retries: float = 0.0
    """The fraction of transactions that a client submits to a second node too."""
    flood: float = 0.0
    """The probability that a submitted transaction is followed by fifty more at once."""
    wan: Wan | None = None
    """A wide-area network, whose delays replace `delay_ms`. Distance is not a fault, so it remains after healing."""

    def __post_init__(self) -> None:
        for item in fields(self):
            value = getattr(self, item.name)
            if item.type is float and not (isinstance(value, int | float) and 0 <= value <= 1):
                raise InvalidInput(f"the fault {item.name} is a probability from 0 to 1, but is {value!r}")
            if item.type is int and not (isinstance(value, int) and value >= int(item.name == "stall_ms")):
                raise InvalidInput(f"the fault setting {item.name} must be a positive whole number, but is {value!r}")
        match self.delay_ms:
            case [int(low), int(high)] if 0 <= low <= high:
                pass
            case _:
                raise InvalidInput(f"delay_ms must be a pair (shortest, longest) of whole ms, but is {self.delay_ms!r}")
        for aim, probability in (("crash_at", "crash_aimed"), ("isolate_at", "isolate")):
            kind = getattr(self, aim)
            if kind and kind not in (*AIMS, *_RARE_AIMS):
                raise InvalidInput(f"{aim}: {unknown('kind of write', kind, [*AIMS, *_RARE_AIMS])}")
            if getattr(self, probability) and not kind:
                raise InvalidInput(f"the fault {probability} needs {aim}, which is one of {', '.join(AIMS)}")


class Chance:
    """Named random streams derived from one seed, as in FoundationDB's and TigerBeetle's simulators.

    An extra draw from one stream does not change any other.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._streams: dict[str, random.Random] = {}

    def __getitem__(self, name: str) -> random.Random:
        """Return the stream with this name. Its numbers depend only on the seed and the name."""
        stream = self._streams.get(name)
        if stream is None:
            digest = hashlib.blake2b(f"{self._seed} {name}".encode(), digest_size=16).digest()
            stream = self._streams[name] = random.Random(int.from_bytes(digest, "big"))
        return stream
