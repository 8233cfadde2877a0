"""Tokens are created, listed and revoked by commands, and stored only as hashes."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2pledger.cli.main import root
from p2pledger.home.files import put_private
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.sdk.server.tokens import TokenFile


def token(folder, *words):
    arguments = ["api", "token", *words, "--folder", str(folder), "--output", "json"]
    return json.loads(CliRunner().invoke(root, arguments, catch_exceptions=False).stdout or "null")


def test_a_token_is_replaced_without_a_gap_and_never_stored(tmp_path):
    served = TokenFile(folder := tmp_path / "api")
    old, new = (token(folder, "create", "board", "--contract", "beds", "--read") for _ in range(2))
    assert served.find(old["token"]).permissions == served.find(new["token"]).permissions == ("read",)
    assert served.find(new["token"]).covers("beds") and not served.find(new["token"]).covers("orders")
    assert new["token"] not in (folder / "tokens.json").read_text()
    token(folder, "revoke", "board", "--id", old["id"])
    assert served.find(old["token"]) is None
    assert token(folder, "list") == [{name: value for name, value in new.items() if name != "token"}]


@pytest.mark.parametrize(
    "words",
    [
        ("create", "board", "--read"),
        ("create", "board", "--all-contracts"),
        ("create", "a/b", "--all-contracts", "--read"),
        ("create", "board", "--contract", "Beds!", "--read"),
        ("revoke", "nobody"),
    ],
)
def test_nothing_is_granted_by_default_or_by_mistake(tmp_path, words):
    with pytest.raises(InvalidInput):
        token(tmp_path / "api", *words)
    assert TokenFile(tmp_path / "api").all() == []


def test_a_file_of_format_1_opens_and_one_that_is_not_understood_grants_nothing(tmp_path):
    recorded, tokens = Path(__file__).with_name("tokens-1.json").read_bytes(), TokenFile(tmp_path)
    put_private(tmp_path / "tokens.json", recorded)
    assert tokens.find("p2pl_test").application == "board"
    for changed in (recorded.replace(b'"format": 1', b'"format": 2'), recorded.replace(b'"read"', b'"all"'), b"{"):
        put_private(tmp_path / "tokens.json", changed)
        with pytest.raises(ConfigError):
            tokens.find("p2pl_test")
