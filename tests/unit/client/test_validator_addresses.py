"""A reader finds the validators that it does not list at their published addresses."""

from types import SimpleNamespace

import pytest

from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Node
from p2pledger.client.validator_addresses import unlisted_validators
from p2pledger.execution import keys
from p2pledger.execution.addresses import Publication
from p2pledger.primitives.codec import encode
from tests.unit.execution.ledger import founding_of


async def found(published: str | None, own_host: str = "node.example", rules: int = 3) -> list[str]:
    """Return where a reader that lists three of four validators looks for the fourth."""
    founding = founding_of(["Berg", "Tal", "See", "Wald"], rules=rules)
    *listed, newcomer = founding.validators.members

    async def ask(request, _kind, _verify):
        assert request.key == keys.addresses(newcomer.organisation)
        addresses = published and Addresses(client=Endpoint.parse(published))
        return None, addresses and encode(Publication(newcomer.node, addresses, 7))

    reader = SimpleNamespace(nodes=[Node(own_host, 7421, one.node) for one in listed], epochs=Epochs(founding), ask=ask)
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
