"""Ask a hospital's gateways for a patient's merges, on behalf of programs that cannot reach the FHIR server."""

from contextlib import suppress

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.daemon import gateways_of, own_store
from p2pledger.custodian.naming.gateway_addresses import gateway_bases
from p2pledger.custodian.naming.naming import gateway_name
from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients.link_lookups import NOTE_WAIT_S, FoundLinks
from p2pledger.custodian.reads.deciding_state import NOBODY
from p2pledger.custodian.service.database import Tables, custodian_of, office_location, open_tables
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.two_machines.account_key import current_account
from p2pledger.custodian.two_machines.upkeep import emergency_store
from p2pledger.home.home import Home
from p2pledger.hospital.derived import overlay_base
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, StoreError

_DANGER = "emergency notes and vault records may open despite the restrictions of a duplicate on its FHIR server"


async def follow_links(
    home: Home, tables: Tables, account: SigningKey, pid: bytes, now_ms: int, wait_s: float = NOTE_WAIT_S
) -> FoundLinks:
    """Have the home's gateways, if it has any, look for a patient's merges. Raises StoreError or Unavailable."""
    try:
        if not (bases := await gateway_bases(tables, overlay_base(home.config))):
            return FoundLinks()
        from p2pledger.portal.gateway_enrolment import GatewayEnrolment
        from p2pledger.service.http.outgoing import load_outgoing

        outgoing = load_outgoing(home.config.outgoing, home.layout.root)
    except (ImportError, ConfigError, StoreError) as error:  # The gateway's libraries are optional.
        return FoundLinks(failure=f"the FHIR gateway cannot be asked from this machine: {error}")
    enrolment = GatewayEnrolment(home.founding.chain, custodian_of(home), account, tables)
    return await enrolment.follow_links(bases, outgoing, pid, now_ms, wait_s)


async def check_merge_links(home: Home, _ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Fail if the hospital keeps notes or vault records, and this machine cannot ask its FHIR servers for merges."""
    health = Checkup(home.card.name)
    with suppress(ConfigError, StoreError):  # `check_store` reports these.
        if (tables := await trio.to_thread.run_sync(_tables_if_affected, home, abandon_on_cancel=True)) is None:
            return health
        if await gateway_bases(tables, overlay_base(home.config)):
            account = await trio.to_thread.run_sync(current_account, home, abandon_on_cancel=True)
            if failure := (await follow_links(home, tables, account, NOBODY, now_ms)).failure:
                health.fail(
                    f"{_DANGER}: {failure}",
                    "upgrade and start that gateway, and let this machine reach its base URL, if need be with "
                    "[outgoing]. A retired gateway is forgotten after a day",
                )
        elif await trio.to_thread.run_sync(_has_overlay, home, tables, abandon_on_cancel=True):
            health.fail(
                f"{_DANGER}: no gateway has announced its address",
                "upgrade and start the vault service and the gateway. Remove a retired gateway from vault.gateways",
            )
    return health


def _tables_if_affected(home: Home) -> Tables | None:
    if home.organisation_keys is None or not office_location(home).exists():
        return None
    tables = open_tables(home, custodian_of(home))
    has_notes = emergency_store(home, tables, lambda _: False).count()
    return tables if has_notes or (_has_overlay(home, tables) and any(own_store(home).batches())) else None


def _has_overlay(home: Home, tables: Tables) -> bool:
    """Return whether patients came from a FHIR server, and a listed gateway may still stand in front of it."""
    with tables.reading() as rows:
        naming = Naming.load(rows)
    keys = gateways_of("vault.gateways", home.config.vault.gateways) - {console_key(custodian_of(home)).public}
    in_vault_mode = {one.name for one in naming.services if one.vault_system is not None}
    return bool(naming.servers) and any(gateway_name(key) not in in_vault_mode for key in keys)
