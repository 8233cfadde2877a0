"""Fetch what a custodian's gateways have recorded about accesses, from its vault service or its database."""

import trio

from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.service.database import custodian_of, office_location, open_tables
from p2pledger.primitives.errors import P2PLedgerError, Rejected, Unavailable
from p2pledger.records.audit.access_details import latest
from p2pledger.records.wire.connection import open_vault
from p2pledger.records.wire.details_wire import AccessDetail, DetailGap, GapsReply, ListGaps
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.sdk.connector import Connector
from p2pledger.sdk.lookups import vault_address


def fetch_gaps(connection: Connector, pid: bytes, vault: str | None) -> tuple[DetailGap, ...]:
    """Return the periods for which the result of `fetch_details` may be incomplete."""
    if vault is not None:
        return _ask_for_gaps(connection, pid, vault)
    if connection.wallet_file is not None or not office_location(connection.home()).exists():
        return ()
    home = connection.home()
    return AccessDetails(open_tables(home, custodian_of(home))).gaps()


def _ask_for_gaps(connection: Connector, pid: bytes, vault: str) -> tuple[DetailGap, ...]:
    address, key, chain = vault_address(connection, vault), connection.persona().signing, connection.founding().chain

    async def ask() -> GapsReply:
        async with open_vault(address, key, chain) as opened:
            return await opened.ask(ListGaps(pid), GapsReply)

    try:
        return trio.run(ask).gaps
    except Rejected, Unavailable:
        connection.session.say("the custodian has not said whether a restore has lost details; earlier releases cannot")
        return ()


def fetch_details(connection: Connector, pid: bytes, vault: str | None) -> list[AccessDetail]:
    """Return a patient's access details from a vault service, or else from the home's own database, if there is one."""
    return latest(stored_details(connection, pid, vault))


def stored_details(connection: Connector, pid: bytes, vault: str | None) -> list[AccessDetail]:
    """Return the details like `fetch_details`, including those that a later one has replaced."""
    if vault is not None:
        return trio.run(_ask, connection, pid, vault)
    if connection.wallet_file is not None or not office_location(connection.home()).exists():
        return []
    return AccessDetails(open_tables(connection.home(), connection.organisation().custodian)).of(pid)


async def _ask(connection: Connector, pid: bytes, vault: str) -> list[AccessDetail]:
    address, persona, chain = vault_address(connection, vault), connection.persona(), connection.founding().chain
    found: list[AccessDetail] | P2PLedgerError
    async with trio.open_nursery() as nursery:
        office = CustodianClient(VaultConnectionPool(nursery, chain, persona.signing), address, persona.organisation)
        try:
            found = await office.details(pid)
        except P2PLedgerError as error:  # Raised inside the nursery, it would become an exception group.
            found = error
        nursery.cancel_scope.cancel()
    if isinstance(found, P2PLedgerError):
        raise found
    return found
