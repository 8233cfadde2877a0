"""Answer the requests that every node's client port has: submissions, receipts, state with proofs, blocks and status.

`server.py` extends this with the health application's requests and its rules for who may read what.
"""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, assert_never

from p2pledger.chain.genesis import Card
from p2pledger.consensus.anchor import Anchor
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.engine.catchup import passages
from p2pledger.engine.engine import Engine
from p2pledger.engine.ports import LedgerStore, StateSnapshot
from p2pledger.execution import keys
from p2pledger.network import epoch_api, ledger_api, settings_api, status_api
from p2pledger.network.clients import Decided, Session
from p2pledger.network.port import STRANGER
from p2pledger.node.client_port.nonce_use import nonce_use
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.client_port.state_values import provable_value
from p2pledger.node.client_port.submissions import SubmissionHandler
from p2pledger.node.monitoring.peer_reports import PeerReports
from p2pledger.node.reload import Reloaded
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, ConfigError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Height, Nonce
from p2pledger.service.logs import Level
from p2pledger.state import tree

if TYPE_CHECKING:
    from p2pledger.health.wire.api import Reply, Request

_UPGRADE_HEADERS_MAX = 2 * limits.WINDOW_MAX
"""An epoch ends this many blocks after the transaction that adopts the next one, at the latest (P17)."""


