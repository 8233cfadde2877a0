"""Have a running node compact its stores. `compaction.py` does the work."""

import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from p2pledger.client.ledger import LedgerClient
from p2pledger.home.home import Home
from p2pledger.home.home_lock import holder_of
from p2pledger.network.settings_api import Compact, CompactReply
from p2pledger.node.maintenance.compaction import require_room_to_compact
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, StoreError, Unavailable, Unreachable

Ask = Callable[[SigningKey, Callable[[LedgerClient], Awaitable[Any]]], Any]
"""Runs a request at the home's node, with a client that signs with the given key."""
_POLL_S = 1.0
"""How often to check whether the node is ready again."""
_UNLOCKED_POLLS_MAX = 10
"""The node releases its home for a moment before and after compacting. For longer, it has exited."""


def compacted_by_node(home: Home, ask: Ask, say: Callable[[str], None], anyway: bool) -> Sequence[dict[str, object]]:
    """Ask the running node to compact its stores, and wait until it is ready again."""

    async def work(ledger: LedgerClient) -> CompactReply:
        return await ledger.ask_unverified(Compact(0, anyway), CompactReply)

    require_room_to_compact(home)
    files = [store / "data.mdb" for store in (home.ledger, home.state)]
    before = [file.stat() for file in files]
    reply = ask(home.keys.node, work)
    if reply.failure:
        raise ConfigError(reply.failure)
    say("the node is compacting its stores")
    _await_return(ask, home)
    if unchanged := [file for file, old in zip(files, before, strict=True) if file.stat().st_ino == old.st_ino]:
        raise StoreError(f"{unchanged[0].parent} was not compacted; 'compaction_failed' in the node's log says why")
    return [
        {"store": file.parent.name, "before": old.st_size, "after": file.stat().st_size}
        for file, old in zip(files, before, strict=True)
    ]


def _await_return(ask: Ask, home: Home) -> None:
    async def work(ledger: LedgerClient) -> bool:
        return (await ledger.status()).is_ready

    unlocked = 0
    while True:
        time.sleep(_POLL_S)
        unlocked = 0 if holder_of(home.layout.lock) is not None else unlocked + 1
        if unlocked > _UNLOCKED_POLLS_MAX:
            raise StoreError("the node has stopped instead of coming back; see its log, or run 'p2pledger doctor'")
        try:
            if ask(home.keys.node, work):
                return
        except Unreachable, Unavailable:
            continue
