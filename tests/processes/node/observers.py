"""Observers of a cluster: nodes without a vote, each a process of its own."""

from collections.abc import Mapping
from pathlib import Path

from p2pledger.client.links import Node
from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.config import Address
from p2pledger.home.home import load_node_keys
from p2pledger.node.genesis.ceremony import CreatedMember, free_ports, init_observer
from p2pledger.primitives.ids import NodeId

ANYWHERE = Address("127.0.0.1", 0)


def observe(cluster: Cluster, folder: Path, names: list[str], places: int, servers: int = 4) -> list[Address]:
    """Create the observers' homes, admit them at `servers` members, and return the new addresses. Call it first.

    All these serve `places` observers each, and so do observers. These know the members by their settings, and each
    other by what they are told.
    """
    members = list(cluster.members.values())[:servers]
    ports = free_ports(len(members) + len(names))
    addresses = [Address("127.0.0.1", port) for port in ports]
    where = {member.name: Address("127.0.0.1", ports.pop()) for member in members}
    keys = {}
    for name in names:
        home, own = folder / name, Address("127.0.0.1", ports.pop())
        keys[name] = init_observer(home, name, cluster.founding.signed).card.node.hex()
        settings = f'map_gib = 1\n[client]\nlisten = "{ANYWHERE}"\n[ops]\nlisten = "{ANYWHERE}"\n'
        config = f"[node]\n{settings}{_serving(own, places)}{_table('sources', where)}"
        (home / "config.toml").write_text(config)
        cluster.members[name] = Member(name, home, CreatedMember(name, home, ANYWHERE, ANYWHERE, ANYWHERE))
    for member in members:
        with member.layout.config.open("a") as config:
            config.write(_serving(where[member.name], places) + _table("admitted", keys))
    return addresses


def client_port(cluster: Cluster, name: str) -> Node:
    """Where clients reach an observer that runs."""
    member = cluster.member(name)
    return Node("127.0.0.1", member.ports()["client"], NodeId(load_node_keys(member.layout).node.public))


def _serving(address: Address, places: int) -> str:
    return f'[observers]\nlisten = "{address}"\nadvertise = "{address}"\nplaces = {places}\n'


def _table(name: str, rows: Mapping[str, object]) -> str:
    return "".join([f"[observers.{name}]\n", *(f'"{key}" = "{value}"\n' for key, value in rows.items())])
