"""Tell gateways at once when a block changes anything that one of their leases depends on.

The node notes the height at which each patient and reader was last changed. A lease's version is the last such height
since it was opened. The node keeps nothing per gateway, and reports a change wherever it is unsure, as after a restart.
"""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from math import inf

import trio

from p2pledger.health import state_keys
from p2pledger.health.access import leases
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import proxy_limits
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.identity import credentials, directory, successors
from p2pledger.health.wire.lease_api import GetLeases, LeaseQuery, LeasesChanged, LeasesReply, LeaseStatus, WatchLeases
from p2pledger.node.client_port.feed import History
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, Height, Millis

ABOUT_SOMEBODY = frozenset(
    state_keys.ORGANISATION
    + state_keys.IDENTITY
    + state_keys.CREDENTIAL
    + state_keys.PATIENT_STATUS
    + state_keys.CONSENT
    + state_keys.CONSENT_DETAIL
    + state_keys.HAS_BLOCKS
    + state_keys.CONDITIONS
    + state_keys.PROXY
    + state_keys.PROXY_LIMIT
    + state_keys.DECEASED
    + state_keys.GUARDIANSHIP
    + state_keys.KEY_OWNER
)
"""The first bytes of the state keys that decide an access, and whose next 16 bytes say whom they are about."""
ABOUT_EVERYBODY = frozenset(
    state_keys.RULES
    + state_keys.CONSENT_RULE
    + state_keys.PAPER_POLICY
    + state_keys.PROXY_RULES
    + deployed_keys.POLICIES
    + deployed_keys.DEPLOYMENT
)
"""The rows of policies are not watched: a gateway has a lease under a policy judged again every second."""
_REMEMBERED_MAX = 65_536
_SLICE = 256
"""Leases that are looked at before other tasks get a turn."""


@dataclass(frozen=True, slots=True)
class _Dependencies:
    """Whose changes matter to one lease."""

    opened: Height
    subjects: tuple[bytes, ...]
    read_at: Height
    ends_ms: float
    """When the first of the reader's credentials runs out or a proxy becomes limited, which no block would announce."""


