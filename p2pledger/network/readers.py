"""Limit the total of unread replies at a port, by disconnecting the clients that do not read theirs."""

from typing import Protocol

from p2pledger.moved import names_of


class ReaderOutbox(Protocol):
    """One client's outbox, as `OutboxGroup` sees it."""

    size: int
    """The bytes that are queued."""
    moved: int
    """The group's logical time (`turn`) at which the client last read something, or at which its queue became
    non-empty.
    """

    def give_up(self) -> None:
        """Discard the queue and end the connection."""


class OutboxGroup:
    """A group of outboxes with a shared size limit.

    If they exceed `bytes_max` together, the client that has not read for the longest time is disconnected. Each `sweep`
    also disconnects those that had data queued at the previous sweep and have read nothing since.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.size = 0
        """The bytes queued in all outboxes."""
        self.turn = 0
        """A logical clock that advances whenever any client reads."""
        self.given_up = 0
        self._readers: dict[ReaderOutbox, None] = {}
        self._swept = 0

    def enter(self, reader: ReaderOutbox) -> None:
        """Add an outbox to the group."""
        self._readers[reader] = None

    def leave(self, reader: ReaderOutbox) -> None:
        """Remove an outbox, and stop counting its queued bytes."""
        del self._readers[reader]
        self.size -= reader.size

    def queued(self, size: int) -> None:
        """Count newly queued bytes, and disconnect clients until the total is within the limit."""
        self.size += size
        while self.size > self.bytes_max:
            self._give_up(min(self._waiting(), key=lambda reader: reader.moved))

    def taken(self, size: int) -> int:
        """Count bytes that a client has read, advance the group's logical clock, and return the new logical time."""
        self.size -= size
        self.turn += 1
        return self.turn

    def sweep(self) -> None:
        """Disconnect the clients that have had data queued since the last call without reading any."""
        for reader in self._waiting():
            if reader.moved < self._swept:
                self._give_up(reader)
        self.turn += 1
        self._swept = self.turn

    def _waiting(self) -> list[ReaderOutbox]:
        return [reader for reader in self._readers if reader.size]

    def _give_up(self, reader: ReaderOutbox) -> None:
        self.given_up += 1
        reader.give_up()


__getattr__ = names_of(__name__)
