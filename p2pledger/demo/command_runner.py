"""Stories that are told by the commands themselves, as each member types them: whoever watches can type them again."""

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
from p2pledger.primitives.errors import Code
from p2pledger.storage.files import make_private_folder

OK, REFUSED, UNPROVEN = 0, 4, 5
"""Exit statuses, as docs/running.md lists them."""
RULES = {"heartbeat_ms": 1_000, "checkpoint_interval": 2}


@dataclass(frozen=True, slots=True)
class TypedStage:
    """A running consortium, and a desk for everybody who types."""

    narrator: Narrator
    cluster: Cluster
    folder: Path

    async def types(self, who: str, *words: object, fails_with: Code | int | None = None) -> Any:
        """A command in a member's own home, shown as it was typed; what it answers.

        `fails_with`: the code or the exit status with which it has to fail. Raises DemoFailed where it ends otherwise.
        """
        home = self.cluster.member(who).home
        return await self._run(who, [*words], ["--home", str(home)], fails_with)

    async def person(self, who: str, at: str, *words: object, fails_with: Code | int | None = None) -> Any:
        """The same, by the owner of a wallet, who has no member's home."""
        return await self._run(who, [*words], self.as_person(who, at), fails_with)

    def as_person(self, who: str, at: str) -> list[str]:
        """Options that the environment of somebody's own machine would have."""
        nodes = [f"{one.host}:{one.port}={one.key.hex()}" for one in self.cluster.addresses()]
        genesis = self.cluster.member(at).layout.genesis
        found = ["--genesis", str(genesis), "--wallet", str(self.desk(who) / "wallet"), "--at", at]
        return [*found, *(word for node in nodes for word in ("--node", node))]

    def desk(self, who: str) -> Path:
        """A folder of one's own."""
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
        is_as_told = fails_with.name in said if isinstance(fails_with, Code) else done.returncode == (fails_with or OK)
        if not is_as_told:
            raise DemoFailed(f"{shown} ended with {done.returncode}: {said or done.stdout.decode()}")
        return json.loads(done.stdout) if done.stdout.startswith((b"{", b"[")) else None

    async def enrols(self, who: str, at: str, kind: str = "patient") -> str:
        """A new wallet, and its owner known at an organisation; the id."""
        desk = self.desk(who)
        await self._run(who, ["wallet", "init", desk / "wallet", "--no-passphrase"], [], None)
        draft, signed = desk / "draft", desk / "signed"
        await self.person(who, at, "identity", "register", "--kind", kind, "--to", draft)
        await self.types(at, "tx", "sign", draft, "--to", signed)
        done = await self.person(who, at, "tx", "submit", signed)
        return str(done["events"][0]["did"])


def _short(word: object) -> str:
    """Files by their names."""
    return word.name if isinstance(word, Path) else str(word)
