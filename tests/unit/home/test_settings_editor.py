"""An edit of a settings file sets exactly one value, whatever the file's layout, or changes nothing and says so."""

import tomllib
from itertools import permutations

import pytest
import tomlkit

from p2pledger.home.settings_editor import store_setting, with_setting
from p2pledger.primitives.errors import ConfigError

PATH = ["vault", "gateways", "new"]
SECTIONS = ['[vault]\nlisten = "a" # ours\n', "[retention]\ndays = 90\n", '[vault.replicas]\n"St. Mary" = "b"\n']
LAYOUTS = [
    *map("".join, permutations(SECTIONS)),
    *map("".join, permutations([*SECTIONS, '[vault.gateways]\nold = "c"\n'])),
    *("", "[vault]", 'vault = {listen = "a"}\n', 'vault.listen = "a"\n[retention]\r\ndays = 1\r\n'),
    '[vault]\ngateways = {old = "c"}\n[retention]\n[vault.replicas]\n',
    '[vault]\ngateways.new = "c"\n[retention]\n[vault.replicas]\n',
]


@pytest.mark.slow
def test_the_value_is_stored_and_all_else_is_kept():
    for text in LAYOUTS:
        wanted = tomllib.loads(text)
        wanted.setdefault("vault", {}).setdefault("gateways", {})["new"] = "key"
        edited = with_setting(text, PATH, "key", "config.toml")
        assert tomllib.loads(edited) == wanted and ("# ours" in edited) == ("# ours" in text), text


@pytest.mark.parametrize(("text", "reason"), [("vault = 1\n", "vault is not a section"), ("[vault", "is not TOML")])
def test_a_file_that_cannot_take_the_value_is_left_alone(tmp_path, text, reason):
    (file := tmp_path / "config.toml").write_text(text)
    with pytest.raises(ConfigError, match=reason):
        store_setting(file, PATH, "key")
    assert file.read_text() == text


@pytest.mark.parametrize("written", [SECTIONS[1], '[vault.gateways]\nnew = "key"\n', "[vault"])
def test_an_edit_that_loses_a_value_is_not_written(tmp_path, monkeypatch, written):
    (file := tmp_path / "config.toml").write_text(SECTIONS[1])
    monkeypatch.setattr(tomlkit, "dumps", lambda _: written)
    with pytest.raises(ConfigError, match=r"set vault\.gateways\.new to 'key' in it by hand"):
        store_setting(file, PATH, "key")
    assert file.read_text() == SECTIONS[1]


def test_an_edit_keeps_a_link_and_the_mode(tmp_path):
    real, link = tmp_path / "etc.toml", tmp_path / "config.toml"
    real.write_text("")
    real.chmod(0o644)
    link.symlink_to(real)
    store_setting(link, PATH, "key")
    assert (link.is_symlink(), real.stat().st_mode & 0o777, "key" in real.read_text()) == (True, 0o644, True)
