"""Connect the portal's network page and operator console to a server's nodes and vaults."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import asdict
from functools import partial
from secrets import token_bytes
from time import time_ns
from typing import TYPE_CHECKING, Any

import trio

from p2pledger.client.doctor import DoctorFinding
from p2pledger.client.ledger import open_ledger
from p2pledger.client.links import Node
from p2pledger.client.members import Membership
from p2pledger.client.proposal_rows import open_proposals
from p2pledger.hospital.doctor import examine
from p2pledger.primitives.crypto import SigningKey
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.sdk.connector import Connector

if TYPE_CHECKING:
    from starlette.routing import Route

    from p2pledger.portal.network.model import Proposal


@asynccontextmanager
async def network_routes(
    connection: Connector, nodes: Sequence[Node], vaults: Sequence[VaultAddress], certificates: Sequence[str]
) -> "AsyncIterator[list[Route]]":
    """Run the network API for the duration of the block. With --genesis, it uses no member's key."""
    from p2pledger.portal.network.api import TIMEOUTS, NetworkApi

    account = SigningKey(token_bytes(32)) if connection.genesis_file else connection.anybody()
    describe = partial(describe_proposals, clock=connection.session.now_ms)
    async with (
        open_ledger(connection.founding(), nodes, account, TIMEOUTS) as ledger,
        NetworkApi(ledger, vaults, certificates, describe).running() as routes,
    ):
        yield routes


def describe_proposals(
    found: Membership, clock: Callable[[], int] = lambda: time_ns() // 1_000_000
) -> "list[Proposal]":
    """Describe the open proposals in the words of `p2pledger proposal list`."""
    from p2pledger.portal.network.model import Proposal

    return [
        Proposal(row["number"], row["change"], row["by"], row["waits for"]) for row in open_proposals(found, clock())
    ]


def operator_report(
    connection: Connector, vaults: Sequence[VaultAddress], certificates: Sequence[str]
) -> dict[str, Any]:
    """Return `doctor`'s report, and check every vault that this server uses, also those of other members."""
    from p2pledger.portal.network.health import vault_failures

    report = examine(connection, certificates)
    failures = trio.run(vault_failures, vaults, connection.founding().chain)
    remedy = "run 'p2pledger vault serve' on its machine, and check its address in this server's --vault"
    for vault, why in failures.items():
        reason = f"its vault service does not answer this server, so its records cannot be opened: {why}"
        report["findings"].append(asdict(DoctorFinding(vault.name, reason, remedy)))
    return report | {"vaults": [{"member": one.name, "answers": one not in failures} for one in vaults]}
