"""Choose the nonces of a reader's access requests, around those that wait in the journal.

A node admits a nonce only within a window of the reader's highest, and a gateway uses every sixteenth. About 60 unsent
accesses therefore fill the window. Journalled accesses are numbered one after the other, however many there are, and
are sent in that order. A request that is sent at once must be within the window, so it may overtake them.
"""

from contextlib import suppress
from weakref import WeakValueDictionary

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.nonces import LANES
from p2pledger.client.requests import FAULTS
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.trail import NOT_RECORDED
from p2pledger.health.wire.api import AccountReply, GetAccount
from p2pledger.primitives import limits
from p2pledger.primitives.errors import StoreError, Unavailable
from p2pledger.primitives.ids import Nonce
from p2pledger.service.http.errors import RequestError

NONCE_SPAN = limits.NONCE_WINDOW * 3 // 4
"""How far apart the nonces that one reader has in flight may be. The rest of the window allows for unused ones."""
_SKIP_MAX = limits.NONCE_WINDOW // 2
"""How many nonces a request that is sent at once may skip to follow the journalled ones."""
_AFTER_REGISTRATION = 2
"""The first nonce that an access may use. The reader's registration has nonce 1, and may still be pending."""


class ReaderNonces:
    """The nonces of one process's readers, each of whom is given as the client that signs for them."""

    def __init__(self, journal: Journal, own: Node | None) -> None:
        self._journal, self._own = journal, own
        self._resumed: dict[bytes, int] = {}
        """The lane in which each account's nonces have been advanced past those that others left in the journal."""
        self.caught_up: set[bytes] = set()
        """The accounts whose next nonce has been fetched from our node since the chain last decided an access."""
        self._catching_up = WeakValueDictionary[bytes, trio.Lock]()
        self._in_gap: dict[bytes, int] = {}
        """The last nonce that `in_gap` has given each account."""

    async def take(self, ledger: LedgerClient, count: int, *, may_overtake: bool = False) -> list[Nonce] | None:
        """Return the reader's next nonces, or None if no node can say which are free. Raise NOT_RECORDED."""
        try:
            lowest, nonces = 0, list[Nonce]()
            if self._resumed.get(ledger.account) != (lane := ledger.lane.first_from(0)):
                lowest = max(await self._journal.nonce_after(ledger.account), _AFTER_REGISTRATION)
            while len(nonces) < count:  # Waste none: many tasks can get here at once, and would leave a large gap.
                nonce = await ledger.next_nonce()
                if nonce >= lowest:
                    nonces.append(nonce)
                    self._resumed[ledger.account] = lane
                elif may_overtake and (nonces or lowest - nonce > _SKIP_MAX):
                    # Avoid the journal's lane, or its accesses would have to be signed again.
                    nonces.append(nonce if (lowest - 1 - nonce) % LANES else Nonce(nonce + LANES // 2))
            return nonces
        except StoreError as error:  # This comes first, because a store that is down is Unavailable too.
            raise RequestError(NOT_RECORDED, str(error)) from error
        except Unavailable:
            return None

    async def catch_up(self, ledger: LedgerClient) -> None:
        """Skip the nonces that other gateways have passed, since the chain would reject them from the journal."""
        if self._own is None:
            return
        async with self._catching_up.setdefault(ledger.account, trio.Lock()):  # Each attempt wastes a nonce.
            if ledger.account in self.caught_up:
                return
            with suppress(*FAULTS):
                free = (await ledger.ask_one(self._own, GetAccount(0), AccountReply)).next_nonce
                while await ledger.next_nonce() < free:
                    pass
            self.caught_up.add(ledger.account)

    async def in_gap(self, ledger: LedgerClient, refused: Nonce) -> Nonce | None:
        """Return a nonce that follows the chain's last one, if `refused` is too far ahead of that and not just taken.

        The reader's next nonce would be even further ahead, and so would never be accepted.
        """
        try:
            free = (await ledger.ask_one(self._own or ledger.nodes[0], GetAccount(0), AccountReply)).next_nonce
        except FAULTS:
            return None
        if refused < free:
            return None
        free = Nonce(max(free, _AFTER_REGISTRATION))
        following = ledger.lane.first_from(max(free, self._in_gap.get(ledger.account, 0) + 1))
        self._in_gap[ledger.account] = following if following <= refused else ledger.lane.first_from(free)
        return Nonce(self._in_gap[ledger.account])

    def collided(self, ledger: LedgerClient) -> None:
        """Start again from the chain's last nonce, after one was rejected as used or as outside the window."""
        ledger.collided()
        self._resumed.pop(ledger.account, None)
