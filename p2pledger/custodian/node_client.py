"""The vault service's client for its own node, and for the nodes in `vault.nodes` while that one is down.

It acts as the organisation and keeps its connections open.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from time import monotonic, time
from typing import TypeVar

import structlog
import trio

from p2pledger.chain.address_book import AddressBook
from p2pledger.client.discovery import fetch_address_book
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Links
from p2pledger.client.links import Node as NodeAddress
from p2pledger.client.node_watch import NodeWatch
from p2pledger.client.nonces import Lane
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.client.validator_addresses import with_published_validators
from p2pledger.custodian.service.database import Tables, custodian_of, open_tables
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.custodian.two_machines.account_key import SharedKey, fetch_key, key_in_folder
from p2pledger.execution.addresses import AddressesPublish
from p2pledger.health.key_release.policy import ReleaseRequest
from p2pledger.health.wire.api import Judge, JudgeReply, Question
from p2pledger.home.address_book import update_address_book
from p2pledger.home.change_mark import last_change
from p2pledger.home.home import Home
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, ConfigError, P2PLedgerError, PeerFault, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.node_feeds import Connections
from p2pledger.records.judge.state_copy import FOLDER, StateCopy, copy_keys
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.lane_locks import hold_lane

R = TypeVar("R")
JUDGE_S_MAX = 10.0
FOLLOW_EVERY_S = 0.5
_AFTER_FAILURE_S = 60.0
_ADDRESS_S = 0.25
"""How long the node's address is reused. Finding it reads a file, and one request needs it many times."""

log = structlog.get_logger()


