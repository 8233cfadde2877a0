"""`doctor`'s check of the partners. It asks each vault service as our consoles do, about a made-up patient."""

from contextlib import suppress
from secrets import token_hex

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.service.database import custodian_of
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.home.hospital_settings import PartnerSection
from p2pledger.hospital import probes
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.records.wire.connection import VaultAddress, VaultConnection, open_vault
from p2pledger.records.wire.custodian_wire import AllowedReply, ListAllowed
from p2pledger.records.wire.discovery_wire import IDENTIFIERS_MAX, ChartFound, FindChart, SharedIdentity


async def check_partners(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Check that each partner answers us, and can find our patients."""
    health = Checkup(home.card.name)
    async with trio.open_nursery() as nursery:
        for name, partner in home.config.partners.items():
            if home.config.staff.base or (partner.gateway and home.config.vault.shared_systems):
                nursery.start_soon(_check_partner, home, health, name, partner)
    return health


async def _check_partner(home: Home, health: Checkup, name: str, partner: PartnerSection) -> None:
    # Without consoles, only the comparison of the systems needs the partner's vault service.
    report = health.fail if home.config.staff.base else health.note
    loss = f"its charts lack the records of {name}" if home.config.staff.base else f"it cannot check {name}'s settings"
    member = home.address_book.named(name)
    at = Address.parse(partner.vault) if partner.vault else member.addresses.vault
    if at is None:
        report(f"its partner {name} has not published its vault's address", "ask it to run 'member setup'")
        return
    where, key = VaultAddress(name, at.host, at.port, member.node), console_key(custodian_of(home))
    try:
        with trio.fail_after(probes.ANSWER_S):
            async with open_vault(where, key, home.founding.chain) as vault:
                await vault.ask(ListAllowed(home.card.organisation, bytes(16), "TREAT"), AllowedReply)
                shares_none = await _shares_no_system(home, vault)
    except FAULTS as error:
        remedy = f"ask it to check its vault service, and that its [partners] list your key {key.public.hex()}"
        report(f"{loss}: {str(error) or 'no answer in time'}", remedy)
        return
    if shares_none:
        # A chart says that a vault could not be searched. A gateway searches by any system, and just finds nobody.
        (health.fail if partner.gateway else health.note)(
            f"its charts may lack the records of {name}, whose vault.identifiers has none of your systems",
            f"name the same system at both hospitals; yours are {', '.join(home.config.vault.shared_systems)}",
        )


async def _shares_no_system(home: Home, vault: VaultConnection) -> bool:
    """Return whether a vault service says that it finds patients by none of our systems. It says that at once."""
    nobody = tuple((system, token_hex(16)) for system in home.config.vault.shared_systems)[:IDENTIFIERS_MAX]
    if nobody:
        request = FindChart(home.card.organisation, "TREAT", None, SharedIdentity(nobody))
        with trio.move_on_after(probes.ANSWER_S / 3), suppress(Rejected, Unavailable):
            return (await vault.ask(request, ChartFound)).outcome == "unsupported"
    return False
