"""The way back after a lost quorum (L1 to L5), with real homes: two of four burn, and the others go on."""

import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.home import load_founding
from p2pledger.home.layout import Layout
from p2pledger.node.genesis.ceremony import CreatedMember, render_config
from p2pledger.primitives.ids import Epoch, View
from tests.processes.node.health import until
from tests.processes.node.terminal import Terminal

pytestmark = pytest.mark.process

NEW = "New Clinic"


class EarlierTerminal(Terminal):
    """On it two weeks pass in a moment."""

    async def run(self, *arguments: object, typed: str = "") -> subprocess.CompletedProcess[bytes]:
        command = [sys.executable, "-m", "tests.processes.node.earlier", *map(str, arguments)]
        return await trio.run_process(
            command, stdin=typed.encode(), capture_stdout=True, capture_stderr=True, check=False
        )


async def looked_at(terminal: Terminal, wallet: Path, pid: str, at: str) -> None:
    """Somebody at a member asks for the patient's records, and is denied: the log has a line more."""
    reader = wallet.with_name("reader")
    if not reader.exists():
        await terminal.types("wallet", "init", reader, "--no-passphrase")
        await terminal.registers(reader, at)
    who = [*terminal.network, "--wallet", reader, "--at", at]
    await terminal.types(
        "access", "request", *who, "--pid", pid, "--purpose", "TREAT", "--compartment", "00" * 16, expect=4
    )


def refounded(cluster: Cluster, homes: dict[str, Path]) -> Cluster:
    """The new chain's members at the places of the old ones, their settings made anew."""
    places = [member.created for member in cluster.members.values()]
    created = [
        CreatedMember(name, home, place.p2p, place.client, place.ops)
        for (name, home), place in zip(homes.items(), places, strict=False)
    ]
    for own in created:
        peers = {other.name: other.p2p for other in created if other is not own}
        (own.home / "config.toml").write_text(render_config((own.p2p, own.client, own.ops), peers))
    return Cluster([Member(one.name, one.home, one) for one in created], load_founding(Layout(created[0].home)))


@pytest.mark.extended("processes")
async def test_two_of_four_burn_and_a_patient_reads_her_whole_log_on_the_new_chain(
    consortium: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Two who are left close, found a new chain with a replacement, and nothing of the log is missing there."""
    cluster = consortium(4, params={"checkpoint_interval": 2}, rules=1)
    await cluster.start()
    await cluster.wait_ready()
    terminal, earlier = Terminal(cluster, tmp_path), EarlierTerminal(cluster, tmp_path)
    wallet, papers = tmp_path / "wallet", tmp_path / "papers"
    papers.mkdir()
    left, burnt = cluster.names[:2], cluster.names[2:]
    await terminal.types("wallet", "init", wallet, "--no-passphrase")
    for custodian in (burnt[0], left[0]):
        pid = await terminal.registers(wallet, custodian)
        await looked_at(terminal, wallet, pid, left[1])
    exported, old_genesis = papers / "log", papers / "genesis.old"
    shutil.copy(cluster.member(left[0]).layout.genesis, old_genesis)
    await terminal.types("audit", "export", exported, *terminal.network, "--wallet", wallet, "--at", left[0])
    cluster.kill(*cluster.names)
    for name in burnt:
        shutil.rmtree(cluster.member(name).home)

    homes = {**{name: cluster.member(name).home for name in left}, NEW: tmp_path / "new-clinic"}
    claims = {}
    for number, name in enumerate(left):
        paper = papers / f"closing-{number}.json"
        closed = await terminal.types("refound", "close", "--home", homes[name], "--to", paper, "--yes")
        claims[closed["highest block"]] = homes[name]
        await cluster.start(name)
        assert await cluster.wait_end(name) == 78
        assert "has permanently closed this chain" in cluster.member(name).log_tail()
        await terminal.types("refound", "card", "--home", homes[name], "--to", papers / f"card-{number}.json")
    await terminal.types("member", "init", "--home", homes[NEW], "--name", NEW, "--kind", "hospital")
    shutil.copy(homes[NEW] / "card.json", papers / "card-2.json")

    genesis, inheritance = papers / "genesis.unsigned", ["--inheritance", papers / "inheritance"]
    files = sorted(papers.glob("*.json"))
    made = ["--name", "Again", "--home", claims[max(claims)], "--to", genesis, *inheritance]
    shown = await earlier.types("refound", "assemble", *files, *made)
    assert (sorted(shown["closed by"]), sorted(shown["missing"])) == (sorted(left), sorted(burnt))
    signatures = [papers / f"signature-{number}" for number in range(3)]
    for paper, home in zip(signatures, homes.values(), strict=True):
        await earlier.types("refound", "sign", genesis, "--home", home, *inheritance, "--to", paper, "--yes")
    signed = papers / "genesis.signed"
    await terminal.types("genesis", "combine", genesis, *signatures, "--to", signed)
    assert not (await terminal.types("refound", "check", signed, exported))["void"]
    begins_ms = VerifiedGenesis(parse_genesis(signed.read_bytes())).header.time_ms

    async def has_begun() -> bool:
        return time.time_ns() // 1_000_000 > begins_ms

    await until(has_begun, "the new chain's start time")
    for home in homes.values():
        await terminal.types("refound", "install", signed, *inheritance, "--home", home)

    with refounded(cluster, homes) as after:
        validators = after.founding.validators
        late = after.name_of(validators.node_of(validators.primary(Epoch(0), View(0))))
        await after.start(*(name for name in after.names if name != late))
        await after.wait_ready()
        await after.start(late)  # the first primary
        await after.wait_ready()
        terminal = Terminal(after, tmp_path)
        owner = [*terminal.network, "--wallet", wallet]
        await terminal.types("wallet", "log", *owner, expect=78)  # it does not follow by itself
        for person, at, status in (
            (wallet, left[1], 2),  # it has signed, and does not know her
            (wallet, left[0], 0),
            (wallet.with_name("reader"), left[1], 0),
        ):
            who = ["--genesis", old_genesis, *terminal.network[2:], "--wallet", person, "--at", at]
            await terminal.types("wallet", "follow", signed, *who, "--yes", expect=status)
        assert len(await terminal.types("wallet", "log", *owner)) == 2
        assert (await terminal.types("verify", exported, "--genesis", signed))["verified"]
        await looked_at(terminal, wallet, pid, left[1])
        assert len(await terminal.types("wallet", "log", *owner)) == 3
