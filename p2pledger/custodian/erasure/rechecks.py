"""Repeat the erasures that the chain lists, because a restore or a repair may have brought their records back.

`erase recheck` does this on request, and the vault service whenever it starts.
"""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import structlog
import trio

from p2pledger.client.fresh import Stale, fresh_checkpoint
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.backup.vault import Backups, BackupSet
from p2pledger.custodian.erasure.buckets import erase_own_versions
from p2pledger.custodian.erasure.steps import (
    ErasureContext,
    ErasureFiles,
    erase_again,
    erased_part,
    erased_parts,
    lists_any,
    make_order,
    replace_backups,
    require_no_last_copy,
)
from p2pledger.custodian.home_state import home_state
from p2pledger.custodian.ingest.commit import patient_of
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.service.database import Tables, custodian_of, open_locks, open_tables
from p2pledger.health import state_keys
from p2pledger.health.records.erasure import ErasedPart, Erasure
from p2pledger.home.home import Home
from p2pledger.home.paths import glob, is_dir
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, P2PLedgerError, StoreError, Unavailable
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault
from p2pledger.service.database.errors import LockBusy

RETRY_S = (2.0, 60.0)
"""The first and the longest pause after a failed attempt."""
AGAIN_S = 24 * 3600.0
LOCK = "erasures"
"""The lock that is held while manifests are rewritten, so that one erasure cannot restore what another has deleted."""

RECHECK = b"recheck"
"""The name under which a recheck notes its obstacle, in place of an erasure's id."""
_CHECKED = "erasure check"
"""The table with the row that says that some machine has checked recently, and the lock that it holds meanwhile."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Rechecked:
    """The result of comparing a vault with the chain's erasures."""

    batches: int
    affected: int
    """The number of batches with erased records, whether or not those had come back."""
    deleted: int
    """The number of objects that had come back."""
    failures: tuple[str, ...] = ()
    """Why erased records may still be in a backup or at a replica."""


def erasure_context(home: Home, vault: Vault) -> ErasureContext:
    """Return the stores and keys with which this home erases records. Raises ConfigError."""
    custodian = custodian_of(home)
    backups, files = (
        Backups(home.layout.vault_backups),
        ErasureFiles(home.layout.erasures, open_tables(home, custodian)),
    )
    return ErasureContext(vault, home.founding.chain, custodian, backups, files)


async def recheck_vault(
    ledger: LedgerClient, home: Home, vault: Vault, replicas: Replicas, *, is_thorough: bool
) -> Rechecked:
    """Delete every record that the chain lists as erased from the vault, its backups and its replicas.

    With `is_thorough`, also search the whole vault for such records' objects that no manifest lists any more. Raises
    Stale, the errors of `LedgerClient.state`, Rejected or StoreError.
    """
    batches = await trio.to_thread.run_sync(lambda: set(vault.batches()))
    parts = await _erased(ledger, home, batches) if batches else []
    if not parts:
        return Rechecked(len(batches), 0, 0)
    context, names, failures = erasure_context(home, vault), list[bytes](), list[str]()
    async with open_locks(home).hold(LOCK):
        owners, back = await trio.to_thread.run_sync(_look_up, vault, parts)
        if wanted := parts if is_thorough else back:
            patients = {part: await patient_of(ledger, owners[part]) for part in wanted}
            await trio.to_thread.run_sync(_take_notes, context, await ledger.erasures(), back)
            names = await trio.to_thread.run_sync(erase_again, context, patients)
        try:
            await trio.to_thread.run_sync(_clean_backups, context, parts, ledger.time.now_ms())
        except (StoreError, OSError) as error:  # The replicas must still delete their copies.
            failures.append(f"an old backup still has erased records: {error}")
        for part, pid in owners.items():
            await trio.to_thread.run_sync(context.papers.erase_requests_about, pid, [part])
        try:
            versioned = await trio.to_thread.run_sync(erase_own_versions, vault, [one.batch_id for one in parts], names)
        except (StoreError, ConfigError) as error:
            versioned = []
            failures.append(str(error))
        await trio.to_thread.run_sync(context.papers.note_obstacle, RECHECK, "; ".join(failures))
    if names or versioned:
        try:
            await replicas.delete(sorted({*names, *versioned}))
            await replicas.keep([part.batch_id for part in back], "run 'p2pledger vault repair' to complete them")
        except Unavailable as error:
            failures.append(str(error))
    return Rechecked(len(batches), len(parts), len(names), tuple(failures))


async def returned_parts(ledger: LedgerClient, home: Home, vault: Vault) -> list[ErasedPart]:
    """Return the records that this custodian has certified as deleted, but has again. Raises like `recheck_vault`."""
    erased = await trio.to_thread.run_sync(_erased_in_home, home, await fresh_checkpoint(ledger))
    if erased is None:
        raise Stale("this home's node has not stored the newest state")
    own = [one for one in await ledger.erasures() if home.card.organisation in one.missing] if erased else []
    pending = {part.batch_id for one in own if one.decided is not None for part in one.decided.terms.parts}

    def look_up() -> list[ErasedPart]:
        return _look_up(
            vault, [one for one in erased if one.batch_id not in pending and vault.has_batch(one.batch_id)]
        )[1]

    return await trio.to_thread.run_sync(look_up, abandon_on_cancel=True)


