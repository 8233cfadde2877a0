"""A consortium's chain in memory, on the machine's clock, and the nodes that serve it over real client ports."""

import tempfile
from collections.abc import Callable
from functools import cache
from pathlib import Path

import trio
from msgspec.structs import replace

from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import parse
from p2pledger.client.links import Node
from p2pledger.execution import keys as accounts
from p2pledger.execution import validator_set
from p2pledger.execution.execute import BlockEffects
from p2pledger.execution.governance import CastVote
from p2pledger.health import queries
from p2pledger.health.access import contracts as accesses
from p2pledger.health.access import quotas
from p2pledger.health.deployed.proposals import ContractPropose, open_numbers
from p2pledger.health.identity.membership import OrganisationResume, OrganisationSuspend
from p2pledger.health.key_release import policy
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.health.threshold_key import key_duties
from p2pledger.health.wire.api import NODE, GetCondition, GetShares, JudgeReply, Reply, Request, Submit, SubmitMany
from p2pledger.health.wire.copy_api import FollowRows
from p2pledger.health.wire.dry_run_api import Foresee, Foreseen, ForeseeReply, JudgeAccess
from p2pledger.health.wire.lease_api import LeaseQuery
from p2pledger.home.home import Home
from p2pledger.network.clients import ClientServer, Decided, Session
from p2pledger.node.client_port.lease_watch import LeaseWatch
from p2pledger.node.client_port.row_feed import RowFeed
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Height
from p2pledger.state import tree
from p2pledger.state.view import Writes
from p2pledger.wallet.consents import revoke_consent
from p2pledger.wallet.keyring import OrganisationWallet
from tests.privacy.harness.addresses import NODE_PORTS
from tests.privacy.harness.machine import HOST, START_S, now_s, seeded_bytes
from tests.privacy.oracle.state import Policy
from tests.support.client.readers import Holder
from tests.support.client.town import NAMES, HomesChain, TownNode, condition_of
from tests.support.health.ceremonies import Keeper, hold
from tests.support.health.policy_world import TWO_PHYSICIANS, deployment, requiring

_POLICIES = {
    "no nurses": requiring('"nurse" not in access.roles'),
    "two physicians for sensitive records": TWO_PHYSICIANS,
}
_MEMORY = Path("/dev/shm")


def scratch_folder() -> tempfile.TemporaryDirectory:
    """Return a temporary folder, in memory if possible, because the product syncs before every answer."""
    return tempfile.TemporaryDirectory(prefix="p2pledger-privacy-", dir=_MEMORY if _MEMORY.is_dir() else None)


@cache
def founded(default_policy: str, is_newest_protocol: bool, quota: int = 200) -> tuple[list[Home], object]:
    """Return four members' homes, which all cases share and none changes, and what keeps their folder alive."""
    folder = scratch_folder()
    with seeded_bytes(0):
        made = create_consortium(
            Path(folder.name),
            [(name, "hospital") for name in NAMES],
            name="Town",
            created_ms=int(START_S * 1000) - 1000,
            base_port=0,
            parameters={"default_policy": default_policy, "refusals_max": str(quota)},
            rules=max(KNOWN) if is_newest_protocol else 3,
        )
    return [Home.load(one.home, {}) for one in made], folder


class Chain(HomesChain):
    """Executes each transaction at once, unless it has no quorum."""

    def __init__(self, homes: list[Home]) -> None:
        self._nodes = tree.inner_nodes({}.get)
        super().__init__(homes)
        self.homes, self.has_quorum = homes, True
        self.on_written: list[Callable[[Height, Writes], None]] = []
        self.validators: list[Validator] = []
        self.tick()
        self.tick()

    @property
    def now_ms(self) -> int:
        return int(now_s() * 1000)

    @now_ms.setter
    def now_ms(self, _: int) -> None:
        """Blocks take no time here."""

    @property
    def clock(self) -> policy.ReleaseClock:
        parameters = self.founding.parameters
        return policy.ReleaseClock(self.now_ms, self.now_ms, parameters.drift_ms, parameters.heartbeat_ms)

    def run(self, *transactions: bytes) -> BlockEffects:
        effects = super().run(*transactions)
        for note in self.on_written:
            note(self.executed, effects.writes)
        return effects

    def _grow(self, writes: Writes) -> None:
        """Keep the tree's inner nodes between blocks, as a node does, because loading them costs more than a block."""
        self._nodes.note(writes)
        self._tree |= self._nodes.settle(self._tree.get)[1]

    def tick(self) -> None:
        super().tick()
        for note in self.on_written:
            note(self.executed, {})

    def commit(self, transaction: bytes) -> None:
        """Execute a transaction that must succeed."""
        (executed,) = self.run(transaction).receipts
        assert executed.receipt.code == Code.OK, Code(executed.receipt.code)
        self.tick()

    def sign_and_commit(self, sender: SigningKey, operation: Record, *cosigners: SigningKey) -> None:
        self.commit(self._next_signed(sender, operation, *cosigners))

    def _next_signed(self, sender: SigningKey, operation: Record, *cosigners: SigningKey) -> bytes:
        number = accounts.account_number(AccountKey(sender.public), self.state)
        used = 0 if number is None else accounts.window_at(accounts.nonces(number), self.state).highest
        return self.signed(sender, operation, cosigners=cosigners, nonce=used + 1)

    @property
    def members(self) -> list[SigningKey]:
        return [OrganisationWallet.load(one.card.organisation, one.layout.office).account for one in self.homes]

    def adopt(self, wanted: Policy) -> None:
        first, *others = self.members
        self.sign_and_commit(first, ContractPropose("rule", deployment(_POLICIES[wanted.rule], outage=wanted.outage)))
        for voter in others:
            for number in open_numbers(self.state):
                self.sign_and_commit(voter, CastVote(number, True))

    def suspend_first_member(self, *, is_suspended: bool) -> None:
        operation = (OrganisationSuspend if is_suspended else OrganisationResume)(self.homes[0].card.organisation)
        self.sign_and_commit(self.members[1], operation, *self.members[2:])

    def use_up_quota(self, sender: SigningKey) -> None:
        for _ in range(self.founding.parameters.refusals_max):
            self.run(self._next_signed(sender, revoke_consent(bytes(16))))
        self.tick()
        assert quotas.is_used_up(AccountKey(sender.public), self.now_ms, self.state)

    async def judge_release(self, request: policy.ReleaseRequest, reader: AccountKey) -> Code:
        """Say what a node tells its vault service about a reader's request for records."""
        decided = accesses.access_of(request.access_id, self.state)
        if decided is None or decided.author != reader:
            return Code.E_ROLE
        judged = policy.may_release(self.state, self.chain, request, self.clock) if self.has_quorum else Code.E_STALE
        return judged if isinstance(judged, Code) else Code.OK


