"""Delay real packets with the kernel's packet queue (NFQUEUE), which works where netem is not available.

`python -m p2pledger.demo.chaos.packet_queue MILLISECONDS` delays the packets that `RULE` diverts, until stdin closes.
"""

import random
import select
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field

RULE = "OUTPUT -o eth0 -j NFQUEUE --queue-num 0 --queue-bypass"
"""The iptables rule that diverts outgoing packets. While no process reads the queue, they pass without delay."""
_NETLINK_NETFILTER = 12
_QUEUE = 0
_PACKET, _CONFIG, _VERDICT_BATCH = 0x300, 0x302, 0x303
_REQUEST, _ACKNOWLEDGE = 1, 4
_ERROR = 2
_HEAD = struct.Struct("=IHHIIBB")
"""The netlink header (length, type, flags, sequence, port id), followed by the netfilter family and version."""
_ACCEPT = 1
_HELD_MAX = 1 << 17
_GSO = 1 << 2
_RECEIVE_BYTES = 1 << 20


def message(kind: int, flags: int, *attributes: tuple[int, bytes]) -> bytes:
    """Build a netlink message for the queue."""
    body = b"".join(
        struct.pack("=HH", 4 + len(value), name) + value + bytes(-len(value) % 4) for name, value in attributes
    )
    return _HEAD.pack(_HEAD.size + 2 + len(body), kind, flags, 0, 0, 0, 0) + struct.pack(">H", _QUEUE) + body


def packet_ids(data: bytes) -> Iterator[int]:
    """Yield the packet ids in a message from the kernel. Raise OSError if the kernel reports an error."""
    at = 0
    while at + 16 <= len(data):
        length, kind = struct.unpack_from("=IH", data, at)
        if kind == _ERROR:
            (error,) = struct.unpack_from("=i", data, at + 16)
            if error:
                raise OSError(-error, "the kernel refuses a request for the packet queue (NFQUEUE)")
        elif kind == _PACKET:
            (identity,) = struct.unpack_from(">I", data, at + 24)  # The first attribute is the packet header.
            yield identity
        at += max(16, length + -length % 4)


@dataclass
class DelayLine:
    """A delay line. Packets leave in arrival order, and never before they are due."""

    one_way_s: float
    jitter_s: float
    rng: random.Random
    _held: deque[tuple[float, int]] = field(default_factory=deque)
    _last: float = 0.0

    def take(self, identity: int, now: float) -> None:
        """Add a packet that has just arrived."""
        self._last = max(self._last, now + self.one_way_s + self.rng.random() * self.jitter_s)
        self._held.append((self._last, identity))

    def due(self, now: float) -> int | None:
        """Remove all packets that are due and return the id of the last one, or None."""
        last = None
        while self._held and self._held[0][0] <= now:
            last = self._held.popleft()[1]
        return last

    def patience_s(self, now: float) -> float | None:
        """Return the time until the next packet is due, or None if no packet is waiting."""
        return max(0.0, self._held[0][0] - now) if self._held else None


def open_queue() -> socket.socket:
    """Open the packet queue, with this process as its only reader. Raise OSError on failure."""
    queue = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    queue.bind((0, 0))
    queue.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
    orders = (
        [(1, struct.pack(">BBH", 1, 0, socket.AF_INET))],  # bind
        [(2, struct.pack(">IB", 0, 1)), (3, struct.pack(">I", _HELD_MAX))],  # copy metadata only; queue length
        [(5, struct.pack(">I", _GSO)), (4, struct.pack(">I", _GSO))],  # do not segment large TCP packets
    )
    for attributes in orders:
        queue.send(message(_CONFIG, _REQUEST | _ACKNOWLEDGE, *attributes))
        list(packet_ids(queue.recv(65_536)))
    return queue


def serve(queue: socket.socket, line: DelayLine) -> None:
    """Delay and release packets until stdin closes."""
    while True:
        ready, _, _ = select.select([queue, sys.stdin], [], [], line.patience_s(time.monotonic()))
        if sys.stdin in ready:
            return
        if queue in ready:
            data = queue.recv(_RECEIVE_BYTES)
            now = time.monotonic()
            for identity in packet_ids(data):
                line.take(identity, now)
        last = line.due(time.monotonic())
        if last is not None:
            queue.send(message(_VERDICT_BATCH, _REQUEST, (2, struct.pack(">II", _ACCEPT, last))))


if __name__ == "__main__":
    one_way_s = int(sys.argv[1]) / 1000
    queue = open_queue()
    print("ready", flush=True)
    serve(queue, DelayLine(one_way_s, one_way_s / 4, random.Random(0)))
