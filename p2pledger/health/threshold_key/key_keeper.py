"""Decide what a validator does about threshold keys: which secrets to store or delete, and what to send and when.

This module does no I/O: it is given the current situation and returns effects in order. `key_duties` builds the
messages and `release_receipts` finds unreported releases. This module adds starting ceremonies, retries, late shares,
deleting old secrets and batching reports. `share_reporter` tells the chain which shares the node holds.

Its driver (`node/keys/threshold_key.py`, or the simulator) must:

1. Create a `KeyKeeper` from durable data: the secrets, the unreported release entries, and the operator's requests.
   Nothing else survives a crash.
2. Call `step` after executing blocks and at least every `STEP_MS`, and perform the effects in order. A `WriteSecret`
   must be durable before the next effect. A crash at any point, even during `Send`, is safe: a new keeper created from
   the durable data reaches the same result.
3. Pass the operations of a `Send` to the engine as `engine.events.DutiesDue`. If they are lost, they are sent again.
4. Store release entries durably (`health/key_release/policy.py`) and call `entered` before it releases any share
   computed with `holder`.

A validator has no other duties for threshold keys, so the simulator needs only two dicts that survive a crash: one for
secrets and one for entries.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal, TypeAlias

from p2pledger.execution import validator_set
from p2pledger.execution.contract import Duty
from p2pledger.health.key_release import release_receipts
from p2pledger.health.key_release.release_receipts import ReleaseReceipt
from p2pledger.health.threshold.dkg import Ceremony, CeremonyId, Phase
from p2pledger.health.threshold.group import Random
from p2pledger.health.threshold.long_term import LongTerm, LongTermHolder
from p2pledger.health.threshold.participant import Participant
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import key_duties, share_reports
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.health.threshold_key.share_reporter import ShareReporter
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import ProofError
from p2pledger.primitives.ids import AccountKey, ChainId, NodeId, ValidatorId
from p2pledger.state.view import StateView

STEP_MS = 500
"""The longest interval between calls to `step`. Ceremony phases can time out without a new block."""
RESEND_MS = (4_000, 60_000)
"""The first and the longest delay before resending operations that have not appeared on the chain."""
REPORT_MS = 2_000
"""How long a validator collects its key releases before it reports them to the chain together."""
REPORT_AGAIN_MS = 15_000
PROMPT_ATTEMPTS = 3
REFRESH_AGAIN_MS = 3_600_000
"""How long a validator without a share waits after PROMPT_ATTEMPTS failed refreshes. Too few shares may be left."""


class SecretName(Record, frozen=True):
    """Identifies one of a validator's secrets in a DKG ceremony."""

    kind: Literal["seed", "share"]
    """`seed`: generates this validator's messages in the ceremony. `share`: the key share that it received."""
    ceremony: CeremonyId

    @property
    def sharing(self) -> tuple[int, int]:
        """The key epoch and the share epoch."""
        return self.ceremony.key_epoch, self.ceremony.share_epoch

    def __str__(self) -> str:
        of = self.ceremony
        return f"{self.kind}-{of.key_epoch}-{of.share_epoch}-{of.attempt}"


class CeremonyRequest(Record, frozen=True):
    """An operator's request to start a DKG or resharing. It is kept until the resulting key shares are active."""

    key_epoch: int
    share_epoch: int
    """The share epoch that the resharing should produce, or 0 to generate a new key."""

    def __str__(self) -> str:
        return f"wish-{self.key_epoch}-{self.share_epoch}"


@dataclass(frozen=True, slots=True)
class KeeperInput:
    """The validator's current situation, as passed to `KeyKeeper.step`."""

    state: StateView
    block_ms: int
    """Time of the last block."""
    time_ms: int
    """A lower bound on the next block's time: the local clock minus the drift, or `block_ms` if that is later."""
    monotonic_ms: int
    is_at_tip: bool
    """Whether the state is at or near the tip of the chain."""
    all_linked: bool
    """Whether this node is connected to all other validators."""


# Effects, to be performed in order


@dataclass(frozen=True, slots=True, repr=False)
class WriteSecret:
    """Store a secret durably before performing any later effect."""

    name: SecretName
    secret: bytes

    def __repr__(self) -> str:
        return f"WriteSecret({self.name})"