class Validator(TownNode, Holder):
    """One member's node."""

    def __init__(self, chain: Chain, home: Home) -> None:
        Holder.__init__(self, chain, Keeper(chain, home.keys.node, home.validator), home.card.name)
        self.home, self.has_feed, self.is_lying = home, True, False
        self._mark: int | None = None
        self.restart()
        chain.on_written.append(lambda *written: (self.leases.note(*written), self.rows.note(*written)))

    def restart(self) -> None:
        """Forget what a node keeps in memory."""
        chain = self.chain
        clocks = lambda height: chain.headers[height - 1].time_ms, lambda: chain.now_ms
        self.leases = LeaseWatch(chain, self.next_block, lambda: chain.has_quorum, *clocks)
        self.rows = RowFeed(chain, self.next_block, lambda: chain.has_quorum, *clocks, chain.chain)

    def last_change(self) -> int:
        """Return the mark in this node's home. The other nodes go on while it is down, but its mark does not."""
        return self.rows.last_change(self.home.card.organisation) if self._mark is None else self._mark

    def set_down(self, *, is_down: bool) -> None:
        self._mark = self.last_change() if is_down else None

    def outcome(self, place: int, data: bytes) -> tuple[int, Executed | Rejected]:
        if parse(data).body.expires_ms < self.chain.now_ms:
            return place, Rejected(Code.E_TX_EXPIRED, "transaction expired")
        return super().outcome(place, data)

    def take(self, session: Session, request: Request, decided: Decided) -> bool:
        is_lost = isinstance(request, SubmitMany) and not self.chain.has_quorum
        return is_lost or super().take(session, request, decided)

    async def _answer(self, session: Session, request: Request) -> Reply:
        chain = self.chain
        match request:
            case Submit() if not chain.has_quorum:
                raise Rejected(Code.E_BUSY, "no quorum")
            case GetShares() if not chain.has_quorum:
                raise Rejected(Code.E_STALE, "no quorum")
            case FollowRows() if not self.has_feed:
                raise Rejected(Code.E_FORMAT, "unknown request")
            case FollowRows():
                changes = await self.rows.answer(session.account, request)
                return replace(changes, blocks=()) if self.is_lying else changes
            case GetCondition():
                reply = condition_of(chain, request.id)
                return replace(reply, machine=replace(reply.machine, rules=max(KNOWN)))
            case JudgeAccess():
                code = policy.judge_access(chain.state, request.access_id, chain.clock)
                return JudgeReply(request.id, int(code if chain.has_quorum else Code.E_STALE))
            case Foresee():
                found = [policy.foresee(chain.state, one, request.reader, chain.clock) for one in request.requests]
                return ForeseeReply(request.id, tuple(Foreseen(int(one.code), one.consent_id) for one in found))
        if isinstance(request, LeaseQuery):
            return await self.leases.answer(session.account, request)
        return await super()._answer(session, request)


async def start_nodes(nursery: trio.Nursery, chain: Chain, *, with_threshold_key: bool) -> list[Node]:
    """Serve the chain at every member, and return the addresses."""
    chain.validators = validators = [Validator(chain, home) for home in chain.homes]
    if with_threshold_key:
        _generate_key(chain, [one.keeper for one in validators])
    for one, port in zip(validators, NODE_PORTS, strict=True):
        server = ClientServer(
            one.home.keys.node,
            one.home.card.certificate,
            chain.chain,
            one.answer,
            lambda account: queries.role_of(account, chain.state),
            taker=one.take,
            feeder=one.next_page,
            dialect=NODE,
        )
        await nursery.start(server.serve, HOST, port)
    return [Node(HOST, port, home.card.node) for home, port in zip(chain.homes, NODE_PORTS, strict=True)]


def _generate_key(chain: Chain, keepers: list[Keeper]) -> None:
    ceremony, seats = CeremonyId(1, 0, 0), list(validator_set.members(chain.state))
    hold(chain, ceremony, sorted(keepers, key=lambda one: seats.index(one.validator)))
    for keeper in (one for one in keepers if not one.shares):  # The others were enough to activate the key.
        keeper.shares[1, 0] = key_duties.late_share(
            ceremony, keeper.participant(ceremony), keeper.validator, chain.state
        )
    chain.tick()
