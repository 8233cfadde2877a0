"""A chain that release 0.2.0 wrote, with 100,000 log lines, adopts protocol version 3 under load.

The release is taken from this repository's history, so the clone must not be shallow.
"""

import os
import sys
import time
from collections import Counter
from collections.abc import Callable
from itertools import chain
from pathlib import Path
from random import Random

import msgpack
import pytest
import trio

from bench.region import Region
from p2pledger.client import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.execution.governance import CastVote, Propose
from p2pledger.execution.proposals import RulesChange
from p2pledger.health import state_keys
from p2pledger.home.home import Home
from p2pledger.node.home.sizes import home_sizes
from p2pledger.wallet.keyring import PersonKeys
from tests.processes.node.governed import start_governed

pytestmark = [pytest.mark.process, pytest.mark.extended("renewals"), pytest.mark.timeout(1_800)]

RELEASE = "16bba46"
LINES, PATIENTS = 100_000, 500


async def released(folder: Path, *arguments: object, stdin: bytes) -> str:
    """Run Python with the packages of release 0.2.0, and return its output."""
    if not folder.exists():
        folder.mkdir()
        archive = ["git", "-C", str(Path(__file__).parents[3]), "archive", RELEASE, "p2pledger", "bench"]
        packed = await trio.run_process(archive, capture_stdout=True)
        await trio.run_process(["tar", "-x"], stdin=packed.stdout, cwd=folder)
    command, environ = [sys.executable, "-P", *map(str, arguments)], {**os.environ, "PYTHONPATH": str(folder)}
    return (await trio.run_process(command, stdin=stdin, env=environ, capture_stdout=True)).stdout.decode()


async def test_every_log_is_proven_during_and_after_it(consortium: Callable[..., Cluster], tmp_path: Path) -> None:
    cluster = consortium(4, rules=2, has_records=False, params={"timeout_ms": 5_000})
    old = await write_old_chain(cluster, tmp_path / "release")
    await migrate_and_prove(cluster, tmp_path / "release", old)


def region_of(cluster: Cluster) -> Region:
    return Region(Home.load(cluster.homes[cluster.names[0]], {}), PATIENTS, 20, lambda: time.time_ns() // 1_000_000)


async def write_old_chain(cluster: Cluster, release: Path) -> Counter[bytes]:
    """Have the release's contracts and stores write the chain, and return the length of each log."""
    region = region_of(cluster)
    read = Random(1).choices(region.patients, [1 / rank for rank in range(1, PATIENTS + 1)], k=LINES)
    history = b"".join(map(msgpack.packb, chain(region.staffing(), region.enrolment(), map(region.read, read))))
    await released(release, "-m", "bench.history", *cluster.homes.values(), stdin=history)
    return Counter(patient.did for patient in read)


async def migrate_and_prove(cluster: Cluster, release: Path, old: Counter[bytes]) -> None:
    region, chance, lengths = region_of(cluster), Random(2), old.copy()
    first, *_, victim = cluster.names
    start_governed(cluster)
    await cluster.wait_ready(timeout_s=300)
    done = trio.Event()

    async def keep_reading(reader: PersonKeys) -> None:
        async with open_ledger(cluster.founding, cluster.addresses(), reader.signing) as ledger:
            while not done.is_set():
                patient = chance.choice(region.patients)
                await ledger.submit(region.request(patient, reader, chance.randbytes(16)))
                lengths[patient.did] += 1

    async with (
        open_ledger(cluster.founding, cluster.addresses([first]), cluster.wallet(first).account) as ledger,
        trio.open_nursery() as nursery,
    ):
        for reader in region.physicians[:4]:
            nursery.start_soon(keep_reading, reader)
        for name in cluster.names[:3]:
            async with open_ledger(cluster.founding, cluster.addresses(), cluster.wallet(name).account) as voter:
                await voter.submit(Propose(RulesChange(3)) if name == first else CastVote(1, agrees=True))
        while await ledger.current(state_keys.LOG_MIGRATION) is None:
            await trio.sleep(0.1)
        began_s, proofs, was_killed = trio.current_time(), 0, False
        while (cursor := await ledger.current(state_keys.LOG_MIGRATION)) is not None:
            patient = chance.choice(region.patients)
            assert len((await ledger.log(patient.did)).lines) >= old[patient.did]
            proofs += 1
            await trio.sleep(0.5)
            if not was_killed and msgpack.unpackb(cursor)[0] > state_keys.LOG_LINE + b"\x60":
                cluster.kill(victim)
                start_governed(cluster, victim)
                was_killed = True
        took_s = trio.current_time() - began_s
        done.set()
    assert was_killed
    print(f"migrated in {took_s:.0f} s, beside {lengths.total() - LINES} new accesses and {proofs} proven logs")

    await cluster.wait_ready(timeout_s=300)
    pids, program = " ".join(pid.hex() for pid in lengths).encode(), Path(__file__).with_name("released_logs.py")
    for name in cluster.names:
        port = cluster.member(name).ports()["client"]
        proven = await released(release, program, cluster.homes[name], name, port, stdin=pids)
        for pid, counts in zip(lengths, proven.splitlines(), strict=True):
            at_checkpoint, newer = map(int, counts.split())
            assert at_checkpoint >= old[pid] and at_checkpoint + newer == lengths[pid]
    await cluster.stop(timeout_s=120)
    for home in cluster.homes.values():
        parts = {size.part for _, size in home_sizes(Home.load(home, {}))}
        assert {"log head", "line store"} <= parts and "log line" not in parts
