"""Keep a gateway's leases confirmed, by holding a request open at the organisation's node until something changes.

Safety does not depend on this. If the node is silent, or runs a release that cannot be watched, the confirmations grow
old, and each lease is then checked again before it is used.
"""

from collections.abc import Sequence

import trio

from p2pledger.client.requests import FAULTS
from p2pledger.gateway.disclosure.leases.lease import Lease
from p2pledger.gateway.disclosure.leases.open_leases import Leases
from p2pledger.health_wire.api import AccountReply, GetAccount
from p2pledger.health_wire.lease_api import WATCHED_MAX, LeasesChanged, WatchLeases

RETRY_S = 5.0
_WAIT_SHARE = 0.7
"""The fraction of a confirmation's validity after which the node sends the next confirmation."""
_NEW_LEASE_WATCHES_MAX = 8
_FIRST_VERSION = 3
"""Nodes whose software has this protocol version can be watched. Older ones end the session at an unknown request."""


class LeaseKeeper:
    """Watches the leases of one gateway."""

    def __init__(self, leases: Leases, nursery: trio.Nursery) -> None:
        self._leases, self._nursery, self._ledger = leases, nursery, leases.directory.ledger
        self._is_watching = False
        self._can_watch = False
        self._new_lease_watches = 0
        leases.on_opened = self._on_opened

    async def refresh(self) -> bool:
        """Fetch the chain's version and lease limit, and enable leases if our key is registered.

        Return whether it is.
        """
        if self._leases.own is None:
            return False
        try:
            account = await self._ledger.ask_one(self._leases.own, GetAccount(0), AccountReply)
            await self._ledger.update_epochs()
        except FAULTS:
            return False
        await self.is_supported()
        self._leases.is_ready = account.identity is not None
        return self._leases.is_ready

    async def is_supported(self) -> bool:
        """Return whether our node is known to answer requests about leases."""
        if not self._can_watch and self._leases.own is not None:
            condition = await self._ledger.condition(self._leases.own)
            machine = None if condition is None else condition.machine
            self._can_watch = machine is not None and machine.rules >= _FIRST_VERSION
        return self._can_watch

    def _on_opened(self, lease: Lease) -> None:
        if not lease.trust_s:
            return
        if not self._is_watching:
            self._is_watching = True
            self._nursery.start_soon(self._watch_all)
        elif self._can_watch and self._new_lease_watches < _NEW_LEASE_WATCHES_MAX:
            self._new_lease_watches += 1
            self._nursery.start_soon(self._watch_new_lease, lease)

    async def _watch_all(self) -> None:
        while leases := self._leases.all():
            if not (await self.is_supported() and await self._watch(leases[-WATCHED_MAX:])):
                await trio.sleep(RETRY_S)
        self._is_watching = False

    async def _watch_new_lease(self, lease: Lease) -> None:
        """Watch a lease until the next request for all leases includes it."""
        await self._watch([lease])
        self._new_lease_watches -= 1

    async def _watch(self, leases: Sequence[Lease]) -> bool:
        """Wait for the node's next report on these leases, and return whether it came."""
        known = tuple((one.request.access_id, one.version or 0) for one in leases)
        wait_ms, asked_s = max(int(_WAIT_SHARE * leases[0].trust_s * 1000), 50), trio.current_time()
        try:
            with trio.fail_after(RETRY_S):
                reply = await self._ledger.ask_with_retry(leases[0].node, WatchLeases(0, known, wait_ms), LeasesChanged)
        except FAULTS:
            self._can_watch = False  # It may come back with another release.
            return False
        # A reply may have been delayed on its way, so it only vouches for the earliest time at which it can have left.
        changed = dict(reply.changed)
        until_s = asked_s if changed else min(trio.current_time(), asked_s + wait_ms / 1000)
        for lease, (access_id, version) in zip(leases, known, strict=True):
            if access_id in changed:
                lease.on_changed(changed[access_id])
            else:
                lease.on_unchanged(version, until_s)
        return True
