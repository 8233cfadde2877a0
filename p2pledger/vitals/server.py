"""The running gateway: lines come in, are written down and confirmed, and each minute is fixed on the chain.

A sender keeps its connection open and writes lines (`samples`). About once a second it gets a line with how many of its
lines are safe now; after an interruption it sends again what was not. What comes twice is dropped.
"""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError
from p2pledger.vitals.collector import MINUTE_MS, Collector, StreamMinute
from p2pledger.vitals.minutes import GatewayFolder
from p2pledger.vitals.samples import LINE_BYTES_MAX, Sample, read_line

SENDERS_MAX = 1_000
QUIET_S_MAX = 300.0
"""A monitor that says nothing for so long is disconnected; it comes back by itself."""


@dataclass(slots=True)
class _Refusals:
    """Lines that were no samples."""

    count: int = 0
    reason: str = ""
    """Of the last one."""


@dataclass(slots=True)
class _Sender:
    """One connection."""

    stream: trio.abc.Stream
    taken: int = 0
    """Lines so far, bad ones included."""
    confirmed: int = 0
    refused: _Refusals = field(default_factory=_Refusals)


@dataclass(slots=True)
class VitalsService:
    """What stands between monitors and a gateway's folder."""

    folder: GatewayFolder
    now_ms: Callable[[], int]
    anchor: Callable[[], Awaitable[object]]
    """Brings closed minutes onto the chain; its failures are told and tried again."""
    tell: Callable[[str], None]
    collector: Collector
    every_s: float = MINUTE_MS / 1000
    _senders: list[_Sender] = field(default_factory=list)
    _waiting: list[Sample] = field(default_factory=list)
    _refused: _Refusals = field(default_factory=_Refusals)
    """Of senders that cannot be answered; the log has them once a minute."""

    async def run(self, listeners: list[trio.SocketListener]) -> None:
        """Serve until it is cancelled; then what has come is still written down."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._confirm)
            nursery.start_soon(self._fix_minutes)
            try:
                await trio.serve_listeners(self._receive, listeners)
            finally:
                self._write()

    async def _receive(self, stream: trio.abc.Stream) -> None:
        if len(self._senders) >= SENDERS_MAX:
            return
        sender = _Sender(stream)
        self._senders.append(sender)
        rest = bytearray()
        try:
            while True:
                with trio.fail_after(QUIET_S_MAX):
                    data = await stream.receive_some(65_536)
                if not data:
                    return
                rest += data
                *lines, last = bytes(rest).split(b"\n")
                rest = bytearray(last)
                sender.taken += len(lines)
                self._take(lines, sender.refused)
                if len(rest) > LINE_BYTES_MAX:
                    return
        except (trio.TooSlowError, trio.BrokenResourceError, trio.ClosedResourceError):
            return
        finally:
            self._senders.remove(sender)

    def keep(self, lines: list[bytes]) -> None:
        """Take lines that a broker has brought; they are durable when this returns."""
        self._take(lines, self._refused)
        self._write()

    def _take(self, lines: list[bytes], refused: _Refusals) -> None:
        for line in lines:
            if line.strip():
                try:
                    self._waiting += read_line(line)
                except InvalidInput as error:
                    refused.count, refused.reason = refused.count + 1, str(error)

    def _write(self) -> None:
        """Write down what has come, and count it; the two are never apart."""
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
        """One that does not read is disconnected: half a line would spoil the next, and nobody else waits for it."""
        sender.confirmed, refused = taken, sender.refused
        said = {"safe": taken} | ({"refused": refused.count, "why": refused.reason} if refused.count else {})
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError), trio.move_on_after(1.0) as waiting:
            await sender.stream.send_all(json.dumps(said).encode() + b"\n")
        if waiting.cancelled_caught:
            await trio.aclose_forcefully(sender.stream)

    async def _fix_minutes(self) -> None:
        while True:
            await trio.sleep(self.every_s)
            self._write()
            for device, code in self.collector.fell_silent(self.now_ms()):
                self.tell(f"device {device!r} says nothing of {code}")
            now_ms = self.now_ms()
            streams = self.collector.close(now_ms)
            if streams:
                self.folder.close(streams, now_ms)
            self._tell_faults(streams)
            try:
                await self.anchor()
            except P2PLedgerError as error:
                self.tell(f"the ledger has not taken the last minutes yet: {error}")

    def _tell_faults(self, streams: list[StreamMinute]) -> None:
        for one in streams:
            if one.faults:
                self.tell(f"device {one.device!r}, {one.code!r}: {one.faults}")
        if self._refused.count:  # without the reason, which may quote a patient's value
            self.tell(
                f"{counted(self._refused.count, 'line')} from the broker held no sample: "
                "'vitals take' says why of a copy"
            )
            self._refused = _Refusals()
