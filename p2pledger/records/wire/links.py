"""A pool of vault connections shared by many readers, because a handshake takes longer than most requests."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TypeVar

import trio

from p2pledger.moved import names_of
from p2pledger.network.connection import AccountSessionsFull
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId
from p2pledger.records.wire.connection import VaultAddress, VaultConnection, open_vault
from p2pledger.records.wire.wire import Answer, Question

R = TypeVar("R", bound=Answer)

CONNECTIONS_MAX = 12
"""The most pooled connections to one vault, each with one request in flight.

By default, a vault accepts 48 connections from an organisation's gateways.
"""
_IDLE_S_MAX = 45.0
"""How long an idle connection is kept. The vault closes one after a minute."""
_UPGRADE_S = 600.0
"""How long to avoid shared connections to an old vault before testing whether it has been upgraded."""


@dataclass(slots=True, eq=False)
class _PooledConnection:
    connection: VaultConnection
    scope: trio.CancelScope
    idle_since: float = 0.0


class VaultConnectionPool:
    """The pooled connections of one account, which authenticates all of them."""

    def __init__(self, nursery: trio.Nursery, chain: ChainId, account: SigningKey) -> None:
        self._nursery, self._chain, self._account = nursery, chain, account
        self._idle: defaultdict[VaultAddress, list[_PooledConnection]] = defaultdict(list)
        self.connections_max = CONNECTIONS_MAX
        self._room: defaultdict[VaultAddress, trio.Semaphore] = defaultdict(
            lambda: trio.Semaphore(self.connections_max)
        )
        self._busy = Counter[VaultAddress]()
        """How many connections are being opened or have a request in flight."""
        self._waiting = defaultdict[VaultAddress, trio.lowlevel.ParkingLot](trio.lowlevel.ParkingLot)
        """The requests that wait for a busy connection, because the vault has refused another."""
        self._direct_until: dict[VaultAddress, float] = {}
        """For vaults that do not support requests on behalf of a reader: when to try one again."""

    async def ask(
        self, address: VaultAddress, question: Question, kind: type[R], reader: SigningKey | None = None
    ) -> R:
        """Send a request like `VaultConnection.ask`, over a pooled connection.

        All requests are idempotent, so one is retried if an idle connection turns out to be broken.
        """
        if reader is not None and self._direct_until.get(address, 0.0) > trio.current_time():
            return await self._ask_directly(address, question, kind, reader)
        async with self._room[address]:
            pooled = self._take_idle(address)
            if pooled is not None:
                try:
                    return await self._ask_pooled(address, pooled, question, kind, reader)
                except Unavailable:
                    if pooled.connection.is_open:
                        raise
                    # The connection was closed while idle, so retry on a new one.
            try:
                pooled = await self._open_or_wait(address)
                return await self._ask_pooled(address, pooled, question, kind, reader)
            except Rejected as error:
                if reader is None or error.code is not Code.E_FORMAT:
                    raise
        found = await self._ask_directly(address, question, kind, reader)  # If this works, the vault is an old release.
        self._direct_until[address] = trio.current_time() + _UPGRADE_S
        return found

    async def _ask_directly(self, address: VaultAddress, question: Question, kind: type[R], reader: SigningKey) -> R:
        async with open_vault(address, reader, self._chain) as connection:
            return await connection.ask(question, kind)

    async def _open_or_wait(self, address: VaultAddress) -> _PooledConnection:
        """Open a connection. If the vault allows the account no more, wait for one of this pool's, if it has any."""
        try:
            with self._using(address):
                opened: _PooledConnection = await self._nursery.start(self._hold, address)
                return opened
        except AccountSessionsFull:
            while (pooled := self._take_idle(address)) is None:
                if not self._busy[address]:
                    raise
                await self._waiting[address].park()
            return pooled

    @contextmanager
    def _using(self, address: VaultAddress) -> Iterator[None]:
        self._busy[address] += 1
        try:
            yield
        finally:
            self._busy[address] -= 1
            self._waiting[address].unpark_all()

    def _take_idle(self, address: VaultAddress) -> _PooledConnection | None:
        """Take the most recently used idle connection, and close those that have been idle for too long."""
        idle, now = self._idle[address], trio.current_time()
        while idle and now - idle[0].idle_since > _IDLE_S_MAX:
            idle.pop(0).scope.cancel()
        return idle.pop() if idle else None

    async def _ask_pooled(
        self,
        address: VaultAddress,
        pooled: _PooledConnection,
        question: Question,
        kind: type[R],
        reader: SigningKey | None,
    ) -> R:
        try:
            with self._using(address):
                return await pooled.connection.ask(question, kind, reader)
        finally:
            if pooled.connection.is_open:
                pooled.idle_since = trio.current_time()
                self._idle[address].append(pooled)
            else:
                pooled.scope.cancel()

    async def _hold(self, address: VaultAddress, task_status: trio.TaskStatus[_PooledConnection]) -> None:
        with trio.CancelScope() as scope:
            async with open_vault(address, self._account, self._chain) as connection:
                task_status.started(_PooledConnection(connection, scope))
                await trio.sleep_forever()


__getattr__ = names_of(__name__)
