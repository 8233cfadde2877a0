"""Where readers find a custodian's vault, and by which key they know it."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.validators import ValidatorSet
from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext
from p2pledger.client.epochs import Epochs
from p2pledger.home.home import Home
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Epoch, Height, NodeId
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.sdk.lookups import vault_address
from tests.unit.home.test_home import consortium


def test_a_vault_answers_with_the_key_of_its_members_present_node(tmp_path: Path) -> None:
    """The name still works after the member has replaced its machine, and after it has then left."""
    first, second = (Home.load(root, {}) for root in consortium(tmp_path / "net")[:2])
    founding, new, later = first.founding, NodeId(sha256(b"another machine")), NodeId(sha256(b"later"))
    epochs = Epochs(founding)
    connection = Connection(CommandContext(str(first.layout.root), "table"), None, (), None, None, _epochs=[epochs])
    text, name = f"vault.example:7423={second.card.name}", second.card.name
    assert vault_address(connection, text) == VaultAddress(name, "vault.example", 7423, second.node)
    seats = [seat if seat.node != second.node else replace(seat, node=new) for seat in founding.validators.members]
    boundary = replace(founding.header, height=Height(10))
    epochs.charters.add(EpochConfig(Epoch(1), boundary, 1, ValidatorSet.of(tuple(seats)), founding.parameters))
    assert vault_address(connection, text) == VaultAddress(name, "vault.example", 7423, new)
    left = ValidatorSet.of(tuple(seat for seat in seats if seat.node != new))
    epochs.charters.add(EpochConfig(Epoch(2), replace(boundary, height=Height(20)), 1, left, founding.parameters))
    assert vault_address(connection, text) == VaultAddress(name, "vault.example", 7423, new), "it has left since"
    assert vault_address(connection, f"vault.example:7423={later.hex()}").node == later
    with pytest.raises(InvalidInput, match="vault 'nowhere' does not have the form HOST:PORT="):
        vault_address(connection, "nowhere")
