"""Copies of a home: proven, slow enough, and none that votes by itself."""

from pathlib import Path

import pytest

from p2pledger.home.home import Home
from p2pledger.node.home.backup import CopyRateLimiter, copy_home, prove_copy
from p2pledger.node.home.stores import check_stores
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from tests.support.node.lone import home_of_one, lone_node

pytestmark = pytest.mark.slow


def nobody_looks(what: str, done: int, total: int) -> None:
    """No progress is shown."""


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """Of a node that has voted on two people, and stopped."""
    found = home_of_one(tmp_path / "homes")
    with lone_node(found) as node:
        SignFloor(found.layout.sign_floor).adopt(node.ledger.identity, node.ledger.tip())
        node.perform(node.engine.start())
        node.register(1)
        node.register(2)
    return found


def test_a_copy_is_proven_and_votes_for_nobody(home: Home, tmp_path: Path) -> None:
    """P19: nobody knows what the key has signed since. The home stays as it was, and so do other folders."""
    made = copy_home(home, tmp_path / "copy", lambda size: None, nobody_looks)
    assert made.proven.height == made.proven.proven > 1
    assert made.proven.keys > 0
    copy = Home.load(made.folder, {})
    with pytest.raises(ConfigError, match="not the one that this key signs with"):
        check_stores(copy)
    check_stores(home)
    with pytest.raises(InvalidInput, match="exists already"):
        copy_home(home, tmp_path / "copy", lambda size: None, nobody_looks)


def test_a_copy_has_the_secret_that_names_packages(home: Home, tmp_path: Path) -> None:
    """Without it a member finds none of its packages on the chain."""
    home.layout.medicine_names.write_text("secret")
    copy = Home.load(copy_home(home, tmp_path / "copy", lambda size: None, nobody_looks).folder, {})
    assert copy.layout.medicine_names.read_text() == "secret"


def test_a_damaged_copy_is_no_backup(home: Home, tmp_path: Path) -> None:
    """Its state is compared with the roots of the chain, its blocks with their certificates."""
    folder = copy_home(home, tmp_path / "copy", lambda size: None, nobody_looks).folder
    path = folder / "data" / "ledger" / "data.mdb"
    data = path.read_bytes()
    place = data.index(b"City Hospital") if b"City Hospital" in data else data.rindex(home.founding.chain)
    path.write_bytes(data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :])
    with pytest.raises((StoreError, ConfigError)):
        prove_copy(folder, nobody_looks)


def test_a_copy_takes_its_time() -> None:
    """So that it leaves the disk to the node."""
    now, slept = [0.0], []

    def sleep(seconds: float) -> None:
        slept.append(seconds)
        now[0] += seconds

    pace = CopyRateLimiter(100, lambda: now[0], sleep)
    pace(50)
    now[0] += 0.2
    pace(100)
    assert slept == pytest.approx([0.5, 0.8])
