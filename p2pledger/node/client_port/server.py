"""Answer the health application's requests on the client port: access logs, consents, key shares and the event feed."""

from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.health import queries, state_keys
from p2pledger.health.access.log import decode_line
from p2pledger.health.consent import proxy_consents, proxy_limits
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.deployed import readers
from p2pledger.health.identity import successors
from p2pledger.health.medicines import stock
from p2pledger.health.medicines.holders import CurrentHolders
from p2pledger.health.records import integrity
from p2pledger.health.wire import (
    api,
    bulk_read_api,
    contract_api,
    dry_run_api,
    held_lines_api,
    lease_api,
    medicine_api,
    patient_api,
    share_api,
)
from p2pledger.health.wire.copy_api import FollowRows
from p2pledger.health.wire.feed_api import Cursor, FeedReply, Subscribe
from p2pledger.network.clients import Session
from p2pledger.network.trace_api import TraceCommits, TraceReply
from p2pledger.node.client_port.appointments import appointments
from p2pledger.node.client_port.bulk_reads import BulkReadHandler
from p2pledger.node.client_port.call_trials import CallTrialHandler
from p2pledger.node.client_port.contract_rows import page_of_rows
from p2pledger.node.client_port.feed import Feed
from p2pledger.node.client_port.lease_watch import LeaseWatch
from p2pledger.node.client_port.ledger_server import LedgerServer
from p2pledger.node.client_port.lines import answer_about_lines
from p2pledger.node.client_port.merged_consents import bare_consents, consent_state, merged_consents
from p2pledger.node.client_port.policy_checks import check_policies, require_no_policies
from p2pledger.node.client_port.released_clients import ReleasedClients
from p2pledger.node.client_port.released_subscribers import ReleasedSubscribers
from p2pledger.node.client_port.row_feed import RowFeed
from p2pledger.node.keys.deposits import DepositHandler
from p2pledger.node.keys.share_release import ShareReleaseHandler
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Height, Millis
from p2pledger.state import tree
from p2pledger.state.view import Writes


