"""F-20, F-75: a patient's wallet against real nodes, by the commands that people type, through a loss and kills."""

import signal
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from p2pledger.demo.cluster import Cluster
from p2pledger.wallet.keyring import Wallet
from tests.processes.node.health import PATIENCE_S
from tests.processes.node.terminal import Terminal

pytestmark = pytest.mark.process

PASSPHRASE = "open sesame"


@pytest.mark.extended("processes")
async def test_a_wallet_is_lost_restored_rotated_through_kills_and_used(
    consortium: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Ids stay through it all; the old keys end, and the new ones consent and revoke."""
    cluster = consortium(4, params={"timeout_ms": 500, "checkpoint_interval": 2})
    await cluster.start()
    await cluster.wait_ready()
    folder = tmp_path / "patient"
    folder.mkdir(mode=0o700)
    terminal, wallet = Terminal(cluster, folder), folder / "wallet"
    with trio.fail_after(8 * PATIENCE_S):
        await terminal.types("wallet", "init", wallet, "--no-passphrase")
        pids = {name: await terminal.registers(wallet, name) for name in cluster.names[:2]}
        words = (await terminal.types("wallet", "phrase", wallet))["phrase"]
        wallet.rename(folder / "lost")

        sealed, typed = folder / "sealed", f"{words}\n{PASSPHRASE}\n{PASSPHRASE}\n"
        found = await terminal.types("wallet", "restore", sealed, *terminal.network, typed=typed)
        assert {row["organisation"]: row["id"] for row in found} == pids
        owner = [*terminal.network, "--wallet", sealed]
        assert await terminal.types("wallet", "who", *owner, typed="wrong\n", expect=78) is None
        known = await terminal.types("wallet", "who", *owner, typed=f"{PASSPHRASE}\n")
        assert {row["id"] for row in known} == set(pids.values())

        found = await terminal.types(
            "wallet", "restore", wallet, *terminal.network, "--no-passphrase", typed=f"{words}\n"
        )
        owner = [*terminal.network, "--wallet", wallet]
        paused = [cluster.member(name).process for name in cluster.names[2:]]
        for process in paused:  # without a quorum the rotation cannot finish before it is killed, on any machine
            process.send_signal(signal.SIGSTOP)
        await terminal.killed(lambda: Wallet.load(wallet).pending is not None, "wallet", "rotate", *owner, "--yes")
        for process in paused:
            process.send_signal(signal.SIGCONT)
        promised = Wallet.load(wallet).pending
        assert promised is not None
        await terminal.killed(lambda: bool(Wallet.load(wallet).moved), "wallet", "rotate", *owner, "--yes")
        if Wallet.load(wallet).pending is not None:
            rotated = await terminal.types("wallet", "rotate", *owner, "--yes")
            assert {row["organisation"]: row["id"] for row in rotated} == pids
        after = Wallet.load(wallet)
        assert (after.secret, after.pending) == (promised, None)
        assert {row["id"] for row in await terminal.types("wallet", "who", *owner)} == set(pids.values())
        await terminal.types("wallet", "who", *terminal.network, "--wallet", folder / "lost", expect=6)

        first = cluster.names[0]
        wants = ["--actor", f"organisation:{cluster.names[1]}", "--purpose", "TREAT", "--everything", "--for", "1d"]
        card = folder / "consent.card"
        await terminal.types("consent", "grant", *owner, "--at", first, *wants, "--to", card)
        (shown,) = await terminal.types("wallet", "consents", *owner, card)
        assert (shown["number"], shown["at"]) == (1, first) and shown["who"] == f"anybody of {cluster.names[1]}"
        await terminal.types("wallet", "revoke", 1, *owner, "--yes")
        (shown,) = await terminal.types("wallet", "consents", *owner)
        assert shown["now"].startswith("taken back")
