"""F-70 with real processes: administrators vote by commands, and nodes do the rest by themselves."""

from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.config import Address
from p2pledger.node.genesis.ceremony import CreatedMember, render_config
from tests.processes.node.governed import start_governed
from tests.processes.node.health import until
from tests.processes.node.readers import secret_files, sharing_comes
from tests.processes.node.terminal import Terminal

pytestmark = pytest.mark.process

ANYWHERE = Address("127.0.0.1", 0)


async def epoch_comes(cluster: Cluster, epoch: int, *names: str) -> None:
    """Until these nodes have entered it."""
    for name in names:
        with trio.fail_after(60):
            while not any(
                event.get("event") == "epoch_entered" and event.get("epoch") == epoch for event in cluster.events(name)
            ):
                await trio.sleep(0.1)


async def all_agree(terminal: Terminal, voters: tuple[str, ...], *proposal: object) -> None:
    """The first voter proposes."""
    homes = [terminal.cluster.member(name).home for name in voters]
    made = await terminal.types("members", *proposal, "--home", homes[0])
    for home in homes[1:]:
        await terminal.types("proposals", "agree", str(made["proposal"]), "--home", home)


async def joins(terminal: Terminal, folder: Path, name: str, *made: object) -> Path:
    """A home that was not there at the founding, as a command makes it, with its node running; the card."""
    cluster, home, card = terminal.cluster, folder / "newcomer", folder / "card.json"
    await terminal.types("member", *made, "--home", home, "--card", card)
    genesis = cluster.member(cluster.names[0]).layout.genesis
    await terminal.types("member", "join", genesis, "--home", home)
    others = {one.name: one.created.p2p for one in cluster.members.values()}
    (home / "config.toml").write_text(render_config((ANYWHERE, ANYWHERE, ANYWHERE), others))
    cluster.members[name] = Member(name, home, CreatedMember(name, home, ANYWHERE, ANYWHERE, ANYWHERE))
    start_governed(cluster, name)
    return card


@pytest.mark.extended("processes")
async def test_a_fifth_member_joins_and_a_founder_is_removed(
    consortium: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Each change comes by itself once enough agree; then new shares of the joint key are made among those who sit."""
    cluster = consortium(4, params={"checkpoint_interval": 2})
    founders = cluster.names
    start_governed(cluster)
    await cluster.wait_ready()
    await sharing_comes(cluster, founders)
    terminal = Terminal(cluster, tmp_path)
    card = await joins(terminal, tmp_path, "Hill Clinic", "init", "--name", "Hill Clinic", "--kind", "hospital")
    await all_agree(terminal, founders[1:], "admit", card)
    await epoch_comes(cluster, 1, *cluster.names)
    await cluster.wait_ready("Hill Clinic")
    with trio.fail_after(60):
        while secret_files(cluster, "Hill Clinic") != ["share-1-1-0"]:
            await trio.sleep(0.2)
    await all_agree(terminal, (*founders[1:], "Hill Clinic"), "remove", founders[0])  # four of five are needed
    await epoch_comes(cluster, 2, *cluster.names)
    await cluster.wait_ready("Hill Clinic", *founders[1:])
    key = cluster.member(founders[0]).layout.key("consensus")
    with trio.fail_after(60):
        while key.exists():
            await trio.sleep(0.1)
    await cluster.stop(founders[0])
    start_governed(cluster, founders[0])

    async def reports_its_removal() -> bool:
        if "ops" not in cluster.member(founders[0]).ports():
            return False
        return "this node is not a validator" in await cluster.ops(founders[0], "/readyz?verbose")

    await until(reports_its_removal, "the removed founder's start without its key")


@pytest.mark.extended("processes")
async def test_a_burnt_machine_is_replaced(consortium: Callable[..., Cluster], tmp_path: Path) -> None:
    """Its organisation alone decides; the new node has keys of its own and takes the seat."""
    cluster = consortium(4, params={"checkpoint_interval": 2}, keys_apart=True)
    start_governed(cluster)
    await cluster.wait_ready()
    await sharing_comes(cluster, cluster.names)
    terminal = Terminal(cluster, tmp_path)
    *others, burnt = cluster.names
    cluster.kill(burnt)
    layout = cluster.member(burnt).layout
    office = ["--organisation-keys", layout.office]
    card = await joins(terminal, tmp_path, "new machine", "machine", layout.card, *office)
    home = cluster.member("new machine").home
    await terminal.types("members", "replace", card, "--home", home, *office, *terminal.network)
    await epoch_comes(cluster, 1, "new machine", *others)
    await cluster.wait_ready("new machine", *others)


@pytest.mark.extended("processes")
async def test_a_seat_is_out_for_a_time_and_another_gets_a_new_key(
    consortium: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Both in the home that they have: the chain is there, and nobody needs a new machine."""
    cluster = consortium(4, params={"checkpoint_interval": 2})
    start_governed(cluster)
    await cluster.wait_ready()
    await sharing_comes(cluster, cluster.names)
    terminal = Terminal(cluster, tmp_path)
    *others, away = cluster.names
    await all_agree(terminal, tuple(others), "suspend", away)
    await epoch_comes(cluster, 1, *cluster.names)
    await sharing_comes(cluster, others, 1)
    card = await gets_a_new_key(terminal, away)
    await all_agree(terminal, tuple(others[:2]), "admit", card)  # two of three decide
    await epoch_comes(cluster, 2, *cluster.names)
    await cluster.wait_ready()
    await sharing_comes(cluster, cluster.names, 2)  # shares are made anew with whoever is there, or after two minutes
    card = await gets_a_new_key(terminal, others[0])
    await terminal.types("members", "replace", card, "--home", cluster.member(others[0]).home)
    await epoch_comes(cluster, 3, *cluster.names)
    await cluster.wait_ready()


async def gets_a_new_key(terminal: Terminal, name: str) -> Path:
    """In its stopped home; the card that shows it."""
    cluster, card = terminal.cluster, terminal.folder / f"new card of {name}"
    await cluster.stop(name)
    home = ("--home", cluster.member(name).home)
    done = await terminal.run("member", "consensus-key", *home, "--card", card, "--yes")
    if done.returncode:  # On a busy machine, one validator may have been too slow for the last blocks.
        assert b"only 2 other validators answer and can vote" in done.stderr, done.stderr.decode()
        await terminal.types("member", "consensus-key", *home, "--card", card, "--yes", "--anyway")
    start_governed(cluster, name)
    with trio.fail_after(60):
        while "ops" not in cluster.member(name).ports():
            await trio.sleep(0.1)
    return card
