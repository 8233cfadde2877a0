"""Members' real homes, and whole nodes in them over virtual time and memory: what happens follows a seed."""

import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import TypeVar

import trio

from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.links import Node
from p2pledger.engine.events import Now
from p2pledger.home.home import Home
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.home.stores import opened_stores
from p2pledger.node.node import MemberNode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.whole import determinism
from p2pledger.sim.whole.member_clients import PATIENCE
from p2pledger.sim.whole.memory_network import MemoryNetwork, MemoryTransport
from p2pledger.wallet.keyring import PersonKeys, Wallet

T = TypeVar("T")
NAMES = ("North", "East", "South", "West")
ENVIRON = {"P2PLEDGER_VERIFY__THREADS": "0", "P2PLEDGER_NODE__MAP_GIB": "1", "P2PLEDGER_NODE__FREE_MIB_MIN": "0"}


@dataclass
class Running:
    """Some nodes over virtual time and memory."""

    homes: list[Home]
    begins_ms: int
    network: MemoryNetwork
    nursery: trio.Nursery
    scopes: dict[str, trio.CancelScope] = field(default_factory=dict)

    def now(self) -> Now:
        elapsed_ms = int(trio.current_time() * 1000)
        return Now(elapsed_ms, self.begins_ms + elapsed_ms)

    async def disk(self, write: Callable[[], None]) -> None:
        write()
        await trio.sleep(0.002)

    async def start(self, home: Home) -> None:
        """One more."""
        self.homes.append(home)
        await self.nursery.start(self.node, home)

    async def node(self, home: Home, task_status: trio.TaskStatus[None]) -> None:
        host = home.card.name
        with opened_stores(home) as stores:
            transport = MemoryTransport(self.network, host, home.node)
            node = MemberNode(home, stores, NodeEnvironment(self.now, self.disk, transport))
            try:
                with trio.CancelScope() as self.scopes[host]:
                    task_status.started()
                    await node.take_part()
            finally:
                self.network.unplug(host)
                node.engine.executor.close()

    @asynccontextmanager
    async def ledger(self, account: SigningKey) -> AsyncIterator[LedgerClient]:
        nodes = [Node(home.card.name, 7421, home.node) for home in self.homes]
        transport = MemoryTransport(self.network, "client")
        founding, now_s = self.homes[0].founding, lambda: self.now().wall_ms / 1000
        async with open_ledger(founding, nodes, account, PATIENCE, now_s, transport) as ledger:
            yield ledger

    async def register(self, home: Home, number: int) -> PersonKeys:
        """Somebody new at a member; returns with the proven receipt."""
        persona = Wallet(number.to_bytes(32, "big")).at(home.card.organisation)
        async with self.ledger(persona.signing) as ledger:
            await ledger.submit(persona.registration("patient", bytes(32)), cosigners=[home.office().account])  # type: ignore[arg-type]
        return persona


@dataclass
class World:
    """The members' homes, and what was promised to patients."""

    seed: int
    folder: Path
    promised: list[PersonKeys] = field(default_factory=list)
    """Who holds a proven receipt of his registration."""

    def __post_init__(self) -> None:
        self.chance = Random(f"homes {self.seed}")
        secrets.token_bytes = self.chance.randbytes  # type: ignore[assignment]
        members = [(name, "hospital") for name in NAMES]
        parameters = {"timeout_ms": "300", "checkpoint_interval": "5"}
        create_consortium(
            self.folder, members, name="Old", created_ms=WALL_START_MS - 1, parameters=parameters, rules=2
        )

    def home(self, name: str, names: Sequence[str] = NAMES, folder: Path | None = None) -> Home:
        """With the addresses of those who are members now."""
        root = (folder or self.folder) / name.lower()
        peers = "".join(f'{other} = "{other}:7420"\n' for other in names if other != name)
        (root / "config.toml").write_text(
            f'[p2p]\nlisten = "{name}:7420"\n[client]\nlisten = "{name}:7421"\n[p2p.peers]\n{peers}'
        )
        return Home.load(root, ENVIRON)

    def live(self, homes: Sequence[Home], begins_ms: int, story: Callable[[Running], Awaitable[T]]) -> T:
        """These nodes run until the story is told."""

        async def told() -> T:
            async with trio.open_nursery() as nursery:
                running = Running([], begins_ms, MemoryNetwork(self.chance, lambda *_: None), nursery)
                nursery.start_soon(running.network.deliver)
                for home in homes:
                    await running.start(home)
                result = await story(running)
                nursery.cancel_scope.cancel()
            return result

        return determinism.run(self.seed, told)