@dataclass(frozen=True, slots=True)
class DeleteSecret:
    """Delete a secret as irrecoverably as the medium allows. It may already be gone."""

    name: SecretName


@dataclass(frozen=True, slots=True)
class Send:
    """Send these operations as one transaction from the validator's node."""

    operations: tuple[Duty, ...]


@dataclass(frozen=True, slots=True)
class ReportsKnown:
    """Effect: note that the chain now has these counts of key releases, by access id."""

    counts: Mapping[bytes, int]


@dataclass(frozen=True, slots=True)
class DropCeremonyRequest:
    """Effect: delete an operator's request for a DKG or resharing that is fulfilled or can no longer be fulfilled."""

    wish: CeremonyRequest


@dataclass(frozen=True, slots=True)
class LogKeeperEvent:
    """Log an event. The name is in the past tense, and the values are never secret or personal."""

    name: str
    values: Mapping[str, str]


KeeperEffect: TypeAlias = WriteSecret | DeleteSecret | Send | ReportsKnown | DropCeremonyRequest | LogKeeperEvent


@dataclass(frozen=True, slots=True, repr=False)
class _Held:
    """Our share of an active key."""

    name: SecretName
    holder: LongTermHolder
    share: bytes


@dataclass(slots=True)
class _Retry:
    """When to resend a message."""

    due_ms: int
    wait_ms: int


