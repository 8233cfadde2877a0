"""Measure what unregistered clients cost a real node when they send requests and never read the replies.

Four validators run on this machine, and one organisation sends transactions through the first node as fast as it
accepts them. There are three measurement windows of equal length: the load alone, the load plus N unregistered sessions
that keep requesting blocks from that node, and the load alone again. Each line shows transactions and blocks per
second, the node's CPU time per transaction, the requests that it answered, and its memory without the stores' memory
maps.
"""

import argparse
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import trio

from bench.procfs import map_bytes, usage
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.links import Node
from p2pledger.demo.cluster import Cluster
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.wire.api import Challenge, GetBlock
from p2pledger.network.authentication import make_hello
from p2pledger.network.frame import Tag, encode_frame
from p2pledger.network.pending_connections import receive_first
from p2pledger.network.transport import TLS_OVER_TCP
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Height, Millis, NodeId
from p2pledger.wallet.keyring import PersonKeys, Wallet

AT_ONCE = 400
"""Transactions per call. Two calls are in flight at a time."""
FRAMES = 200
"""The requests that an unregistered client sends in one write."""


async def ask_without_reading(node: Node) -> None:
    """Open a session with a new key, and request blocks for as long as the node accepts the requests."""
    key = SigningKey(secrets.token_bytes(32))
    secured = TLS_OVER_TCP.to_client_port(await TLS_OVER_TCP.connect(node.host, node.port), node.key)
    await secured.handshake()
    stream = secured.stream
    challenge = decode(Challenge, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)
    await stream.send_all(
        encode_frame(encode(make_hello(challenge, node.key, key, secrets.token_bytes(32))), Tag.HELLO)
    )
    await receive_first(stream, Tag.HELLO)
    number = 0
    while True:
        asked = (encode_frame(encode(GetBlock(number + i + 1, Height(0)))) for i in range(FRAMES))
        await stream.send_all(b"".join(asked))
        number += FRAMES


async def strangers(node: Node, sessions: int) -> None:
    """Run this many unregistered clients. Each reconnects when the node closes its session."""

    async def one() -> None:
        while True:
            with suppress(OSError, trio.BrokenResourceError):
                await ask_without_reading(node)
            await trio.sleep(0.1)

    async with trio.open_nursery() as nursery:
        for _ in range(sessions):
            nursery.start_soon(one)


@dataclass
class Load:
    """One organisation's load, which issues an expired credential to the same physician again and again."""

    ledger: LedgerClient
    physician: PersonKeys
    done: int = 0

    async def run(self) -> None:
        issue = CredentialIssue(
            self.physician.did, "physician", bytes(32), valid_from_ms=Millis(0), valid_to_ms=Millis(1)
        )
        while True:
            outcomes = await self.ledger.submit_all([[issue]] * AT_ONCE)
            self.done += len(outcomes)


async def window(name: str, cluster: Cluster, load: Load, seconds: float) -> None:
    """Measure for this many seconds and print one line."""
    first = cluster.names[0]
    pid = cluster.pids()[first]

    async def seen() -> tuple[float, float, float, float, int]:
        used = usage(pid)
        assert used is not None
        height, requests = [
            await cluster.metric(first, f"p2pledger_{name}") for name in ("consensus_height", "client_requests_total")
        ]
        return time.monotonic(), height, requests, used.cpu_s, load.done

    before = await seen()
    await trio.sleep(seconds)
    after = await seen()
    passed, blocks, requests, cpu_s, done = (b - a for a, b in zip(before, after, strict=True))
    used = usage(pid)
    assert used is not None
    held = (used.rss_bytes - (map_bytes(pid) or 0)) >> 20
    print(
        f"{name:18} {done / passed:7.0f} tx/s  {blocks / passed:5.1f} blocks/s  "
        f"{1e6 * cpu_s / max(1, done):6.0f} us/tx  {requests:7,.0f} requests  {held:5} MiB",
        flush=True,
    )


async def measure(folder: Path, sessions: int, seconds: float) -> None:
    """Create a consortium, start the load, and measure the three windows."""
    with Cluster.create(folder, 4) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        node, wallet = cluster.address(cluster.names[0]), cluster.wallet(cluster.names[0])
        physician = Wallet(secrets.token_bytes(32)).at(wallet.organisation)
        async with open_ledger(cluster.founding, [node], physician.signing) as own:
            await own.submit(physician.registration("practitioner", bytes(32)), cosigners=[wallet.account])
        async with open_ledger(cluster.founding, [node], wallet.account) as ledger, trio.open_nursery() as nursery:
            load = Load(ledger, physician)
            nursery.start_soon(load.run)
            nursery.start_soon(load.run)
            await trio.sleep(seconds / 2)
            await window("alone", cluster, load, seconds)
            command = [
                sys.executable,
                "-m",
                "bench.unregistered_clients",
                "--at",
                f"{node.host}:{node.port}:{node.key.hex()}",
            ]
            with subprocess.Popen([*command, "--sessions", str(sessions)]) as others:
                await window(f"{sessions} unregistered", cluster, load, seconds)
                others.kill()
            await window("alone again", cluster, load, seconds)
            nursery.cancel_scope.cancel()


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.unregistered_clients", description=__doc__)
    parser.add_argument("--sessions", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--at", help=argparse.SUPPRESS)
    given = parser.parse_args(arguments)
    if given.at:
        host, port, key = given.at.split(":")
        trio.run(strangers, Node(host, int(port), NodeId(bytes.fromhex(key))), given.sessions)
        return
    with tempfile.TemporaryDirectory() as folder:
        trio.run(measure, Path(folder) / "net", given.sessions, given.seconds)


if __name__ == "__main__":
    main()
