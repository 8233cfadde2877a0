"""Audit or repair a home's vault and its replicas, on an operator's request. `repair.py` restores the objects."""

from functools import cache, partial

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.audit_result import note_audit
from p2pledger.custodian.backup.repair import VaultRepairReport, nothing_erased, proven_erased, repair_vault
from p2pledger.custodian.backup.restore_losses import compare_vault
from p2pledger.custodian.daemon import committed_batches, own_vault, replicas_of, require_fresh_state
from p2pledger.custodian.erasure.store_places import StorePlace
from p2pledger.custodian.ingest.chain_steps import register_replica_holders
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.primitives.errors import Unavailable, UnusableStore
from p2pledger.records.objects.replicas import Finding
from p2pledger.records.vault import Progress, Vault
from p2pledger.sdk.connector import Connector


def run_audit(connection: Connector, vault: Vault, sample: int) -> tuple[list[Finding], list[bytes]]:
    """Audit the vault and its replicas. Return the findings, and the batches on the chain that the vault lacks."""
    home = connection.home()
    try:
        connection.ask(connection.anybody(), partial(require_fresh_state, home=home))
    except Unavailable as error:
        connection.session.say(f"warning: the audit cannot detect the loss of the newest batches: {error}")
    committed = committed_batches(home)
    if committed is None:
        connection.session.say("this home has no state store, so the audit cannot detect missing batches")
    unlisted = sorted(set(committed or ()).difference(vault.batches()))
    findings = trio.run(replicas_of(home, vault).audit, vault.wanted(), sample, unlisted)
    note_audit(open_tables(home, custodian_of(home)), findings, connection.session.now_ms())
    return findings, unlisted


def run_repair(connection: Connector, indexing: Progress, *, restore: bool) -> VaultRepairReport:
    """Restore missing objects everywhere. With `restore`, the vault was lost, so fetch all that the replicas hold."""
    home = connection.home()
    if restore:
        StorePlace.own(home).begin_again()
    organisation = connection.organisation()
    vault = own_vault(home, organisation.custodian, indexing)
    replicas = replicas_of(home, vault)

    @cache
    def listed() -> list[bytes]:
        """Return the batches on the chain. Those that no replica has must be reported as lost."""
        try:
            return committed_batches(home) or []
        except UnusableStore as error:
            if restore:
                raise
            # The disk fault that has damaged the vault may have hit the state store too.
            connection.session.say(f"warning: the repair cannot detect missing batches: {error}")
            return []

    async def work(ledger: LedgerClient) -> VaultRepairReport:
        await register_replica_holders(connection, ledger)
        if restore:
            try:
                await require_fresh_state(ledger, home)
            except Unavailable as error:
                connection.session.say(f"warning: the repair cannot detect the loss of the newest batches: {error}")
        known = [*await replicas.known(), *listed()] if restore else listed()
        return await repair_vault(vault, organisation.custodian, replicas, partial(proven_erased, ledger), known)

    if replicas.holders:
        done = connection.ask(organisation.account, work)
    else:
        done = trio.run(repair_vault, vault, organisation.custodian, replicas, nothing_erased, listed())
    if not {*done.mended.lost}.isdisjoint(listed()):
        compare_vault(home, open_tables(home, organisation.custodian))
    return done
