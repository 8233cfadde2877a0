"""Emulate network latency between validators by delaying real packets: `python -m bench.packet_delay`.

The kernel puts packets to and from the validators' ports into a queue (NFQUEUE) and sends them when this process
releases them. TCP therefore sees the latency in its handshakes, windows and slow start, which it does not with
bench/relay.py. The process needs root and iptables. It runs in the benchmark's own network namespace (`python -m bench
run --namespace`), so that its firewall rules affect nothing else.

It reads one JSON line from stdin (ports, one-way delay and jitter in milliseconds, seed), and exits when stdin closes.
"""

import json
import random
import select
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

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


def lead_into_queue(ports: Sequence[int]) -> None:
    """Divert this namespace's packets to and from these ports into the queue. Raise CalledProcessError or OSError."""
    for port in ports:
        for end in ("--dport", "--sport"):
            rule = ["OUTPUT", "-o", "lo", "-p", "tcp", end, str(port), "-j", "NFQUEUE", "--queue-num", str(_QUEUE)]
            subprocess.run(["iptables", "-w", "-A", *rule], check=True, capture_output=True)


def leave_queue() -> None:
    """Remove all OUTPUT rules of this namespace."""
    subprocess.run(["iptables", "-w", "-F", "OUTPUT"], check=True, capture_output=True)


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


def main() -> int:
    """Read the plan, divert the packets, report readiness and serve."""
    plan = json.loads(sys.stdin.readline())
    line = DelayLine(plan["one_way_ms"] / 1000, plan["jitter_ms"] / 1000, random.Random(plan["seed"]))
    try:
        queue = open_queue()
        lead_into_queue(plan["ports"])
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"cannot delay packets on this machine: {error}", file=sys.stderr)
        return 1
    print(json.dumps({"ready": True}), flush=True)
    try:
        serve(queue, line)
    finally:
        leave_queue()
    return 0


if __name__ == "__main__":
    sys.exit(main())
