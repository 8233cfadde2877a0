"""Running nodes of release 0.2.0 are upgraded one by one and adopt protocol version 3, while their clients go on."""

import time

import pytest
import trio

from bench.baselines.released import unpack
from p2pledger.client import open_ledger
from p2pledger.demo.population import Population
from p2pledger.execution.governance import CastVote, Propose
from p2pledger.execution.proposals import RulesChange
from tests.processes.node.governed import start_governed

pytestmark = [pytest.mark.process, pytest.mark.extended("renewals"), pytest.mark.timeout(900)]


async def test_no_transaction_fails_or_is_lost(consortium, tmp_path):
    cluster = consortium(4, rules=2, has_records=False, params={"timeout_ms": 2_000})
    (release := tmp_path / "release").mkdir()
    await unpack(release, "0.2.0", "16bba46")
    released = {"PYTHONPATH": str(release), "PYTHONSAFEPATH": "1"}
    await cluster.start(environ=released)
    await cluster.wait_ready(timeout_s=120)
    wallets = [cluster.wallet(name) for name in cluster.names]
    people = Population(cluster.founding, wallets, 4, 8, 1, time.time_ns() // 1_000_000)
    sent, done = [], trio.Event()

    async def keep_reading(ledger):
        while not done.is_set():
            requests = [people._access(patient).data for patient in people.patients]
            assert [one.code for one in await ledger.send_all(requests, prove=True)] == [0] * len(requests)
            sent.append(requests)
            await trio.sleep(0.1)

    async def progress():
        await cluster.wait_ready(timeout_s=120)
        before = len(sent)
        while len(sent) < before + 3:
            await trio.sleep(0.1)

    async with open_ledger(cluster.founding, cluster.addresses(), wallets[0].account) as ledger:
        for planned in people.registrations():
            assert (await ledger.send(planned.data)).code == 0
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_reading, ledger)
            first = cluster.names[0]
            for name, is_upgrade in [(first, True), (first, False), *((name, True) for name in cluster.names)]:
                await progress()
                await cluster.stop(name)
                if is_upgrade:
                    start_governed(cluster, name)
                else:  # Before the vote, a member can go back.
                    await cluster.start(name, environ=released)
            await progress()
            for wallet in wallets[:3]:
                async with open_ledger(cluster.founding, cluster.addresses(), wallet.account) as voter:
                    await voter.submit(Propose(RulesChange(3)) if wallet is wallets[0] else CastVote(1, agrees=True))
            while ledger.epochs.charters.newest.rules < 3:
                await ledger.update_epochs()
                await progress()
            await progress()
            done.set()
    for address, wallet in zip(cluster.addresses(), wallets, strict=True):
        async with open_ledger(cluster.founding, [address], wallet.account) as ledger:
            for patient in people.patients:
                while (length := len((await ledger.log(patient.persona.did)).lines)) < len(sent):
                    await trio.sleep(0.1)
                assert length == len(sent)
