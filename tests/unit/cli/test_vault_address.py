"""Where readers find a custodian's vault, and by which key they know it."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.validators import ValidatorSet
from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext
from p2pledger.cli.records.vault import vault_address
from p2pledger.client.epochs import Epochs
from p2pledger.node.home.home import Home
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Epoch, NodeId
from p2pledger.vault.connection import VaultAddress
from tests.unit.node.test_home import consortium


def test_a_vault_answers_with_the_key_of_its_members_present_node(tmp_path: Path) -> None:
    """By its member's name, also after that has replaced its machine; who joined later is named by the node's key."""
    first, second = (Home.load(root, {}) for root in consortium(tmp_path / "net")[:2])
    founding, new, later = first.founding, NodeId(sha256(b"another machine")), NodeId(sha256(b"later"))
    epochs = Epochs(founding)
    connection = Connection(CommandContext(str(first.layout.root), "table"), None, (), None, None, _epochs=[epochs])
    text, name = f"vault.example:7423={second.card.name}", second.card.name
    assert vault_address(connection, text) == VaultAddress(name, "vault.example", 7423, second.node)
    seats = [seat if seat.node != second.node else replace(seat, node=new) for seat in founding.validators.members]
    epochs.charters.add(EpochConfig(Epoch(1), founding.header, 1, ValidatorSet.of(tuple(seats)), founding.parameters))
    assert vault_address(connection, text) == VaultAddress(name, "vault.example", 7423, new)
    assert vault_address(connection, f"vault.example:7423={later.hex()}").node == later
    with pytest.raises(InvalidInput, match="vault 'nowhere' does not have the form HOST:PORT="):
        vault_address(connection, "nowhere")
