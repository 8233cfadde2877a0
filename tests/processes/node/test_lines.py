"""Lost log lines are noticed, come back from backups and archives into a running node, or leave a marked gap."""

import json
import os
import shutil
from contextlib import closing, contextmanager, suppress
from random import Random

import pytest
import trio

from bench.baselines.released import unpack
from p2pledger.client.export import verify_export
from p2pledger.client.ledger import open_ledger
from p2pledger.client.partial_log import available_log
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.engine.lines.store import LineStore, loose_rows
from p2pledger.execution.logs import line_key
from p2pledger.health import state_keys
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.health.wire.held_lines_api import GetHeldLines, HeldLinesReply
from p2pledger.home.home import Home
from p2pledger.network.lines_api import CheckLines
from p2pledger.network.status_api import LineStatusReply
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.errors import ProofError, Rejected, Unavailable
from p2pledger.wallet.keyring import Wallet, create_wallet
from tests.processes.node.health import logged, metric_becomes
from tests.processes.node.long_history import cluster_with_lines
from tests.processes.node.ports import addresses_of, reserved
from tests.processes.node.terminal import Terminal

pytestmark = pytest.mark.process


@contextmanager
def region(folder, members):
    """Yield a cluster with archived blocks, a terminal, and a patient with the length of her log."""
    cluster, lengths = cluster_with_lines(folder / "cluster", members, patients=3, lines=240)
    with reserved(addresses_of(cluster)), cluster:
        pid, length = lengths.most_common(1)[0]
        assert length > 70
        yield cluster, Terminal(cluster, folder), pid, length
        print(cluster.log_tail())


def lose(root, pid, *numbers):
    """Remove single lines from the first chunk of a log in a stopped node's store."""
    home, log = Home.load(root, {}), state_keys.log_lines(pid)
    with closing(LmdbStateStore(home.state, home.founding.chain)) as store, store.snapshot() as snapshot:
        lines = LineStore(PatientLogs(), snapshot.lines).lines(log, 1, 64)
        rest = {line_key(log, number): line for number, line in lines.items() if number not in numbers}
        gone = [b"\x01" + log + bytes(4), *(line_key(log, number) for number in numbers)]
        store.write_lines(loose_rows(rest) | dict.fromkeys(gone))


@pytest.mark.extended("processes")
async def test_lines_come_back_from_a_backup_a_snapshot_and_archives(tmp_path):
    with region(tmp_path, 1) as (cluster, user, pid, length):
        (name,) = cluster.names
        root, backups = cluster.homes[name], tmp_path / "backups"
        home = ("--home", root)
        await user.types("member", "backup", "--to", backups, *home)
        await user.types("node", "snapshot", "save", tmp_path / "snapshot", *home)
        shutil.rmtree(backups / "archives")
        archives = (root / "archives").rename(tmp_path / "archives")
        (tmp_path / "junk").write_bytes(b"not a snapshot")
        for source in (backups, tmp_path / "snapshot", archives):
            lose(root, pid, 1, 5, 6)
            await cluster.start()
            await cluster.wait_ready()
            await metric_becomes(cluster, name, "p2pledger_lines_missing", 3)
            if source == backups:
                assert (await user.types("node", "lines", "import", tmp_path / "junk", *home, expect=1))["missing"] == 3
            assert await user.types("node", "lines", "import", source, *home) == {
                "imported": 3,
                "missing": 0,
                "lost": 0,
            }
            cluster.kill(name)
        await cluster.start()
        await cluster.wait_ready()
        assert (await user.types("node", "lines", "check", *home))["holds_all"]
        assert len(await user.types("audit", "log", "--pid", pid.hex(), *home)) == length
        (root / "data" / "state.compact").touch()  # The node cannot write its copy there.
        assert b"was not compacted" in (await user.run("node", "compact", "--anyway", *home)).stderr
        for step in ("next", "rotate"):
            await user.types("keys", step, *home)
        drill = await user.run("member", "drill", backups, "--home", tmp_path / "elsewhere", *user.network[2:])
        assert drill.returncode == 5 and b"does not accept its account key" in drill.stderr