@dataclass
class Server(LedgerServer):
    """The handler for client requests on a chain that runs the health application."""

    releasing: ShareReleaseHandler
    depositing: DepositHandler
    feed: Feed = field(init=False)
    leases: LeaseWatch = field(init=False)
    rows: RowFeed = field(init=False)
    affairs: BulkReadHandler = field(init=False)
    trials: CallTrialHandler = field(init=False)
    released: ReleasedClients = field(init=False)
    subscribers: ReleasedSubscribers = field(init=False)
    log_page_bytes: int = limits.LOG_PAGE_BYTES_MAX
    """The maximum total size of the access log entries in one reply, in bytes."""

    def __post_init__(self) -> None:
        self.affairs = BulkReadHandler(self.engine, self.ledger, self._checkpoint, self._latest_ms)
        self.trials = CallTrialHandler(self.engine, self.affairs, self._latest_ms)
        receipts = self.receipts
        first = Height(self.engine.executor.genesis + 1)
        self.feed = Feed(
            self.engine.executor,
            self.ledger.tip,
            receipts.sealed,
            receipts.proof,
            receipts.next_block,
            first,
            receipts.old_blocks.demand,
            now_ms=self._latest_ms,
        )
        self.released = ReleasedClients(self.engine, self.handle)
        self.subscribers = ReleasedSubscribers(self.feed, self.engine.charters)
        self.leases = LeaseWatch(
            self.engine.executor,
            receipts.next_block,
            self._is_fresh,
            self._time_of,
            self._now_ms,
            self._is_cut_off,
            self._wait_for_new_epoch,
        )
        executor, chain = self.engine.executor, self.engine.executor.last.chain
        self.rows = RowFeed(executor, receipts.next_block, self._is_current, self._time_of, self._now_ms, chain)
        executor.on_written = self._on_written

    def _on_written(self, height: Height, writes: Writes) -> None:
        self.leases.note(height, writes)
        self.rows.note(height, writes)

    def _is_current(self) -> bool:
        return self._is_fresh() and not self._is_cut_off()

    def _is_fresh(self) -> bool:
        return self.releasing.is_fresh()

    async def _wait_for_new_epoch(self) -> None:
        await self.releasing.wait_for_new_epoch()

    def _now_ms(self) -> int:
        return self.releasing.now().wall_ms

    def _latest_ms(self) -> int:
        """Return the last block's time or the clock's, whichever is later. An idle chain's time can be an hour old."""
        return max(self.engine.executor.last.time_ms, self.receipts.now().wall_ms)

    def _is_cut_off(self) -> bool:
        return any(one.kind == ProblemKind.QUORUM_MISSING for one in self.reports.own.watch.troubles)

    def _time_of(self, height: Height) -> Millis | None:
        if height == self.engine.executor.executed:
            return self.engine.executor.last.time_ms
        record = self.ledger.block(height)
        return None if record is None else record.header.time_ms

    def role_of(self, account: AccountKey) -> str:
        """Return the role that this key has on the chain."""
        return queries.role_of(account, self.engine.executor.state)

    def _identity_of(self, account: AccountKey) -> tuple[str, Bytes16 | None]:
        return queries.identity_of(account, self.engine.executor.state)

    def _may_see_all(self, account: AccountKey) -> bool:
        return queries.may_see_all(account, self.engine.executor.state)

    def _organisations(self, request: api.GetOrganisations) -> api.Reply:
        found = queries.organisations(self.engine.executor.state)
        return api.OrganisationsReply(request.id, tuple((one.id, one.name, one.kind) for one in found))

    async def next_page(self, session: Session, request: Subscribe, place: Cursor) -> FeedReply | TraceReply:
        """Return the next reply of a subscription. Raises Rejected(E_ROLE)."""
        return await self.subscribers.next_page(session, request, place)

    async def handle(self, session: Session, request: api.Query) -> api.Reply:
        """Answer one request. Raises Rejected or Unavailable, which the client port turns into a failure reply."""
        if isinstance(request, held_lines_api.LineQuery):
            return answer_about_lines(session.account, request, self.reports, self.receipts.post)
        executor = self.engine.executor
        match request:
            case bulk_read_api.GetAffairs() | bulk_read_api.GetValues() | bulk_read_api.GetDuties():
                await self.receipts.seal_state()
                return await self.affairs.answer(session.account, request)
            case contract_api.GetRows():
                return await self._rows(session, request)
            case contract_api.TryCall():
                return await self.trials.answer(session, request)
            case api.GetLog():
                await self.receipts.seal_state()
                return self._log(session, request)
            case api.GetLine():
                await self.receipts.seal_state()
                return self._line(session, request)
            case api.GetConsents():
                return self._consents(session, request)
            case patient_api.GetConsentState():
                return consent_state(session.account, request, executor.last.time_ms, executor.state)
            case patient_api.GetMergedConsents():
                return merged_consents(session.account, request, executor.last.time_ms, executor.state)
            case patient_api.GetAppointments():
                return appointments(session.account, request, executor.last.time_ms, executor.state)
            case api.GetAlerts():
                self._demand_right(session, request.pid)
                return api.AlertsReply(request.id, integrity.alerts_of(request.pid, executor.state))
            case api.GetReviews():
                return self._reviews(session, request)
            case api.GetGuardians():
                return self._guardians(session, request)
            case api.GetShares():
                return await self.releasing.shares(session, request)
            case share_api.ProbeShare():
                return await self.releasing.probe(session, request)
            case share_api.CountShares():
                return await self.releasing.count(session, request)
            case api.Deposit():
                return await self.depositing.deposit(session, request)
            case api.Judge():
                await self._demand_reader(session, request.request.access_id)
                await self.releasing.wait_for_new_epoch()
                return self.releasing.judge(request)
            case dry_run_api.JudgeAccess():
                await self._demand_reader(session, request.access_id)
                await self.releasing.wait_for_new_epoch()
                return self.releasing.judge_access(request)
            case lease_api.WatchLeases() | lease_api.GetLeases():
                return await self.leases.answer(session.account, request)
            case FollowRows():
                return await self.rows.answer(session.account, request)
            case dry_run_api.Foresee():
                return await self._foresee(session, request)
            case dry_run_api.CheckPolicies():
                time_ms = self._latest_ms()
                return await check_policies(session.account, request, lambda: self.engine.executor.state, time_ms)
            case TraceCommits():
                return self._trace(session, request)
            case api.GetErasures():
                return self._erasures(session, request)
            case medicine_api.GetHolders():
                return self._holders(session, request)
            case medicine_api.GetPackContents():
                return self._pack_contents(session, request)
            case _:
                return await super().handle(session, request)

    async def _foresee(self, session: Session, request: dry_run_api.Foresee) -> api.Reply:
        if not self._is_member(session):
            raise Rejected(
                Code.E_ROLE,
                f"key {session.account.hex()} does not belong to a member; only members may preview "
                "decisions, readers must request access",
            )
        return await self.releasing.foresee(request)

    def _trace(self, session: Session, request: TraceCommits) -> TraceReply:
        if self.role_of(session.account) != queries.STRANGER:  # Strangers must not be able to fill the collector.
            self.receipts.spans.begin(request, self.receipts.now().monotonic_ms)
        return TraceReply(request.id)

    # State and logs

    def _demand_right(self, session: Session, pid: bytes) -> None:
        if not queries.may_see_patient(session.account, pid, self.engine.executor.state):
            raise Rejected(Code.E_ROLE, f"key {session.account.hex()} may not see information about pid {pid.hex()}")

    def _consents(self, session: Session, request: api.GetConsents) -> api.Reply:
        executor, pid = self.engine.executor, request.pid
        if not queries.may_see_consents(session.account, pid, executor.last.time_ms, executor.state):
            raise Rejected(Code.E_ROLE, f"key {session.account.hex()} may not see information about pid {pid.hex()}")
        require_no_policies(session.account, pid, executor.state)
        return bare_consents(session.account, request, executor.last.time_ms, executor.state)

    async def _demand_reader(self, session: Session, access_id: bytes) -> None:
        if not self._is_member(session) and not await self.releasing.is_reader(session, access_id):
            raise Rejected(Code.E_ROLE, f"access {access_id.hex()} was not requested by key {session.account.hex()}")

    def _reviews(self, session: Session, request: api.GetReviews) -> api.Reply:
        state = self.engine.executor.state
        if not queries.may_see_all(session.account, state):
            raise Rejected(
                Code.E_ROLE,
                f"key {session.account.hex()} does not belong to a member; only member organisations may list reviews",
            )
        return api.ReviewsReply(request.id, queries.pending_reviews(state))

    def _guardians(self, session: Session, request: api.GetGuardians) -> api.Reply:
        state = self.engine.executor.state
        if not queries.may_see_guardians(session.account, request.pid, request.salt, state):
            raise Rejected(
                Code.E_ROLE, f"key {session.account.hex()} may not see the guardians of pid {request.pid.hex()}"
            )
        found = queries.guardianship(request.pid, request.recovery, state)
        if found is None:
            raise Rejected(Code.E_NOT_FOUND, f"pid {request.pid.hex()} has no guardians")
        return api.GuardiansReply(request.id, *found)

    def _erasures(self, session: Session, request: api.GetErasures) -> api.Reply:
        state = self.engine.executor.state
        if request.pid is not None:
            self._demand_right(session, request.pid)
        elif not queries.may_see_all(session.account, state):
            raise Rejected(
                Code.E_ROLE,
                f"key {session.account.hex()} does not belong to a member, so it must name a pid to list erasures",
            )
        return api.ErasuresReply(request.id, queries.erasures(request.pid, state))

    def _pack_contents(self, session: Session, request: medicine_api.GetPackContents) -> api.Reply:
        if not self._is_member(session):
            raise Rejected(
                Code.E_ROLE, f"key {session.account.hex()} is not a member's: only members may list a pack's contents"
            )
        page = stock.search_contents(request.packs, request.kind, self.engine.executor.state, request.after)
        return medicine_api.PackContentsReply(request.id, *page)

    def _holders(self, session: Session, request: medicine_api.GetHolders) -> api.Reply:
        if not self._is_member(session):
            raise Rejected(
                Code.E_ROLE,
                f"key {session.account.hex()} does not belong to a member; only members may list who holds a lot",
            )
        state = self.engine.executor.state
        view = CurrentHolders(state) if successors.are_recognised(state) else state
        found = stock.holders(request.lot, view, request.after or b"")
        rows = (
            medicine_api.LotHolder(handle, pack.owner, pack.to, units, pack.contacts)
            for handle, pack, units in islice(found, medicine_api.HOLDERS_MAX)
            if pack.owner is not None
        )
        return medicine_api.HoldersReply(request.id, tuple(rows))

    def _current(self, session: Session, key: bytes) -> bytes | None:
        state, time_ms = self.engine.executor.state, self.engine.executor.last.time_ms
        if key[:1] == state_keys.CONDITIONS and queries.may_see_consents(session.account, key[1:], time_ms, state):
            return proxy_consents.as_seen_by(session.account, [key[1:]], time_ms, state).get(key)
        if key == state_keys.refusals(session.account):  # Clients also learn from this that we answer `TryCall`.
            return state.get(key)
        return super()._current(session, key)

    def _demand_state(self, session: Session, key: bytes) -> None:
        state, time_ms = self.engine.executor.state, self.engine.executor.last.time_ms
        if (
            key[:1] == state_keys.CONDITIONS
            and queries.may_see_consents(session.account, key[1:], time_ms, state)
            and not proxy_limits.is_limited_key(key[1:], session.account, time_ms, state)
        ):
            return  # This adds proxies. A proof cannot leave out the conditions that a limited one may not see.
        if queries.may_read_state(session.account, key, state):
            return
        contract = deployed_keys.contract_of(key)
        if contract is None or not readers.may_read(session.account, contract, self._latest_ms(), state):
            advice = "only member organisations and the people it concerns may read this state"
            raise Rejected(Code.E_ROLE, advice if contract is None else readers.ADVICE)

    async def _rows(self, session: Session, request: contract_api.GetRows) -> api.Reply:
        await self.receipts.seal_state()
        demand = partial(self._demand_state, session)
        return await self.affairs.paced(
            session.account, lambda: page_of_rows(request, self.engine.executor.state, demand, self._checkpoint)
        )

    def _log(self, session: Session, request: api.GetLog) -> api.Reply:
        self._demand_right(session, request.pid)
        snapshot, anchor = self._checkpoint()
        key = queries.log_head_key(request.pid)
        executor = self.engine.executor
        proven, state = executor.with_lines(snapshot), executor.with_lines(executor.state)
        most = limits.LOG_PAGE_BYTES_MAX if executor.logs is None else limits.STORED_LOG_PAGE_BYTES_MAX
        lines = queries.log_page(request.pid, proven, request.first, min(most, self.log_page_bytes))
        reached = request.first - 1 + len(lines)
        is_last = reached >= queries.log_head(request.pid, snapshot).count
        room = self.log_page_bytes - sum(map(len, lines)) if is_last else 0
        releases = queries.release_page(request.pid, proven, request.first_release, min(most, room)) if room > 0 else ()
        room -= sum(map(len, releases))
        newer = queries.log_page(request.pid, state, reached + 1, room) if room > 0 else ()
        proof = tree.prove(snapshot.tree, key)
        return api.LogReply(
            request.id, request.pid, snapshot.height, lines, snapshot.get(key), proof, anchor, newer, releases
        )

    def _line(self, session: Session, request: api.GetLine) -> api.Reply:
        self._demand_right(session, request.pid)
        executor = self.engine.executor
        data = queries.log_line(request.pid, request.sequence, executor.with_lines(executor.state))
        if data is None:
            raise Rejected(Code.E_NOT_FOUND, f"the log of pid {request.pid.hex()} has no line {request.sequence}")
        line = decode_line(data)
        if line.height < self.engine.executor.genesis:
            raise Rejected(
                Code.E_NOT_FOUND,
                f"line {request.sequence} was written before the chain was recovered, and only the old chain has its "
                "receipt; fetch the whole log to prove it here",
            )
        self.receipts.old_blocks.demand(line.height)
        receipts = self.engine.executor.receipts_at(line.height) if line.height <= self.ledger.tip() else []
        executed = next((one for one in receipts if one.receipt.transaction == line.transaction), None)
        if executed is not None and executed.events is None:
            raise Rejected(
                Code.E_NOT_FOUND, f"the events that prove line {request.sequence} of the access log were pruned"
            )
        evidence = None if executed is None else self.receipts.evidence(executed)
        if evidence is None:
            raise Unavailable(
                f"no committed header covers height {line.height} of line {request.sequence} yet; try again soon"
            )
        return api.LineReply(request.id, data, evidence)
