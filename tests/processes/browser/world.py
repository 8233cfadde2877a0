"""Real nodes behind the pages, and everybody who uses no browser."""

import io
import json
import secrets
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import trio
from rich.console import Console

from p2pledger.client.ledger import LedgerClient
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.narrator import Narrator
from p2pledger.demo.participants import A, DemoStage, client_of, enter
from p2pledger.demo.reference.browsing import cluster_of
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, Region, open_region
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import decision_of, request_access
from p2pledger.wallet.keyring import PersonKeys, Wallet

T = TypeVar("T")


def run(work: Callable[..., Awaitable[T]], *arguments: object) -> T:
    """With trio, in a thread: Playwright has its own loop in this one."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(trio.run, work, *arguments).result()


def stage_of(cluster: Cluster, folder: Path) -> DemoStage:
    (folder / "names").write_bytes(encode(()))
    wallets = {name: cluster.wallet(name) for name in cluster.names}
    return DemoStage(Narrator(Console(file=io.StringIO())), cluster, folder, wallets)


@dataclass
class World:
    stage: DemoStage
    addresses: dict[str, str]
    region: Region | None = None
    """Missing for the few consortia that cannot be the reference hospital's."""

    @property
    def address(self) -> str:
        return self.addresses["patients"]

    def publish_names(self) -> None:
        """Give the hospital's portal the signed names of the staff who have their own wallets."""
        self.region.city.change({"portal.names": [str(self.stage.folder / "names")]})

    @contextmanager
    def without_node(self, name: str) -> Iterator[None]:
        member = self.region.members[name]
        member.stop("node")
        try:
            yield
        finally:
            member.start("node")
            ready = member.ready_urls["node"].replace("livez", "readyz")
            until(lambda: member.http.get(ready).is_success, f"{name} has caught up")

    def types(self, *arguments: object, at: str = A, typed: str = "", expect: int = 0) -> Any:
        """A command in a member's home; the JSON that it prints."""
        words = ["-m", "p2pledger", "--home", self.stage.cluster.homes[at], "--output", "json", *arguments]
        done = subprocess.run(
            [sys.executable, *map(str, words)], input=typed, capture_output=True, text=True, check=False
        )
        assert done.returncode == expect, done.stderr
        return json.loads(done.stdout or "null")

    def persona(self, wallet: Wallet) -> PersonKeys:
        return wallet.at(self.stage.organisations[A].organisation)

    def new_patient(self) -> Wallet:
        wallet = Wallet(secrets.token_bytes(32))
        run(enter, self.stage, self.persona(wallet), "patient", A)
        return wallet

    def acts(self, person: PersonKeys, work: Callable[[LedgerClient], Awaitable[T]]) -> T:
        async def connected() -> T:
            async with AsyncExitStack() as stack:
                return await work(await client_of(stack, self.stage, person.signing, A))

        return run(connected)

    def request(self, pid: bytes, **more: Any) -> AccessRequest:
        doctor, chain = self.stage.doctor, self.stage.cluster.founding.chain
        return request_access(
            doctor, chain, pid=pid, compartments=[bytes(16)], purpose="TREAT", not_after_ms=2**50, **more
        )

    def doctor_asks(self, pid: bytes, **more: Any) -> Code:
        receipt = self.acts(self.stage.doctor, lambda ledger: ledger.submit(self.request(pid, **more)))
        return Code(decision_of(receipt.executed).decision)


@contextmanager
def world_in(folder: Path, plan: Plan) -> Iterator[World]:
    """Run the reference hospital. The world's address is that of its portal."""
    with open_region(folder, plan) as region:
        yield World(stage_of(cluster_of(region), folder), {"patients": f"{region.city.portal}/"}, region)
