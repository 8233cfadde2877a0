"""Measure the CPU time that a gateway spends on its store for a read under a lease, against release 0.3.0.

A read stores one access detail with 20 records before its answer leaves. Its share of opening the lease, delivering the
detail and sealing the lease is included. The rest of a read does not use the store.
"""

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import trio

from bench.baselines.released import unpack
from bench.micro import details_load
from bench.micro.details_load import LEASES_PER_DELIVERY, READS_PER_LEASE, NoCustodian, cpu_ms_per_read
from bench.procfs import exact_cpu_s
from p2pledger.home.store_settings import Location, Server
from p2pledger.records.wire.details_wire import AccessDetail
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store

_READERS = (1, LEASES_PER_DELIVERY)
_RELEASE, _COMMIT = "0.3.0", "7b31eeec"


class Recorder:
    """Today's queue and hash chains, in a file or on a server."""

    def __init__(self, folder: Path, server: Server | None = None) -> None:
        from p2pledger.gateway.disclosure.detail_queue import DetailQueue  # This needs the extra `gateway`.
        from p2pledger.gateway.stores import Stores

        location = Location(folder / "gateway.db", server, journal="wal", detects_restores=True)
        self._store = Store(location, StoreKeys.derive(bytes(32), "gateway"))
        self._queue = DetailQueue(Stores(self._store), cast(Any, NoCustodian()))

    async def begin(self, lease_id: bytes, pid: bytes) -> None:
        await self._queue.chains.begin([cast(Any, SimpleNamespace(access_id=lease_id, pid=pid, not_after_ms=0))])

    async def keep(self, details: Sequence[AccessDetail]) -> None:
        await self._queue.keep(details)

    async def send(self) -> None:
        await self._queue.send()

    async def end_leases(self) -> int:
        from p2pledger.gateway.disclosure.leases import chains

        chains.seal(chains.open_leases(self._store), self._store)
        ended = chains.ended_leases(self._store)
        chains.drop([one.close.access_id for one in ended], self._store)
        return sum(one.close.answers for one in ended)


async def _released(folder: Path, rounds: int) -> list[str]:
    await unpack(folder, _RELEASE, _COMMIT)
    command = [sys.executable, "-P", details_load.__file__, *map(str, (folder, rounds, *_READERS))]
    done = await trio.run_process(command, capture_stdout=True, env={**os.environ, "PYTHONPATH": str(folder)})
    return [f"{float(one):.2f}" for one in done.stdout.split()]


async def _embedded(folder: Path, rounds: int) -> list[str]:
    recorder = Recorder(folder)
    await cpu_ms_per_read(recorder, LEASES_PER_DELIVERY, 1)
    return [f"{await cpu_ms_per_read(recorder, readers, rounds):.2f}" for readers in _READERS]


async def _on_server(folder: Path, rounds: int) -> list[str]:
    from tests.support.postgres import PostgresServer

    with PostgresServer.create() as postgres:
        postgres.sql("ALTER SYSTEM SET fsync = on")
        postgres.sql("SELECT pg_reload_conf()")
        recorder, found = Recorder(folder, postgres.new_store()), []
        await cpu_ms_per_read(recorder, LEASES_PER_DELIVERY, 1)
        processes = [pid for (pid,) in postgres.sql("SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid()")]
        for readers in _READERS:
            before_s, own_ms = exact_cpu_s(processes), await cpu_ms_per_read(recorder, readers, rounds)
            server_ms = (exact_cpu_s(processes) - before_s) * 1000 / (rounds * LEASES_PER_DELIVERY * READS_PER_LEASE)
            found.append(f"{own_ms:.2f} + {server_ms:.2f}")
    return found


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.micro details", description=__doc__)
    parser.add_argument("--rounds", type=int, default=4, help="deliveries, each of 320 reads")
    parser.add_argument("--postgres", action="store_true", help="also start a PostgreSQL server, and measure that")
    given = parser.parse_args(arguments)
    contenders = {f"release {_RELEASE}": _released, "SQLite": _embedded}
    if given.postgres:
        contenders["PostgreSQL: gateway + server"] = _on_server
    print(f"{'CPU ms per read':30}" + "".join(f"{f'{count} at once':>14}" for count in _READERS))
    for name, measure in contenders.items():
        with tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as folder:
            print(
                f"{name:30}" + "".join(f"{one:>14}" for one in trio.run(partial(measure, Path(folder), given.rounds)))
            )
