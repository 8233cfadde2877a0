"""Commands and `connect` select the same key."""

from pathlib import Path

import pytest

from p2pledger.cli.common.output import CommandContext
from p2pledger.custodian.two_machines import account_key
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.crypto import SigningKey
from p2pledger.sdk.connector import Connector
from p2pledger.sdk.target import resolve


def test_both_take_the_key_that_another_machine_has_rotated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (member,) = create_consortium(tmp_path / "homes", [("City", "hospital")], name="Town", created_ms=1, base_port=7420)
    rotated = SigningKey(bytes(range(32)))
    monkeypatch.setattr(account_key, "current_account", lambda _: rotated)
    assert resolve({"home": member.home}).account.public != rotated.public, "only a shared database is asked"
    monkeypatch.setenv("P2PLEDGER_STORE__URL", "postgresql://custodian@db.invalid/name")
    connector = Connector(CommandContext(str(member.home), "table"), None, (), None, None)
    assert resolve({"home": member.home}).account.public == connector.signer().public == rotated.public
