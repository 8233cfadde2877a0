"""Answer bulk reads (`health.wire.bulk_read_api`) on the client port.

A reply holds many state values with their proofs, all from one checkpoint, and the later block headers that show that
the values are still current.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar, assert_never

import trio

from p2pledger.chain.block import Header
from p2pledger.consensus.anchor import Anchor
from p2pledger.engine.engine import Engine
from p2pledger.engine.ports import LedgerStore, StateSnapshot
from p2pledger.health import queries, watched_keys
from p2pledger.health.deployed import readers
from p2pledger.health.wire.bulk_read_api import AffairsQuery, GetAffairs, GetDuties, GetValues, ProvenValue, ValuesReply
from p2pledger.node.client_port.state_values import provable_value
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Height
from p2pledger.state import tree

R = TypeVar("R")

VALUES_MAX = 512
"""The maximum number of state values in one reply: enough for all consents and proxies that a patient can have, plus
200 erasure requests.
"""
VALUE_BYTES_MAX = 2 * 1024 * 1024
QUIET_HEADERS_MAX = 1_024
"""The maximum number of block headers after the checkpoint that a reply includes. By default the next checkpoint comes
after 100 blocks.
"""
REST = 4
"""After each bulk read, the handler pauses for this multiple of the time that the read took. One request can need
hundreds of proofs, and the same thread has to vote.
"""


@dataclass
class _Queue:
    turn: trio.Lock = field(default_factory=trio.Lock)
    paused_until_s: float = 0.0


@dataclass
class BulkReadHandler:
    """The handler for bulk reads. Permissions are checked against the newest state; values come from the checkpoint."""

    engine: Engine
    ledger: LedgerStore
    checkpoint: Callable[[], tuple[StateSnapshot, Anchor]]
    now_ms: Callable[[], int] = lambda: 0
    """Returns the time at which a reader's credentials must be valid."""
    _last: tuple[Height, Height, Anchor] | None = None
    """The cached (checkpoint, tip, anchor), so that headers are read once per block however many clients ask."""
    _registered: _Queue = field(default_factory=_Queue)
    _unregistered: _Queue = field(default_factory=_Queue)
    """Unregistered clients have their own queue, so that they cannot keep patients waiting."""

    async def answer(self, account: AccountKey, request: AffairsQuery) -> ValuesReply:
        """Return the requested values with their proofs. Raises Rejected(E_ROLE) or Unavailable."""
        return await self.paced(account, partial(self._proven, account, request))

    async def paced(self, account: AccountKey, read: Callable[[], R]) -> R:
        """Perform a read that builds many proofs, in its turn and after the pause that the last one has earned."""
        is_stranger = queries.role_of(account, self.engine.executor.state) == queries.STRANGER
        queue = self._unregistered if is_stranger else self._registered
        async with queue.turn:
            await trio.sleep_until(queue.paused_until_s)
            began_s = trio.current_time()
            try:
                return read()
            finally:
                queue.paused_until_s = began_s + (1 + REST) * (trio.current_time() - began_s)

    def _proven(self, account: AccountKey, request: AffairsQuery) -> ValuesReply:
        snapshot, sealed = self.checkpoint()
        wanted = self._keys(account, request, snapshot)
        values: list[ProvenValue] = []
        room, is_cut = VALUE_BYTES_MAX, isinstance(request, GetDuties) and watched_keys.has_unsearched(snapshot)
        for key in wanted:
            if len(values) == VALUES_MAX or room < 0:
                is_cut = True
                break
            value = provable_value(self.engine.executor, snapshot, key)
            room -= len(value or b"")
            values.append(ProvenValue(key, value, tree.prove(snapshot.tree, key)))
        if self._last is None or self._last[:2] != (snapshot.height, self.ledger.tip()):
            self._last = snapshot.height, self.ledger.tip(), quiet_anchor(self.ledger, snapshot.height, sealed)
        return ValuesReply(request.id, snapshot.height, tuple(values), self._last[2], is_cut)

    def _keys(self, account: AccountKey, request: AffairsQuery, snapshot: StateSnapshot) -> Iterable[bytes]:
        state = self.engine.executor.state
        match request:
            case GetAffairs():
                if not queries.may_see_patient(account, request.pid, state):
                    about = request.pid.hex()
                    raise Rejected(Code.E_ROLE, f"key {account.hex()} may not see information about pid {about}")
                return watched_keys.of_patient(request.pid, snapshot)
            case GetValues():
                others = (key for key in request.keys if not readers.may_read_key(account, key, self.now_ms(), state))
                if not all(watched_keys.may_read(account, key, state) for key in others):
                    raise Rejected(
                        Code.E_ROLE, "only member organisations and the people it concerns may read this state"
                    )
                return request.keys
            case GetDuties():
                organisation = watched_keys.audited_by(account, self.engine.executor.last.time_ms, state)
                if organisation is None:
                    raise Rejected(Code.E_ROLE, f"key {account.hex()} has no valid auditor credential")
                return watched_keys.of_organisation(organisation, snapshot)
            case _:
                assert_never(request)


def quiet_anchor(ledger: LedgerStore, checkpoint: Height, sealed: Anchor) -> Anchor:
    """Return a certified chain of headers that starts at the checkpoint and covers the empty blocks after it.

    `sealed` is the shorter certified chain of headers that is extended in both directions. Raises Unavailable if this
    node lacks a header.
    """
    headers: list[Header] = []
    for height in range(checkpoint, sealed.headers[0].height):
        record = ledger.block(Height(height))
        if record is None:
            raise Unavailable(f"this node has no header {height}; try again after the next checkpoint")
        headers.append(record.header)
    headers += sealed.headers
    certified, certificate = len(headers), sealed.certificate
    for height in range(headers[-1].height + 1, min(ledger.tip(), checkpoint + QUIET_HEADERS_MAX) + 1):
        record = ledger.block(Height(height))
        if record is None or not record.header.is_empty:
            break
        headers.append(record.header)
        if record.certificate is not None:
            certified, certificate = len(headers), record.certificate
    return Anchor(tuple(headers[:certified]), certificate)
