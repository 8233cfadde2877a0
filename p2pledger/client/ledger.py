"""The ledger client: submit transactions and query a chain whose nodes may be down, slow or Byzantine.

Receipts, access logs and state values come with proofs, which the client verifies back to the genesis. Methods that
return unverified data say so. If a node times out, disconnects or sends an invalid proof, the same transaction is sent
through f + 1 other nodes, at least one of which is honest. The nonce ensures that it executes at most once.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from time import time

from msgspec.structs import replace

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.bulk import UnprovenResult
from p2pledger.client.call_trials import CallTrials
from p2pledger.client.epochs import Epochs
from p2pledger.client.export import export_from_reply, write_export
from p2pledger.client.guardian_status import GuardianStatus, decode_guardian_status
from p2pledger.client.links import Links, Node, open_links, require_trio
from p2pledger.client.nonces import Lane
from p2pledger.client.requests import FAULTS
from p2pledger.client.shares import HolderChoice, ShareReplies, ask_all
from p2pledger.client.submission import Outcome, Receipt, Submitter
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.client.validator_addresses import unlisted_validators
from p2pledger.client.verify import VerifiedLog, check_log_reply, checked_state, proven_line, proven_page, proven_state
from p2pledger.execution.evidence import RecordedEvidence, decode_caught
from p2pledger.execution.keys import caught
from p2pledger.health import protocol_versions as rules
from p2pledger.health import state_keys
from p2pledger.health.access.break_glass import EmergencyAccess, decode_emergency_access
from p2pledger.health.access.log import EMPTY, decode_head
from p2pledger.health.consent.contracts import Consent, decode_consent
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.identity.directory import Identity, decode_identity
from p2pledger.health.key_release.policy import ReleaseRequest
from p2pledger.health.key_release.recovery_release import ShareRequest
from p2pledger.health.records.erasure import Erasure, decode_erasure
from p2pledger.health.wire.api import (
    AccountReply,
    BlockReply,
    ConsentsReply,
    CurrentReply,
    ErasuresReply,
    GetAccount,
    GetBlock,
    GetConsents,
    GetCurrent,
    GetErasures,
    GetGuardians,
    GetLine,
    GetLog,
    GetOrganisations,
    GetReviews,
    GetShares,
    GetState,
    GuardiansReply,
    Judge,
    JudgeReply,
    LineReply,
    LogReply,
    OrganisationsReply,
    ReviewsReply,
    SharesReply,
    StateReply,
)
from p2pledger.health.wire.dry_run_api import JudgeAccess
from p2pledger.health.wire.patient_api import ConsentStateReply, GetConsentState, GetMergedConsents, MergedConsentsReply
from p2pledger.moved import names_of
from p2pledger.network.transport import TLS_OVER_TCP, Transport
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16, Height, ValidatorId

__all__ = ["AccountRole", "LedgerClient", "Outcome", "Receipt", "UnprovenResult", "open_ledger"]
__all__ += ["Standing", "Told"]  # noqa: F822  # Released names, which `__getattr__` forwards.

_ID = 0
"""A placeholder request id. The connection assigns the real one."""
_LINE_KEY_BYTES = len(state_keys.log_line(bytes(16), 1))


@dataclass(frozen=True, slots=True)
class AccountRole:
    """The role and identity that a key currently has on the chain."""

    role: str
    """`organisation`, the identity's kind, or `stranger` if the key is not registered."""
    identity: bytes | None
    """The organisation's id or the identity's did. None if the key is not registered."""


@asynccontextmanager
async def open_ledger(
    founding: VerifiedGenesis,
    nodes: Sequence[Node],
    account: SigningKey,
    patience: ClientTimeouts | None = None,
    now_s: Callable[[], float] = time,
    transport: Transport = TLS_OVER_TCP,
    epochs: Epochs | None = None,
) -> "AsyncIterator[LedgerClient]":
    """Open a client that uses these nodes and signs as `account`. Connections are made on demand.

    Pass `epochs` to reuse the validator sets that are already known, or to cache them in a file. To act for many
    accounts, use `LedgerClient.as_account`. Exceptions from the `async with` body propagate unwrapped.
    """
    require_trio("open_ledger")
    patience = patience or ClientTimeouts()
    async with open_links(founding, nodes, account, transport, patience.idle_s) as links:
        yield LedgerClient(founding, links, account, patience, now_s, epochs)


