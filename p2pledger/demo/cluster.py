"""Run a consortium of real node processes on this machine, for the demo and for the process tests.

    with Cluster.create(folder, 4) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        cluster.kill("City Hospital")          # as a power cut would
        await cluster.start("City Hospital")

Leaving the block kills every node that is still running.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from pathlib import Path
from types import TracebackType

import trio

from p2pledger import NATIVE
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.links import Node as NodeAddress
from p2pledger.home.config import ENV_PREFIX
from p2pledger.home.home import Home, load_founding
from p2pledger.home.layout import Layout
from p2pledger.node.application import absolute
from p2pledger.node.genesis.ceremony import CreatedMember, create_consortium, default_members, render_config
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError, Unavailable
from p2pledger.wallet.keyring import OrganisationWallet

POLL_S = 0.05
READY_S_MAX = 60.0
STOP_S_MAX = 30.0
ANSWER_BYTES_MAX = 4 * 1024 * 1024

Links = Iterable[tuple[str, str]]
"""The pairs of members, by name, whose nodes are linked directly."""


@dataclass
class Member:
    """A member of the cluster: its home directory and its node's process."""

    name: str
    home: Path
    created: CreatedMember = field(repr=False)
    process: subprocess.Popen[bytes] | None = field(default=None, repr=False)
    python: str = sys.executable
    checkout: Path | None = None
    """The source tree from which that interpreter runs the node, if not this one."""

    @property
    def layout(self) -> Layout:
        return Layout(self.home, self.created.organisation_keys)

    def load_home(self) -> Home:
        """Load the home with the settings that the member's vault service gets. Raises ConfigError."""
        return Home.load(self.home, os.environ, organisation_keys=self.created.organisation_keys)

    @property
    def log(self) -> Path:
        """The log file. Each run of the node appends to it."""
        return self.home / "node.log"

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def ports(self) -> Mapping[str, int]:
        """Return the ports that the node has bound, or an empty mapping if it has not bound them yet."""
        try:
            ports: dict[str, int] = json.loads(self.layout.ports.read_text())
        except FileNotFoundError, ValueError:
            return {}
        return ports

    def log_tail(self, lines: int = 15) -> str:
        """Return the last lines of the node's log."""
        if not self.log.exists():
            return "(no log)"
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])


