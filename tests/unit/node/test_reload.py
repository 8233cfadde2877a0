"""Settings that change while the node runs, and those that cannot."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from p2pledger.home.home import Home
from p2pledger.network.clients import Session
from p2pledger.network.settings_api import Reload, ReloadReply
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.node.node import MemberNode, opened
from p2pledger.primitives.errors import ConfigError, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.service import logs

pytestmark = pytest.mark.slow


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MemberNode]:
    """The first of four; it does not run, but everything stands."""
    created = create_consortium(tmp_path / "net", default_members(4), name="Region", created_ms=1, base_port=20_000)
    with opened(Home.load(created[0].home, {"P2PLEDGER_NODE__FREE_MIB_MIN": "0"})) as node:
        yield node
    logs.set_log_level("info")


def rewrite(node: MemberNode, *changes: tuple[str, str]) -> None:
    path = node.home.layout.config
    text = path.read_text()
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    path.write_text(text)


def add(node: MemberNode, text: str) -> None:
    rewrite(node, ("[p2p]\n", f"{text}\n[p2p]\n"))


def test_peers_limits_and_the_log_level_change_at_once(node: MemberNode) -> None:
    """What would need a restart is named each time, and does not hold before it."""
    (name, address), *_ = node.home.config.p2p.peers.items()
    old_listen = node.home.config.p2p.listen
    rewrite(node, (address, "127.0.0.1:20999"), (old_listen, "127.0.0.1:20998"))
    add(node, '[node]\nlog_level = "warning"\nfree_mib_min = 0\n[mempool]\ntransactions_max = 7\n')
    for changed in (("node.log_level", "p2p.peers", "mempool.transactions_max"), ()):
        with capture_logs() as lines:
            done = node.reload()
        assert (set(done.changed), done.pending) == (set(changed), ("p2p.listen",))
        assert [line["event"] for line in lines] == ["settings_taken_over", "settings_need_restart"]
    assert node.home.config.p2p.listen == old_listen
    assert node.home.config.p2p.peers[name] == "127.0.0.1:20999"
    assert ("127.0.0.1", 20_999) in node.links._dial.values()
    assert node.reports.own.home is node.home


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        ("[mempool]\ntransaction_max = 7\n", "mempool.transaction_max is not a known setting"),
        ('[mempool]\ntransactions_max = "many"\n', "mempool.transactions_max"),
        ("[mempool\n", "is not TOML"),
    ],
)
async def test_a_faulty_file_changes_nothing_and_says_why(node: MemberNode, fault: str, words: str) -> None:
    """In the log, and to who asks over the client port: the key of the node itself, and nobody else."""
    before = node.home
    add(node, fault)
    with capture_logs() as lines, pytest.raises(ConfigError, match=words):
        node.reload()
    assert [line["event"] for line in lines] == ["settings_refused"] and node.home is before
    own = Session(AccountKey(bytes(node.home.node)), "stranger", "127.0.0.1")
    reply = await node.server.handle(own, Reload(3))
    assert isinstance(reply, ReloadReply) and words in reply.failure
    with pytest.raises(Rejected, match="not this node's own"):
        await node.server.handle(Session(AccountKey(bytes(32)), "organisation", "127.0.0.1"), Reload(3))


def test_a_home_that_has_become_unfit_does_not_end_its_node(node: MemberNode) -> None:
    """It goes on as it is; the next start would be refused."""
    node.home.layout.keys.rename(node.home.layout.root / "away")
    node.home.layout.keys.write_text("no folder")
    with pytest.raises(ConfigError, match="must be a folder"):
        node.reload()


async def test_the_log_level_alone_holds_until_the_next_reload(node: MemberNode) -> None:
    """`p2pledger node reload --log-level`."""
    add(node, "[node]\nfree_mib_min = 0\n")
    own = Session(AccountKey(bytes(node.home.node)), "stranger", "127.0.0.1")
    assert await node.server.handle(own, Reload(3, "debug")) == ReloadReply(3, ("node.log_level",), ())
    assert node.home.config.node.log_level == "debug"
    assert node.reload().changed == ("node.log_level",)
    assert node.home.config.node.log_level == "info"
