"""Nodes of this checkout that continue the scenario's chain, and the released programs that use them."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio

from p2pledger.demo.cluster import Cluster, Member
from p2pledger.wallet.keyring import create_wallet
from tests.processes.node.ports import addresses_of, reserved
from tests.releases import scenario
from tests.releases.chain import Chain
from tests.releases.programs import COMMITS, Release, released, require_history

PATIENCE_S = 180


@dataclass
class Consortium:
    """The released programs run at the first member, City, and talk to its node."""

    folder: Path
    chain: Chain
    cluster: Cluster
    releases: dict[str, Release]

    @property
    def home(self) -> Path:
        return self.cluster.member("City").home

    @property
    def nodes(self) -> list[str]:
        """The options that name all running nodes."""
        return [f"--node={one.host}:{one.port}={one.key.hex()}" for one in self.cluster.addresses(self.cluster.running)]

    def acting(self, who: str) -> list[str]:
        """Return the options with which a command acts for City, or for a person who has a wallet in the scenario."""
        if who == "City":
            return [f"--home={self.home}"]
        file = self.folder / "wallets" / who
        if not file.exists():
            create_wallet(file, self.chain.wallet(who), None)
        return [f"--genesis={self.home / 'genesis'}", *self.nodes, f"--wallet={file}", "--at=City"]

    def library(self, release: str, function: str, *arguments: object, nodes: int = 1) -> Any:
        """Call a function of `released/library.py`, which uses the first `nodes` nodes, and return its result."""
        addresses = [[one.host, one.port, one.key.hex()] for one in self.cluster.addresses()[:nodes]]
        return self.releases[release].run("library.py", self.home, json.dumps(addresses), function, *arguments).data


@contextmanager
def running(
    folder: Path, *, is_locked: bool, names: tuple[str, ...] = tuple(COMMITS), default_policy: str = "deny"
) -> Iterator[Consortium]:
    """Play the scenario and start the validators. With `is_locked`, it ends with the votes that lock out 0.2.0.

    The scenario's steps expect the default policy `deny`. A chain with another one is only upgraded.
    """
    require_history()
    with ExitStack() as stack:
        releases = {name: stack.enter_context(released(name, folder)) for name in names}
        created = scenario.create_members(folder / "homes", default_policy)
        chain = Chain(created)
        cluster = stack.enter_context(Cluster([Member(one.name, one.home, one) for one in created], chain.founding))
        stack.enter_context(reserved(addresses_of(cluster)))
        (scenario.play if default_policy == "deny" else scenario.upgrade)(chain)
        if is_locked:
            scenario.lock_out_second_release(chain)
        validators = [one.card.name for one in chain.validators]
        for name in validators:
            chain.write_into(cluster.member(name).home)
        trio.run(_start, cluster, validators)
        yield Consortium(folder, chain, cluster, releases)


async def _start(cluster: Cluster, names: list[str]) -> None:
    await cluster.start(*names)
    await cluster.wait_ready(timeout_s=PATIENCE_S)
