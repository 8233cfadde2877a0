"""Whole nodes adopt protocol version 3 and move their log lines out of the state, while people read and nodes restart.

`tests/processes/node/test_migration.py` does the same with real processes, 100,000 lines and release 0.2.0.
"""

from collections import Counter
from pathlib import Path
from random import Random

import pytest
import trio

from bench.history import History
from bench.region import HOUR_MS, Region
from p2pledger.execution.governance import CastVote, Periods, Propose
from p2pledger.execution.proposals import RulesChange
from p2pledger.health import state_keys
from p2pledger.health.access import migration
from p2pledger.health.protocol_versions import KNOWN, two
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.sim.consortium import WALL_START_MS
from tests.simulation.homes import NAMES, Running, World
from tests.support.node.lone import lone_node

pytestmark = pytest.mark.slow

OLD_MS = WALL_START_MS - 48 * HOUR_MS


class OldWorld(World):
    def __post_init__(self) -> None:
        self.chance = Random(self.seed)
        members, parameters = [(name, "hospital") for name in NAMES], {"timeout_ms": "300", "checkpoint_interval": "5"}
        create_consortium(self.folder, members, name="Old", created_ms=OLD_MS - 1, parameters=parameters, rules=2)


def test_a_chain_migrates_under_load_and_proves_every_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(KNOWN, 2, two.rules_with(Periods(notice_ms=1_000)))
    monkeypatch.setattr(migration, "ROWS_PER_BLOCK", 7)
    world = OldWorld(1, tmp_path / "members")
    homes = [world.home(name) for name in NAMES]
    region = Region(homes[0], 3, 2, lambda: OLD_MS)
    read = [region.patients[0]] * 70 + region.patients * 20
    lengths = Counter(patient.did for patient in read)
    with History([home.layout.root for home in homes], now_ms=lambda: OLD_MS) as history:
        list(history.extend([*region.staffing(), *region.enrolment(), *map(region.read, read)]))

    async def read_and_prove(running: Running) -> bool:
        """Add a line to a log, prove all logs, and return whether the migration is running."""
        patient, reader = world.chance.choice(region.patients), region.physicians[0]
        async with running.ledger(reader.signing) as ledger:
            await ledger.submit(region.request(patient, reader))
        lengths[patient.did] += 1
        async with running.ledger(homes[0].office().account) as ledger:
            for pid, length in lengths.items():
                log = await ledger.log(pid)
                assert len(log.lines) + len(log.newer) == length
            return await ledger.current(state_keys.LOG_MIGRATION) is not None

    async def adopt(running: Running) -> None:
        for home in homes[:3]:
            async with running.ledger(home.office().account) as ledger:
                await ledger.submit(Propose(RulesChange(3)) if home is homes[0] else CastVote(1, agrees=True))
        with trio.fail_after(120):
            async with running.ledger(homes[0].office().account) as ledger:
                while await ledger.current(state_keys.LOG_MIGRATION) is None:
                    await trio.sleep(0.1)
        assert await read_and_prove(running), "all nodes stop in the middle of the migration"

    async def finish(running: Running) -> None:
        with trio.fail_after(120):
            while await read_and_prove(running):
                pass

    async def expire(running: Running) -> None:
        await read_and_prove(running)
        await trio.sleep(3)
        await read_and_prove(running)

    for hours, story in ((0, adopt), (1, finish), (8 * 24, expire)):
        world.live(homes, WALL_START_MS + hours * HOUR_MS, story)
    for home in homes:
        with lone_node(home) as node:
            node.engine.executor.recover(node.ledger.tip())
            kinds = Counter(key[:1] for key, _ in node.engine.executor.state.scan(b""))
        assert (kinds[state_keys.LOG_LINE], kinds[state_keys.ACCESS]) == (0, 2)
