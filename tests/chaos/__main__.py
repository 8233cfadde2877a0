"""Real nodes on bad machines and networks, and clients that lose nothing: `python -m tests.chaos --seed 7`.

The run has network, mount and process namespaces of its own, so nothing of it can reach the machine or stay there.
"""

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from pathlib import Path
from random import Random

import trio

from bench.population import Population, Sender
from p2pledger.cli.common.exit_statuses import INTERRUPTED
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.node.home.home import Home
from tests.chaos.delay import RULE
from tests.chaos.machines import LATER, READY_S, Machines
from tests.chaos.plan import moments
from tests.chaos.seats import Seats, Voter
from tests.chaos.witness import Witness, ledgers_are_complete
from tests.node.governed import know_governed_rules
from tests.node.health import agree, reaches
from tests.system.consortium import Consortium, N

OWN = "CHAOS_NAMESPACE"
"""In the environment of a run that has its namespaces."""
PROGRAMS = {
    "unshare": "util-linux",
    "mount": "mount",
    "ip": "iproute2",
    "nft": "nftables",
    "iptables": "iptables",
    "faketime": "faketime",
}
APART = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
FURNISH = f"""
set -e
mount -t tmpfs none /run
mount -t tmpfs none /dev/shm
ip link set lo up
ip netns add probe
ip netns exec probe iptables -A {RULE}
exec "$@"
"""
"""What the run needs, tried before it begins; /run has the names of namespaces, /dev/shm what faketime shares."""
PATIENTS = 20
PATIENCE = ClientTimeouts(silence_s=2, total_s=15)
"""Less than people have, so that much is sent again."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10_000), help="of the faults and of what is sent")
    parser.add_argument("--minutes", type=float, default=2.0, help="of faults")
    arguments = parser.parse_args()
    if OWN not in os.environ:
        return enter(arguments.seed, arguments.minutes)
    for number in (
        signal.SIGINT,
        signal.SIGTERM,
    ):  # with the first process of its namespaces the kernel ends the others
        signal.signal(number, lambda *_: os._exit(INTERRUPTED))
    know_governed_rules()  # to read the stores in the end
    folder = Path("build") / "chaos" / f"{arguments.seed}"
    shutil.rmtree(folder, ignore_errors=True)
    try:
        with Consortium(folder, spare=1) as network, Machines(network) as machines:
            trio.run(run, machines, arguments.seed, 60 * arguments.minutes)
    except Exception:
        traceback.print_exc()
        print(f"FAILED with seed {arguments.seed}; logs and stores of all nodes are in {folder}")
        return 1
    shutil.rmtree(folder)
    return 0


def enter(seed: int, minutes: float) -> int:
    """Become the same run in namespaces of its own, or say in one line why that cannot be."""
    missing = [package for program, package in PROGRAMS.items() if shutil.which(program) is None]
    if missing:
        print(f"chaos: programs are missing: apt-get install {' '.join(missing)}", file=sys.stderr)
        return 2
    apart = [*APART, "sh", "-c", FURNISH, "sh"]
    probe = subprocess.run([*apart, "true"], capture_output=True, text=True, check=False)
    if probe.returncode:
        why = " ".join(probe.stderr.split())
        print(f"chaos: needs root and a kernel with network namespaces and packet queues: {why}", file=sys.stderr)
        return 2
    again = [sys.executable, "-m", "tests.chaos", "--seed", str(seed), "--minutes", str(minutes)]
    os.execvpe(apart[0], [*apart, *again], {**os.environ, OWN: "1"})


async def run(machines: Machines, seed: int, lasts_s: float) -> None:
    """Faults under load while members come and go, then peace, then the balance; AssertionError for what is wrong."""
    founders = [name for name in machines.names if name != LATER]
    print(f"seed {seed}: {N} nodes and one that comes later, {lasts_s:g} s of faults", flush=True)
    await machines.start()
    await machines.wait_ready(*founders, timeout_s=READY_S)
    wallets = [machines.wallet(name) for name in founders]
    population = Population(machines.founding, wallets, N, PATIENTS, seed, time.time_ns() // 1_000_000)
    async with AsyncExitStack() as stack:
        ledgers = [await stack.enter_async_context(client(machines, name)) for name in founders]
        witness, seats = Witness(ledgers, population), Seats(machines, list(voters(machines, population, ledgers)))
        await witness.enter()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(witness.work)
            async with trio.open_nursery() as changing:
                end = trio.current_time() + lasts_s
                changing.start_soon(seats.come_and_go, Random(seed), lambda: trio.current_time() >= end)
                await suffer(machines, witness, seed, lasts_s)
            await machines.wait_ready(timeout_s=READY_S)
            witness.is_over = True
        await reaches(machines, machines.names, witness.height)
        lines = await witness.logs_are_complete()
    await agree(machines, list(witness.acknowledged.values()))
    ledgers_are_complete(machines, witness.acknowledged)
    print(f"{len(witness.acknowledged)} transactions were acknowledged, {witness.repeated} times only when sent again.")
    print(f"Each is in all {N + 1} ledgers once, all roots are equal.")
    print(f"{PATIENTS} access logs are complete, with {lines} lines.")
    print(f"Seats have changed {len(seats.changed)} times: {'; '.join(seats.changed)}.")


def voters(machines: Machines, population: Population, ledgers: Sequence[LedgerClient]) -> Iterator[Voter]:
    """Who speaks for each member; the later one asks others' nodes."""
    for organisation, ledger in zip(population.organisations, ledgers, strict=True):
        name = next(card.name for card in machines.founding.genesis.cards if card.organisation == organisation.id)
        yield Voter(name, organisation.id, organisation.sender, ledger)
    home = Home.load(machines.homes[LATER], {})
    account = home.office().account
    yield Voter(LATER, home.card.organisation, Sender(account), ledgers[0].as_account(account))


def client(machines: Machines, name: str) -> AbstractAsyncContextManager[LedgerClient]:
    """A founder's, which asks its own node first."""
    others = [address for address in machines.addresses() if address != machines.address(name)]
    account = machines.wallet(name).account
    return open_ledger(machines.founding, [machines.address(name), *others], account, PATIENCE)


async def suffer(machines: Machines, witness: Witness, seed: int, lasts_s: float) -> None:
    """One fault after the other for so long, or two together, each told when it begins."""
    start = trio.current_time()
    for together in moments(seed, N):
        passed_s = trio.current_time() - start
        if passed_s >= lasts_s:
            return
        async with trio.open_nursery() as nursery:
            for fault in together:
                who = ", ".join(machines.names[index] for index in fault.victims)
                print(f"{passed_s:6.1f} s  {len(witness.acknowledged):6} acknowledged  {fault}: {who}", flush=True)
                nursery.start_soon(machines.suffer, fault)
        await trio.sleep(max(fault.calm_s for fault in together))


if __name__ == "__main__":
    sys.exit(main())
