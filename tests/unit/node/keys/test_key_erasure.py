"""A validator whose seat has ended erases its consensus key, and not before others can do without it (P18)."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from p2pledger.execution import keys
from p2pledger.execution.epoch_configs import ValidatorTenure
from p2pledger.home.founding_files import card_from_json
from p2pledger.home.home import Home
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.node.keys import key_erasure
from p2pledger.node.keys.key_erasure import erase_ended_key, renew_consensus_key
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Epoch
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING


@pytest.fixture
def home(tmp_path: Path) -> Home:
    created = create_consortium(tmp_path / "net", default_members(4), name="Region", created_ms=1, base_port=20_000)
    return Home.load(created[0].home, {})


async def look(home: Home, until: Epoch | None, committed: list[Epoch]) -> None:
    """Have it look once for each epoch in which a block is committed, after a seat that has ended with `until`."""
    state = Overlay(NOTHING)
    state.apply({keys.sat(home.validator): encode(ValidatorTenure(home.card.organisation, Epoch(0), until))})
    replica = SimpleNamespace(committed_certificate=None)
    engine = SimpleNamespace(executor=SimpleNamespace(state=state), replica=replica)
    waiting = iter(committed)

    async def next_block() -> None:
        epoch = next(waiting, None)
        if epoch is None:
            raise TimeoutError
        replica.committed_certificate = SimpleNamespace(epoch=epoch)
        await trio.lowlevel.checkpoint()

    receipts = SimpleNamespace(news=next_block)
    await erase_ended_key(home, cast(Any, engine), cast(Any, receipts), NodeEnvironment())


async def test_the_key_of_an_ended_seat_is_erased_once_others_have_committed_without_it(home: Home) -> None:
    """Then the home still starts, and follows the chain."""
    key = home.layout.key("consensus")
    for until in (None, Epoch(2)):
        with pytest.raises(TimeoutError):
            await look(home, until, [Epoch(0), Epoch(1)])
        assert key.exists() and not home.layout.ended.exists()
    await look(home, Epoch(2), [Epoch(1), Epoch(2)])
    assert not key.exists()
    assert Home.load(home.layout.root, {}).validator == home.validator


async def test_a_crash_before_the_key_is_erased_does_not_save_it(home: Home) -> None:
    """The mark that the seat has ended is written first, and the next start goes on from there."""
    home.layout.ended.write_text("its seat\n")
    await look(home, Epoch(1), [Epoch(1)])
    assert not home.layout.key("consensus").exists()


def test_a_home_gets_another_consensus_key_and_keeps_all_else(home: Home) -> None:
    """Its old one is gone; the card shows the new one, and the organisation has signed it."""
    renewed = renew_consensus_key(home).card
    again = Home.load(home.layout.root, {})
    assert again.keys.consensus.public == again.validator == renewed.validator != home.validator
    assert again.card == card_from_json(home.layout.card.read_text(), "card.json").card == renewed
    assert (again.node, again.card.account) == (home.node, home.card.account)


@pytest.mark.parametrize("step", ["erase_private", "put_private", "create_private", "sync_folder"])
def test_a_crash_while_a_key_is_made_anew_leaves_a_home_that_starts(
    home: Home, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Never with the old key beside the new card; the same command makes it good."""
    with monkeypatch.context() as crash:
        crash.setattr(key_erasure, step, lambda *_: 1 // 0)
        with pytest.raises(ZeroDivisionError):
            renew_consensus_key(home)
    half = Home.load(home.layout.root, {})
    if step != "put_private":  # by then nothing has happened
        assert half.keys.consensus.public != home.validator
    renewed = renew_consensus_key(half).card
    assert Home.load(home.layout.root, {}).keys.consensus.public == renewed.validator
