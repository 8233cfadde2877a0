"""Lose or alter the files in a vault, and run the failover replica that stands in for a vault service."""

from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import trio

from p2pledger.custodian.failover.failover import FailoverReplica
from p2pledger.custodian.failover.replica_handover import FailoverUpdater
from p2pledger.custodian.reads.lost_records import RESTORES
from p2pledger.custodian.service.database import Tables
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.service import Caller, vault_port
from p2pledger.records.wire.wire import Answer, AskStandIn
from tests.privacy.harness import addresses
from tests.privacy.harness.custodian import Custodian
from tests.privacy.harness.machine import HOST
from tests.privacy.oracle.state import State


class Damage:
    """What has happened to the vaults' files. It is written past the store's checks, as a disk would do."""

    def __init__(self, custodians: Collection[Custodian]) -> None:
        self._custodians, self._intact = custodians, list[tuple[dict[bytes, bytes], bytes, bytes]]()

    def set(self, kinds: Collection[str], places: Collection[RecordRef]) -> None:
        """Repair the earlier damage, and then damage these records or their batches."""
        while self._intact:
            files, name, data = self._intact.pop()
            files[name] = data
        for custodian in (one for one in self._custodians if one.service.lost.is_due):
            _compare(custodian)
        for kind in kinds:
            for custodian in self._custodians:
                self._hit(custodian, kind, [one for one in places if custodian.vault.has_batch(one.batch_id)])

    def _hit(self, custodian: Custodian, kind: str, places: Collection[RecordRef]) -> None:
        vault, files = custodian.vault, custodian.vault.store._objects
        objects = {vault.manifest(one.batch_id).entry(one.index).object for one in places}
        for name in sorted(objects if kind.endswith("files") else {one.batch_id for one in places}):
            self._intact.append((files, name, data := files.pop(name)))
            if kind.startswith("altered"):
                files[name] = data[:-1] + bytes([data[-1] ^ 1])
        if kind == "lost batches":
            _compare(custodian)
        if kind == "unchecked restore" and places:
            custodian.tables.put(RESTORES, {b"the restore": b""})
            custodian.service.lost.is_due = True


def _compare(custodian: Custodian) -> None:
    """Look for lost batches, as the daemon does after a restore."""
    custodian.service.lost.compare(custodian.organisation, partial(nullcontext, custodian.chain.state))
    custodian.service.lost.is_due = False


def replica_address(host: Custodian) -> VaultAddress:
    return VaultAddress(host.home.card.name, HOST, addresses.REPLICA_PORT, host.home.card.node)


async def start_replica(
    nursery: trio.Nursery,
    folder: Path,
    host: Custodian,
    owner: Custodian,
    gateway: AccountKey,
    now: Callable[[], State],
) -> None:
    """Serve the owner's vault from the host. The replica learns of cards and batches every few seconds."""
    chain, tables = host.chain, Tables(folder / "replica.db", host.wallet.custodian)
    replica = FailoverReplica(owner.vault.store, tables, lambda: host.ledger, chain.judge_release)

    async def answer(caller: Caller, request: AskStandIn) -> Answer:
        return await replica.answer(caller, request.question)

    @asynccontextmanager
    async def connect() -> AsyncIterator[SimpleNamespace]:
        if "other member" in now().outages:
            raise Unavailable("the vault service is down")
        yield SimpleNamespace(address=replica_address(host), ask=lambda update, _: replica.learn(update))

    port = vault_port(host.home.keys.node, host.home.card.certificate, chain.chain, {}, answer, {gateway})
    await nursery.start(port.serve, HOST, addresses.REPLICA_PORT)
    nursery.start_soon(
        FailoverUpdater(owner.vault, owner.tables, [gateway], lambda: chain.now_ms).brief_always, connect
    )