def node_environ(extra: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for a node: this process's own without any p2pledger settings, plus `extra`."""
    own = {key: value for key, value in os.environ.items() if not key.startswith(ENV_PREFIX) or key == NATIVE}
    return {**own, **extra}


class ProcessFailed(P2PLedgerError):
    """A process exited unexpectedly, or with an unexpected status."""


class Cluster:
    """The members of one consortium, by name. As a context manager, it kills the remaining nodes on exit."""

    def __init__(self, members: Sequence[Member], founding: VerifiedGenesis) -> None:
        self.members = {member.name: member for member in members}
        self.founding = founding
        self.application = ""
        """The nodes' setting `node.application`."""
        self._cards = {card.name: card for card in founding.genesis.cards}

    @staticmethod
    def create(
        folder: Path,
        members: Sequence[tuple[str, str]] | int = 4,
        *,
        params: Mapping[str, object] | None = None,
        links: Links | None = None,
        name: str = "Demo consortium",
        keys_apart: bool = False,
        has_records: bool = True,
        rules: int = PROTOCOL_VERSION,
        application: str = "",
    ) -> "Cluster":
        """Create a home for each member in a new folder. Raises InvalidInput.

        `members` is a count or a list of (name, kind). Without `links`, every node is a peer of every other. With
        `keys_apart`, the organisations' keys are stored outside the homes. With `has_records`, the validators generate
        a threshold key. `application` is the reference to an application that replaces the health application.
        """
        named = default_members(members) if isinstance(members, int) else list(members)
        created = create_consortium(
            folder,
            named,
            name=name,
            created_ms=time.time_ns() // 1_000_000,
            base_port=0,
            parameters={key: str(value) for key, value in (params or {}).items()},
            keys_apart=keys_apart,
            has_records=has_records,
            rules=rules,
            application=application,
        )
        founding = load_founding(Layout(created[0].home))
        cluster = Cluster([Member(one.name, one.home, one) for one in created], founding)
        cluster.application = application and absolute(application)
        if links is not None:
            cluster.connect(links)
        return cluster

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill(*self.members)

    # Names and addresses

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all members, in the order in which they were given."""
        return tuple(self.members)

    @property
    def homes(self) -> dict[str, Path]:
        return {name: member.home for name, member in self.members.items()}

    @property
    def running(self) -> tuple[str, ...]:
        return tuple(name for name, member in self.members.items() if member.is_running)

    def member(self, name: str) -> Member:
        """Return the member with this name. Raises InvalidInput if there is none."""
        if name not in self.members:
            raise InvalidInput(f"no member is called {name!r}; the members are {', '.join(self.members)}")
        return self.members[name]

    def address(self, name: str) -> NodeAddress:
        """Return the client address of a member's node. The node need not be running."""
        client = self.member(name).created.client
        return NodeAddress(client.host, client.port, self._cards[name].node)

    def addresses(self, names: Iterable[str] | None = None) -> list[NodeAddress]:
        """Return the client addresses of these members, or of all founders, in order."""
        founders = (name for name in self.names if name in self._cards)
        return [self.address(name) for name in (founders if names is None else names)]

    def wallet(self, name: str) -> OrganisationWallet:
        """Load the member's organisation keys."""
        return OrganisationWallet.load(self._cards[name].organisation, self.member(name).layout.office)

    def name_of(self, node: bytes) -> str:
        """Return the name of the member that runs this node."""
        return next(card.name for card in self.founding.genesis.cards if card.node == node)

    def connect(self, links: Links) -> None:
        """Rewrite each node's settings so that, from its next start, its only peers are those in `links`."""
        peers: dict[str, set[str]] = {name: set() for name in self.names}
        for one, other in links:
            peers[self.member(one).name].add(self.member(other).name)
            peers[other].add(one)
        for name, member in self.members.items():
            own = member.created
            others = {peer: self.members[peer].created.p2p for peer in self.names if peer in peers[name]}
            settings = render_config((own.p2p, own.client, own.ops), others, application=self.application)
            member.layout.config.write_text(settings)

    def line(self) -> list[tuple[str, str]]:
        """Return peer links that connect each member only to its neighbours in a line."""
        return list(zip(self.names, self.names[1:], strict=False))

    def mesh(self, without: Links = ()) -> list[tuple[str, str]]:
        """Return links between all pairs of members, except those in `without`."""
        cut = {frozenset(pair) for pair in without}
        return [pair for pair in combinations(self.names, 2) if frozenset(pair) not in cut]

    # Starting and stopping

    async def start(self, *names: str, environ: Mapping[str, str] | None = None, arguments: Sequence[str] = ()) -> None:
        """Start these members' nodes, or all stopped ones, with extra `arguments`. Use `wait_ready` to wait
        for them.
        """
        for name in names or [name for name in self.names if name not in self.running]:
            member = self.member(name)
            if member.is_running:
                raise InvalidInput(f"{name!r} is already running")
            member.layout.ports.unlink(missing_ok=True)
            member.process = self._spawn(member, environ or {}, arguments)

    def _spawn(self, member: Member, environ: Mapping[str, str], arguments: Sequence[str]) -> subprocess.Popen[bytes]:
        with member.log.open("ab") as log:
            return subprocess.Popen(  # noqa: S603 -- our own program, with arguments of our own
                [member.python, "-m", "p2pledger", "start", "--home", str(member.home), *arguments],
                cwd=member.checkout,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=node_environ(environ),
                start_new_session=True,  # keep Ctrl-C away from the nodes; the parent process stops them
            )

    async def wait_ready(self, *names: str, timeout_s: float = READY_S_MAX) -> None:
        """Wait until these members, or all running ones, report on their ops port that they are ready.

        Raises ProcessFailed with the end of the log if a node exits, and Unavailable on timeout.
        """
        for name in names or self.running:
            member = self.member(name)
            with trio.move_on_after(timeout_s):
                while not await self._is_ready(member):
                    await trio.sleep(POLL_S)
                continue
            checks = await self._get(member, "/readyz?verbose")
            raise Unavailable(
                f"{name!r} is not ready after {timeout_s:g} s:\n{checks or 'no answer'}\n{member.log_tail()}"
            )

    async def _is_ready(self, member: Member) -> bool:
        if not member.is_running:
            status = None if member.process is None else member.process.returncode
            raise ProcessFailed(f"{member.name!r} ended with status {status}:\n{member.log_tail()}")
        return await self._get(member, "/readyz") == "ok\n"

    async def ops(self, name: str, target: str) -> str:
        """Send GET `target` to a member's ops port and return the body. Raises Unavailable if there is no reply."""
        body = await self._get(self.member(name), target)
        if body is None:
            raise Unavailable(f"the ops port of {name!r} does not answer")
        return body

    async def metric(self, name: str, metric: str) -> float:
        """Return the sum of a metric over all its labels, or 0 if it has no samples."""
        found = 0.0
        for line in (await self.ops(name, "/metrics")).splitlines():
            if line.startswith((f"{metric} ", f"{metric}{{")):
                found += float(line.rsplit(" ", 1)[1])
        return found

    @staticmethod
    async def _get(member: Member, target: str) -> str | None:
        port = member.ports().get("ops")
        if port is None:
            return None
        data = b""
        with trio.move_on_after(5.0):
            try:
                async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                    await stream.send_all(f"GET {target} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
                    while len(data) < ANSWER_BYTES_MAX and (chunk := await stream.receive_some(65_536)):
                        data += chunk
            except OSError, trio.BrokenResourceError:
                return None
            return data.partition(b"\r\n\r\n")[2].decode(errors="replace")
        return None

    def kill(self, *names: str) -> None:
        """Send SIGKILL to these members' nodes at once, and wait until they have exited."""
        running = [member for member in map(self.member, names) if member.is_running]
        for member in running:
            assert member.process is not None
            member.process.kill()
        for member in running:
            assert member.process is not None
            member.process.wait()

    async def stop(self, *names: str, timeout_s: float = STOP_S_MAX) -> None:
        """Stop these members, or all running ones, with SIGTERM. Raises ProcessFailed unless they exit with
        status 0.
        """
        chosen = [self.member(name) for name in names or self.running]
        for member in chosen:
            if member.process is not None:
                member.process.send_signal(signal.SIGTERM)
        for member in chosen:
            status = await self.wait_end(member.name, timeout_s)
            if status != 0:
                raise ProcessFailed(f"{member.name!r} ended with status {status} on SIGTERM:\n{member.log_tail()}")

    def pids(self) -> dict[str, int]:
        """Return the process ids of the running nodes, by member name."""
        return {
            name: member.process.pid for name, member in self.members.items() if member.process and member.is_running
        }

    def detach(self) -> list[int]:
        """Detach the running nodes so that they outlive this object, and return their process ids."""
        pids = [member.process.pid for member in self.members.values() if member.process and member.is_running]
        for member in self.members.values():
            member.process = None
        return pids

    async def wait_end(self, name: str, timeout_s: float = STOP_S_MAX) -> int:
        """Wait for a node to exit and return its status, which is negative for a signal. Raises Unavailable
        on timeout.
        """
        process = self.member(name).process
        if process is None:
            raise InvalidInput(f"{name!r} was never started")
        with trio.move_on_after(timeout_s):
            while process.poll() is None:
                await trio.sleep(POLL_S)
        if process.returncode is None:
            raise Unavailable(f"{name!r} is still running after {timeout_s:g} s:\n{self.member(name).log_tail()}")
        return process.returncode

    def log_tail(self) -> str:
        """Return the end of every member's log, to help diagnose a failure."""
        return "\n\n".join(f"--- {name}\n{member.log_tail()}" for name, member in self.members.items())

    def events(self, name: str) -> Iterator[Mapping[str, object]]:
        """Yield the JSON events in a member's log."""
        log = self.member(name).log
        for line in log.read_text(errors="replace").splitlines() if log.exists() else ():
            try:
                event = json.loads(line)
            except ValueError:
                continue
            if isinstance(event, dict):
                yield event