class KeyKeeper:
    """The state machine that manages one validator's threshold key secrets and reports its key releases."""

    def __init__(
        self,
        chain: ChainId,
        validator: ValidatorId,
        secrets: Mapping[SecretName, bytes],
        unreported: Mapping[bytes, int],
        wishes: Iterable[CeremonyRequest],
        random: Random,
        *,
        begins: bool,
        node: NodeId | None = None,
    ) -> None:
        """Start from durable data. `random` generates seeds.

        With `begins`, the validator starts the ceremony for the first key once it is connected to all the others.
        With `node`, the keeper acts for whichever validator the chain has for that node. This is the former consensus
        key until the members have adopted a new one.
        """
        self._chain = chain
        self._validator = validator
        self._node = node
        self._reporter = ShareReporter(chain, random)
        self._secrets = dict(secrets)
        self._unreported = dict(unreported)
        self._wishes = set(wishes)
        self._random = random
        self._begins = begins
        self._retries: dict[tuple[CeremonyId, Phase], _Retry] = {}
        self._given_up: set[CeremonyId] = set()
        """Ceremonies in which this validator cannot do its part. Each is logged once."""
        self._reporting: dict[bytes, int] = {}
        """The contents of the last report, kept until they appear on the chain."""
        self._report_ms: int | None = None
        self._report_most = limits.RELEASES_REPORTED_MAX
        self._reported_to = b""
        """The last access id in the last report. The next report starts after it and wraps around."""
        self._holders: dict[int, _Held] = {}
        """Our share of each key's latest sharing, by key epoch."""

    def __repr__(self) -> str:
        return f"KeyKeeper({sorted(map(str, self._secrets))})"

    # Queries

    @property
    def names(self) -> tuple[SecretName, ...]:
        """The identifiers of the DKG seeds and key shares that this validator has stored."""
        return tuple(sorted(self._secrets, key=str))

    @property
    def unreported(self) -> int:
        """The number of accesses with key releases whose report has not yet been seen on the chain."""
        return len(self._unreported)

    def holder(self, active: ActiveKey) -> LongTermHolder | None:
        """Return the object that releases this validator's share of an active key, or None if it has no
        current share.
        """
        held = self._held(active)
        return None if held is None else held.holder

    def _held(self, active: ActiveKey) -> "_Held | None":
        known = self._holders.get(active.key.key_epoch)
        if known is not None and known.holder.key == active.key:
            return known
        own = active.index_of(self._validator)
        for name, share in self._secrets.items():
            if name.kind != "share" or name.sharing != (active.key.key_epoch, active.key.share_epoch):
                continue
            release = LongTerm(active.key)
            for index in release.holders if own is None else (own,):  # A share outlives the key that received it.
                with suppress(ProofError):  # The share has another index, or is from a failed attempt.
                    held = _Held(name, LongTermHolder(release, index, share), share)
                    self._holders[active.key.key_epoch] = held
                    return held
        return None

    # Events

    def entered(self, totals: Mapping[bytes, int]) -> None:
        """Note that the entries for some key releases are stored durably, so that they will be reported.

        `totals` maps each access id to the number of distinct records released so far.
        """
        self._unreported.update(totals)

    def wished(self, wish: CeremonyRequest) -> None:
        """Note an operator's request for a DKG or resharing. The request must already be stored durably."""
        self._wishes.add(wish)

    def step(self, sight: KeeperInput) -> list[KeeperEffect]:
        """Return the effects to perform now, in order. There are none while the state may be out of date."""
        if not sight.is_at_tip:
            return []
        if self._node is not None:
            self._validator = validator_set.validator_of(AccountKey(self._node), sight.state) or self._validator
        parts = (self._receive, self._report_shares, self._run_ceremonies, self._clean, self._report)
        return [effect for part in parts for effect in part(sight)]

    def _report_shares(self, sight: KeeperInput) -> Iterator[KeeperEffect]:
        for operation in self._reporter.due(
            self._validator, self.holder, sight.state, sight.time_ms, sight.monotonic_ms
        ):
            yield Send((operation,))

    # Ceremonies

    def _run_ceremonies(self, sight: KeeperInput) -> Iterator[KeeperEffect]:
        self._forget_retries(sight)
        for identifier in _next_ceremonies(sight):
            ceremony = _running(identifier, sight.state)
            if ceremony is not None or self._may_begin(identifier, sight):
                yield from self._take_part(identifier, ceremony, sight)

    def _may_begin(self, identifier: CeremonyId, sight: KeeperInput) -> bool:
        if validator_set.seat_of(self._validator, sight.state) is None:
            return False
        if CeremonyRequest(identifier.key_epoch, identifier.share_epoch) in self._wishes:
            return True
        if identifier.share_epoch > 0:
            active = threshold_key_contracts.active_key(identifier.key_epoch, sight.state)
            if active is None or _is_given_up(active, sight.state):
                return False
            # Reshare when the validators change, which makes old shares useless.
            return _is_outdated(active, sight.state) or self._wants_refresh(active, identifier, sight)
        newest = threshold_key_contracts.newest_key(sight.state)
        if newest is not None:
            return _is_given_up(newest, sight.state)
        is_first = (identifier.key_epoch, identifier.share_epoch) == (1, 0)
        return self._begins and is_first and sight.all_linked

    def _wants_refresh(self, active: ActiveKey, identifier: CeremonyId, sight: KeeperInput) -> bool:
        """Return whether to ask for new shares because ours is lost, as after a restore (G8).

        This waits for all validators, because one that misses the refresh would lose its share in turn.
        """
        if self.holder(active) is not None or not sight.all_linked:
            return False
        last = threshold_key_contracts.ceremony_of(identifier, sight.state)
        return last is None or identifier.attempt < PROMPT_ATTEMPTS or last.since_ms + REFRESH_AGAIN_MS <= sight.time_ms

    def _take_part(
        self, identifier: CeremonyId, ceremony: Ceremony | None, sight: KeeperInput
    ) -> Iterator[KeeperEffect]:
        dealer = key_duties.dealer_for(identifier, self._validator, sight.state)
        phase = key_duties.owed(ceremony, self._validator, sight.time_ms, dealer)
        if phase is None or identifier in self._given_up or not self._is_due((identifier, phase), sight):
            return
        seed_name = SecretName("seed", identifier)
        if seed_name not in self._secrets and self._is_first_message(phase, ceremony):
            yield self._store(seed_name, self._random(32))
        seed = self._secrets.get(seed_name)
        if seed is None:
            yield self._gave_up(identifier, "the seed that it joined with is not here")
            return
        participant = Participant(self._chain, identifier, seed, self._share_to_deal(identifier, sight.state))
        try:
            words = key_duties.answer(identifier, participant, self._validator, sight.state, sight.time_ms)
        except ProofError as error:
            yield self._gave_up(identifier, str(error))
            return
        if words.share is not None:
            yield self._store(SecretName("share", identifier), words.share)
        if words.operations:
            yield Send(words.operations)

    def _is_first_message(self, phase: Phase, ceremony: Ceremony | None) -> bool:
        """Return whether this is our first message: joining or, for a holder that has not joined, dealing."""
        if phase == Phase.DEAL:
            return ceremony is not None and not _has_joined(self._validator, ceremony)
        return phase == Phase.JOIN

    def _share_to_deal(self, identifier: CeremonyId, state: StateView) -> bytes | None:
        """Return our current share of the key if this ceremony is a resharing, else None."""
        active = threshold_key_contracts.active_key(identifier.key_epoch, state) if identifier.share_epoch else None
        held = None if active is None else self._held(active)
        return None if held is None else held.share

    def _is_due(self, what: tuple[CeremonyId, Phase], sight: KeeperInput) -> bool:
        """Return whether to send now, for the first time or as a retry, and if so, schedule the next retry."""
        retry = self._retries.get(what)
        if retry is not None and sight.monotonic_ms < retry.due_ms:
            return False
        first_ms, most_ms = RESEND_MS
        wait_ms = first_ms if retry is None else min(2 * retry.wait_ms, most_ms)
        self._retries[what] = _Retry(sight.monotonic_ms + wait_ms, wait_ms)
        return True

    def _forget_retries(self, sight: KeeperInput) -> None:
        """Forget the retry schedules of ceremonies that have ended."""
        going_on = set(_next_ceremonies(sight))
        self._retries = {what: retry for what, retry in self._retries.items() if what[0] in going_on}
        made = (_made_by(active, sight.state) for active in threshold_key_contracts.active_keys(sight.state))
        self._given_up &= going_on | {ceremony.id for ceremony in made if ceremony is not None}

    def _store(self, name: SecretName, secret: bytes) -> WriteSecret:
        self._secrets[name] = secret
        return WriteSecret(name, secret)

    def _gave_up(self, identifier: CeremonyId, reason: str) -> LogKeeperEvent:
        self._given_up.add(identifier)
        return LogKeeperEvent("ceremony_given_up", {"ceremony": _named(identifier), "reason": reason})

    # After a ceremony

    def _receive(self, sight: KeeperInput) -> Iterator[KeeperEffect]:
        """Compute our share of any key that t other validators activated without us."""
        for active in threshold_key_contracts.active_keys(sight.state):
            ceremony = _made_by(active, sight.state)
            if ceremony is None or self.holder(active) is not None or ceremony.id in self._given_up:
                continue
            seed = self._secrets.get(SecretName("seed", ceremony.id))
            if seed is None:
                continue
            participant = Participant(self._chain, ceremony.id, seed)
            receiver = key_duties.joined_as(ceremony, participant) or self._validator
            try:
                share = key_duties.late_share(ceremony.id, participant, receiver, sight.state)
            except ProofError as error:
                yield self._gave_up(ceremony.id, str(error))
                continue
            if share is not None:
                yield self._store(SecretName("share", ceremony.id), share)
                yield LogKeeperEvent("share_received_late", {"ceremony": _named(ceremony.id)})

    def _clean(self, sight: KeeperInput) -> Iterator[KeeperEffect]:
        """Delete obsolete secrets, so that a later intruder cannot find them (I-10), and drop settled requests."""
        for name in self.names:
            if self._is_over(name, sight):
                self._forget(name)
                yield DeleteSecret(name)
        for wish in sorted(self._wishes, key=str):
            if _is_settled(wish, sight.state):
                self._wishes.remove(wish)
                yield DropCeremonyRequest(wish)

    def _forget(self, name: SecretName) -> None:
        del self._secrets[name]
        self._holders = {epoch: held for epoch, held in self._holders.items() if held.name != name}

    def _is_over(self, name: SecretName, sight: KeeperInput) -> bool:
        of = name.ceremony
        active = threshold_key_contracts.active_key(of.key_epoch, sight.state)
        if active is not None and active.key.share_epoch > of.share_epoch:
            return True
        newest = threshold_key_contracts.ceremony_of(of, sight.state)
        if newest is None:
            return False
        if newest.id.attempt > of.attempt:
            return True
        if newest.id != of:
            return False  # the chain has not come to this attempt yet
        ceremony = newest.at(sight.block_ms)  # Use block time: only the chain can end a ceremony.
        if ceremony.phase == Phase.FAILED:
            return True
        if name.kind == "share" or ceremony.phase != Phase.ACTIVE or active is None:
            return False
        if self.holder(active) is not None:
            return True
        return key_duties.joined_as(ceremony, Participant(self._chain, of, self._secrets[name])) is None

    # Reports

    def _report(self, sight: KeeperInput) -> Iterator[KeeperEffect]:
        """Report released shares to the chain in batches, and repeat reports that were lost."""
        if self._reporting:
            owed = self._owed(self._reporting, sight)
            known = {access_id: count for access_id, count in self._reporting.items() if access_id not in owed}
            if known:
                yield ReportsKnown(known)
                self._settle(known)
                self._report_most = limits.RELEASES_REPORTED_MAX
            if not self._reporting:
                self._report_ms = None
        if not self._unreported:
            return
        if self._report_ms is None:
            self._report_ms = sight.monotonic_ms + REPORT_MS
        if sight.monotonic_ms < self._report_ms:
            return
        if self._reporting:  # The last report was lost, or one entry got it refused: send fewer, others first.
            self._report_most = max(1, min(len(self._reporting), self._report_most) // 2)
        turn = sorted(self._unreported, key=lambda access_id: (access_id <= self._reported_to, access_id))
        first = turn[: self._report_most]
        self._reported_to = first[-1]
        self._reporting = {access_id: self._unreported[access_id] for access_id in first}
        self._report_ms = sight.monotonic_ms + REPORT_AGAIN_MS
        releases = release_receipts.unreported(self._reporting, self._validator, sight.state)
        if releases:
            yield Send((ReleaseReceipt(releases),))

    def abandon(self, access_id: bytes) -> None:
        """Stop reporting the releases of an access that has expired, because the chain would refuse the report."""
        self._unreported.pop(access_id, None)
        self._reporting.pop(access_id, None)

    def _owed(self, counts: Mapping[bytes, int], sight: KeeperInput) -> set[bytes]:
        owed = release_receipts.unreported(counts, self._validator, sight.state)
        return {released.access_id for released in owed}

    def _settle(self, known: Mapping[bytes, int]) -> None:
        for access_id, count in known.items():
            del self._reporting[access_id]
            if self._unreported.get(access_id) == count:
                del self._unreported[access_id]


def _next_ceremonies(sight: KeeperInput) -> list[CeremonyId]:
    """Return the ceremonies that are running or can be started: one for a new key, and one per key to reshare."""
    state, time_ms = sight.state, sight.time_ms
    sharings = [
        threshold_key_contracts.next_sharing(active, state, time_ms)
        for active in threshold_key_contracts.active_keys(state)
    ]
    return [threshold_key_contracts.next_key(state, time_ms), *sharings]


def _running(identifier: CeremonyId, state: StateView) -> Ceremony | None:
    """Return the ceremony with exactly this id, or None if nobody has started it."""
    newest = threshold_key_contracts.ceremony_of(identifier, state)
    return newest if newest is not None and newest.id == identifier else None


def _is_outdated(active: ActiveKey, state: StateView) -> bool:
    """Return whether the key's share holders differ from the current validator set."""
    return active.holders != validator_set.members(state)


def _is_given_up(active: ActiveKey, state: StateView) -> bool:
    """Return whether too few of the key's holders are still validators to decrypt with it or reshare it (G5)."""
    return len(share_reports.dealers_of(active, state)) < active.key.threshold


def _made_by(active: ActiveKey, state: StateView) -> Ceremony | None:
    """Return the ceremony that produced this sharing."""
    return threshold_key_contracts.ceremony_of(CeremonyId(active.key.key_epoch, active.key.share_epoch, 0), state)


def _has_joined(validator: ValidatorId, ceremony: Ceremony) -> bool:
    return validator in ceremony.receivers and ceremony.receiver(validator) in ceremony.joined


def _is_settled(wish: CeremonyRequest, state: StateView) -> bool:
    """Return whether the requested sharing is active, or is not one that can be made next."""
    if wish.share_epoch == 0:
        return wish.key_epoch != threshold_key_contracts.newest_epoch(state) + 1
    active = threshold_key_contracts.active_key(wish.key_epoch, state)
    return active is None or active.key.share_epoch + 1 != wish.share_epoch


def _named(identifier: CeremonyId) -> str:
    return f"{identifier.key_epoch}.{identifier.share_epoch}.{identifier.attempt}"
