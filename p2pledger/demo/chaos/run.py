"""Conduct one chaos run: inject faults under load while members come and go, let the nodes recover, and check them."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random

import trio

from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.demo.chaos.checks import check_stores
from p2pledger.demo.chaos.machines import LATER, Machines
from p2pledger.demo.chaos.membership import MembershipChanges, Voter
from p2pledger.demo.chaos.namespaces import Namespaces
from p2pledger.demo.chaos.node import shorten_health_notice, shorten_notice
from p2pledger.demo.chaos.plan import moments
from p2pledger.demo.chaos.waiting import READY_S, ChaosFailure, until
from p2pledger.demo.chaos.witness import Witness
from p2pledger.demo.population import Population, Sender
from p2pledger.demo.workload_population import WorkloadPopulation, application_of
from p2pledger.execution.plain import PlainApplication
from p2pledger.home.home import Home
from p2pledger.primitives.errors import Code
from p2pledger.sim.workload import Workload, load_workload

PATIENTS = 20
TIMEOUTS = ClientTimeouts(silence_s=2, total_s=15)
"""Shorter than the defaults, so that many transactions are sent more than once."""


@dataclass(frozen=True)
class Chaos:
    """The description of a chaos run."""

    seed: int
    faults_s: float
    """For how long new faults begin."""
    validators: int = 4
    workload: str = ""
    """The reference to a `Workload`, with an absolute path if it has one. Empty for the mix of health transactions."""


def run_chaos(chaos: Chaos, folder: Path) -> None:
    """Do a run in an empty folder, printing its progress. Call this only in isolation (`isolation.py`).

    Raise ChaosFailure or another P2PLedgerError if the run fails. The folder then holds every node's log and stores.
    """
    shorten_notice()  # This process executes the nodes' blocks again at the end.
    shorten_health_notice()
    workload = load_workload(chaos.workload) if chaos.workload else None
    application = "" if workload is None else application_of(workload, chaos.workload)
    with (
        Namespaces(chaos.validators + 1) as network,
        Machines(folder, network, chaos.validators, application) as machines,
    ):
        try:
            trio.run(_run, machines, chaos, workload)
        except BaseExceptionGroup as group:
            raise _first(group) from None


async def _run(machines: Machines, chaos: Chaos, workload: Workload | None) -> None:
    # A hand-written application need not have the ledger's governance, so its validator set stays as it is.
    has_governance = not machines.application or (
        workload is not None and isinstance(workload.application, PlainApplication)
    )
    names = machines.names if has_governance else machines.founders
    print(f"seed {chaos.seed}: {chaos.validators} validators, {chaos.faults_s:g} s of faults", flush=True)
    await machines.start(*names)
    await machines.wait_ready(*machines.founders, timeout_s=READY_S)
    population = _population(machines, chaos, workload)
    async with AsyncExitStack() as stack:
        ledgers = [await stack.enter_async_context(_client(machines, name)) for name in machines.founders]
        witness = Witness(ledgers, population)
        changes = MembershipChanges(machines, list(_voters(machines, population, ledgers)))
        await witness.enter()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(witness.work)
            async with trio.open_nursery() as changing:
                end = trio.current_time() + chaos.faults_s
                if has_governance:
                    changing.start_soon(changes.run, Random(chaos.seed), lambda: trio.current_time() >= end)
                await _inject_faults(machines, witness, chaos)
            print("the faults are over; waiting for the nodes, then checking their stores", flush=True)
            await machines.wait_ready(*names, timeout_s=READY_S)
            witness.is_over = True
            nursery.cancel_scope.deadline = trio.current_time() + READY_S
        if nursery.cancel_scope.cancelled_caught:
            raise ChaosFailure(f"some transactions still have no receipt {READY_S:g} s after the last fault")
        for name in names:
            await _wait_for_height(machines, name, witness.height)
        entries = await witness.check_access_logs(population) if isinstance(population, Population) else None
    await machines.stop()
    blocks = check_stores({name: machines.homes[name] for name in names}, witness.acknowledged, workload)
    codes = Counter(Code(receipt.code).name for receipt in witness.acknowledged.values())
    print(f"{len(witness.acknowledged)} transactions were acknowledged, after {witness.repeated} retries.")
    print(f"Results: {', '.join(f'{count} {name}' for name, count in codes.most_common())}.")
    print(f"Each is in all {len(names)} ledgers exactly once, and the roots of all {blocks} blocks are equal.")
    if workload is not None:
        print(f"{type(workload).__name__}.check holds after every block.")
    if entries is not None:
        print(f"{PATIENTS} access logs are complete, with {entries} entries.")
    if changes.changed:
        print(f"Changes to the validator set: {'; '.join(changes.changed)}.")


def _population(machines: Machines, chaos: Chaos, workload: Workload | None) -> Population | WorkloadPopulation:
    wallets, now_ms = [machines.wallet(name) for name in machines.founders], time.time_ns() // 1_000_000
    if workload is None:
        return Population(machines.founding, wallets, len(wallets), PATIENTS, chaos.seed, now_ms)
    return WorkloadPopulation(machines.founding, wallets, workload, chaos.seed, now_ms)


def _voters(
    machines: Machines, population: Population | WorkloadPopulation, ledgers: Sequence[LedgerClient]
) -> Iterator[Voter]:
    """Yield each member's voter. The member that joins later uses the founders' nodes."""
    for name, organisation, ledger in zip(machines.founders, population.organisations, ledgers, strict=True):
        yield Voter(name, organisation.id, organisation.sender, ledger)
    home = Home.load(machines.homes[LATER], {})
    account = home.office().account
    yield Voter(LATER, home.card.organisation, Sender(account), ledgers[0].as_account(account))


def _client(machines: Machines, name: str) -> AbstractAsyncContextManager[LedgerClient]:
    """Open a founder's client, which asks its own node first."""
    others = [address for address in machines.addresses() if address != machines.address(name)]
    return open_ledger(machines.founding, [machines.address(name), *others], machines.wallet(name).account, TIMEOUTS)


async def _inject_faults(machines: Machines, witness: Witness, chaos: Chaos) -> None:
    start = trio.current_time()
    for together in moments(chaos.seed, chaos.validators):
        passed_s = trio.current_time() - start
        if passed_s >= chaos.faults_s:
            return
        async with trio.open_nursery() as nursery:
            for fault in together:
                who = ", ".join(machines.names[index] for index in fault.victims)
                print(f"{passed_s:6.1f} s  {len(witness.acknowledged):6} acknowledged  {fault}: {who}", flush=True)
                nursery.start_soon(machines.suffer, fault)
        await trio.sleep(max(fault.calm_s for fault in together))


async def _wait_for_height(machines: Machines, name: str, height: int) -> None:
    async def has_executed() -> bool:
        return await machines.metric(name, "p2pledger_execution_height") >= height

    await until(has_executed, f"{name!r} to execute block {height}")


def _first(error: BaseException) -> BaseException:
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error
