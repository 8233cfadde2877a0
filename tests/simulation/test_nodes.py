"""Whole nodes, with their tasks, links, clients and stores, go through schedules of faults in virtual time.

A failing schedule prints the line that replays it. What the instrument can see is shown with nodes that are broken on
purpose: a few here, and more in tests/defects/planted.
"""

import os
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any

import lmdb
import pytest
from click.testing import CliRunner

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.cli.main import root
from p2pledger.engine.events import EngineEffect, Write
from p2pledger.engine.ports import LedgerWrite, PutJournal
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.driver import Driver
from p2pledger.node.storage import environment
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.log_file import LogFile
from p2pledger.primitives.errors import Code, Divergence, InvalidInput
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.clinic import Person, hospital_of
from p2pledger.sim.faults import AIMS
from p2pledger.sim.whole import determinism
from p2pledger.sim.whole.homes import Setup
from p2pledger.sim.whole.nodes import Nodes, run_seed, run_trouble
from p2pledger.sim.whole.trouble import Hazards, Trouble, draw
from p2pledger.sim.workload import Registers
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

PARAMETERS = Parameters(timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=5, window=2, term_heights=7)
BRIEF = Trouble(lasts_s=0.3, heights=6)
PHARMACY = Path(__file__).parents[2] / "examples/pharmacy.py"


@pytest.mark.parametrize("seed", one_in(48, range(48)))
def test_whole_nodes_keep_every_invariant(seed: int) -> None:
    """Nothing is sent before it is durable, nothing acknowledged is lost, and every node proves every log."""
    result = run_seed(seed)
    assert min(result.heights) > 0 and result.receipts >= 4


@pytest.mark.long
def test_a_long_run_meets_upgrades_expiry_thinning_and_state_sync() -> None:
    """The faults force these situations, whatever the seed."""
    hazards = Hazards(power_cuts=1.0, damages_log=1.0, down_s=(0.05, 0.1))
    trouble = Trouble(0.5, heights=75, kills=3.0, hazards=hazards, has_small_limits=True, tidy=4, has_absence=True)
    trouble = replace(trouble, has_forger=True)
    reached = run_trouble(0, 4, trouble, PARAMETERS, setup=Setup.of("upgrade")).reached
    assert reached["new rules"] == PROTOCOL_VERSION - 2
    for situation in (
        *("lease allowed", "access expired", "log proven", "blocks thinned", "state taken", "lines_fetched"),
        *("kill with power cut", "disk damage in the log refused", "lines forged", "lines_refused"),
    ):
        assert reached[situation], situation


@pytest.mark.long
def test_forged_lines_below_a_true_one_are_refused() -> None:
    assert draw(8, 4)[0].forgery == "older"
    reached = run_seed(8).reached
    assert reached["lines forged"] and reached["lines_refused"]


def test_a_node_survives_power_cuts_at_any_write() -> None:
    """P19: one sync or transaction in twelve ends in a kill, so most starts are cut short too."""
    hazards = Hazards(kill_writing=0.08, power_cuts=0.8, down_s=(0.01, 0.05))
    reached = run_trouble(0, 1, Trouble(2.5, hazards=hazards, has_small_limits=True), PARAMETERS).reached
    assert reached["kill while starting or stopping"] and reached["disk lost unsynced writes"]


@pytest.mark.parametrize("aim", one_in(len(AIMS), AIMS))
def test_nodes_killed_around_each_kind_of_write_go_on(aim: str) -> None:
    """Kills aim before the write, right after it and between the sends that follow; views change all the time."""
    hazards = Hazards(aim=aim, kill_aimed=0.25, power_cuts=0.7, disk_fails=0.004)
    trouble, reached = Trouble(lasts_s=2.5, partitions=1.0, hazards=hazards), Counter[str]()
    for seed in range(8):
        reached.update(run_trouble(seed, 4, trouble, PARAMETERS).reached)
        if reached["kill before a write"] + reached["kill after a write"] + reached["kill between sends"]:
            return
    pytest.fail(f"no node was killed at a write of {aim}")


@pytest.mark.parametrize("n", one_in(3, [1, 2, 7]))
def test_other_sizes(n: int) -> None:
    """One validator alone, two that tolerate nothing, seven that tolerate two."""
    assert run_seed(5, n).receipts >= n


def test_the_same_seed_is_the_same_run_in_another_process() -> None:
    """Byte-identical logs of every event from two processes with different hash seeds."""
    command = [sys.executable, "-m", "p2pledger", "sim", "replay", "16", "--heights", "5", "--layer", "node", "--trace"]
    logs = [
        subprocess.run(command, env={**os.environ, "PYTHONHASHSEED": hash_seed}, check=True, capture_output=True).stdout
        for hash_seed in ("1", "2")
    ]
    assert logs[0] == logs[1]
    assert logs[0].count(b"\n") > 500


