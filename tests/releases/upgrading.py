"""A consortium that an earlier release has founded, as its operators run it with the programs of either release."""

import json
import re
import subprocess
import sys
import time
import tomllib
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import trio

from bench.gateway.programs import Program
from p2pledger.demo.cluster import Cluster, Member, node_environ
from p2pledger.demo.gateway import free_port
from p2pledger.home.config import Address
from p2pledger.home.home import load_founding
from p2pledger.home.layout import Layout
from p2pledger.home.settings_editor import toml_text
from p2pledger.node.genesis.ceremony import CreatedMember
from tests.processes.node.forked import run_forked
from tests.processes.node.health import until
from tests.processes.node.ports import addresses_of, reserved
from tests.releases.consortium import PATIENCE_S
from tests.releases.programs import Release, Result, released

PREVIOUS = "0.4.0"
BEFORE_NEWEST_PROTOCOL = "0.3.0"
"""The last release that founded chains with the protocol version before the newest."""
OLD, NEW = "old release", "this checkout"
CITY = "City Hospital"
GATEWAY = "gateway"
"""Who runs the commands that take a gateway's folder, and neither a home nor a wallet."""
_PARAMETERS = {"notice_ms": 1_000, "heartbeat_ms": 1_000, "checkpoint_interval": 10, "refusals_max": 100_000}
_LOAD = Path(__file__).with_name("released") / "load.py"
_RETRY_S = 0.5


@dataclass
class Load:
    """The process of `released/load.py`."""

    process: subprocess.Popen[bytes]
    output: Path
    log: Path

    def reported(self, kind: str) -> list[dict[str, Any]]:
        assert self.process.poll() in (None, 0), self.log.read_text()
        whole_lines = self.output.read_text().split("\n")[:-1]
        return [row for row in map(json.loads, whole_lines) if row["kind"] == kind]

    async def finishes(self, kind: str, since_ms: int) -> None:
        async def has_finished() -> bool:
            return any(row["began_ms"] > since_ms for row in self.reported(kind))

        await until(has_finished, f"another {kind} in {self.output}", PATIENCE_S)


