"""Run each member's node on a simulated machine with its own network, small disk and clock, and inject faults."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path
from types import TracebackType

import trio

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.demo.chaos.namespaces import Namespaces, address, http_get, prefix, run_command
from p2pledger.demo.chaos.packet_queue import RULE
from p2pledger.demo.chaos.plan import Fault
from p2pledger.demo.chaos.waiting import READY_S, ChaosFailure, until
from p2pledger.demo.cluster import Cluster, Member, node_environ
from p2pledger.home.config import Address
from p2pledger.home.home import load_founding
from p2pledger.home.layout import Layout
from p2pledger.node.genesis.ceremony import (
    CreatedMember,
    create_consortium,
    default_members,
    init_member,
    install_genesis,
    render_config,
)

DISK = "3g"
"""The size of a machine's disk. A node warns about a smaller one, and only what is written takes up memory."""
ROOM_BYTES = 64 * 1024
"""The space that is left on a disk that is about to fill up."""
PARAMETERS = {"heartbeat_ms": "500", "timeout_ms": "500", "timeout_cap_ms": "2000"}
LATER = "Hill Clinic"
"""The member that is not a founder, and asks to join during the run."""


class Machines(Cluster):
    """A cluster whose members each have a machine. The founders come first, and then the member `LATER`."""

    def __init__(self, folder: Path, network: Namespaces, founders: int, application: str) -> None:
        """Found a consortium in `folder`. `application` is the nodes' setting `node.application`."""
        created = create_consortium(
            folder,
            default_members(founders),
            name="Chaos run",
            created_ms=time.time_ns() // 1_000_000,
            parameters=PARAMETERS,
            rules=PROTOCOL_VERSION,
            application=application,
        )
        founding, later = load_founding(Layout(created[0].home)), folder / "later"
        init_member(later, LATER, "hospital")
        install_genesis(later, founding.signed, joins=True)
        members = []
        for index, (name, home) in enumerate([*((one.name, one.home) for one in created), (LATER, later)]):
            own = Address(address(index), 7420), Address(address(index), 7421), Address("127.0.0.1", 7422)
            members.append(Member(name, home, CreatedMember(name, home, *own)))
        super().__init__(members, founding)
        self.application = application
        self.founders = self.names[:-1]
        self.connect(pair for pair in self.mesh() if LATER not in pair)
        # The new member dials the founders, whose settings cannot name it before it is admitted.
        others = {member.name: member.created.p2p for member in members[:-1]}
        members[-1].layout.config.write_text(render_config(own, others, application=application))
        self.locks = {name: trio.Lock() for name in self.names}
        """A task holds a machine's lock while it disrupts or restarts that machine."""
        self._network = network
        self._clock = _faketime()

    def __enter__(self) -> "Machines":
        for index, member in enumerate(self.members.values()):
            (member.home / "data").mkdir(mode=0o700, exist_ok=True)
            run_command("mount", "-t", "tmpfs", "-o", f"size={DISK},mode=700", "none", str(member.home / "data"))
            self._network.inside(index, "iptables", "-A", *RULE.split())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        super().__exit__(kind, error, trace)
        for home in self.homes.values():
            if error is not None:
                shutil.copytree(home / "data", home / "kept")
            run_command("umount", str(home / "data"))
            if error is not None:
                (home / "kept").rename(home / "data")  # Keep the stores of a failed run for inspection.

    def _spawn(self, member: Member, environ: Mapping[str, str], arguments: Sequence[str]) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "p2pledger.demo.chaos.node", "--home", str(member.home), *arguments]
        with member.log.open("ab") as log:
            return subprocess.Popen(
                [*prefix(self.names.index(member.name)), *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=node_environ(environ),
                start_new_session=True,
            )

    async def _get(self, member: Member, target: str) -> str | None:  # type: ignore[override]
        """Fetch a page from the ops port, which listens on the loopback of the member's own network."""
        port = member.ports().get("ops")
        if port is None:
            return None
        return await trio.to_thread.run_sync(http_get, self.names.index(member.name), port, target)

    # Faults

    async def suffer(self, fault: Fault) -> None:
        """Inject a fault and end it again. Afterwards its victims are running, though perhaps not yet ready.

        Raise ChaosFailure if a node has exited that should have survived.
        """
        victims = [self.names[index] for index in sorted(fault.victims)]
        async with AsyncExitStack() as stack:
            for name in victims:  # Always in the same order, to avoid deadlock.
                await stack.enter_async_context(self.locks[name])
            await self._suffer(fault, victims)
            ended = set(victims) - set(self.running)
            if ended:
                raise ChaosFailure(f"these nodes exited by themselves: {', '.join(ended)}\n{self.log_tail()}")

    async def _suffer(self, fault: Fault, victims: Sequence[str]) -> None:
        match fault.kind:
            case "slow":
                async with self._slow(fault):
                    await trio.sleep(fault.lasts_s)
            case "lossy":
                for index in fault.victims:
                    self._network.lose(index, fault.strength)
                await trio.sleep(fault.lasts_s)
                self._network.heal(*fault.victims)
            case "deaf":
                for index in fault.victims:
                    self._network.deafen(
                        index, *((index + 1 + step) % len(self.founders) for step in range(fault.strength))
                    )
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
                    await until(self._are_back, "all nodes to be ready")
                    await self.restart(name, {})

    @asynccontextmanager
    async def _slow(self, fault: Fault) -> AsyncIterator[None]:
        command = [sys.executable, "-m", "p2pledger.demo.chaos.packet_queue", str(fault.strength)]
        with ExitStack() as stack:
            for index in fault.victims:
                inside = [*prefix(index), *command]
                pipe = subprocess.PIPE
                process = stack.enter_context(subprocess.Popen(inside, stdin=pipe, stdout=pipe))  # It exits with stdin.
                assert process.stdout is not None
                if not await trio.to_thread.run_sync(process.stdout.readline):
                    raise ChaosFailure("packets cannot be delayed: the kernel's packet queue (NFQUEUE) has failed")
            yield

    async def _fill(self, name: str, lasts_s: float) -> None:
        """Leave room for only a few more blocks. The node must exit at the first write that fails (T30)."""
        disk = self.member(name).home / "data"
        state = os.statvfs(disk)
        used = (state.f_blocks - state.f_bfree) * state.f_frsize
        run_command("mount", "-o", f"remount,size={used + ROOM_BYTES}", str(disk))
        status = await self.wait_end(name, READY_S)
        if status != 1:
            raise ChaosFailure(f"{name!r} exited with status {status} on a full disk, instead of 1")
        await trio.sleep(lasts_s)
        run_command("mount", "-o", f"remount,size={DISK}", str(disk))
        await self.start(name)

    async def _are_back(self) -> bool:
        """Tell whether every node is ready, or only follows the chain because it is not a validator."""
        told = [await self._get(self.member(name), "/readyz?verbose") or "" for name in self.running]
        return all(each.endswith("\nready\n") or "this node is not a validator" in each for each in told)

    async def restart(
        self, name: str, environ: Mapping[str, str], between: Callable[[], object] = lambda: None
    ) -> None:
        """Stop a node cleanly, call `between`, and start it again. A node that is still starting is waited for."""

        async def is_up() -> bool:
            return await self._get(self.member(name), "/readyz") is not None

        await until(is_up, f"the ops port of {name!r}")
        await self.stop(name)
        between()
        await self.start(name, environ=environ)

    def _signal(self, number: signal.Signals, names: Sequence[str]) -> None:
        for name in names:
            process = self.member(name).process
            assert process is not None
            process.send_signal(number)


def _faketime() -> dict[str, str]:
    """Return the environment that lets FAKETIME shift a process's wall clock, but not its monotonic clock."""
    library = run_command("faketime", "-f", "+0s", "printenv", "LD_PRELOAD").stdout.strip()
    return {"LD_PRELOAD": library, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
