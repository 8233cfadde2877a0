"""Start and stop the servers of the baseline systems."""

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import trio

from bench.baselines.links import PeerLinks, peer_links
from bench.procfs import family_cpu_s
from bench.sessions import end
from p2pledger.primitives.errors import Unavailable
from p2pledger.sim.wan import Wan

READY_S_MAX = 120.0
POSTGRES_USER = "postgres"
"""The user that Debian's PostgreSQL package creates. We need it because PostgreSQL refuses to run as root."""


@dataclass
class Servers:
    """Running servers, and how clients reach them."""

    endpoints: tuple[str, ...] = ()
    processes: list[trio.Process] = field(default_factory=list)
    links: PeerLinks = field(default_factory=PeerLinks)

    def cpu_s(self) -> float:
        """Return the total CPU time of the running servers, or 0 if there are none.

        Children count even after they have exited, because PostgreSQL ends a backend when its client disconnects.
        """
        return sum(family_cpu_s(process.pid) for process in self.processes if process.poll() is None)

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to each server."""
        for process in self.processes:
            process.send_signal(number)


@asynccontextmanager
async def etcd(program: str, folder: Path, ports: Sequence[int], wan: Wan | None, seed: int) -> AsyncIterator[Servers]:
    """Run an etcd cluster with its default durability. Raise Unavailable if it does not start."""
    count = len(ports) // 2
    clients, peers = ports[:count], ports[count:]
    async with peer_links(wan, seed, peers, clients, has_shared_addresses=True) as links:
        advertised = [f"http://127.0.0.1:{links.port(None, i)}" for i in range(count)]
        members = ",".join(f"m{i}={url}" for i, url in enumerate(advertised))
        servers = Servers(tuple(f"127.0.0.1:{port}" for port in clients), links=links)
        try:
            for i in range(count):
                client, peer = f"http://127.0.0.1:{clients[i]}", f"http://127.0.0.1:{peers[i]}"
                command = [program, "--name", f"m{i}", "--data-dir", str(folder / f"m{i}")]
                command += ["--listen-client-urls", client, "--advertise-client-urls", client]
                command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", advertised[i]]
                command += ["--initial-cluster", members, "--initial-cluster-state", "new"]
                command += ["--quota-backend-bytes", "8589934592"]
                servers.processes.append(await _spawn(command, folder / f"m{i}.log"))
            await links.identify([process.pid for process in servers.processes])
            await _until_listening(servers, clients)
            yield servers
        finally:
            await _end_all(servers)


@asynccontextmanager
async def cometbft(
    program: Sequence[str], folder: Path, ports: Sequence[int], wan: Wan | None, seed: int
) -> AsyncIterator[Servers]:
    """Run CometBFT validators, with three ports each. Raise Unavailable if they do not start."""
    p2p, rpc, news = ports[0::3], ports[1::3], ports[2::3]
    nodes = tuple(f"{p2p[i]}:{rpc[i]}:{news[i]}" for i in range(len(p2p)))
    home = folder / "home"
    home.mkdir(parents=True)
    made = await trio.run_process([*program, "found", str(home), *nodes], capture_stderr=True, check=False)
    if made.returncode:
        raise Unavailable(f"cometbft found exited with status {made.returncode}: {made.stderr.decode()[-500:]}")
    async with peer_links(wan, seed, p2p, ports) as links:
        servers = Servers(nodes, links=links)
        try:
            for i in range(len(nodes)):
                seen = [f"{links.port(i, other)}:{rpc[other]}:{news[other]}" for other in range(len(nodes))]
                command = [*program, "node", str(home), str(i), *seen]
                servers.processes.append(await _spawn(command, folder / f"node{i}.log"))
            await _until_listening(servers, ports)
            yield servers
        finally:
            await _end_all(servers)


@asynccontextmanager
async def postgres(initdb: str, program: str, port: int) -> AsyncIterator[Servers]:
    """Run PostgreSQL on loopback with fsync and synchronous_commit on, the defaults. Raise Unavailable on failure."""
    user = _postgres_user()
    folder = Path(tempfile.mkdtemp(prefix="p2pledger-bench-postgres-"))
    servers = Servers((f"postgresql://bench@127.0.0.1:{port}/postgres",))
    try:
        if user is not None:
            os.chown(folder, user.pw_uid, user.pw_gid)
        data = folder / "data"
        made = await trio.run_process(
            [initdb, "-D", str(data), "-U", "bench", "-A", "trust", "--no-instructions"],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            cwd=folder,
            **_as(user),
        )
        if made.returncode:
            raise Unavailable(f"initdb exited with status {made.returncode}: {made.stderr.decode()[-500:]}")
        command = [program, "-D", str(data), "-p", str(port), "-k", str(folder), "-c", "max_connections=100"]
        servers.processes.append(await _spawn(command, folder / "server.log", user))
        await _until_listening(servers, [port])
        yield servers
    finally:
        await _end_all(servers)
        shutil.rmtree(folder, ignore_errors=True)


def _postgres_user() -> pwd.struct_passwd | None:
    """Return the user to run PostgreSQL as, or None for the current one. Raise Unavailable if root lacks that user."""
    if os.geteuid() != 0:
        return None
    try:
        return pwd.getpwnam(POSTGRES_USER)
    except KeyError as error:
        raise Unavailable("PostgreSQL does not run as root, and there is no user postgres") from error


def _as(user: pwd.struct_passwd | None) -> dict[str, Any]:
    return {} if user is None else {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}


async def _spawn(command: Sequence[str], log: Path, user: pwd.struct_passwd | None = None) -> trio.Process:
    with log.open("wb") as file:
        return await trio.lowlevel.open_process(
            list(command),
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            start_new_session=True,
            **_as(user),
        )


async def _until_listening(servers: Servers, ports: Sequence[int]) -> None:
    with trio.move_on_after(READY_S_MAX):
        for port in ports:
            while True:
                ended = next((one for one in servers.processes if one.poll() is not None), None)
                if ended is not None:
                    raise Unavailable(f"a server exited with status {ended.returncode} before it was ready")
                try:
                    await (await trio.open_tcp_stream("127.0.0.1", port)).aclose()
                    break
                except OSError:
                    await trio.sleep(0.1)
        return
    raise Unavailable(f"no server listens on {', '.join(map(str, ports))} after {READY_S_MAX:g} s")


async def _end_all(servers: Servers) -> None:
    with trio.CancelScope(shield=True):
        servers.send_signal(signal.SIGCONT)
        for process in servers.processes:
            await end(process)