@pytest.mark.extended("processes")
async def test_a_line_that_is_lost_everywhere_leaves_a_marked_gap(tmp_path):
    with region(tmp_path, 2) as (cluster, user, pid, length):
        first, second = cluster.names
        home, patient, chain = ("--home", cluster.homes[first]), ("--pid", pid.hex()), cluster.founding.chain
        lose(cluster.homes[first], pid, 5, 6, 9)
        lose(cluster.homes[second], pid, 2, 5, 6)
        await cluster.start()
        await cluster.wait_ready()
        assert (await user.types("node", "lines", "status", "--wait", *home, expect=1))["missing"] == 2
        await metric_becomes(cluster, second, "p2pledger_lines_missing", 2)
        await user.types("node", "lines", "can-wipe", *home, expect=75)
        await user.types("chain", "prune", "--horizon", 1, *home, expect=75)

        rows = await user.types("audit", "log", *patient, *home, expect=75)
        assert [row["line"] for row in rows] == [1, 2, 3, 4, 5, *range(7, length + 1)]
        assert (rows[4]["decision"], rows[4]["lost"]) == ("LOST", 2)
        assert [row["proven"] for row in rows] == [False] * 5 + [True] * (length - 6)
        await user.types("audit", "export", tmp_path / "log.csv", "--format", "csv", *patient, *home, expect=75)
        await user.types("audit", "export", tmp_path / "log.json", *patient, *home, expect=75)
        assert (await user.types("verify", tmp_path / "log.json", *home, expect=5))["lines"] == length - 2
        with pytest.raises(ProofError, match="has gaps"):
            verify_export((tmp_path / "log.json").read_bytes(), chain)
        await she_gets_only_her_own_rest(cluster, user, pid)

        assert "accept-loss" in json.dumps(await user.types("doctor", *home, expect=1))
        await user.types("member", "backup", "--to", tmp_path / "backups", *home, expect=1)
        for root in cluster.homes.values():
            assert (await user.types("node", "lines", "accept-loss", "--yes", "--home", root))["lost"] == 2
        await metric_becomes(cluster, first, "p2pledger_lines_complete_copies", 2)
        assert (await user.types("member", "backup", "--to", tmp_path / "backups", *home))["complete"]
        await user.types("audit", "log", *patient, *home, expect=75)

        assert (await user.types("node", "lines", "import", *home))["imported"] == 2, "from its own archives"
        await metric_becomes(cluster, second, "p2pledger_lines_lost", 0)
        await metric_becomes(cluster, first, "p2pledger_lines_complete_copies", 2)
        await user.types("node", "lines", "can-wipe", *home)


async def she_gets_only_her_own_rest(cluster, user, pid):
    hospital = Home.load(cluster.homes[cluster.names[0]], {}).card.organisation
    chance = Random(1)  # `Region` draws its patients like this.
    wallets = sorted((Wallet(chance.randbytes(32)) for _ in range(3)), key=lambda one: one.at(hospital).did != pid)
    she, other = (wallet.at(hospital) for wallet in wallets[:2])
    create_wallet(file := user.folder / "wallets" / "hers", wallets[0], None)
    for language, words in ((("--output", "jsonl"), "2 entries from between"), (("--language", "de"), "Fehlende")):
        done = await user.run("wallet", "log", "--wallet", file, *language, *user.network)
        assert done.returncode == 75 and words in done.stdout.decode()
    async with open_ledger(cluster.founding, cluster.addresses(), she.signing, ClientTimeouts(silence_s=1)) as ledger:
        with pytest.raises(Unavailable):
            await ledger.log(pid)
    async with open_ledger(cluster.founding, cluster.addresses(), she.signing) as ledger:
        assert [(gap.first, gap.last) for gap in (await available_log(ledger, pid)).gaps] == [(5, 6)]
        for request, kind in ((GetHeldLines(0, other.did, 1, False), HeldLinesReply), (CheckLines(0), LineStatusReply)):
            with pytest.raises(Rejected, match="E_ROLE"):
                await ledger.ask_unverified(request, kind)


@pytest.mark.extended("renewals")
@pytest.mark.parametrize("old", [0, 1])
async def test_lines_pass_between_this_release_and_0_3_0_whose_clients_refuse_a_gap(tmp_path, old):
    (release := tmp_path / "release").mkdir()
    await unpack(release, "0.3.0", "7b31eeec")
    released = {"PYTHONPATH": str(release), "PYTHONSAFEPATH": "1"}
    with region(tmp_path, 2) as (cluster, user, pid, length):
        lacking, new = cluster.names[0], cluster.names[1 - old]
        log = ("audit", "log", "--pid", pid.hex(), "--home", cluster.homes[lacking])
        lose(cluster.homes[lacking], pid, *range(1, 65))
        await cluster.start(cluster.names[old], environ=released)
        await cluster.start(new)
        await cluster.wait_ready(timeout_s=120)
        async with open_ledger(
            cluster.founding, cluster.addresses([lacking]), cluster.wallet(lacking).account
        ) as ledger:
            with suppress(Unavailable):  # Release 0.3.0 looks for damage only when a reader meets it.
                await ledger.log(pid)
        await logged(cluster, lacking, "lines_fetched")
        assert len(await user.types(*log)) == length
        await metric_becomes(cluster, new, "p2pledger_lines_complete_copies", 2)
        assert not any(
            event["event"] == "peer_disconnected" for name in cluster.names for event in cluster.events(name)
        )

        await cluster.stop()
        for root in cluster.homes.values():
            lose(root, pid, 5)
        await cluster.start()
        await cluster.wait_ready(timeout_s=120)
        await user.types("audit", "export", tmp_path / "log.json", *log[2:], expect=75)
        for arguments, status in ((log, 75), (("verify", tmp_path / "log.json", *log[4:]), 5)):
            options = {"env": {**os.environ, **released}, "capture_stdout": True, "check": False}
            done = await trio.run_process(user.command(*arguments), **options)
            assert (done.returncode, done.stdout) == (status, b"")
