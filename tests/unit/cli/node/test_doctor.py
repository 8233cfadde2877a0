"""doctor: what several nodes and the home at hand say together."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from p2pledger.consensus.journal import HaltRecord
from p2pledger.engine.diagnosis import Problem, ProblemKind
from p2pledger.engine.ports import PutJournal
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.node.home.stores import opened_stores
from p2pledger.primitives.errors import Code, Rejected
from tests.support.client import town as stage
from tests.support.client.town import NAMES, run, said

pytestmark = pytest.mark.slow


def test_all_is_well_with_status_0(town):
    """By the home alone: its node asks the others."""
    done = run("doctor", "--home", town.home())
    assert done.stdout.startswith("chain  moves") and "to do" not in done.stdout
    assert all(name in done.stdout for name in NAMES)
    assert not done.stderr


def test_config_check_lists_changed_settings_and_names_a_wrong_one(town, monkeypatch):
    check = ["config", "check", "--home", town.homes[0].layout.root]
    monkeypatch.setenv("P2PLEDGER_OPS__LISTEN", "0.0.0.0:7422")
    assert "set ops.allow_remote" in str(run(*check, expect=78).exception)
    monkeypatch.setenv("P2PLEDGER_OPS__ALLOW_REMOTE", "true")
    assert "ops.listen" in run(*check).stdout


def test_a_suspended_member_is_told_so(tmp_path, monkeypatch):
    with stage.town_in(tmp_path, monkeypatch) as town:
        draft = tmp_path / "draft"
        run("member", "suspend", NAMES[0], "--with", NAMES[2], "--to", draft, *town.as_organisation(NAMES[1]))
        run("tx", "sign", draft, "--to", tmp_path / "signed", *town.as_organisation(NAMES[2]))
        run("tx", "submit", tmp_path / "signed", *town.as_organisation(NAMES[1]))
        assert "member resume" in run("doctor", "--home", town.home(), expect=1).stdout


def test_a_node_can_be_looked_at_where_the_organisations_keys_lie_elsewhere(town):
    """As a stranger."""
    for name in ("account", "box"):
        town.homes[0].layout.key(name).unlink()
    run("doctor", "--home", town.home())
    run("status", "--home", town.home())


def test_what_is_wrong_is_said_with_what_to_do(town, monkeypatch):
    """Status 1; a program gets the same as JSON."""
    real, trouble = (
        stage.condition_of,
        Problem(ProblemKind.DISK_FULL, "this machine's disk has 9 MiB left", "make room"),
    )
    monkeypatch.setattr(stage, "condition_of", lambda *given: replace(real(*given), troubles=(trouble,)))
    shown = json.loads(run("doctor", "--home", town.home(), "--output", "json", expect=1).stdout)
    name = town.homes[0].card.name
    finding = {"member": name, "reason": "its disk has 9 MiB left", "remedy": "make room", "told_by": [name]}
    assert shown["chain"] == "moves" and finding in shown["findings"]
    assert "its disk has 9 MiB left" in run("doctor", "--home", town.home(), expect=1).stdout


def test_a_node_that_cannot_tell_its_condition_is_asked_what_it_can_tell(town, monkeypatch):
    """Those of 0.1.0 do not know the question."""

    def unknown(*_):
        raise Rejected(Code.E_FORMAT, "no such request")

    monkeypatch.setattr(stage, "condition_of", unknown)
    run("doctor", "--home", town.home())
    real = stage.status_of
    monkeypatch.setattr(stage, "status_of", lambda *given: replace(real(*given), is_ready=False))
    assert "its node is not ready" in run("doctor", "--home", town.home(), expect=1).stdout


@pytest.fixture
def silent(tmp_path) -> Iterator[Home]:
    """The home of a node that does not run, and has run; its client port is held, so that nobody else is asked."""
    created = create_consortium(tmp_path / "net", default_members(4), name="Region", created_ms=1, base_port=0)
    home = Home.load(created[0].home, {})
    with opened_stores(home) as stores:
        assert stores.ledger.tip() == 0
    with socket.socket() as held:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(home.config.client_listen)
        yield home


def _set(home, text):
    """Its addresses stay."""
    home.layout.config.write_text(f"{home.layout.config.read_text()}\n{text}\n")


def _nothing(home):
    return "is not running, although its home passes all checks"


def _disk_full(home):
    _set(home, "[node]\nfree_mib_min = 1048576")
    return "free_mib_min requires 1048576"


def _journal_lost(home):
    shutil.rmtree(home.data)
    return "journal"


def _halted(home):
    with opened_stores(home) as stores:
        stores.ledger.apply([PutJournal(HaltRecord("its state differs"))])
    return f"p2pledger node resync --home {home.layout.root}"


def _state_damaged(home):
    (home.state / "data.mdb").write_bytes(bytes(100_000))
    return "p2pledger node resync"


def _no_volume(home):
    _set(home, "[node]\ndata = '/not-mounted/p2pledger/data'")
    return "/not-mounted/p2pledger is missing"


@pytest.mark.parametrize("spoil", [_nothing, _disk_full, _journal_lost, _halted, _state_damaged, _no_volume])
def test_a_home_whose_node_does_not_run_says_what_keeps_it_from_starting(silent, spoil):
    """Nobody answers: status 3; the checks that `start` makes are made here."""
    expected = spoil(silent)
    assert expected in run("doctor", "--home", silent.layout.root, expect=3).stdout


def test_a_port_that_another_program_has_is_named(silent):
    address = silent.config.p2p_listen
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        other.bind(address)
        other.listen()
        found = run("doctor", "--home", silent.layout.root, expect=3).stdout
    assert f"p2p.listen = '{address}' cannot be listened on: Address already in use" in found


def test_a_process_that_hangs_or_was_stopped_is_named(silent):
    """It holds the lock of its home, which is not touched."""
    code = (
        "import sys, signal; from pathlib import Path; from p2pledger.home.home_lock import exclusive_lock\n"
        "with exclusive_lock(Path(sys.argv[1])): print('held', flush=True); signal.pause()"
    )
    command = [sys.executable, "-c", code, str(silent.layout.lock)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline() == b"held\n"
        hanging = run("doctor", "--home", silent.layout.root, expect=3).stdout
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        stopped = run("doctor", "--home", silent.layout.root, expect=3).stdout
        process.kill()
    assert f"runs as process {process.pid}, but does not answer" in hanging
    assert f"kill -CONT {process.pid}" in stopped


def _open_to_others(home):
    home.layout.key("consensus").chmod(0o644)
    return "chmod 600"


def _without_key(home):
    home.layout.key("node").unlink()
    return "restore it from a backup"


def _unknown_setting(home):
    _set(home, "[mempool]\ntransaction_max = 7")
    return "mempool.transaction_max is not a known setting"


@pytest.mark.parametrize("spoil", [_open_to_others, _without_key, _unknown_setting])
def test_a_home_that_must_not_start_is_refused_with_the_repair(silent, spoil):
    """Status 78, as `start` would."""
    expected = spoil(silent)
    assert expected in said(run("doctor", "--home", silent.layout.root, expect=78))
