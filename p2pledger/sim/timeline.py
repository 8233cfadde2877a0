"""What happened in a run, in order and in words. The trace and the space-time diagram are both made from it."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import Literal, NamedTuple
from zlib import crc32

from p2pledger.sim.message_names import LARGE_BYTES, Described, describe_message

ENTRIES_MAX = 30_000
"""How many of the latest entries are kept, so that a long run needs no more memory than a short one."""
PLAN_BEGINS = "the setup is done and the plan begins"

EventKind = Literal["client", "block", "crash", "start", "fault", "network", "note"]


class Event(NamedTuple):
    """Something that happened at one node or, if `node` is None, to the whole world."""

    at_ms: int
    kind: EventKind
    node: int | None
    words: str | Callable[[], str]
    """The description, or a function that writes it. Most runs pass, and nobody reads their events."""

    @property
    def text(self) -> str:
        return self.words if isinstance(self.words, str) else self.words()


class Message(NamedTuple):
    """A message that one node sent to another."""

    at_ms: int
    source: int
    target: int
    body: bytes
    delays: Sequence[int]
    """The time that each copy of the message takes to arrive. It is empty if the message is lost."""
    summary: Described | None = None
    """The description of a large message. `body` is then only its checksum."""

    @property
    def described(self) -> Described:
        return self.summary or describe_message(self.body)


class Timeline:
    """The latest events and messages of one run."""

    def __init__(self, log: list[str] | None = None) -> None:
        """Create a timeline. If `log` is given, a line is appended to it for every entry."""
        self.entries: deque[Event | Message] = deque(maxlen=ENTRIES_MAX)
        self._log = log

    @property
    def is_complete(self) -> bool:
        """Whether the entries go back to the start of the run."""
        return len(self.entries) < ENTRIES_MAX

    def add(self, at_ms: int, kind: EventKind, node: int | None, words: str | Callable[[], str]) -> None:
        """Record an event."""
        event = Event(at_ms, kind, node, words)
        self.entries.append(event)
        if self._log is not None:
            self._log.append(f"{at_ms} {event.text}")

    def add_message(self, message: Message) -> None:
        """Record a message."""
        if len(message.body) >= LARGE_BYTES:
            message = message._replace(body=crc32(message.body).to_bytes(4), summary=message.described)
        self.entries.append(message)
        if self._log is not None:
            self._log.append(f"{message.at_ms} {describe_broadcast([message])}")

    def events(self) -> list[Event]:
        """Return the entries other than messages."""
        return [entry for entry in self.entries if isinstance(entry, Event)]

    def lines(self) -> Iterator[str]:
        """Yield the trace: a line for each event, and one for each message with all of its receivers."""
        if not self.is_complete:
            yield f"(only the last {ENTRIES_MAX} entries; 'p2pledger sim replay --trace' prints them all)"
        for _, group in groupby(self.entries, _broadcast_of):
            entries = list(group)
            messages = [entry for entry in entries if isinstance(entry, Message)]
            text = entries[0].text if isinstance(entries[0], Event) else describe_broadcast(messages)
            yield f"{entries[0].at_ms:>7} ms  {text}"


def _broadcast_of(entry: Event | Message) -> object:
    return (entry.at_ms, entry.source, entry.body) if isinstance(entry, Message) else id(entry)


def describe_broadcast(copies: Sequence[Message]) -> str:
    """Describe one message, given the copies of it that went to different nodes."""
    targets = ", ".join(f"{copy.target} ({_fate(copy)})" for copy in copies)
    nodes = "node" if len(copies) == 1 else "nodes"
    return f"node {copies[0].source} sends {copies[0].described.text} to {nodes} {targets}"


def _fate(message: Message) -> str:
    return " and ".join(f"+{delay} ms" for delay in message.delays) or "lost"
