"""Run real `p2pledger` commands for the profile demos, and print each one so that the reader can repeat it."""

import json
import shlex
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio
from rich.markup import escape

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.narrator import DemoFailed, Narrator
from p2pledger.home.files import make_private_folder
from p2pledger.primitives.errors import Code

OK, REFUSED, UNPROVEN = 0, 4, 5
"""Exit statuses of the `p2pledger` command."""
RULES = {"heartbeat_ms": 1_000, "checkpoint_interval": 2}


@dataclass(frozen=True, slots=True)
class CommandRunner:
    """A helper that runs commands against a running consortium, with a private folder for each person."""

    narrator: Narrator
    cluster: Cluster
    folder: Path

    async def types(self, who: str, *words: object, fails_with: Code | int | None = None) -> Any:
        """Print a command, run it with a member's home, and return its parsed JSON output.

        `fails_with` is the code or exit status with which the command must fail. Raises DemoFailed on any other
        outcome.
        """
        home = self.cluster.member(who).home
        return await self._run(who, [*words], ["--home", str(home)], fails_with)

    async def person(self, who: str, at: str, *words: object, fails_with: Code | int | None = None) -> Any:
        """Run a command like `types`, but as a person who has only a wallet, registered at the member `at`."""
        return await self._run(who, [*words], self.as_person(who, at), fails_with)

    def as_person(self, who: str, at: str) -> list[str]:
        """Return the command-line options that a person would set as environment variables on their own machine."""
        nodes = [f"{one.host}:{one.port}={one.key.hex()}" for one in self.cluster.addresses()]
        genesis = self.cluster.member(at).layout.genesis
        found = ["--genesis", str(genesis), "--wallet", str(self.desk(who) / "wallet"), "--at", at]
        return [*found, *(word for node in nodes for word in ("--node", node))]

    def desk(self, who: str) -> Path:
        """Return a person's private folder, creating it if necessary."""
        folder = self.folder / who
        make_private_folder(folder)
        return folder

    async def _run(self, who: str, words: list[object], hidden: list[str], fails_with: Code | int | None) -> Any:
        shown = shlex.join(_short(word) for word in words)
        self.narrator.say(f"  [dim]{escape(who)} $[/] p2pledger {escape(shown)}")
        command = [sys.executable, "-m", "p2pledger", *map(str, words), *hidden, "--output", "json"]
        done = await trio.run_process(
            command, stdin=b"", capture_stdout=True, capture_stderr=True, check=False, start_new_session=True
        )
        said = done.stderr.decode()
        as_expected = fails_with.name in said if isinstance(fails_with, Code) else done.returncode == (fails_with or OK)
        if not as_expected:
            raise DemoFailed(
                f"`p2pledger {shown}` exited with unexpected status {done.returncode}: {said or done.stdout.decode()}"
            )
        if fails_with is not None:
            reason = fails_with.name if isinstance(fails_with, Code) else f"exit status {fails_with}"
            self.narrator.say(f"    [dim]fails, as it should ({reason})[/]")
        return json.loads(done.stdout) if done.stdout.startswith((b"{", b"[")) else None

    async def enrols(self, who: str, at: str, kind: str = "patient") -> str:
        """Create a wallet, register its owner at an organisation, and return the new id."""
        desk = self.desk(who)
        await self._run(who, ["wallet", "init", desk / "wallet", "--no-passphrase"], [], None)
        draft, signed = desk / "draft", desk / "signed"
        await self.person(who, at, "identity", "register", "--kind", kind, "--to", draft)
        await self.types(at, "tx", "sign", draft, "--to", signed)
        done = await self.person(who, at, "tx", "submit", signed)
        return str(done["events"][0]["did"])


def _short(word: object) -> str:
    """Format an argument for display, shortening a path to its file name."""
    return word.name if isinstance(word, Path) else str(word)