class LedgerClient(Submitter):
    """A client that submits transactions and queries the chain.

    Create it with `open_ledger`. Calls may run concurrently.
    """

    def __init__(
        self,
        founding: VerifiedGenesis,
        links: Links,
        account: SigningKey,
        patience: ClientTimeouts,
        now_s: Callable[[], float],
        epochs: Epochs | None = None,
        lane: Lane | None = None,
    ) -> None:
        super().__init__(founding, links, account, patience, now_s, epochs, lane)
        self._once: dict[bytes, tuple[Height, bytes | None]] = {}
        self._lane = lane or Lane()
        self.trials = CallTrials(self, patience.total_s)

    @property
    def lane(self) -> Lane:
        """The subset of nonces that the clients of `as_account` draw from."""
        return self._lane

    def as_account(self, account: SigningKey) -> "LedgerClient":
        """Return a client for another account that shares this client's connections, and is valid while they are open.

        This is cheap. Keep the returned client while the account is in use, because it tracks the account's nonces.
        Each process draws nonces from its own subset (a `Lane`), so that several processes can share a key.
        """
        links = self._links.as_account(account)
        return LedgerClient(self.founding, links, account, self._patience, self.time.now_s, self.epochs, self._lane)

    async def can(self, operation: type[Record]) -> bool:
        """Return whether the protocol version that is proven to be in force has this operation. Anybody may ask."""
        public_key = state_keys.organisation(self.founding.genesis.cards[0].organisation)
        version = (await self.proven(public_key)).anchor.headers[-1].version
        # On an idle chain, only the epoch change proof shows an upgrade: no block need follow it.
        if version > self.epochs.charters.newest.rules or not rules.have(version, operation):
            await self.update_epochs()
        return rules.have(max(version, self.epochs.charters.newest.rules), operation)

    # Queries

    async def whoami(self) -> AccountRole:
        """Return this account's current role and identity, as agreed by f + 1 nodes (or all, if there are fewer).

        Unlike a proof, which is as old as the last checkpoint, the answer is up to date. Raises Unavailable if too few
        nodes agree.
        """
        return await self.ask_agreed(
            GetAccount(_ID), AccountReply, lambda reply: AccountRole(reply.role, reply.identity)
        )

    async def guardian_status(
        self, pid: bytes, salt: bytes | None = None, recovery: bytes | None = None
    ) -> GuardianStatus:
        """Return a patient's guardian status, as agreed by f + 1 nodes.

        A guardian passes the `salt` from their guardian card. Raises Rejected or Unavailable.
        """
        return await self.ask_agreed(GetGuardians(_ID, pid, salt, recovery), GuardiansReply, decode_guardian_status)

    async def block(self, height: int = 0) -> BlockReply:
        """Return the committed block at `height`, or the newest for 0. The reply is not verified."""
        return await self.ask_unverified(GetBlock(_ID, Height(height)), BlockReply)

    async def consents(self, pid: bytes) -> list[Consent]:
        """Return a patient's consents, including those that have ended. The reply is not verified."""
        try:
            found = (await self.ask_unverified(GetConsents(_ID, pid), ConsentsReply)).consents
        except Rejected as error:
            if (
                error.code is not Code.E_POLICY
            ):  # Nodes refuse that request to keep old gateways from ignoring policies.
                raise
            found = (await self._merged_consents(pid)).identities[0].consents
        return [decode_consent(data) for data in found]

    async def _merged_consents(self, pid: bytes) -> MergedConsentsReply:
        if self.epochs.can(Restrict):
            return (await self.ask_unverified(GetConsentState(_ID, pid), ConsentStateReply)).consents
        return await self.ask_unverified(GetMergedConsents(_ID, pid), MergedConsentsReply)

    async def organisations(self) -> dict[bytes, tuple[str, str]]:
        """Return the (public name, kind) of every organisation, by id.

        Founders come from the genesis. Other organisations are included if f + 1 nodes agree on them, or all that reply
        if there are fewer. If no node replies, raises an error that combines their failures.
        """
        answers: list[set[tuple[bytes, str, str]]] = []
        objections = self.objections()
        async for node in self.in_turn():
            try:
                reply = await self.ask_one(node, GetOrganisations(_ID), OrganisationsReply)
                answers.append(set(reply.organisations))
            except FAULTS as error:
                objections.add(node, error)
            if len(answers) > self.epochs.faulty_max:
                break
        if not answers:
            raise objections.failure
        named = {identifier: (name, kind) for identifier, name, kind in set.intersection(*answers)}
        self.epochs.later_names.update((identifier, name) for identifier, (name, _) in named.items())
        return {**named, **{card.organisation: (card.name, card.kind) for card in self.founding.genesis.cards}}

    async def load_member_names(self) -> None:
        """Add the names of members that joined after the genesis to `epochs.names`. Node failures are ignored."""
        names = self.epochs.names
        if any(seat.id not in names for seat in self.epochs.charters.seats):
            with suppress(*FAULTS):
                await self.organisations()

    async def reviews(self) -> list[EmergencyAccess]:
        """Return the unreviewed emergency accesses, earliest deadline first.

        Members only; the reply is not verified.
        """
        reply = await self.ask_unverified(GetReviews(_ID), ReviewsReply)
        return [decode_emergency_access(data) for data in reply.uses]

    @property
    def share_nodes(self) -> tuple[Node, ...]:
        """The nodes to exchange key shares with: the listed ones, and those that `find_validators` has found."""
        return self._links.with_unlisted()

    async def find_validators(self) -> None:
        """Look up the validators that are not in `nodes` or have moved, and add them to `share_nodes`.

        Other requests still go to the listed nodes only. A validator whose address is not found is left out.
        """
        listed = {node.key for node in set(self.nodes) - self._links.unreachable}
        if any(seat.node not in listed for seat in self.epochs.charters.newest.validators.members):
            await self.update_epochs()  # Only the epochs tell of an upgrade that lets members publish addresses.
            self._links.unlisted = tuple(await unlisted_validators(self, self._links.unreachable))

    async def shares(
        self, request: ShareRequest, enough: int | None = None, choice: HolderChoice | None = None
    ) -> ShareReplies:
        """Ask `share_nodes` for their key shares for an allowed access, stopping once `enough` have sent them."""
        epoch = self.epochs.charters.newest.epoch
        if epoch and self._links.start_lookup(epoch):  # Otherwise we might wait for a frozen node that we do not need.
            await self.find_validators()
        question = GetShares(_ID, request)
        return await ask_all(
            list(self.share_nodes),
            lambda node: self.ask_one(node, question, SharesReply),
            self.epochs.charters,
            request,
            enough,
            choice,
        )

    async def check_release(self, request: ReleaseRequest, node: Node | None = None) -> Code:
        """Dry-run a request for key shares: return the code with which a node would answer, without releasing anything.

        This is meant for a member asking its own node. A code that this version does not know becomes E_INTERNAL.
        """
        question = Judge(_ID, request)
        asked = self.ask_unverified(question, JudgeReply) if node is None else self.ask_one(node, question, JudgeReply)
        reply = await asked
        return Code(reply.code) if reply.code in Code.__members__.values() else Code.E_INTERNAL

    async def recheck_access(self, access_id: bytes, node: Node | None = None) -> Code:
        """Return OK if an access granted to this account would still be allowed now, or else the first refusal code.

        Use this for records outside a vault, where no validator checks the access before releasing a key. The reply is
        not verified.
        """
        question = JudgeAccess(_ID, Bytes16(access_id))
        asked = self.ask_unverified(question, JudgeReply) if node is None else self.ask_one(node, question, JudgeReply)
        reply = await asked
        return Code(reply.code) if reply.code in Code.__members__.values() else Code.E_INTERNAL

    async def erasures(self, pid: bytes | None = None) -> list[Erasure]:
        """Return a patient's erasure requests or, for members, all unfinished ones. The reply is not verified."""
        reply = await self.ask_unverified(GetErasures(_ID, pid), ErasuresReply)
        return [decode_erasure(data) for data in reply.erasures]

    async def log(self, pid: bytes) -> VerifiedLog:
        """Return a patient's access log, verified to be complete up to a checkpoint."""
        return check_log_reply(await self._whole_log(pid), self.epochs.charters, pid)

    async def export_log(self, pid: bytes) -> bytes:
        """Return a patient's access log as a file that can be verified offline with `verify_export`."""
        reply = await self._whole_log(pid)
        return write_export(
            export_from_reply(reply, self.founding, self.epochs.passages_to(reply.anchor)), self.founding.chain
        )

    async def line(self, pid: bytes, sequence: int) -> LineReply:
        """Return one verified entry of an access log, with its proof. Raises Rejected(E_NOT_FOUND) or Unavailable."""
        return await self.ask(
            GetLine(_ID, pid, sequence), LineReply, partial(proven_line, self.epochs.charters, pid, sequence)
        )

    async def _whole_log(self, pid: bytes) -> LogReply:
        """Fetch and verify every page of a log, and merge them into one reply with the last page's proof."""
        lines: list[bytes] = []
        releases: list[bytes] = []
        reached = EMPTY
        while True:
            check = partial(proven_page, self.epochs.charters, pid, reached)
            question = GetLog(_ID, pid, reached.count + 1, reached.releases + 1)
            reply, page = await self.ask(question, LogReply, check)
            lines += reply.lines
            releases += reply.releases
            if page.is_last:
                return replace(reply, lines=tuple(lines), releases=tuple(releases))
            reached = page.reached

    async def state(self, key: bytes) -> tuple[Height, bytes | None]:
        """Return (checkpoint height, value) for a state key, after verifying its proof. Members only."""
        if len(key) == _LINE_KEY_BYTES and key[:1] in (state_keys.LOG_LINE, state_keys.RELEASE_LINE):
            found = await self._line_value(key)
        else:
            found = await self.ask(GetState(_ID, key), StateReply, partial(proven_state, self.epochs.charters, key))
        if key in self._once:
            self._once[key] = found
        return found

    async def _line_value(self, key: bytes) -> tuple[Height, bytes | None]:
        """Prove a line through its log, because from protocol version 3 on the state tree has only the log's head."""
        pid, sequence, is_access = key[1:17], int.from_bytes(key[17:], "big"), key[:1] == state_keys.LOG_LINE
        height, data = await self.state(state_keys.log_head(pid))
        head = EMPTY if data is None else decode_head(data)
        if not 1 <= sequence <= (head.count if is_access else head.releases):
            return height, None
        if is_access:
            with suppress(Rejected):  # The receipt that proves a single line may have been pruned.
                return height, (await self.line(pid, sequence)).line
        whole = await self._whole_log(pid)
        lines = whole.lines if is_access else whole.releases
        return whole.height, lines[sequence - 1] if sequence <= len(lines) else None

    async def current(self, key: bytes) -> bytes | None:
        """Return the latest value of a state key without a proof. This is meant for a member asking its own node.

        With 0.1.0 nodes, it falls back to `state` and returns the value at the last checkpoint.
        """
        try:
            return (await self.ask_unverified(GetCurrent(_ID, key), CurrentReply)).value
        except Unavailable:
            return (await self.state(key))[1]

    async def identity(self, did: bytes) -> Identity | None:
        """Return the identity with this id, or None if there is none. Like `current`, it comes without a proof."""
        return decode_identity(await self.current(state_keys.identity(did)))

    async def cached_state(self, key: bytes) -> tuple[Height, bytes | None]:
        """Return (checkpoint height, value) for a state key, from a cache of verified values if possible.

        Calling `state` for the key refreshes the cache. Use this method for values that rarely change, when the caller
        would notice a stale value.
        """
        known = self._once.get(key)
        if known is None:
            known = await self.state(key)
            if known[1] is not None:
                self._once[key] = known
        return known

    async def proven(self, key: bytes) -> StateReply:
        """Return the verified reply for a state key including its proof, for callers that pass the proof on."""
        return await self.ask(GetState(_ID, key), StateReply, partial(checked_state, self.epochs.charters, key))

    async def evidence(self, validator: ValidatorId) -> tuple[Height, RecordedEvidence | None]:
        """Return (checkpoint height, equivocation evidence against a validator or None), verified. Members only."""
        height, value = await self.state(caught(validator))
        return height, None if value is None else decode_caught(value)

    # Released names, kept for existing programs

    async def standing(self) -> AccountRole:
        """Call `whoami`. This is its former name."""
        return await self.whoami()

    async def guarding(self, pid: bytes, salt: bytes | None = None, recovery: bytes | None = None) -> GuardianStatus:
        """Call `guardian_status`. This is its former name."""
        return await self.guardian_status(pid, salt, recovery)

    async def know_names(self) -> None:
        """Call `load_member_names`. This is its former name."""
        await self.load_member_names()

    async def judge(self, request: ReleaseRequest, node: Node | None = None) -> Code:
        """Call `check_release`. This is its former name."""
        return await self.check_release(request, node)

    async def stands(self, access_id: bytes, node: Node | None = None) -> Code:
        """Call `recheck_access`. This is its former name."""
        return await self.recheck_access(access_id, node)

    async def once_proven(self, key: bytes) -> tuple[Height, bytes | None]:
        """Call `cached_state`. This is its former name."""
        return await self.cached_state(key)


__getattr__ = names_of(__name__)