def test_a_failed_registration_may_be_ordered_again(tmp_path: Path) -> None:
    """Its sender has no account, so it uses no nonce, and the second receipt does not violate I5."""
    nodes, receipts = Nodes(0, 4, BRIEF, PARAMETERS, tmp_path), []
    world, clients, be_served = nodes.world, nodes.clients, nodes.world.be_served

    async def register_twice(ledger: Any, member: int) -> None:
        await be_served(ledger, member)
        if member == 0:
            key, taken = Person(99, True).key, Person(0, True).did
            register = IdentityRegister(taken, "patient", key.public, bytes(32), hospital_of(world), bytes(32))
            transaction = world.clients.sign(key, [register], world.wall_ms, [nodes.consortium.accounts[0]])
            for node in clients.nodes[:2]:
                async with clients.open(key, [node], "latecomer") as latecomer:
                    receipts.append((await clients.send(latecomer, transaction)).executed.receipt)

    world.be_served = register_twice
    determinism.run(0, nodes.run)
    first, second = receipts
    assert first.transaction == second.transaction and first.code == second.code == Code.E_DUP
    assert first.height < second.height


# Protocol versions and workloads


@pytest.mark.parametrize(
    ("workload", "rules"),
    one_in(4, [("leases", 3), ("hospital", 1), ("hospital", 2), ("clinic", None), ("registers", None)]),
)
def test_whole_nodes_run_any_workload_and_version(workload: str, rules: int | None, tmp_path: Path) -> None:
    nodes = Nodes(0, 4, BRIEF, PARAMETERS, tmp_path, setup=Setup.of(workload, rules))
    determinism.run(0, nodes.run)
    nodes.audit()
    assert nodes.consortium.founding.header.version == (rules or PROTOCOL_VERSION)
    assert bool(nodes.consortium.founding.application) == (workload == "registers")
    assert any(request.is_ok for request in nodes.world.history)


def test_the_command_finds_a_bug_in_a_users_contract_and_says_how_to_replay_it() -> None:
    options = ["--layer", "node", "--nodes", "1", "--workload", f"{PHARMACY}:self_move", "--rules", "3"]
    found = CliRunner().invoke(root, ["sim", "run", "--seeds", "2", "--heights", "40", *options])
    assert found.exit_code == 1 and "check of the state failed" in found.stderr
    command = found.stderr.partition("replay with: p2pledger ")[2].splitlines()[0].split()
    replayed = CliRunner().invoke(root, command)
    assert replayed.exit_code == 1 and replayed.stderr.splitlines()[0] in found.stderr


class Saboteur(Registers):
    def submit(self, world: Any, round_: int) -> None:
        world.isolate(0, 100)


def test_what_whole_nodes_cannot_run_is_refused() -> None:
    with pytest.raises(InvalidInput, match="needs protocol version 2 or later"):
        run_seed(0, workload="registers", rules=1)
    with pytest.raises(InvalidInput, match=r"world\.isolate.*--layer engine"):
        run_seed(0, 1, workload=f"{__name__}:Saboteur")


# What it can see: nodes broken on purpose

UNQUIET = Trouble(lasts_s=2.0, partitions=1.0, kills=2.0, hazards=Hazards(aim="Commit", kill_aimed=0.1))


def _found(trouble: Trouble, seeds: range, n: int = 4) -> str:
    """What the first seed that fails says."""
    for seed in seeds:
        try:
            run_trouble(seed, n, trouble, PARAMETERS)
        except InvariantBroken as broken:
            return str(broken)
    return "nothing"


def test_a_write_ahead_log_that_is_not_synced_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """No fault is needed, because every run ends with a power cut."""
    assert _found(BRIEF, range(1), 1) == "nothing"
    monkeypatch.setattr(LogFile, "append", LogFile._write)
    assert _found(BRIEF, range(8), 1).startswith("9, I5")


def test_lmdb_without_syncs_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    real = lmdb.open
    monkeypatch.setattr(lmdb, "open", lambda *arguments, **options: real(*arguments, **options, sync=False))
    monkeypatch.setitem(environment.SAFE_FLAGS, "sync", False)
    assert _found(BRIEF, range(1), 1) != "nothing"


def test_a_node_that_speaks_before_it_has_written_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """P19 broken in the driver: statements are on the wire, or results told, while no store holds them."""

    async def hasty(self: Driver, effects: list[EngineEffect]) -> None:
        writes: list[LedgerWrite] = []
        while effects:
            writes += [effect.write for effect in effects if isinstance(effect, Write)]
            effects = [follow for effect in effects for follow in self._perform_one(effect)]
        if writes:
            await self._write(writes)

    assert _found(UNQUIET, range(1)) == "nothing"
    monkeypatch.setattr(Driver, "_perform", hasty)
    found = _found(UNQUIET, range(4))
    assert "was not durable before" in found or "reported results of block" in found


def test_a_journal_that_forgets_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """P19 broken in the store: votes are reported as written and are not there after a kill."""
    real = LmdbLedgerStore.apply

    def forgetful(self: LmdbLedgerStore, writes: list[LedgerWrite]) -> None:
        real(self, [write for write in writes if not isinstance(write, PutJournal)])

    monkeypatch.setattr(LmdbLedgerStore, "apply", forgetful)
    assert "9, I5: the journal of node" in _found(UNQUIET, range(12))


def test_a_node_whose_task_dies_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """A task that ends with an error takes its node down, and nobody may mistake that for a kill."""
    real = Receipts.on_executed

    def breaks(self: Receipts, block: Any) -> None:
        if block.height == 5:
            raise Divergence("made up for this test")
        real(self, block)

    monkeypatch.setattr(Receipts, "on_executed", breaks)
    assert "made up for this test" in _found(BRIEF, range(1))
