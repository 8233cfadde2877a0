"""A consensus key in a PKCS#11 device, here Debian's SoftHSM: the same votes, and no file that could be stolen."""

import subprocess
import sys
from pathlib import Path

import pytest

from p2pledger.home.home import Home
from p2pledger.home.hsm import HsmKey
from p2pledger.primitives.crypto import SigningKey, verify
from p2pledger.primitives.errors import ConfigError
from tests.support.node.lone import home_of_one

pytestmark = pytest.mark.system
MODULE, TOKEN, PIN = "/usr/lib/softhsm/libsofthsm2.so", "members", "1234"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home whose settings name a new token."""
    (tmp_path / "tokens").mkdir()
    (tmp_path / "softhsm.conf").write_text(f"directories.tokendir = {tmp_path / 'tokens'}\n")
    monkeypatch.setenv("SOFTHSM2_CONF", str(tmp_path / "softhsm.conf"))
    made = ["softhsm2-util", "--init-token", "--free", "--label", TOKEN, "--pin", PIN, "--so-pin", "5678"]
    subprocess.run(made, check=True, capture_output=True)
    root = home_of_one(tmp_path / "homes").layout.root
    (root / "keys" / "pin").touch(mode=0o600)
    (root / "keys" / "pin").write_text(f"{PIN}\n")
    (root / "config.toml").write_text(f'[signer]\nmodule = "{MODULE}"\ntoken = "{TOKEN}"\n')
    return root


def test_a_key_moves_into_the_device_and_signs_the_same(home: Path) -> None:
    """Ed25519 is deterministic, so who checks votes sees no difference; the file is gone, and a wrong PIN is named."""
    key = SigningKey(bytes.fromhex((home / "keys" / "consensus.key").read_text()))
    with pytest.raises(ConfigError, match="A key in two places"):
        Home.load(home, {})
    moved = subprocess.run([sys.executable, "-m", "p2pledger", "keys", "to-token", "--home", str(home)], check=False)
    assert moved.returncode == 0
    assert not (home / "keys" / "consensus.key").exists()
    (home / "keys" / "pin").write_text("4321\n")
    with pytest.raises(ConfigError, match="cannot be opened"):
        Home.load(home, {})
    (home / "keys" / "pin").write_text(f"{PIN}\n")
    found = Home.load(home, {}).keys.consensus
    assert isinstance(found, HsmKey)
    assert found.public == key.public
    assert found.sign(b"vote") == key.sign(b"vote")
    assert verify(key.public, b"vote", found.sign(b"vote"))
    assert Home.load(home, {}).keys.consensus.public == key.public, "settings are read again while a node runs"
