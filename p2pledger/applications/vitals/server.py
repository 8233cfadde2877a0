"""The running gateway: receive lines, write them to disk, acknowledge them, and anchor them once a minute.

A sender keeps its connection open and writes lines in the format of `samples`. About once a second, the gateway replies
with the number of lines that it has dealt with, and how many of those it refused. After an interruption, the sender
resends the remaining lines. A sample that arrives twice is kept once.
"""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from p2pledger.applications.vitals.collector import MINUTE_MS, Collector, StreamMinute
from p2pledger.applications.vitals.minutes import GatewayFolder
from p2pledger.applications.vitals.samples import LINE_BYTES_MAX, Sample, read_line
from p2pledger.applications.vitals.senders import AllowedSenders
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError

SENDERS_MAX = 1_000
QUIET_S_MAX = 300.0
"""A monitor that sends nothing for this long is disconnected, and is expected to reconnect by itself."""
_WAITING_MAX = 100_000
"""The most samples that wait in memory for the next write."""


@dataclass(slots=True)
class _Refusals:
    """A count of refused lines or connections."""

    count: int = 0
    reason: str = ""
    """Why the last one was refused."""

    def add(self, reason: str) -> None:
        self.count, self.reason = self.count + 1, reason


@dataclass(slots=True)
class _Sender:
    """One connection."""

    stream: trio.abc.Stream
    taken: int = 0
    """The number of lines so far, including refused ones."""
    confirmed: int = 0
    refused: _Refusals = field(default_factory=_Refusals)


@dataclass(slots=True)
class VitalsService:
    """The server that receives samples from monitors and stores them in a vitals gateway's folder."""

    folder: GatewayFolder
    now_ms: Callable[[], int]
    anchor: Callable[[], Awaitable[object]]
    """A function that commits completed batches on the chain. A failure is logged, and retried a minute later."""
    tell: Callable[[str], None]
    collector: Collector
    every_s: float = MINUTE_MS / 1000
    allowed: AllowedSenders = field(default_factory=AllowedSenders, kw_only=True)
    _strangers: _Refusals = field(default_factory=_Refusals, init=False)
    _senders: list[_Sender] = field(default_factory=list)
    _waiting: list[Sample] = field(default_factory=list)
    _refused: _Refusals = field(default_factory=_Refusals)
    """Refused lines from all sources. They are logged once a minute, since a sender may not read its replies."""
    _turned_away: int = 0
    """Connections that were closed at once because there were too many."""

    async def run(self, listeners: list[trio.SocketListener]) -> None:
        """Serve until cancelled. Samples that have arrived by then are still written to disk."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._confirm)
            nursery.start_soon(self._fix_minutes)
            try:
                await trio.serve_listeners(self._admit, listeners)
            finally:
                self._write()
                self._tell_refusals()

    async def _admit(self, stream: trio.SocketStream) -> None:
        try:
            host = stream.socket.getpeername()[0]
        except OSError:  # The sender has already left, but its lines may still be there to read.
            host = ""
        if self.allowed.admit(host):
            await self._receive(stream)
        else:
            self._strangers.add(f"{host or 'its address'} is not in --senders")

    async def _receive(self, stream: trio.abc.Stream) -> None:
        if len(self._senders) >= SENDERS_MAX:
            self._turned_away += 1
            return
        sender = _Sender(stream)
        self._senders.append(sender)
        rest = bytearray()  # The beginning of a line whose end has not arrived yet.
        try:
            while True:
                with trio.fail_after(QUIET_S_MAX):
                    data = await stream.receive_some(65_536)
                if not data:
                    return
                *ends, beginning = data.split(b"\n")
                for end in ends:
                    sender.taken += 1
                    self._take(bytes(rest + end), sender)
                    rest.clear()
                if len(rest) <= LINE_BYTES_MAX:  # Beyond that, the line is refused when it ends.
                    rest += beginning
        except trio.TooSlowError, trio.BrokenResourceError, trio.ClosedResourceError:
            return
        finally:
            self._senders.remove(sender)
            self._take(bytes(rest))  # The last line may lack its newline. If it is truncated, it is refused.

    def keep(self, lines: list[bytes]) -> None:
        """Accept lines of samples from an MQTT broker. They are stored durably when this returns."""
        for line in lines:
            self._take(line)
        self._write()

    def _take(self, line: bytes, sender: _Sender | None = None) -> None:
        try:
            self._waiting += read_line(line) if line.strip() else ()
        except InvalidInput as error:
            self._refused.add(str(error))
            if sender is not None:
                sender.refused.add(f"line {sender.taken}: {error}")
        if len(self._waiting) >= _WAITING_MAX:
            self._write()

    def _write(self) -> None:
        """Write the waiting samples to disk and add them to the collector, with no chance of a task switch between."""
        if self._waiting:
            samples, self._waiting = self._waiting, []
            self.folder.note(samples)
            self.collector.add(samples, self.now_ms())

    async def _confirm(self) -> None:
        while True:
            await trio.sleep(1.0)
            safe = [(sender, sender.taken) for sender in self._senders if sender.taken > sender.confirmed]
            self._write()
            async with trio.open_nursery() as nursery:
                for sender, taken in safe:
                    nursery.start_soon(self._tell_safe, sender, taken)

    async def _tell_safe(self, sender: _Sender, taken: int) -> None:
        """Acknowledge a sender's lines.

        A sender that does not read is disconnected, because half a reply would corrupt the next one and others must not
        wait.
        """
        sender.confirmed, refused = taken, sender.refused
        said = {"safe": taken} | ({"refused": refused.count, "why": refused.reason} if refused.count else {})
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError), trio.move_on_after(1.0) as waiting:
            await sender.stream.send_all(json.dumps(said).encode() + b"\n")
        if waiting.cancelled_caught:
            await trio.aclose_forcefully(sender.stream)

    async def _fix_minutes(self) -> None:
        while True:
            # Close just after the full minute, so that a stream's minute is rarely divided between two anchors.
            await trio.sleep(self.every_s - self.now_ms() / 1000 % self.every_s + self.every_s / 1000)
            self._write()
            for device, code in self.collector.fell_silent(self.now_ms()):
                self.tell(f"device {device!r} has sent no {code!r} for a minute")
            now_ms = self.now_ms()
            streams = self.collector.close(now_ms)
            if streams:
                self.folder.close(streams, now_ms)
            self._tell_faults(streams)
            try:
                await self.anchor()
            except P2PLedgerError as error:
                self.tell(f"the latest minutes are not anchored yet, and will be tried again: {error}")

    def _tell_faults(self, streams: list[StreamMinute]) -> None:
        for one in streams:
            if one.faults:
                self.tell(f"device {one.device!r}, {one.code!r}: {one.faults}")
        self._tell_refusals()

    def _tell_refusals(self) -> None:
        if self._refused.count:
            self.tell(f"refused {counted(self._refused.count, 'line')}, the last one because: {self._refused.reason}")
        if self._turned_away:
            self.tell(f"refused {counted(self._turned_away, 'connection')}, because {SENDERS_MAX} were already open")
        if (strangers := self._strangers).count:
            self.tell(f"refused {counted(strangers.count, 'connection')}, the last one because {strangers.reason}")
        self._refused, self._strangers, self._turned_away = _Refusals(), _Refusals(), 0