@dataclass
class LedgerServer:
    """The handler for client requests. It answers from the engine's state, on the driver's thread."""

    engine: Engine
    ledger: LedgerStore
    receipts: Receipts
    intake: SubmissionHandler
    reports: PeerReports
    _: KW_ONLY
    reload: Callable[[Level | None], Reloaded]
    """Reloads the settings file, optionally overriding the log level. Raises ConfigError."""
    compact: Callable[[bool], None] = lambda _: None
    """Restarts the node to compact its stores. If called with True, it does so even if the chain would stall. Raises
    ConfigError.
    """

    async def handle(self, session: Session, request: ledger_api.LedgerQuery) -> "Reply":
        """Answer one request. Raises Rejected or Unavailable, which the client port turns into a failure reply."""
        match request:
            case ledger_api.AwaitReceipt():
                return await self._await_receipt(session, request)
            case status_api.GetStatus():
                return self.reports.own.status(request.id)
            case status_api.GetCondition():
                return self.reports.own.condition(request.id)
            case status_api.GetMember():
                return await self.reports.member(request)
            case status_api.GetAddresses():
                return status_api.AddressesReply(request.id, self.reports.addresses())
            case ledger_api.GetBlock():
                return self._block(session, request)
            case ledger_api.GetState():
                await self.receipts.seal_state()
                return self._state(session, request)
            case ledger_api.GetCurrent():
                return ledger_api.CurrentReply(request.id, self._current(session, request.key))
            case ledger_api.GetAccount():
                return self._account(session, request)
            case ledger_api.GetNonceUse():
                return await self._nonce_use(session, request)
            case ledger_api.GetOrganisations():
                return self._organisations(request)
            case epoch_api.GetPassages():
                return self._passages(request)
            case settings_api.Reload():
                return self._reload(session, request)
            case settings_api.Compact():
                return self._compact(session, request)
            case _:
                assert_never(request)

    # Who may do what. The health application overrides these.

    def role_of(self, account: AccountKey) -> str:
        """Return the role that this key has on the chain."""
        return self._identity_of(account)[0]

    def _identity_of(self, account: AccountKey) -> tuple[str, Bytes16 | None]:
        """Return a key's role, which is `organisation`, `user` or `stranger`, and its organisation if it has one."""
        executor = self.engine.executor
        founder = next((card.organisation for card in self._founders if card.account == account), None)
        organisation = founder or executor.application.organisation_of(account, executor.state)
        if organisation is not None:
            return "organisation", organisation
        return (STRANGER if keys.account_number(account, executor.state) is None else "user"), None

    def _may_see_all(self, account: AccountKey) -> bool:
        return self.role_of(account) == "organisation"

    def _current(self, session: Session, key: bytes) -> bytes | None:
        self._demand_state(session, key)
        executor = self.engine.executor
        return executor.with_lines(executor.state).get(key)

    def _demand_state(self, session: Session, key: bytes) -> None:
        executor = self.engine.executor
        if not self._is_member(session) and not executor.application.may_read(session.account, key, executor.state):
            raise Rejected(Code.E_ROLE, f"the application does not let key {session.account.hex()} read this state")

    def _organisations(self, request: ledger_api.GetOrganisations) -> "Reply":
        """List the founders. The ledger does not keep the names of members that join later."""
        found = tuple((card.organisation, card.name, card.kind) for card in self._founders)
        return ledger_api.OrganisationsReply(request.id, found)

    @property
    def _founders(self) -> tuple[Card, ...]:
        return self.engine.founding.genesis.cards

    # Requests

    def _require_own_key(self, session: Session) -> None:
        if bytes(session.account) != self.engine.me:
            raise Rejected(
                Code.E_ROLE, f"key {session.account.hex()} is not this node's own key, which this request requires"
            )

    def _compact(self, session: Session, request: settings_api.Compact) -> "Reply":
        self._require_own_key(session)
        try:
            self.compact(request.anyway)
        except ConfigError as error:
            return settings_api.CompactReply(request.id, str(error))
        return settings_api.CompactReply(request.id)

    def _reload(self, session: Session, request: settings_api.Reload) -> "Reply":
        self._require_own_key(session)
        try:
            done = self.reload(request.log_level)
        except ConfigError as error:
            return settings_api.ReloadReply(request.id, (), (), str(error))
        return settings_api.ReloadReply(request.id, done.changed, done.pending)

    def take(self, session: Session, request: "Request", decided: Decided) -> bool:
        """Handle a request directly if it needs no task of its own, and return whether it was handled.

        This applies to submissions, and to a client that waits for its own receipt without asking for a proof.
        """
        match request:
            case ledger_api.SubmitMany():
                self.intake.take_many(session, request, decided, self._may_see_all(session.account))
                return True
            case ledger_api.Submit():
                self.intake.take_one(request, decided)
                return True
            case ledger_api.AwaitReceipt() if request.account == session.account and not request.proven:
                return self.receipts.answer(session, request, decided)
            case _:
                return False

    async def _await_receipt(self, session: Session, request: ledger_api.AwaitReceipt) -> "Reply":
        if request.account != session.account and not self._is_member(session):
            raise Rejected(Code.E_ROLE, f"key {session.account.hex()} may ask for its own receipts only")
        return await self.receipts.reply(session, request)

    async def _nonce_use(self, session: Session, request: ledger_api.GetNonceUse) -> "Reply":
        use = nonce_use(session.account, request, self.engine.executor, self.ledger)
        is_being_written = use.transaction is not None and use.body is None
        if not request.timeout_ms or not (use.is_open or is_being_written):
            return use
        wait = ledger_api.AwaitReceipt(request.id, session.account, request.nonce, False, request.timeout_ms)
        await self.receipts.reply(session, wait)
        return nonce_use(session.account, request, self.engine.executor, self.ledger)

    def _checkpoint(self) -> tuple[StateSnapshot, Anchor]:
        """Return the newest checkpoint that can be proven, with the anchor of its state root."""
        for snapshot in self.engine.executor.checkpoints():
            anchor = self.receipts.sealed(snapshot.height) if snapshot.height else None
            if anchor is not None:
                return snapshot, anchor
        raise Unavailable("no committed header lists the state root of a checkpoint yet; try again soon")

    def _state(self, session: Session, request: ledger_api.GetState) -> "Reply":
        self._demand_state(session, request.key)
        snapshot, anchor = self._checkpoint()
        proof = tree.prove(snapshot.tree, request.key)
        value = provable_value(self.engine.executor, snapshot, request.key)
        return ledger_api.StateReply(request.id, snapshot.height, value, proof, self._into_newest_version(anchor))

    def _into_newest_version(self, anchor: Anchor) -> Anchor:
        """Extend a finality proof to a block of the protocol version in force, if an upgrade has come since.

        An idle chain makes no checkpoint after an upgrade, and clients read the version from the proof's last header.
        """
        last, charter = anchor.headers[-1], self.engine.charters.newest
        if last.version == charter.rules or charter.boundary.height - last.height > _UPGRADE_HEADERS_MAX:
            return anchor
        later = self.receipts.anchor(charter.boundary.height, lambda _: True)
        between = [self.ledger.block(Height(height)) for height in range(last.height + 1, charter.boundary.height + 1)]
        headers = [record.header for record in between if record is not None]
        if later is None or len(headers) < len(between):
            return anchor
        return Anchor((*anchor.headers, *headers, *later.headers), later.certificate)

    def _account(self, session: Session, request: ledger_api.GetAccount) -> "Reply":
        state = self.engine.executor.state
        number = keys.account_number(session.account, state)
        highest = 0 if number is None else keys.window_at(keys.nonces(number), state).highest
        role, identity = self._identity_of(session.account)
        return ledger_api.AccountReply(request.id, role, Nonce(highest + 1), identity)

    def _is_member(self, session: Session) -> bool:
        """Return whether the client is a member. Members validate everything anyway; others see only their own data."""
        return self.role_of(session.account) == "organisation"

    def _block(self, session: Session, request: ledger_api.GetBlock) -> "Reply":
        height = request.height or self.ledger.tip()
        record = self.ledger.block(Height(height)) if height else None
        if record is None:
            raise Rejected(Code.E_NOT_FOUND, f"there is no block {height}; the tip is {self.ledger.tip()}")
        executor = self.engine.executor
        self.receipts.old_blocks.demand(record.header.height)
        if not self._is_member(session):  # counting the receipts does not require loading them
            count = executor.count_receipts(Height(height))
            return ledger_api.BlockReply(request.id, record.header, record.certificate, (), count)
        receipts = tuple(executor.receipts_at(Height(height)))
        return ledger_api.BlockReply(request.id, record.header, record.certificate, receipts, len(receipts))

    def _passages(self, request: epoch_api.GetPassages) -> "Reply":
        page: list[EpochChangeProof] = []
        room = epoch_api.PAGE_BYTES_MAX
        for passage in passages(self.ledger, request.first):
            room -= len(encode(passage))
            if page and room < 0:
                break
            page.append(passage)
        return epoch_api.PassagesReply(request.id, tuple(page))
