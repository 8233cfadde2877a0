"""A machine for each member: a network namespace, a small disk, a clock. What can happen to machines happens here."""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing
from http.client import HTTPConnection, HTTPException
from types import TracebackType

import trio

from p2pledger.cli.common.exit_statuses import FAILURE
from p2pledger.demo.cluster import Cluster, Member
from p2pledger.node.config import Address
from p2pledger.node.genesis.ceremony import CreatedMember, default_members, init_member, install_genesis, render_config
from p2pledger.node.home.home import Layout, load_founding
from tests.chaos.delay import RULE
from tests.chaos.plan import Fault
from tests.node.health import until
from tests.system.consortium import PATIENCE_S, Consortium, N, address, sh

DISK = "3g"
"""Takes memory only for what is written; with less a node warns."""
READY_S = 180.0
"""Only a run that fails waits for so long, or one on a busy machine."""
ROOM_BYTES = 64 * 1024
"""Left on a disk that is about to be full."""


LATER = "Hill Clinic"
"""A member that was not there at the founding."""


class Machines(Cluster):
    """The members of a consortium, each on a machine of its own; as a Cluster, clients and checkers can use it."""

    def __init__(self, network: Consortium) -> None:
        names = [*(name for name, _ in default_members(N)), LATER]
        founding = load_founding(Layout(network.homes[0]))
        later = network.folder / "later"
        init_member(later, LATER, "hospital")
        install_genesis(later, founding.signed, joins=True)
        members = []
        for index, (name, home) in enumerate(zip(names, [*network.homes, later], strict=True)):
            host = address(index)
            own = Address(host, 7420), Address(host, 7421), Address("127.0.0.1", 7422)
            members.append(Member(name, home, CreatedMember(name, home, *own)))
        super().__init__(members, founding)
        self.connect(pair for pair in self.mesh() if LATER not in pair)
        others = {member.name: member.created.p2p for member in members[:-1]}
        members[-1].layout.config.write_text(render_config(own, others))  # it finds them; they cannot name it yet
        self.hands_on = {name: trio.Lock() for name in names}
        """Whoever does something to a machine holds its lock."""
        self._network = network
        self._clock = _faketime()

    def __enter__(self) -> "Machines":
        for index, member in enumerate(self.members.values()):
            (member.home / "data").mkdir(mode=0o700, exist_ok=True)
            sh("mount", "-t", "tmpfs", "-o", f"size={DISK},mode=700", "none", str(member.home / "data"))
            self._network.inside(index, "iptables", "-A", *RULE.split())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        super().__exit__(kind, error, trace)
        for home in self.homes.values():
            if error is not None:
                shutil.copytree(home / "data", home / "kept")
            sh("umount", str(home / "data"))
            if error is not None:
                (home / "kept").rename(home / "data")  # for whoever has to find out what happened

    def _spawn(self, member: Member, environ: Mapping[str, str], arguments: Sequence[str]) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "tests.node.governed", "--home", str(member.home), *arguments]
        with member.log.open("ab") as log:
            return subprocess.Popen(
                ["ip", "netns", "exec", self._namespace(member), *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, **environ},
                start_new_session=True,
            )

    async def _get(self, member: Member, target: str) -> str | None:  # type: ignore[override]
        """The ops port listens on the loopback of the member's own network."""
        port = member.ports().get("ops")
        if port is None:
            return None
        return await trio.to_thread.run_sync(_get, self._namespace(member), port, target)

    def _namespace(self, member: Member) -> str:
        return f"p2pl-{self.names.index(member.name)}"

    # What happens to them

    async def suffer(self, fault: Fault) -> None:
        """Let it happen, and end; then its victims run, though perhaps not ready yet.

        Raises AssertionError where one has ended that should have lived through it.
        """
        victims = [self.names[index] for index in sorted(fault.victims)]
        async with AsyncExitStack() as stack:
            for name in victims:  # always in this order, so that nobody waits for ever
                await stack.enter_async_context(self.hands_on[name])
            await self._suffer(fault, victims)
            ended = set(victims) - set(self.running)
            assert not ended, f"ended by themselves: {', '.join(ended)}\n{self.last_words()}"

    async def _suffer(self, fault: Fault, victims: Sequence[str]) -> None:
        match fault.kind:
            case "slow":
                async with self._slow(fault):
                    await trio.sleep(fault.lasts_s)
            case "lossy":
                rule = f"add rule inet cut in iifname eth0 numgen random mod 100 < {fault.strength} drop"
                for index in fault.victims:
                    self._network.inside(index, "nft", rule)
                await trio.sleep(fault.lasts_s)
                self._network.heal(*fault.victims)
            case "deaf":
                for index in fault.victims:
                    self._network.deafen(index, *((index + 1 + step) % N for step in range(fault.strength)))
                await trio.sleep(fault.lasts_s)
                self._network.heal(*fault.victims)
            case "killed":
                self.kill(*victims)
                await trio.sleep(fault.lasts_s)
                await self.start(*victims)
            case "frozen":
                self._signal(signal.SIGSTOP, victims)
                await trio.sleep(fault.lasts_s)
                self._signal(signal.SIGCONT, victims)
            case "full disk":
                await self._fill(victims[0], fault.lasts_s)
            case "wrong clock":
                await self.restart(victims[0], {**self._clock, "FAKETIME": f"{fault.strength:+d}s"})
                await trio.sleep(fault.lasts_s)
                await self.restart(victims[0], {})
            case "restarted in turn":
                for name in victims:
                    await until(self._are_back, "all nodes", READY_S)
                    await self.restart(name, {})

    @asynccontextmanager
    async def _slow(self, fault: Fault) -> AsyncIterator[None]:
        command = [sys.executable, "-m", "tests.chaos.delay", str(fault.strength)]
        with ExitStack() as stack:
            for index in fault.victims:
                inside = ["ip", "netns", "exec", f"p2pl-{index}", *command]
                pipe = subprocess.PIPE
                process = stack.enter_context(subprocess.Popen(inside, stdin=pipe, stdout=pipe))  # ends with its stdin
                assert process.stdout is not None
                assert await trio.to_thread.run_sync(process.stdout.readline), "packets cannot be held back"
            yield

    async def _fill(self, name: str, lasts_s: float) -> None:
        """Room for a few more blocks: the node ends with the first write that fails (T30)."""
        disk = self.member(name).home / "data"
        state = os.statvfs(disk)
        used = (state.f_blocks - state.f_bfree) * state.f_frsize
        sh("mount", "-o", f"remount,size={used + ROOM_BYTES}", str(disk))
        status = await self.wait_end(name, PATIENCE_S)
        assert status == FAILURE, f"{name!r} ended with status {status} on a full disk"
        await trio.sleep(lasts_s)
        sh("mount", "-o", f"remount,size={DISK}", str(disk))
        await self.start(name)

    async def _are_back(self) -> bool:
        """Whether each takes part, or only follows because it has no seat."""
        told = [await self._get(self.member(name), "/readyz?verbose") or "" for name in self.running]
        return all(each.endswith("\nready\n") or "this node is not a validator" in each for each in told)

    async def restart(
        self, name: str, environ: Mapping[str, str], between: Callable[[], object] = lambda: None
    ) -> None:
        """In order, with something done while it is down. A node that is still starting could not obey."""

        async def is_up() -> bool:
            return await self._get(self.member(name), "/readyz") is not None

        await until(is_up, f"an answer of {name!r}")
        await self.stop(name)
        between()
        await self.start(name, environ=environ)

    def _signal(self, number: signal.Signals, names: Sequence[str]) -> None:
        for name in names:
            process = self.member(name).process
            assert process is not None
            process.send_signal(number)


def _faketime() -> dict[str, str]:
    """What makes a process believe in another wall clock, and leaves it the monotonic one."""
    library = sh("faketime", "-f", "+0s", "printenv", "LD_PRELOAD").stdout.strip()
    return {"LD_PRELOAD": library, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def _get(namespace: str, port: int, target: str) -> str | None:
    """A page as somebody inside the namespace gets it; only this thread goes there, and it comes back."""
    enter = ctypes.CDLL(None, use_errno=True).setns
    with open(f"/run/netns/{namespace}") as there, open("/proc/thread-self/ns/net") as here:
        assert enter(there.fileno(), 0) == 0, os.strerror(ctypes.get_errno())
        try:
            with closing(HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
                connection.request("GET", target)
                return connection.getresponse().read().decode()
        except (OSError, HTTPException):
            return None
        finally:
            assert enter(here.fileno(), 0) == 0, os.strerror(ctypes.get_errno())
