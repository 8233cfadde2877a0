"""The load of `details.py`. Run as a script on release 0.3.0's source, it measures that release's `details.db`."""

import secrets
import sys
import time
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import trio

from p2pledger.primitives.ids import Bytes16, Millis

if TYPE_CHECKING or __name__ != "__main__":
    from p2pledger.records.wire.details_wire import AccessDetail, Requestor
else:  # The path in release 0.3.0.
    from p2pledger.vault.details_wire import AccessDetail, Requestor

READS_PER_LEASE, RECORDS_PER_READ, LEASES_PER_DELIVERY = 20, 20, 16
_REQUESTOR = Requestor(Bytes16(bytes(16)), None, "https://login.example.org", "dr-weber", "chart-viewer", "192.0.2.1")


class Recorder(Protocol):
    """The part of a gateway that stores leases and access details."""

    async def begin(self, lease_id: bytes, pid: bytes) -> None: ...
    async def keep(self, details: Sequence[AccessDetail]) -> None: ...
    async def send(self) -> None: ...
    async def end_leases(self) -> int:
        """Seal and forget all leases, and return how many answers they had."""


class NoCustodian:
    """Takes details, and keeps none."""

    async def keep_details(self, details: Sequence[AccessDetail]) -> None:
        """Do nothing, because the custodian service's work is not measured."""


async def cpu_ms_per_read(recorder: Recorder, readers: int, rounds: int) -> float:
    """Return this process's CPU time for each read, with its share of opening, delivering and sealing."""
    reads, began_s = rounds * LEASES_PER_DELIVERY * READS_PER_LEASE, time.process_time()
    for _ in range(rounds):
        async with trio.open_nursery() as nursery:
            for _ in range(readers):
                nursery.start_soon(_read_charts, recorder, LEASES_PER_DELIVERY // readers)
        await recorder.send()
    counted = await recorder.end_leases()
    assert counted == reads, f"the leases have {counted} of {reads} answers"
    return (time.process_time() - began_s) * 1000 / reads


async def _read_charts(recorder: Recorder, charts: int) -> None:
    for _ in range(charts):
        lease_id, pid = Bytes16(b"p2gl" + secrets.token_bytes(12)), Bytes16(secrets.token_bytes(16))
        await recorder.begin(lease_id, pid)
        for read in range(READS_PER_LEASE):
            await recorder.keep([_detail(pid, lease_id, read)])


def _detail(pid: Bytes16, lease_id: Bytes16, read: int) -> AccessDetail:
    search = f"Observation?patient={pid.hex()}&code={read}"
    return AccessDetail(
        id=Bytes16(secrets.token_bytes(16)),
        pid=pid,
        time_ms=Millis(read),
        action="search-type",
        result="done",
        requestor=_REQUESTOR,
        purpose="TREAT",
        server="https://fhir.example.org/r4",
        request=f"GET {search}",
        search=search,
        may_name_others=False,
        records=tuple(f"Observation/{pid.hex()}-{read}-{number}/_history/1" for number in range(RECORDS_PER_READ)),
        access_ids=(lease_id,),
        is_journalled=False,
    )


class _Released:
    def __init__(self, folder: Path) -> None:
        self._queue = import_module("p2pledger.gateway.access.detail_queue").DetailQueue(
            folder, bytes(32), NoCustodian()
        )

    async def begin(self, lease_id: bytes, pid: bytes) -> None:
        await self._queue.with_chains(lambda chains: chains.begin(lease_id, 0))

    async def keep(self, details: Sequence[AccessDetail]) -> None:
        await self._queue.keep(details)

    async def send(self) -> None:
        await self._queue.send()

    async def end_leases(self) -> int:
        ended = await self._queue.with_chains(lambda chains: chains.seal(0))
        await self._queue.with_chains(lambda chains: chains.drop([one.close.access_id for one in ended]))
        return sum(one.close.answers for one in ended)


async def _measure_release(arguments: Sequence[str]) -> None:
    folder, rounds, *readers = arguments
    recorder = _Released(Path(folder))
    await cpu_ms_per_read(recorder, LEASES_PER_DELIVERY, 1)
    print(*[await cpu_ms_per_read(recorder, int(count), int(rounds)) for count in readers])


if __name__ == "__main__":
    trio.run(_measure_release, sys.argv[1:])
