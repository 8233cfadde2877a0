"""Run one release's nodes, vault service and gateway for `compare`, until standard input ends.

This script runs with that release's own `p2pledger` and `bench` on its path, so it uses only what 0.2.0 has too. It
prints one line of JSON when all is ready, and answers each line of input with the number of transactions so far.
"""

import json
import sys
import time
from importlib import import_module
from pathlib import Path
from typing import Any

import trio

from bench.gateway.hospital import made, standing
from bench.gateway.programs import Program, stop_in_order
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster

_DOCTORS = ("dr-0", "dr-1")
_PATIENCE = "limits.decision_s = 30\nlimits.request_s = 60\nlimits.upstream_s = 60\n"
"""A busy machine must not count as an outage, during which reads would bypass the chain."""


async def run(order: dict[str, Any]) -> None:
    folder, consents = Path.cwd(), import_module("p2pledger.client.wallet.consents")
    upstream = Program("upstream", [], order["port"], folder / "unused.log")
    with Cluster.create(folder / "net", 4, params={"timeout_ms": 4_000}, **order.get("genesis", {})) as cluster:
        await cluster.start()
        await cluster.wait_ready(timeout_s=120)
        with standing(await made(cluster, folder, upstream, modes=[order["mode"]], settings=_PATIENCE)) as hospital:
            hospital.staff(dict.fromkeys(_DOCTORS, "physician"))
            (gateway,) = hospital.gateways
            for program in hospital.provider, hospital.vault, gateway:
                await program.start()
            wallet, now_ms = cluster.wallet(hospital.member), time.time_ns() // 1_000_000
            async with open_ledger(cluster.founding, cluster.addresses(), wallet.account) as ledger:
                await hospital.enter(ledger, list(order["charts"]))
                terms = wallet.organisation, (), ("TREAT",), now_ms - 60_000, now_ms + 86_400_000
                given: list[Any] = [
                    (
                        name,
                        *consents.grant_consent(person, *terms, kind="organisation", scope=consents.Scope(labels=())),
                    )
                    for name, person in hospital.people.items()
                ]
                await hospital.consent(ledger, given)
                if "visits" in order:
                    exclude = import_module("bench.gateway.exclusions").exclude_visits
                    await exclude(hospital, ledger, order["visits"])
            if order["mode"] == "vault":
                await hospital.take_in({name: Path(path).read_bytes() for name, path in order["charts"].items()})
            assert gateway.process is not None and hospital.vault.process is not None, "both have been started"
            ready = {
                "base": f"{gateway.url}/r4",
                "tokens": [hospital.token(who) for who in _DOCTORS],
                "pids": [[gateway.process.pid], [hospital.vault.process.pid], [*cluster.pids().values()]],
            }
            print(json.dumps(ready), flush=True)
            while await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True):
                print(await cluster.metric(hospital.member, "p2pledger_execution_transactions_total"), flush=True)


if __name__ == "__main__":
    stop_in_order()
    trio.run(run, json.loads(sys.argv[1]))
