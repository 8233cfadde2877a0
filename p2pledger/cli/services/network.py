"""Connect the portal's network page and operator console to a command's nodes and vaults."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import asdict
from secrets import token_bytes
from typing import TYPE_CHECKING, Any

from p2pledger.cli.common.clock import now_ms
from p2pledger.cli.common.connection import Connection

if TYPE_CHECKING:
    from starlette.routing import Route

    from p2pledger.client.links import Node
    from p2pledger.client.members import Membership
    from p2pledger.portal.network.model import Proposal
    from p2pledger.vault.connection import VaultAddress


@asynccontextmanager
async def network_routes(
    connection: Connection, nodes: "Sequence[Node]", vaults: "Sequence[VaultAddress]", certificates: Sequence[str]
) -> "AsyncIterator[list[Route]]":
    """Run the network API for the duration of the block. With --genesis, it uses no member's key."""
    from p2pledger.client.ledger import open_ledger
    from p2pledger.portal.network.api import TIMEOUTS, NetworkApi
    from p2pledger.primitives.crypto import SigningKey

    account = SigningKey(token_bytes(32)) if connection.genesis_file else connection.anybody()
    async with (
        open_ledger(connection.founding(), nodes, account, TIMEOUTS) as ledger,
        NetworkApi(ledger, vaults, certificates, describe_proposals).running() as routes,
    ):
        yield routes


def describe_proposals(found: "Membership") -> "list[Proposal]":
    """Describe the open proposals in the words of `p2pledger proposal list`."""
    from p2pledger.cli.governance.proposals import open_proposals
    from p2pledger.portal.network.model import Proposal

    return [
        Proposal(row["number"], row["change"], row["by"], row["waits for"]) for row in open_proposals(found, now_ms())
    ]


def operator_report(
    connection: Connection, vaults: "Sequence[VaultAddress]", certificates: Sequence[str]
) -> dict[str, Any]:
    """Return `doctor`'s report, and check every vault that this server uses, also those of other members."""
    import trio

    from p2pledger.cli.node.doctor import examine
    from p2pledger.client.doctor import DoctorFinding
    from p2pledger.portal.network.health import vault_failures

    report = examine(connection, certificates)
    failures = trio.run(vault_failures, vaults, connection.founding().chain)
    remedy = "run 'p2pledger vault serve' on its machine, and check its address in this server's --vault"
    for vault, why in failures.items():
        reason = f"its vault service does not answer this server, so its records cannot be opened: {why}"
        report["findings"].append(asdict(DoctorFinding(vault.name, reason, remedy)))
    return report | {"vaults": [{"member": one.name, "answers": one not in failures} for one in vaults]}
