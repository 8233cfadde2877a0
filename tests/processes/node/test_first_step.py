"""A chain of release 0.1.0 adopts rules 2 under load, its nodes upgraded one at a time, one of them forgotten.

The homes are those that nodes of 0.1.0 left behind (`record.py`). This program, made to forget rules 2 (`older/`),
stands in for the old one; with RELEASED=FOLDER (`make first-step`) the released program runs itself.
"""

import json
import os
import re
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.home import Home, load_founding
from p2pledger.home.layout import Layout
from p2pledger.node.genesis.ceremony import CreatedMember, _addresses, render_config
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.primitives.ids import Height
from tests.processes.node.forked import run_forked
from tests.processes.node.health import height, hospital, load, reaches, until
from tests.processes.node.ports import addresses_of, reserved

pytestmark = pytest.mark.process

RELEASED = os.environ.get("RELEASED")
OLD = {"PYTHONPATH": RELEASED or str(Path(__file__).with_name("older")), "PYTHONSAFEPATH": "1"}


def recorded(folder: Path) -> Cluster:
    """The consortium of 0.1.0, with free ports of this machine."""
    with tarfile.open(Path(__file__).with_name("released.tar.xz")) as source:
        source.extractall(folder, filter="tar")
    homes = sorted(path for path in folder.iterdir())
    founding = load_founding(Layout(homes[0]))
    names = {card.node.hex(): card.name for card in founding.genesis.cards}
    made = []
    for home, own in zip(homes, _addresses(len(homes), 0), strict=True):
        made.append(CreatedMember(home.name.replace("-", " ").title(), home, *own))
    assert {one.name for one in made} == set(names.values())
    for one in made:
        others = {other.name: other.p2p for other in made if other is not one}
        (one.home / "config.toml").write_text(render_config((one.p2p, one.client, one.ops), others))
    return Cluster([Member(one.name, one.home, one) for one in made], founding)


async def command(cluster: Cluster, name: str, *words: object) -> bytes:
    """As that member's administrator types it, after the upgrade."""
    done = await run_forked([*map(str, words), "--home", str(cluster.homes[name])])
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


async def test_a_chain_of_0_1_0_goes_on_by_rules_2(tmp_path):
    """Nothing that was acknowledged is lost, all roots are equal, and the forgotten node commits nothing beyond."""
    cluster = recorded(tmp_path / "homes")
    with reserved(addresses_of(cluster)), cluster:
        *upgraded, forgotten = cluster.names
        await cluster.start(environ=OLD)
        await cluster.wait_ready()
        async with hospital(cluster, upgraded) as at, load(at, 2) as work:
            await work.more(3)
            for name in upgraded:
                await cluster.stop(name)
                await command(cluster, name, "rules", "promise", "--yes")
                await cluster.start(name)
                await cluster.wait_ready(name)
            await work.more(3)

            async def are_ready() -> bool:
                shown = json.loads(await command(cluster, upgraded[0], "upgrade", "status", "--output", "json"))
                return bool(shown["ready"] == len(upgraded))

            await until(are_ready, "word of all that are ready")
            drafts = [tmp_path / f"draft {number}" for number in range(3)]
            await command(cluster, upgraded[0], "rules", "adopt", "--to", drafts[0])
            for number in (1, 2):
                await command(cluster, upgraded[number], "tx", "sign", drafts[number - 1], "--to", drafts[number])
            await command(cluster, upgraded[0], "tx", "submit", drafts[2])
            last = await end_of_rules_1(cluster, upgraded[0])
            await reaches(cluster, upgraded, last + 5)
            await work.more(3)
        if RELEASED:
            assert await height(cluster, forgotten) <= last
            await cluster.stop(forgotten)
        else:
            assert await cluster.wait_end(forgotten) == 78
            # The message names the height only if the node reached it before its peers told it of the new version.
            said = rf"adopted protocol version 2( from height {last + 1})?, but this release supports only"
            assert re.search(said, cluster.member(forgotten).log_tail())
            with ledger_of(cluster.homes[forgotten]) as ledger:
                assert ledger.tip() <= last
        await cluster.start(forgotten)
        await cluster.wait_ready(forgotten)
        await reaches(cluster, [forgotten], last + 5)
        assert work.unanswered == 0
        await cluster.stop()
        await command(cluster, forgotten, "resync", "--yes")
        chains = {tuple(hashes(home, last + 5)) for home in cluster.homes.values()}
        assert len(chains) == 1


def ledger_of(folder: Path) -> closing[LmdbLedgerStore]:
    """Open the ledger of a stopped node."""
    home = Home.load(folder, {})
    founding = home.founding
    return closing(LmdbLedgerStore(home.ledger, founding.chain, home.node, founding.header.hash))


def hashes(folder: Path, upto: int) -> Iterator[bytes]:
    """Of the blocks that a stopped node has committed."""
    with ledger_of(folder) as ledger:
        yield from (ledger.committed_hash(Height(one)) for one in range(1, upto + 1))


async def end_of_rules_1(cluster: Cluster, name: str) -> int:
    """The last height before the epoch that a node has entered."""
    found = []

    async def entered() -> bool:
        found[:] = [event["height"] for event in cluster.events(name) if event.get("event") == "epoch_entered"]
        return bool(found)

    await until(entered, "the next epoch")
    return int(found[0]) - 1
