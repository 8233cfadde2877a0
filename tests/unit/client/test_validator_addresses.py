"""A reader finds the validators that it does not list at their published or announced addresses."""

from types import SimpleNamespace

import pytest

from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Node
from p2pledger.client.validator_addresses import unlisted_validators
from p2pledger.execution import keys
from p2pledger.execution.addresses import Publication
from p2pledger.network.status_api import AddressesReply, GetStatus
from p2pledger.primitives.codec import encode
from tests.support.ledger.ledger import founding_of


async def found(
    published: str | None,
    own_host: str = "node.example",
    rules: int = 3,
    announced: tuple[str, ...] = (),
    version: str = "0.3.0",
) -> list[str]:
    """Return where a reader that lists three of four validators looks for the fourth."""
    founding = founding_of(["Berg", "Tal", "See", "Wald"], rules=rules)
    *listed, newcomer = founding.validators.members

    async def ask(request, _kind, _verify):
        assert request.key == keys.addresses(newcomer.organisation)
        addresses = published and Addresses(client=Endpoint.parse(published))
        return None, addresses and encode(Publication(newcomer.node, addresses, 7))

    async def ask_one(node, request, _kind):
        if isinstance(request, GetStatus):
            return SimpleNamespace(version=version)
        told = announced[reader.nodes.index(node) :][:1]
        return AddressesReply(0, tuple((newcomer.node, Endpoint.parse(one)) for one in told))

    reader = SimpleNamespace(
        nodes=[Node(own_host, 7421, one.node) for one in listed], epochs=Epochs(founding), ask=ask, ask_one=ask_one
    )
    nodes = await unlisted_validators(reader)
    assert all(node.key == newcomer.node for node in nodes)
    return [f"{node.host}:{node.port}" for node in nodes]


async def test_a_validator_is_found_once_it_has_published_its_address() -> None:
    assert await found("ledger.hill.example:7421") == ["ledger.hill.example:7421"]
    assert await found(None) == []
    assert await found("ledger.hill.example:7421", rules=2) == []


@pytest.mark.parametrize("published", ["127.0.0.1:7421", "localhost:7421"])
async def test_a_remote_member_cannot_send_a_reader_to_the_readers_own_machine(published: str) -> None:
    assert await found(published) == []
    assert await found(published, own_host="127.0.0.1") == [published]
    assert await found(None, announced=(published,)) == []


async def test_without_a_published_address_the_listed_nodes_outvote_a_wrong_one() -> None:
    announced = ("wrong.example:1", "hill.example:7421", "hill.example:7421")
    assert await found(None, rules=2, announced=announced) == ["hill.example:7421"]
    assert await found("published.example:7421", announced=announced) == ["published.example:7421"]
    assert await found(None, announced=announced, version="0.2.0") == [], "that release must not be asked"
