"""Check the members' nodes, their vault services and their TLS certificates."""

from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import PurePath
from secrets import token_bytes
from typing import Literal
from urllib.parse import urlsplit

import trio

from p2pledger.client.doctor import ConsortiumDiagnosis
from p2pledger.client.expiry import NOTE_DAYS, expiry_of
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.node_survey import VISIT_S_MAX, survey_nodes
from p2pledger.portal.network.model import CertificateHealth, Member, Status, VaultHealth
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.primitives.ids import ChainId
from p2pledger.records.wire.connection import VaultAddress, open_vault


async def status_of(ledger: LedgerClient, vaults: list[VaultHealth], certificates: list[CertificateHealth]) -> Status:
    """Survey the nodes as `doctor` does, and return the consortium's status."""
    founding = ledger.founding
    found = ConsortiumDiagnosis(await survey_nodes(ledger), founding.names)
    statuses = [status for _, status, _ in found.answers]
    newest = max(statuses, key=lambda one: (one.height, one.is_active, one.view), default=None)
    names = sorted({*found.names.values(), *(one.node.name for one in found.visits if one.node.name)})
    return Status(
        name=founding.genesis.name,
        chain=founding.chain.hex(),
        state="unreachable" if newest is None else "running" if found.moves else "stalled",
        height=None if newest is None else newest.height,
        quorum=ledger.epochs.charters.newest.validators.q if newest is None else newest.q,
        spare=found.spare,
        members=[_member(found, name, None if newest is None else newest.primary) for name in names],
        vaults=vaults,
        certificates=certificates,
    )


def _member(found: ConsortiumDiagnosis, name: str, primary: str | None) -> Member:
    status, seen = next((status for one, status, _ in found.answers if one == name), None), found.seen(name)
    if status is not None:
        votes = status.is_ready if seen is None else seen.votes
        return Member(name, "voting" if votes else "not-voting", name == primary, status.height, status.version)
    has_failed = any(found.name(one.node) == name for one in found.visits) or (seen is not None and not seen.is_heard)
    return Member(name, "down" if has_failed else "unknown", name == primary, None, None)


async def vault_failures(vaults: Sequence[VaultAddress], chain: ChainId) -> dict[VaultAddress, str]:
    """Connect to each vault service as a reader would, and return the reason for each one that fails."""
    failures: dict[VaultAddress, str] = {}

    async def check(vault: VaultAddress) -> None:
        try:
            with trio.fail_after(VISIT_S_MAX):
                async with open_vault(vault, SigningKey(token_bytes(32)), chain):
                    pass
        except (P2PLedgerError, trio.TooSlowError) as error:
            failures[vault] = str(error) or f"no answer within {VISIT_S_MAX:g} seconds"

    async with trio.open_nursery() as nursery:
        for vault in vaults:
            nursery.start_soon(check, vault)
    return failures


def certificate_health(place: str, now_ms: int) -> CertificateHealth:
    """Check the certificate in a PEM file or at `https://HOST`. This call blocks."""
    name = (urlsplit(place).hostname or "") if place.startswith("https://") else PurePath(place).name
    found = expiry_of(place)
    days = found.days_left(now_ms)
    if found.until_ms is None or days is None:
        return CertificateHealth(name, "unchecked", None)
    state: Literal["valid", "expiring", "expired"] = (
        "expired" if days < 0 else "expiring" if days < NOTE_DAYS else "valid"
    )
    return CertificateHealth(name, state, datetime.fromtimestamp(found.until_ms / 1000, UTC))
