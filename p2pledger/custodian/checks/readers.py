"""Check, for `p2pledger doctor`, that readers can reach this member's vault service and enough validators."""

import json
from contextlib import suppress

import trio

from p2pledger.client.doctor import DoctorFinding
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS
from p2pledger.execution import keys
from p2pledger.execution.addresses import Publication, decode_publication
from p2pledger.home.home import Home
from p2pledger.records.wire.connection import VaultAddress, open_vault

ANSWER_S = 5.0
_PUBLISH = "run 'p2pledger member publish --host HOST' in the home that serves the vault"


async def silent_vault(home: Home) -> list[DoctorFinding]:
    """Report a running vault service that does not answer on its port."""
    try:
        port = int(json.loads(home.layout.vault_ports.read_text())["vault"])
    except OSError, ValueError, KeyError, TypeError:  # The service has not opened its port yet.
        return []
    host = home.config.vault_listen.host
    failure = await _vault_failure(home, {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host), port)  # noqa: S104
    reason = f"its vault service runs but does not answer: {failure}"
    return [DoctorFinding(home.card.name, reason, "read the service's log, and restart it")] if failure else []


async def own_publication(home: Home, ledger: LedgerClient) -> Publication | None:
    """Return the addresses that this member has published, if any."""
    return decode_publication(await ledger.current(keys.addresses(home.card.organisation)))


async def unreachable_publication(home: Home, published: Publication) -> list[DoctorFinding]:
    """Report a published vault address that does not lead from this machine to the vault."""
    at = published.addresses.vault
    failure = "none is published" if at is None else await _vault_failure(home, at.host, at.port)
    reason = f"its vault cannot be reached from here at a published address: {failure}"
    return [DoctorFinding(home.card.name, reason, f"check the firewall, or {_PUBLISH}")] if failure else []


async def unreachable_validators(ledger: LedgerClient) -> list[DoctorFinding]:
    """Report the validators from which a reader on this machine would get no key share without listing them."""
    reached: set[bytes] = set()

    async def visit(node: Node) -> None:
        with trio.move_on_after(ANSWER_S), suppress(*FAULTS):
            await ledger.status(node)
            reached.add(node.key)

    await ledger.update_epochs()
    await ledger.find_validators()
    async with trio.open_nursery() as nursery:
        for node in ledger.share_nodes:
            nursery.start_soon(visit, node)
    await ledger.load_member_names()
    validators, names = ledger.epochs.charters.newest.validators, ledger.epochs.names
    missing = sorted(names.get(one.node, one.node.hex()) for one in validators.members if one.node not in reached)
    reason = (
        f"readers need key shares from {validators.n - validators.f} of the {validators.n} validators, and these "
        f"client ports cannot be found or reached from here: {', '.join(missing)}"
    )
    remedy = "ask those members to open client.listen to readers, and to set client.advertise if they are behind NAT"
    return [DoctorFinding(None, reason, remedy)] if missing else []


async def _vault_failure(home: Home, host: str, port: int) -> str:
    """Return why this member's vault service does not accept a session at an address, or "" if it does."""
    with trio.move_on_after(ANSWER_S):
        try:
            async with open_vault(
                VaultAddress(home.card.name, host, port, home.node), home.keys.node, home.founding.chain
            ):
                return ""
        except FAULTS as error:
            return str(error)
    return f"{host}:{port} was silent for {ANSWER_S:g} s"