async def _erased(ledger: LedgerClient, home: Home, batches: Collection[bytes]) -> list[ErasedPart]:
    """Return the erased records of these batches. The home's state, if it is fresh, saves a proof for each."""
    found = await trio.to_thread.run_sync(_erased_in_home, home, await fresh_checkpoint(ledger))
    if found is None:
        return await erased_parts(ledger, sorted(batches))
    return [part for part in found if part.batch_id in batches]


def _erased_in_home(home: Home, checkpoint: int) -> list[ErasedPart] | None:
    if not is_dir(home.state):
        return None
    with home_state(home) as snapshot:
        if snapshot.height < checkpoint:
            return None
        return [erased_part(key[1:], data) for key, data in snapshot.scan(state_keys.ERASED)]


def _look_up(vault: Vault, parts: Collection[ErasedPart]) -> tuple[dict[ErasedPart, bytes], list[ErasedPart]]:
    """Return the patient of each part, and the parts whose records the vault's manifests still list."""
    owners, back = {}, []
    for part in parts:
        manifest = vault.manifest(part.batch_id)
        owners[part] = manifest.pid
        if lists_any(manifest, part):
            back.append(part)
    return owners, back


def _take_notes(context: ErasureContext, unfinished: Collection[Erasure], back: Collection[ErasedPart]) -> None:
    """Save what cannot be worked out after the deletion: the old manifests' hashes, and the orders for `erase run`."""
    own = context.custodian.organisation
    for asked in unfinished:
        if asked.custodian == own and asked.status == "erasing" and own in asked.missing:
            make = partial(make_order, context.vault, context.custodian.box, context.chain, asked)
            context.papers.set_aside(asked.request.erase_id, make)
    for part in back:
        context.papers.note_returned(sha256(context.vault.sealed_manifest(part.batch_id)))


def _clean_backups(context: ErasureContext, parts: Collection[ErasedPart], now_ms: int) -> None:
    """Replace the backups that have erased records. Raises StoreError if that would lose other records."""
    returned, vault = context.papers.returned(), context.vault
    by_batch = {bytes(part.batch_id): part for part in parts}

    def has_erased(one: BackupSet) -> bool:
        """Look inside too: an old backup can come back beside a bucket that was never restored."""
        if any(digest in returned for _, digest in one.manifests):
            return True
        found = context.backups.readable_manifests(one, by_batch)
        manifests = (vault.open_sealed(*each) for each in found if vault.can_open(*each))
        return any(lists_any(each, by_batch[each.batch_id]) for each in manifests)

    affected = [*filter(has_erased, context.backups.affected(vault.store, by_batch))]
    require_no_last_copy(affected, vault, context.backups)
    list(replace_backups(affected, vault.store, context.backups, now_ms))


@dataclass
class ErasureRepeater:
    """The vault service's task that rechecks the vault when the service starts, and then daily."""

    node: OwnNode
    vault: Vault
    replicas: Replicas
    tables: Tables
    has_tried: bool = False
    """Whether the first attempt is over. It fails if no node can tell what is erased, and is then repeated."""

    async def run(self) -> None:
        """Recheck until cancelled."""
        failure, pause_s = "", RETRY_S[0]
        while True:
            try:
                done = await self._recheck_if_due()
            except (P2PLedgerError, trio.TooSlowError, OSError) as error:
                if failure != type(error).__name__:
                    log.warning("erasures_not_checked", reason=str(error))
                failure = type(error).__name__
            else:
                failure, pause_s = "", RETRY_S[0]
                if done.deleted:
                    log.warning("erasures_repeated", objects=done.deleted)
                for reason in done.failures:
                    log.error("erasures_incomplete", reason=reason)
            self.has_tried = True
            await trio.sleep(pause_s if failure else AGAIN_S)
            pause_s = min(1.5 * pause_s, RETRY_S[1])

    async def _recheck_if_due(self) -> Rechecked:
        """Recheck, unless that would cost a proof for each batch and only repeat what another machine does."""
        home, tables = self.node.home, self.tables
        recheck = partial(recheck_vault, self.node.ledger, home, self.vault, self.replicas, is_thorough=False)
        if not tables.is_shared:
            return await recheck()
        if is_dir(home.state) or any(glob(home.layout.vault_backups, "*")):
            return await self._noted(await recheck())
        with suppress(LockBusy):
            async with tables.locks.hold(_CHECKED, wait_s=0):
                if await trio.to_thread.run_sync(tables.get, _CHECKED, b"") is None:
                    return await self._noted(await recheck())
        return Rechecked(0, 0, 0)

    async def _noted(self, done: Rechecked) -> Rechecked:
        expires_ms = self.tables.now_ms() + int(AGAIN_S * 1000)
        await trio.to_thread.run_sync(self.tables.put, _CHECKED, {b"": b""}, expires_ms)
        return done
