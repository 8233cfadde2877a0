"""Every block is executed by the rules of its own epoch, again after a restart, too."""

from dataclasses import replace
from typing import Any

import pytest

from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.ports import AppendBlock, PutBody
from p2pledger.engine.proposals import Selection, build
from p2pledger.execution.contract import Call, Outcome
from p2pledger.health.application import HealthApplication
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.protocol_versions import one
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import Epoch, Height
from p2pledger.sim.application import RegisterApplication
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.state.view import StateView, Writes
from tests.support.health.world import PATIENT, World
from tests.support.ledger.ledger import id16
from tests.unit.engine.test_checkpoints import BATCH, FOUNDING, pooled


class Loud(RegisterApplication):
    """The next rules: registers have another value, and one is there from the beginning."""

    def opening_writes(self, state: StateView) -> Writes:
        return {b"\x7f0": b"adopted"}

    def execute(self, operation: Any, call: Call, state: StateView) -> Outcome:
        outcome = super().execute(operation, call, state)
        return Outcome(dict.fromkeys(outcome.writes, b"loud"), outcome.events)


def test_what_was_let_in_by_earlier_rules_is_read_again() -> None:
    """A node that saw the transaction before the boundary and one that did not come to the same result."""
    without = HealthApplication({kind: run for kind, run in one.CONTRACTS.items() if kind is not ConsentRevoke})
    world = World()
    (transaction,) = world.batch(world.signed(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")))[1]
    assert transaction.operations_by(one.RULES.decode) is transaction.operations_by(one.RULES.decode)
    with pytest.raises(Rejected, match="E_UNKNOWN_KIND"):
        transaction.operations_by(without.decode)


def test_each_epoch_has_its_own_rules() -> None:
    """Three blocks that do the same, one before the boundary; the next writes first what its rules need, and once."""
    rules = {1: RegisterApplication(), 2: Loud()}
    ledger, state = MemoryLedgerStore(FOUNDING.chain, FOUNDING.header.hash), MemoryStateStore()
    state.flush(genesis_flush(rules, FOUNDING))
    first = first_epoch_config(FOUNDING)
    executor = Executor(EpochConfigs(FOUNDING), rules, ledger, state)
    charters = [first]
    for number in range(3):
        batch = pooled(number)
        header = build(executor.last, Selection([batch]), executor, charters[-1], WALL_START_MS)
        ledger.apply([PutBody(batch.id, batch.data), AppendBlock(CommittedRecord(header, None))])
        if number == 0:
            charters.append(replace(first, epoch=Epoch(1), boundary=header, rules=2))
        executor = Executor(EpochConfigs(FOUNDING, charters[1:2]), rules, ledger, state)
        executor.recover(Height(number + 1))
    assert (header.epoch, header.version) == (1, 2)
    registers = sorted((int(key[1:]), value) for key, value in executor.state.scan(b"\x7f"))
    assert [value for _, value in registers] == [b"adopted"] + [b"v"] * BATCH + [b"loud"] * 2 * BATCH
