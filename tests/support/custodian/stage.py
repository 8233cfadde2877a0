"""Berg's custodian service behind the port of its vault, with a gateway; its node serves a chain in memory."""

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.key_release import policy
from p2pledger.health.key_release.policy import ReleaseRequest
from p2pledger.health.wire.api import Reply, Request
from p2pledger.health.wire.dry_run_api import Foresee, Foreseen, ForeseeReply
from p2pledger.network.certificates import make_certificate
from p2pledger.network.clients import ClientServer, Session
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, NodeId
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault_service import RecordService
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.custodian_wire import CustodianRequest
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.records.wire.service import Caller, vault_port
from p2pledger.records.wire.wire import Answer, FetchRecords, Question
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.client.readers import CUSTODIAN, Holder, Ward
from tests.support.health.world import BERG
from tests.support.ledger.ledger import id16, key

GATEWAY, PARTNER, STRANGER = key("gateway of Berg"), key("gateway of Tal"), key("somebody's program")
VAULT = key("vault of Berg")
HOST = "127.0.0.1"


class BergsNode(Holder):
    """Says what the chain would decide, as `node/keys/share_release.py` does."""

    foreseen = 0
    """Requests so far."""

    async def _answer(self, session: Session, request: Request) -> Reply:
        if not isinstance(request, Foresee):
            return await super()._answer(session, request)
        found = [policy.foresee(self.chain.state, one, request.reader, self.moment) for one in request.requests]
        self.foreseen += len(found)
        return ForeseeReply(request.id, tuple(Foreseen(int(one.code), None) for one in found))


@dataclass
class StagedCustodian:
    """Everything of Berg that its gateway talks to."""

    ward: Ward
    folder: Path
    node: BergsNode = field(init=False)
    dispatcher: CustodianDispatcher = field(init=False)
    ledger: LedgerClient = field(init=False)
    port: ClientServer = field(init=False)
    records: RecordService = field(init=False)
    asked: Counter[str] = field(default_factory=Counter)
    """What of the custodian service and the vault."""
    shared_systems: tuple[str, ...] = ()
    replica_holders: Sequence[VaultAddress] = ()

    def __post_init__(self) -> None:
        self.node = BergsNode(self.ward.chain, self.ward.keepers[0], "Berg")
        self.wallet = OrganisationWallet(id16("Berg"), BERG, CUSTODIAN)

    @property
    def staff_list(self) -> Path:
        return self.folder / "staff.csv"

    @asynccontextmanager
    async def open(self, account: SigningKey = GATEWAY) -> AsyncIterator[CustodianClient]:
        """The custodian service, as a program with this key sees it."""
        chain = self.ward.chain
        async with (
            self.ward.reader([self.node], account=self.wallet.account) as self.ledger,
            trio.open_nursery() as nursery,
        ):
            own, vault = {AccountKey(GATEWAY.public)}, self.ward.vault
            replicas = Replicas(vault.store, self.replica_holders, VAULT, chain.chain, 1, vault.can_open)
            tables, labels = self.folder / "office.db", self.folder / "labels"
            more = (replicas, tables, labels, self.staff_list, own, self.folder / "emergency", self.shared_systems)
            self.dispatcher = CustodianDispatcher(lambda: self.ledger, lambda: self.wallet, vault, *more)

            self.records = RecordService(
                vault, replicas, self.dispatcher.restricted(self.judge), lambda ref, found: None
            )

            async def answer(caller: Caller, question: Question) -> Answer:
                self.asked[type(question).__name__] += 1
                if isinstance(question, FetchRecords):
                    return await self.records.fetch(caller.key, question)
                assert isinstance(question, CustodianRequest)
                return await self.dispatcher.answer(caller, question)

            gateways = own | {AccountKey(PARTNER.public)}
            self.port = vault_port(VAULT, make_certificate(VAULT), chain.chain, {}, answer, gateways)
            number = await nursery.start(self.port.serve, HOST, 0)
            address = VaultAddress("Berg", HOST, number, NodeId(VAULT.public))
            yield CustodianClient(VaultConnectionPool(nursery, chain.chain, account), address, id16("Berg"))
            nursery.cancel_scope.cancel()

    async def judge(self, request: ReleaseRequest, reader: AccountKey) -> Code:
        """What the house's node says of a reader's records."""
        chain = self.ward.chain
        decided = access_contracts.access_of(request.access_id, chain.state)
        if decided is None or decided.author != reader:
            return Code.E_ROLE
        judged = policy.may_release(chain.state, chain.chain, request, self.node.moment)
        return judged if isinstance(judged, Code) else Code.OK

    def staff(self, *rows: str) -> None:
        self.staff_list.write_text("\n".join(["subject,role,until,emergency", *rows]) + "\n")


def classes(parts: Sequence[object]) -> list[set[str]]:
    """Which classes of records are in each part."""
    return [{record.resource_class for record in part.records} for part in parts]  # type: ignore[attr-defined]