@dataclass(eq=False)
class LeaseWatch:
    """Answers gateways' requests about their leases, on the driver's thread."""

    history: History
    next_block: Callable[[], Awaitable[None]]
    is_fresh: Callable[[], bool]
    """Returns whether the node is recent enough to judge an access."""
    time_of: Callable[[Height], Millis | None]
    now_ms: Callable[[], int]
    is_cut_off: Callable[[], bool] = lambda: False
    """Returns whether the node cannot reach a quorum, and so would not hear of a revocation."""
    wait_for_new_epoch: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
    """Waits for a node that is not fresh only because an epoch has just begun."""
    _noted: int = -1
    """The last height whose writes were noted."""
    _floor: int = 0
    """Anybody may have changed up to this height."""
    _last_change: int = 0
    _changed: dict[bytes, int] = field(default_factory=dict)
    _leases: dict[tuple[bytes, bytes], _Dependencies] = field(default_factory=dict)

    def note(self, height: Height, keys: Iterable[bytes]) -> None:
        """Note the state keys that a block has written. Call this for every block."""
        if self._noted != height - 1 or len(self._changed) > _REMEMBERED_MAX:
            self._forget(height - 1)
        self._noted = height
        for key in keys:
            if key[0] in ABOUT_SOMEBODY:
                self._changed[key[1:17]] = self._last_change = height
            elif key[0] in ABOUT_EVERYBODY:
                self._forget(height)

    def _forget(self, height: int) -> None:
        self._noted = self._floor = self._last_change = height
        self._changed.clear()

    async def answer(self, account: AccountKey, request: LeaseQuery) -> LeasesChanged | LeasesReply:
        """Answer one request. Raises Rejected with E_ROLE or E_STALE."""
        identity = directory.identity_by_key(account, self.history.state)
        if identity is None or identity.kind == "patient":
            raise Rejected(Code.E_ROLE, f"key {account.hex()} is not a registered gateway's, so it has no leases")
        if isinstance(request, GetLeases):
            return LeasesReply(request.id, tuple(self._status(account, one) for one in request.leases))
        deadline, checked = trio.current_time() + request.wait_ms / 1000, None
        while True:
            if not self.is_fresh():
                await self.wait_for_new_epoch()
            if self.is_cut_off():
                return LeasesChanged(request.id, tuple((access_id, None) for access_id, _ in request.leases))
            if not self.is_fresh():
                raise Rejected(Code.E_STALE, "this node may be behind the chain, so it cannot vouch for leases")
            if self._noted != self.history.executed:  # The node has just started, or has installed a snapshot.
                self._forget(self.history.executed)
            is_due = trio.current_time() >= deadline
            if checked != self._last_change:
                checked = self._last_change
                if changed := await self._changes(account, request):
                    return LeasesChanged(request.id, changed)
            if is_due:
                return LeasesChanged(request.id, ())
            if checked == self._last_change:
                with trio.move_on_at(deadline):
                    await self.next_block()

    async def _changes(self, account: AccountKey, request: WatchLeases) -> tuple[tuple[Bytes16, int | None], ...]:
        changed, until_ms = [], self.now_ms() + request.wait_ms
        for count, (access_id, known) in enumerate(request.leases, 1):
            if (version := self._version(account, access_id, until_ms)) != known:
                changed.append((access_id, version))
            if count % _SLICE == 0:
                await trio.lowlevel.checkpoint()
        return tuple(changed)

    def _version(self, account: AccountKey, access_id: bytes, until_ms: int) -> int | None:
        """Return a lease's version, or None if the node cannot vouch for it until this time."""
        found = self._leases.get((account, access_id))
        if found is None or self._changed_at(found) > found.read_at:  # A merge adds subjects.
            found = self._dependencies(account, access_id)
            if found is None:
                return None
            if len(self._leases) >= _REMEMBERED_MAX:
                self._leases.clear()
            self._leases[account, access_id] = found
        if found.ends_ms <= until_ms:
            return None
        height = self._changed_at(found)
        return height if height >= found.opened else 0

    def _changed_at(self, lease: _Dependencies) -> int:
        return max([self._changed.get(one, self._floor) for one in lease.subjects])

    def _dependencies(self, account: AccountKey, access_id: bytes) -> _Dependencies | None:
        state = self.history.state
        lease = leases.lease_of(access_id, state)
        if lease is None or not leases.is_held_by(lease, account):
            return None
        request, owner = lease.request, directory.key_owner(lease.author, state)
        reader = (lease.author[:16], request.organisation, *(() if owner is None else (owner.id,)))
        merged = (one.pid for one in status_of(request.pid, state).merged)
        held = () if owner is None else credentials.credentials_of(owner.id, state)
        opened_ms = self.time_of(lease.height) or 0
        changes_ms = (*(one.valid_to_ms for one in held), *proxy_limits.starts_ms(request.pid, state))
        ends_ms = min((one for one in changes_ms if one > opened_ms), default=inf)
        return _Dependencies(lease.height, (request.pid, *merged, *reader), self.history.executed, ends_ms)

    def _status(self, account: AccountKey, access_id: bytes) -> LeaseStatus:
        state = self.history.state
        lease = leases.lease_of(access_id, state)
        if lease is not None and successors.are_recognised(state):
            lease = leases.with_current_key(lease, state)
        if lease is None or not leases.is_held_by(lease, account):
            return LeaseStatus("unknown" if lease is None else "done")
        basis = None if lease.consent_id is None else consent_contracts.load(lease.request.pid, lease.consent_id, state)
        return LeaseStatus("open", None if basis is None or basis.revoked is None else self.time_of(basis.revoked))