class OwnNode:
    """A client of the organisation's own node. Its replies about state are trusted, but receipts are still verified."""

    def __init__(
        self, home: Home, where: Callable[[], NodeAddress], account: SigningKey, now_s: Callable[[], float] = time
    ) -> None:
        """`where` returns the node's current address, because a restarted node may use another port."""
        self.home, self.where, self.account, self._now_s = home, where, account, now_s
        self._lane, self._located_s = Lane(), 0.0
        self._shared_key: SharedKey | None = None
        self.epochs = Epochs(home.founding, home.layout.passages)
        self._nursery: trio.Nursery | None = None
        self._ledger: TrustedLedger | None = None
        self._copy: StateCopy | None = None
        self._watching = trio.CancelScope()
        self._others = [
            NodeAddress(address.host, address.port, node, home.founding.names.get(node, ""))
            for node, address in home.vault_nodes().items()
            if node != home.node
        ]

    @asynccontextmanager
    async def reached(self) -> AsyncIterator[None]:
        """Keep the connections open for the duration of the block. Requests are only possible inside it.

        Meanwhile, follow rotations of the account key, and reserve nonces if other machines use it too.
        """
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self._follow_account_always)
            if self.home.config.store.url:
                tables = open_tables(self.home, custodian_of(self.home))
                nursery.start_soon(hold_lane, tables.locks, self._lane)
                nursery.start_soon(self._fetch_key_always, tables)
            yield
            nursery.cancel_scope.cancel()

    async def follow_state(self, name: str) -> None:
        """Keep a copy of the rows that decide accesses until cancelled. `name` tells this process from the others."""
        path, keys = self.home.layout.root / FOLDER / f"{name}.db", home_copy_keys(self.home)
        self._copy = self.ledger.copy = StateCopy(path, keys, self._connections, last_change=self._last_change)
        await self._copy.follow()

    def _last_change(self) -> int | None:
        """Read the node's mark. One that it left here before it moved to another machine says nothing."""
        return None if self.home.config.vault.own_node else last_change(self.home.layout)

    def _connections(self) -> Connections:
        return self.ledger.connections()

    @property
    def ledger(self) -> TrustedLedger:
        """A ledger client that prefers this node, at its current address."""
        assert self._nursery is not None, "reached() comes first"
        if self._ledger is not None and monotonic() < self._located_s + _ADDRESS_S:
            return self._ledger
        address, self._located_s = self.where(), monotonic()
        if self._ledger is None or self._ledger.own != address:
            founding = self.home.founding
            links = Links(self._nursery, founding.chain, [address, *self._others], self.account)
            patience = ClientTimeouts(silence_s=JUDGE_S_MAX)
            self._ledger = TrustedLedger(founding, links, self.account, patience, self._now_s, self.epochs, self._lane)
            self._ledger.copy = self._copy
            self._watching.cancel()
            self._watching = trio.CancelScope()
            self._nursery.start_soon(_watch, NodeWatch(self._ledger, address), self._watching)
        return self._ledger

    def follow_addresses(self, book: AddressBook) -> None:
        """Use the members' published addresses wherever those in `vault.nodes` fail, or a hospital lists none."""
        if self.home.config.is_hospital and not self.home.config.vault.nodes:
            own = NodeAddress(*self.home.config.client_listen.local, self.home.node)
            if (found := with_published_validators([own], book, self.epochs.charters)[1:]) != self._others:
                self._others, self._ledger = found, None
            return
        published = {one.node: (at.host, at.port) for one in book.contacts if (at := one.addresses.client)}
        moved = {node.key for node in self._others if published.get(node.key) != (node.host, node.port)}
        others = [
            replace(node, fallback=published.get(node.key) if node.key in moved else None) for node in self._others
        ]
        if [node.fallback for node in others] != [node.fallback for node in self._others]:
            self._others, self._ledger = others, None

    def now_ms(self) -> int:
        """Return this machine's time, which is available even while the node is down."""
        return int(self._now_s() * 1000)

    def follow_account(self) -> None:
        """Reload the organisation's account key, which `keys rotate` may have replaced. Raises ConfigError."""
        own = key_in_folder(self.home)
        account = own if self._shared_key is None else self._shared_key.instead_of(own)
        if account.public != self.account.public:
            self.account, self._ledger = account, None

    async def _follow_account_always(self) -> None:
        """Notice a rotated account key quickly, because no reader is served with the old one."""
        while True:
            await trio.sleep(FOLLOW_EVERY_S)
            try:
                self.follow_account()
            except ConfigError as error:
                log.warning("account_key_not_read", reason=str(error))
                await trio.sleep(_AFTER_FAILURE_S)

    async def _fetch_key_always(self, tables: Tables) -> None:
        while True:
            with suppress(StoreError, ConfigError):  # Both are logged elsewhere.
                self._shared_key = await trio.to_thread.run_sync(fetch_key, self.home, tables, abandon_on_cancel=True)
            await trio.sleep(FOLLOW_EVERY_S)

    async def ask(self, question: Question, kind: type[R]) -> R:
        """Send a request and return the reply. Raises Unavailable, also for a rejection or timeout, or PeerFault."""
        address, what = self.where(), type(question).__name__
        try:
            return await self.ledger.ask_unverified(question, kind)
        except Rejected as error:
            raise Unavailable(f"our own {address} refuses {what}: {error.detail}") from error

    async def judge(self, request: ReleaseRequest, reader: AccountKey) -> Code:
        """Return the code with which our own node would answer this reader's request for key shares.

        Raises like `ask`.
        """
        reply = await self.ask(Judge(0, request, reader), JudgeReply)
        return Code(reply.code) if reply.code in Code.__members__.values() else Code.E_INTERNAL

    async def refresh_members(self) -> None:
        """Update the epoch cache in the home directory with the current validators. A failure leaves it unchanged."""
        with trio.move_on_after(JUDGE_S_MAX), suppress(P2PLedgerError, PeerFault):
            await self.ledger.update_epochs()

    async def refresh_address_book(self) -> None:
        """Update the home's address book, in case no node runs in this home. A failure leaves it unchanged."""
        if self.epochs.can(AddressesPublish) or self.epochs.charters.newest.epoch:
            with trio.move_on_after(JUDGE_S_MAX), suppress(P2PLedgerError, trio.TooSlowError):
                book, home = await fetch_address_book(self.ledger), self.home
                await trio.to_thread.run_sync(update_address_book, home.layout.address_book, home.founding, book)


async def _watch(watch: NodeWatch, scope: trio.CancelScope) -> None:
    with scope:
        await watch.watch_always()


def home_copy_keys(home: Home) -> StoreKeys:
    """Return the keys of the copies of the state in a home directory. Raises ConfigError."""
    return copy_keys(custodian_of(home).handle_key, home.founding.chain)
