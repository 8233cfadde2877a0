"""Organisations publish their own node and addresses, and nothing that is not an address."""

import pytest

from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.execution import keys
from p2pledger.execution.addresses import AddressesPublish, AddressesPublished, Publication, decode_publication
from p2pledger.health.identity.directory import OrganisationRegister
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.queries import may_read_state
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.ids import NodeId
from tests.support.health.world import World, account
from tests.support.ledger.ledger import hash32, id16, key

HERE = Addresses(client=Endpoint.parse("ledger.berg.example:7421"), vault=Endpoint.parse("192.0.2.7:7423"))


def publish(world: World, sender: str, node: str, addresses: Addresses = HERE) -> Code:
    node_key = key(f"node of {node}")
    return world.submit(key(sender), AddressesPublish(NodeId(node_key.public), addresses), cosigners=[node_key])


def register(world: World, name: str) -> None:
    operation = OrganisationRegister(id16(name), name, "hospital", account(name), hash32(name))
    assert world.submit(key("Berg"), operation, cosigners=[key("Tal"), key("See"), key(name)]) == Code.OK


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("Ledger.City.example.:7421", "ledger.city.example:7421"),
        ("node-1:1", "node-1:1"),
        ("192.0.2.7:65535", "192.0.2.7:65535"),
        ("[2001:DB8:0::7]:7420", "[2001:db8::7]:7420"),
        ("[::1]:7420", "[::1]:7420"),
    ],
)
def test_an_address_has_one_form(text: str, normal: str) -> None:
    assert str(Endpoint.parse(text)) == normal and Endpoint.parse(normal) == Endpoint.parse(text)


@pytest.mark.parametrize(
    "text",
    [
        *("", "host", "host:0", "host:65536", "Ann Smith:1", "a_b:1", "a..b:1", "-a:1", "host:1\n", "https://host:1"),
        *("0.0.0.0:1", "[::]:1", "169.254.0.7:1", "[fe80::1]:1", "224.0.0.1:1", "[::ffff:192.0.2.7]:1", "[1:2]:1"),
        *("0x7f.1:1", "2130706433:1", f"{'a' * 64}.example:1", f"{'a.' * 127}a:1"),
    ],
)
def test_anything_else_is_refused(text: str) -> None:
    with pytest.raises(InvalidInput):
        Endpoint.parse(text)


def test_the_encoding_is_fixed() -> None:
    assert encode(AddressesPublish(NodeId(bytes(32)), HERE)).hex() == (
        f"9378c420{'00' * 32}95c093c40093c4066c6564676572c40462657267c4076578616d706c65cd1cfdc093c404c000020790cd1cffc0"
    )


def test_a_publication_replaces_the_last_and_anybody_may_read_it() -> None:
    world, node, where = World(rules=3), key("node of Berg"), keys.addresses(id16("Berg"))
    operation = AddressesPublish(NodeId(node.public), HERE)
    assert world.events(key("Berg"), operation, cosigners=[node]) == [AddressesPublished(id16("Berg"))]
    assert decode_publication(world.state.get(where)) == Publication(operation.node, HERE, world.height)
    assert publish(world, "Berg", "Berg", Addresses()) == Code.OK
    assert decode_publication(world.state.get(where)) == Publication(operation.node, Addresses(), world.height)
    assert may_read_state(account("a stranger"), where, world.state)


@pytest.mark.parametrize(
    "endpoint",
    [
        Endpoint(b"", (b"Ann Smith",), 1),
        Endpoint(b"", (), 1),
        Endpoint(b"Ann", (), 1),
        Endpoint(bytes([192, 0, 2, 7]), (b"ann",), 1),
        Endpoint(b"", (b"a" * 63,) * 4, 1),
    ],
)
def test_the_contract_checks_addresses_itself(endpoint: Endpoint) -> None:
    assert publish(World(rules=3), "Berg", "Berg", Addresses(gateway=endpoint)) == Code.E_FORMAT


def test_only_an_active_organisation_publishes_and_only_with_its_node() -> None:
    world = World(rules=3)
    assert publish(world, "doctor", "doctor") == Code.E_ROLE
    assert world.submit(key("Berg"), AddressesPublish(NodeId(key("node of Berg").public), HERE)) == Code.E_COSIGNERS
    assert publish(world, "Berg", "Tal") == publish(world, "Berg", "a spare machine") == Code.E_NOT_OWNER
    assert world.submit(key("Berg"), OrganisationSuspend(id16("Wald")), cosigners=[key("Tal")]) == Code.OK
    assert publish(world, "Wald", "Wald") == Code.E_ROLE


def test_an_organisation_without_a_validator_names_a_node_that_nobody_else_has() -> None:
    world = World(rules=3)
    register(world, "Clinic")
    register(world, "Practice")
    assert publish(world, "Clinic", "Tal") == Code.E_NOT_OWNER
    assert publish(world, "Clinic", "Clinic") == publish(world, "Clinic", "Clinic") == Code.OK
    assert publish(world, "Practice", "Clinic") == Code.E_NOT_OWNER


def test_protocol_version_2_does_not_know_the_operation() -> None:
    assert publish(World(rules=2), "Berg", "Berg") == Code.E_UNKNOWN_KIND