@dataclass
class Operators:
    """Runs the members' commands and programs. Only City Hospital has records, and so a vault service."""

    folder: Path
    cluster: Cluster
    old_version: str
    release: Release
    vault: Program
    stack: ExitStack
    loads: list[Load] = field(default_factory=list)
    printed: str = ""
    """The output of all commands so far."""

    def environ(self, release: str) -> Mapping[str, str]:
        return self.release.environ if release == OLD else {}

    async def run(self, release: str, who: str, *words: object) -> Result:
        """Run a command for a member, for GATEWAY, or for the person at City Hospital who has the wallet `who`."""
        arguments = [*map(str, words), *self._acting(who)]
        if release == OLD:
            result = await trio.to_thread.run_sync(self.release.run, *arguments)
        else:
            done = await run_forked(arguments)
            result = Result(done.returncode, done.stdout.decode(), done.stderr.decode())
        self.printed += result.out + result.err
        print(f"$ [{release}, {who}]", *words, f"-> {result.status}\n{result.out[:1_500]}{result.err}")
        return result

    async def must(self, release: str, who: str, *words: object) -> Result:
        result = await self.run(release, who, *words)
        assert result.status == 0, f"{release}, {who}: {words}: {result.out}{result.err}"
        return result

    async def wait_for(self, pattern: str, release: str, who: str, *words: object) -> None:
        """Repeat a command until its output matches."""
        with trio.fail_after(PATIENCE_S):
            while not re.search(pattern, (await self.run(release, who, *words)).out):
                await trio.sleep(_RETRY_S)

    def _acting(self, who: str) -> list[str]:
        if who == GATEWAY:
            return []
        if who in self.cluster.names:
            return [f"--home={self.cluster.homes[who]}"]
        nodes = [f"--node={one.host}:{one.port}={one.key.hex()}" for one in self.cluster.addresses()]
        return [f"--genesis={self.genesis}", *nodes, f"--wallet={self.folder / who}", f"--at={CITY}"]

    @property
    def genesis(self) -> Path:
        return self.cluster.homes[CITY] / "genesis"

    async def register(self, name: str, kind: str) -> str:
        """Register a person or a service with the old release, as the tutorial does, and return the id."""
        wallet, draft, signed = (self.folder / f"{name}{ending}" for ending in ("", ".draft", ".signed"))
        await trio.to_thread.run_sync(self.release.must, "wallet", "init", wallet, "--no-passphrase")
        await self.must(OLD, name, "identity", "register", f"--kind={kind}", f"--to={draft}")
        await self.must(OLD, CITY, "tx", "sign", draft, f"--to={signed}")
        (did,) = re.findall(r"did=(\w+)", (await self.must(OLD, CITY, "tx", "submit", signed)).out)
        if kind == "practitioner":
            await self.must(OLD, CITY, "identity", "credential", f"--subject={did}", "--role=physician")
        return did

    def configure(self, **sections: Mapping[str, object]) -> None:
        """Add settings to City's config.toml."""
        file = self.cluster.member(CITY).layout.config
        settings = tomllib.loads(file.read_text())
        file.write_text(
            toml_text(settings | {name: {**settings.get(name, {}), **new} for name, new in sections.items()})
        )

    async def start_vault(self, release: str) -> None:
        self.vault.environ = self.environ(release)
        await self.vault.start()

    async def stop_vault(self) -> None:
        await stop(self.vault)

    def start_load(self, release: str, doctor: str) -> None:
        """Start a physician's load with the library of a release."""
        nodes = json.dumps([[one.host, one.port, one.key.hex()] for one in self.cluster.addresses()])
        wallet, card, index = (self.folder / name for name in (doctor, f"{doctor}.card", "index"))
        command = [sys.executable, "-P", _LOAD, self.cluster.homes[CITY], nodes, str(self.vault.port)]
        output, log = self.folder / f"{doctor}.jsonl", self.folder / f"{doctor}.log"
        with output.open("wb") as out, log.open("wb") as err:
            streams = {"stdin": subprocess.PIPE, "stdout": out, "stderr": err}
            process = subprocess.Popen(
                [*command, wallet, card, index], env=node_environ(self.environ(release)), **streams
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        self.loads.append(Load(process, output, log))

    async def load_goes_on(self) -> None:
        """Wait until each load has done a story, and a read if the vault is up, that began after this call."""
        now_ms = time.time_ns() // 1_000_000
        for load in self.loads:
            for kind in ("story", "read") if self.vault.process else ("story",):
                await load.finishes(kind, now_ms)

    async def stop_load(self) -> None:
        for load in self.loads:
            load.process.stdin.close()
        for load in self.loads:
            assert await trio.to_thread.run_sync(load.process.wait, PATIENCE_S) == 0, load.log.read_text()

    def reported(self, kind: str) -> list[dict[str, Any]]:
        return [row for load in self.loads for row in load.reported(kind)]


async def stop(program: Program) -> None:
    """Stop a service as systemd does, and require a clean exit."""
    program.process.terminate()
    assert await trio.to_thread.run_sync(program.process.wait, PATIENCE_S) == 0, program.log.read_text()
    program.process = None


@asynccontextmanager
async def old_consortium(version: str, folder: Path) -> AsyncIterator[Operators]:
    """Found four members with the old release, and run their nodes and City's vault service with it."""
    with ExitStack() as stack:
        release = stack.enter_context(released(version, folder))
        cluster = _found(release, folder / "net")
        stack.enter_context(reserved(addresses_of(cluster)))
        stack.enter_context(cluster)
        stack.callback(lambda: print(cluster.log_tail()))  # pytest shows it if the test fails
        serve = [sys.executable, "-m", "p2pledger", "vault", "serve", f"--home={cluster.homes[CITY]}"]
        vault = Program("vault service", serve, await free_port(), folder / "vault.log")
        stack.callback(vault.kill)
        operators = Operators(folder, cluster, version, release, vault, stack)
        operators.configure(vault={"listen": f"127.0.0.1:{vault.port}", "ops_listen": "127.0.0.1:0"})
        await cluster.start(environ=release.environ)
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        await operators.start_vault(OLD)
        for name in cluster.names:
            await operators.wait_for("holds a share +yes", OLD, name, "chain", "threshold-key", "status")
        yield operators


def _found(release: Release, folder: Path) -> Cluster:
    parameters = [f"--param={key}={value}" for key, value in _PARAMETERS.items()]
    members = []
    for row in release.run("genesis", "create-local", folder, "--base-port=0", *parameters, "--output=json").data:
        addresses = (Address.parse(row[port]) for port in ("p2p", "client", "ops"))
        created = CreatedMember(row["name"], Path(row["home"]), *addresses)
        members.append(Member(created.name, created.home, created))
    return Cluster(members, load_founding(Layout(members[0].home)))
