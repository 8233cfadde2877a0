"""Run p2pledger commands against a cluster, as a person at a terminal would."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import trio

from p2pledger.demo.cluster import Cluster
from tests.processes.node.forked import run_forked


class Terminal:
    """A user of a cluster. Commands use no member's home directory unless they are given `--home`."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder
        nodes = [f"{one.host}:{one.port}={one.key.hex()}" for one in cluster.addresses()]
        genesis = cluster.member(cluster.names[0]).layout.genesis
        self.network = ["--genesis", str(genesis), *(word for node in nodes for word in ("--node", node))]

    def command(self, *arguments: object) -> list[str]:
        return [sys.executable, "-m", "p2pledger", *(str(argument) for argument in arguments)]

    async def run(self, *arguments: object, typed: str = "") -> subprocess.CompletedProcess[bytes]:
        """Run a command to its end. `typed` answers its prompts."""
        return await run_forked([str(argument) for argument in arguments], typed.encode())

    async def types(self, *arguments: object, typed: str = "", expect: int = 0) -> Any:
        """Run a command, check its exit status and return its JSON output."""
        done = await self.run(*arguments, "--output", "json", typed=typed)
        assert done.returncode == expect, done.stderr.decode()
        return json.loads(done.stdout) if done.stdout.startswith((b"{", b"[")) else None

    async def killed(self, when: Callable[[], bool], *arguments: object) -> None:
        """Start a command and kill it as soon as `when` holds, unless it ends first."""
        process = await trio.lowlevel.open_process(
            self.command(*arguments), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        while process.poll() is None and not when():
            await trio.sleep(0.005)
        if process.poll() is None:
            process.kill()
        await process.wait()

    async def registers(self, wallet: Path, at: str) -> str:
        """Register the wallet's owner as a patient of a member, and return the patient id."""
        draft, signed = self.folder / f"{at}.draft", self.folder / f"{at}.signed"
        person = [*self.network, "--wallet", wallet, "--at", at]
        home = ["--home", self.cluster.member(at).home, *self.network]
        await self.types("identity", "register", *person, "--to", draft)
        await self.types("tx", "sign", draft, *home, "--to", signed)
        shown = await self.types("tx", "submit", signed, *person)
        return str(shown["events"][0]["did"])
