"""The organisations and people in the demo, and the helpers with which they reach the ledger."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

import trio

from p2pledger.client.ledger import LedgerClient, Receipt, open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.narrator import Narrator
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.moved import names_of
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Millis
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys

A, B, INSURER, AGENCY = "City Hospital", "Lakeside Hospital", "Mutual Health Insurance", "Health Data Agency"
MEMBERS = ((A, "hospital"), (B, "hospital"), (INSURER, "insurer"), (AGENCY, "agency"))
PATIENCE_S = 60.0
T = TypeVar("T")


@dataclass
class DemoStage:
    """The state that the demo's steps share: the cluster, the participants and the measurements."""

    narrator: Narrator
    cluster: Cluster
    folder: Path
    organisations: dict[str, OrganisationWallet]
    clients: dict[str, LedgerClient] = field(default_factory=dict)
    patient: dict[str, PersonKeys] = field(default_factory=dict)
    """The patient's identity at each custodian."""
    doctor: PersonKeys | None = None
    researcher: PersonKeys | None = None
    joint_key: ActiveKey | None = None
    """The validators' threshold key, to which record keys are encrypted."""
    receipts: list[Receipt] = field(default_factory=list)
    """Receipts from the step that kills the primary. The last step looks them up in the stopped nodes' stores."""
    latencies_s: list[float] = field(default_factory=list)
    """Latencies of the transactions that were submitted without background load."""
    load_latencies_s: list[float] = field(default_factory=list)
    """Latencies of the transactions that were in flight when the primary was killed."""
    transactions: int = 0

    async def submit(self, client: LedgerClient, *operations: object, cosigners: Sequence[object] = ()) -> Receipt:
        """Submit a transaction, wait for its verified receipt, and record the latency."""
        started = time.perf_counter()
        receipt = await client.submit(*operations, cosigners=cosigners)  # type: ignore[arg-type]
        self.latencies_s.append(time.perf_counter() - started)
        self.transactions += 1
        return receipt

    def vault(self, name: str) -> Vault:
        """Open the vault in a member's home with the custodian's key."""
        return Vault(self.cluster.homes[name] / "vault", self.organisations[name].custodian.box)


def now_ms() -> Millis:
    """Return the wall-clock time in milliseconds."""
    return Millis(time.time_ns() // 1_000_000)


@asynccontextmanager
async def all_clients(stage: DemoStage) -> AsyncIterator[None]:
    """Open a client for each organisation, which prefers that organisation's own node."""
    async with AsyncExitStack() as stack:
        for name in stage.organisations:
            stage.clients[name] = await client_of(stack, stage, stage.organisations[name].account, name)
        yield


async def client_of(stack: AsyncExitStack, stage: DemoStage, account: SigningKey, first: str) -> LedgerClient:
    """Open a client that signs with `account` and prefers the node of the member `first`."""
    names = [first, *(name for name in stage.cluster.names if name != first)]
    ledger = open_ledger(stage.cluster.founding, stage.cluster.addresses(names), account)
    return await stack.enter_async_context(ledger)


async def enter(stage: DemoStage, persona: PersonKeys, kind: str, organisation: str) -> None:
    """Register a person's identity at an organisation. The person signs, and the organisation cosigns."""
    sponsor = stage.organisations[organisation].account
    async with AsyncExitStack() as stack:
        client = await client_of(stack, stage, persona.signing, organisation)
        registration = persona.registration(kind, b"\1" * 32)  # type: ignore[arg-type]
        await stage.submit(client, registration, cosigners=(sponsor,))


async def block_time_passes(client: LedgerClient, until_ms: int) -> tuple[int, int]:
    """Wait until block time reaches `until_ms`, and return the latest block's height and time."""
    with trio.fail_after(PATIENCE_S):
        while True:
            status = await client.status()
            if status.block_time_ms >= until_ms:
                return status.height, status.block_time_ms
            await trio.sleep(0.1)


async def when_proven(attempt: Callable[[], Awaitable[T]]) -> T:
    """Retry a call while it raises Unavailable, as it does until the next checkpoint provides a proof."""
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                return await attempt()
            except Unavailable:
                await trio.sleep(0.1)


async def refusal(attempt: Awaitable[object]) -> Code:
    """Await a call and return the code with which it is refused, or OK if it succeeds."""
    try:
        await attempt
    except (Refused, Rejected) as error:
        return error.code
    return Code.OK


__getattr__ = names_of(__name__)
