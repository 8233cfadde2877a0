"""Send a member's services the state rows that decide accesses: all of them once, and then each block's changes.

The node keeps the recent changes in memory, and nothing for each follower. If it cannot list every change since a
follower's last block, it says so, and the follower fills its copy again.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import takewhile
from typing import TypeAlias

import trio
from msgspec import structs

from p2pledger.health import deciding_rows
from p2pledger.health.deployed import calls
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.identity import directory
from p2pledger.health.wire.copy_api import FeedPass, FeedPlace, FollowRows, Row, RowChanges
from p2pledger.node.client_port.feed import History
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, ChainId, Height, Millis
from p2pledger.primitives.signatures import verify
from p2pledger.state.view import Writes

KEPT_BYTES_MAX = 6 * 1024 * 1024
"""The memory for recent changes, which is enough for about 20,000 rows. They all fit into one reply, with a page."""
PAGE_ROWS, PAGE_BYTES = 500, 512 * 1024
"""How much of the state is examined for one page, on the thread that runs consensus."""
_ROW_OVERHEAD = 200
_Block: TypeAlias = tuple[Height, tuple[Row, ...]]
_verify_pass = lru_cache(256)(verify)


@dataclass(eq=False)
class RowFeed:
    """Answers `FollowRows`, on the driver's thread."""

    history: History
    next_block: Callable[[], Awaitable[None]]
    is_current: Callable[[], bool]
    time_of: Callable[[Height], Millis | None]
    now_ms: Callable[[], int]
    chain: ChainId
    _noted: int = -1
    _floor: int = 0
    """All changes after this height are in `_blocks`."""
    _blocks: deque[_Block] = field(default_factory=deque)
    _bytes: int = 0
    _contracts: Mapping[str, bool] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._start_at(self.history.executed)

    def note(self, height: Height, writes: Writes) -> None:
        """Note what a block has written. Call this for every block, once the state has its writes."""
        kinds = deciding_rows.KINDS
        keys = [key for key in writes if key[0] in kinds]
        is_deployment = any(key[:1] == deployed_keys.DEPLOYMENT for key in keys)
        if self._noted != height - 1 or (is_deployment and not self._follow_deployments()):
            self._start_at(height)
            return
        self._noted = height
        if rows := tuple((key, writes[key]) for key in keys if self._is_read(key)):
            self._blocks.append((height, rows))
            self._bytes += _size(rows)
        while self._bytes > KEPT_BYTES_MAX:
            self._floor, dropped = self._blocks.popleft()
            self._bytes -= _size(dropped)

    def _is_read(self, key: bytes) -> bool:
        contract = deployed_keys.contract_of(key)
        return contract is None or contract in self._contracts

    def _follow_deployments(self) -> bool:
        """Note which contracts policies read now. Return False if they need existing rows that no copy has."""
        state = self.history.state
        before, self._contracts = self._contracts, deciding_rows.contracts_read(state)
        return not any(calls.size_of(name, state) for name, _ in self._contracts.items() - before.items())

    def _start_at(self, height: int) -> None:
        self._noted, self._floor, self._bytes = height, height, 0
        self._blocks.clear()
        self._contracts = deciding_rows.contracts_read(self.history.state)

    def _notice_snapshot(self) -> None:
        """Start again if the node has installed a snapshot, whose changes it does not know."""
        if self._noted != self.history.executed:
            self._start_at(self.history.executed)

    def last_change(self, member: bytes, since: int = 0) -> int:
        """Return a height that a member's copy must have reached, if it has all changes up to `since`."""
        self._notice_snapshot()
        selection = deciding_rows.MemberRows(member, self._contracts, self.history.state)
        recent = takewhile(lambda block: block[0] > since, reversed(self._blocks))
        return next((height for height, rows in recent if any(selection.include(*row) for row in rows)), self._floor)

    async def answer(self, account: AccountKey, request: FollowRows) -> RowChanges:
        """Answer one request. Raises Rejected with E_ROLE or E_STALE."""
        member, since = self._member_of(account, request.feed_pass), request.since
        seen = self.history.executed if since is None else since.height
        if seen > self.history.executed:
            raise Rejected(Code.E_STALE, f"this node has not executed block {seen} yet")
        is_fork = since is not None and self.time_of(seen) not in (None, since.time_ms)
        deadline = trio.current_time() + request.wait_ms / 1000
        while True:
            self._notice_snapshot()
            height = self.history.executed
            if is_fork or seen < self._floor:
                return self._reply(request, height, None)
            page, rest = ((), None) if request.fill_from is None else self._page(member, request.fill_from)
            blocks, seen = await self._changes(member, seen), height
            if blocks or request.fill_from is not None or trio.current_time() >= deadline:
                return structs.replace(self._reply(request, height, blocks), page=page, fill_from=rest)
            if seen == self.history.executed:
                with trio.move_on_at(deadline):
                    await self.next_block()

    def _reply(self, request: FollowRows, height: Height, blocks: tuple[_Block, ...] | None) -> RowChanges:
        until = FeedPlace(height, self.time_of(height) or Millis(0))
        return RowChanges(request.id, request.since, until, blocks, self.is_current())

    def _member_of(self, account: AccountKey, shown: FeedPass | None) -> bytes:
        """Return whose rows a key may copy. A suspended member still may, or its services would not learn of that."""
        state = self.history.state
        if (own := directory.organisation_by_key(account, state)) is not None:
            return own.id
        if shown is not None and self.now_ms() < shown.until_ms:
            member, gateway = (
                directory.organisation_of(shown.organisation, state),
                directory.identity_by_key(account, state),
            )
            is_usable = gateway is None or not gateway.is_suspended
            signed = FeedPass.to_sign(self.chain, account, shown.until_ms)
            if member is not None and is_usable and _verify_pass(member.account, signed, shown.signature):
                return member.id
        raise Rejected(Code.E_ROLE, f"key {account.hex()} is neither a member's, nor a gateway's with a valid pass")

    async def _changes(self, member: bytes, since: int) -> tuple[_Block, ...]:
        found = list[_Block]()
        for height, rows in [*takewhile(lambda block: block[0] > since, reversed(self._blocks))]:
            if own := self._own(member, rows):
                found.append((height, own))
            await trio.lowlevel.checkpoint()
        return tuple(reversed(found))

    def _page(self, member: bytes, start: bytes) -> tuple[tuple[Row, ...], bytes | None]:
        """Return the member's rows among the next ones, and the key at which to go on."""
        rows, size = list[Row](), 0
        for prefix in deciding_rows.prefixes(self._contracts):
            if prefix < start[: len(prefix)]:
                continue
            for key, value in self.history.state.scan(
                prefix, start[len(prefix) :] if start.startswith(prefix) else b""
            ):
                if len(rows) == PAGE_ROWS or size > PAGE_BYTES:
                    return self._own(member, rows), key
                if self._is_read(key):
                    rows.append((key, value))
                    size += len(value)
        return self._own(member, rows), None

    def _own(self, member: bytes, rows: Iterable[Row]) -> tuple[Row, ...]:
        """Return the member's rows in order, so that all nodes give the same reply."""
        selection = deciding_rows.MemberRows(member, self._contracts, self.history.state)
        return tuple(sorted(row for row in rows if selection.include(*row)))


def _size(rows: Iterable[Row]) -> int:
    return sum(len(key) + len(value or b"") + _ROW_OVERHEAD for key, value in rows)
