"""A program that meets rules which it does not know says so in one sentence and ends with status 78."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfigs, adopted, first_epoch_config
from p2pledger.chain.genesis import parse_genesis
from p2pledger.cli.main import exit_status
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.proposals import Selection, build
from p2pledger.node.chain_recovery import new_chain
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, UnknownRules
from p2pledger.sim.application import RegisterApplication
from p2pledger.sim.consortium import WALL_START_MS
from tests.unit.engine.test_checkpoints import FOUNDING

MEMBERS = [member.node for member in FOUNDING.validators.members]


def test_a_genesis_of_later_rules_is_no_damaged_one() -> None:
    """Whatever shape the rest has."""
    with pytest.raises(
        UnknownRules, match=r"version 7 from height 1, but this release supports only versions up to 4\. Install"
    ) as told:
        parse_genesis(encode(((7, "another shape"), ("of all of it",))))
    assert exit_status(told.value) == 78
    for damaged in (b"", encode(()), encode(((),)), encode((("7",),)), encode(((1,), ()))):
        with pytest.raises(InvalidInput):
            parse_genesis(damaged)


def test_no_block_is_executed_by_other_rules_than_its_own() -> None:
    """Of a ledger that a newer program has written, for example."""
    rules, state = {1: RegisterApplication()}, MemoryStateStore()
    state.flush(genesis_flush(rules, FOUNDING))
    executor = Executor(EpochConfigs(FOUNDING), rules, MemoryLedgerStore(FOUNDING.chain, FOUNDING.header.hash), state)
    header = build(executor.last, Selection(), executor, first_epoch_config(FOUNDING), WALL_START_MS)
    with pytest.raises(UnknownRules, match="version 2 from height 1, but this release supports only versions up to 1"):
        executor.apply(replace(header, version=2), [])
    executor.apply(header, [])


def test_one_liar_adopts_no_rules() -> None:
    """More nodes than may lie must name them; of several numbers the one counts that a correct node may have named."""
    one, two, three, four = MEMBERS
    validators = FOUNDING.validators
    assert adopted({}, validators) is None
    assert adopted({one: 9, b"a stranger": 9}, validators) is None
    assert adopted({one: 9, three: 2}, validators) == 2
    assert adopted({one: 9, two: 3, three: 2, four: 3}, validators) == 3


def test_a_recovery_chooses_the_version_that_release_0_3_0_does_and_keeps_a_newer_one() -> None:
    assert [new_chain.recovery_version(old) for old in (1, 2, 3, 4)] == [3, 3, 3, 4]
