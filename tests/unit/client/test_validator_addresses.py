"""A reader finds the validators that it does not list, and believes no address until the right key answers there."""

from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from p2pledger.chain.addresses import Endpoint
from p2pledger.client import validator_addresses
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Node
from p2pledger.client.validator_addresses import unlisted_validators
from p2pledger.network.status_api import GetMember, MachineFacts, client_address_key
from p2pledger.primitives.errors import PeerFault, Unavailable
from tests.unit.execution.ledger import founding_of

FOUNDING = founding_of(["Berg", "Tal", "See", "Wald"], rules=2)
*LISTED, NEWCOMER = (seat.node for seat in FOUNDING.validators.members)
RIGHT = Node("ledger.hill.example", 7421, NEWCOMER)

pytestmark = pytest.mark.usefixtures("autojump_clock")


class Reader:
    """A stand-in for a client of three nodes, each of which passes on an address, is `down`, or is `frozen`."""

    def __init__(self, *says: str) -> None:
        self.nodes = [Node(f"node-{place}.example", 7421, node) for place, node in enumerate(LISTED)]
        self.epochs, self._says = Epochs(FOUNDING), dict(zip(self.nodes, says, strict=True))
        self.dialled: list[str] = []

    async def ask_one(self, node: Node, request: object, kind: type) -> object:
        await trio.lowlevel.checkpoint()
        if not isinstance(request, GetMember):
            self.dialled.append(node.host)
            if node != RIGHT:
                raise PeerFault(node.key, "is not the expected node")
            return None
        if self._says[node] == "down":
            raise Unavailable("connection refused")
        if self._says[node] == "frozen":
            await trio.sleep_forever()
        machine = MachineFacts(0, 0, 2, ((client_address_key(request.node), self._says[node]),))
        return SimpleNamespace(report=SimpleNamespace(condition=SimpleNamespace(machine=machine)))


@pytest.mark.parametrize("place", range(3))
@pytest.mark.parametrize("fault", ["down", "frozen", "impostor.example:7421", "not an address"])
async def test_one_faulty_node_in_any_position_does_not_hide_a_validator(place: int, fault: str) -> None:
    says = [fault if at == place else "ledger.hill.example:7421" for at in range(3)]
    assert await unlisted_validators(cast(Any, Reader(*says))) == [RIGHT]


async def test_a_remote_node_cannot_send_a_reader_to_its_own_machine() -> None:
    reader = Reader("127.0.0.1:22", "localhost:22", "[fe80::1]:22")
    assert await unlisted_validators(cast(Any, reader)) == []
    assert reader.dialled == []


@pytest.mark.parametrize("published", ["ledger.hill.example", "outdated.example"])
async def test_the_published_address_is_tried_first(published: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def on_chain(*_: object) -> Endpoint:
        return Endpoint.parse(f"{published}:7421")

    monkeypatch.setattr(validator_addresses, "_published", on_chain)
    reader = Reader(*["ledger.hill.example:7421"] * 3)
    assert await unlisted_validators(cast(Any, reader)) == [RIGHT]
    assert reader.dialled[0] == published
