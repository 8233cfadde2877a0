"""Nodes find each other when members change, also once no founding machine is left (P18)."""

import dataclasses
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from p2pledger.chain.address_book import AddressBook, Contact
from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.chain.validators import ValidatorSet
from p2pledger.execution import keys
from p2pledger.execution.addresses import Publication
from p2pledger.home.address_book import update_address_book
from p2pledger.home.home import Home
from p2pledger.network.peers import Peer
from p2pledger.node.genesis.ceremony import (
    create_consortium,
    default_members,
    init_machine,
    init_member,
    install_genesis,
)
from p2pledger.node.peer_directory import PeerDirectory, validator_peers
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Bytes16, Height, NodeId
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.unit.chain.test_address_book import add_epoch


@dataclass
class Links:
    """Notes whom a node is to know, and whom to dial."""

    peers: Mapping[NodeId, Peer] = field(default_factory=dict)

    def set_peers(self, peers: Mapping[NodeId, Peer], dial: object) -> None:
        self.peers = peers


def seen_by(
    home: Home,
    speaking: set[NodeId],
    later: list[CandidateValidator],
    *,
    epochs: Sequence[set[NodeId]] = (),
    published: Mapping[Bytes16, Publication] | None = None,
    suspended: Collection[Bytes16] = (),
) -> Mapping[NodeId, Peer]:
    """Return a node's peers on a chain whose validators were the founders, then each of `epochs`, then `speaking`."""
    state, links, charters = Overlay(NOTHING), Links(), EpochConfigs(home.founding)
    state.apply({keys.speaker(node): bytes(32) for node in speaking})
    state.apply({keys.PASS + one.node: encode(one.pass_) for one in later})
    state.apply({keys.addresses(owner): encode(one) for owner, one in (published or {}).items()})
    seats = [*home.founding.validators.members, *(one.seat for one in later)]
    for nodes in (*epochs, speaking) if later else ():
        add_epoch(charters, [seat for seat in seats if seat.node in nodes])
    application = SimpleNamespace(organisation_name=lambda *_: None, is_suspended=lambda one, _: one in suspended)
    last = SimpleNamespace(height=charters.newest.boundary.height, time_ms=0)
    engine = SimpleNamespace(
        executor=SimpleNamespace(state=state, last=last, application=application), charters=charters
    )
    PeerDirectory(home, cast(Any, engine), cast(Any, links)).look()
    return links.peers


def publication(node: NodeId, host: str) -> Publication:
    return Publication(node, Addresses(p2p=Endpoint.parse(f"{host}:7420")), Height(1))


@pytest.fixture
def members(tmp_path: Path) -> list[Home]:
    created = create_consortium(tmp_path / "net", default_members(4), name="Region", created_ms=1, base_port=20_000)
    return [Home.load(member.home, {}) for member in created]


def test_a_replaced_machine_is_dialed_where_its_member_was(members: list[Home], tmp_path: Path) -> None:
    """Settings name members, so after all machines were replaced one by one each still finds the others."""
    first, *others = members
    new = [CandidateValidator.of(init_machine(tmp_path / one.card.name, one.card, one.layout.keys)) for one in others]
    peers = seen_by(first, {first.node, *(one.node for one in new)}, new)
    assert [peers[one.node].address for one in new] == [("127.0.0.1", 20_010 + 10 * place) for place in range(3)]
    assert [peers[one.node].address for one in others] == [None] * 3


def test_a_later_member_is_dialed_where_the_settings_say(members: list[Home], tmp_path: Path) -> None:
    """They name it by its node's id. A program without such rules refuses an id that no founder has."""
    card = init_member(tmp_path / "clinic", "Clinic", "hospital")
    config = members[0].layout.config
    at = f'[p2p.peers]\n"{card.card.node.hex()}" = "clinic.example:7420"'
    config.write_text(config.read_text().replace("[p2p.peers]", at))
    home = Home.load(members[0].layout.root, {})
    peers = seen_by(home, {*(one.node for one in members), card.card.node}, [CandidateValidator.of(card)])
    assert peers[card.card.node].address == ("clinic.example", 7420)
    assert all(peers[one.node].address for one in members[1:])


def test_a_former_member_stays_linked_unless_it_is_suspended(members: list[Home], tmp_path: Path) -> None:
    """It has replaced its machine twice and then left. Its vault needs a node that follows the chain."""
    first, leaver, *others = members
    old, new = (CandidateValidator.of(init_machine(tmp_path / at, leaver.card, leaver.layout.keys)) for at in "ab")
    staying = {one.node for one in (first, *others)}
    epochs = [staying | {old.node}, staying | {new.node}]
    peers = seen_by(first, staying, [old, new], epochs=epochs)
    assert peers[new.node].address == ("127.0.0.1", 20_010) and old.node not in peers
    assert new.node not in seen_by(first, staying, [old, new], epochs=epochs, suspended=[new.organisation])


def test_a_published_address_is_dialed_after_the_one_in_the_settings(members: list[Home], tmp_path: Path) -> None:
    """The node also records the later member's name, so that the settings can use it."""
    first, second, *_ = members
    clinic = CandidateValidator.of(init_member(tmp_path / "clinic", "Clinic", "hospital"))
    everybody = {*(one.node for one in members), clinic.node}
    published = {
        clinic.organisation: publication(clinic.node, "clinic.example"),
        second.card.organisation: publication(second.node, "second.example"),
    }
    peers = seen_by(first, everybody, [clinic], published=published)
    assert [peers[one.node].address for one in (clinic, second)] == [("clinic.example", 7420), ("127.0.0.1", 20_010)]
    assert [peers[one.node].fallback for one in (clinic, second)] == [None, ("second.example", 7420)]
    config = first.layout.config
    config.write_text(config.read_text().replace("[p2p.peers]", '[p2p.peers]\nClinic = "tunnel.example:7420"'))
    peers = seen_by(Home.load(first.layout.root, {}), everybody, [clinic], published=published)
    assert peers[clinic.node].address == ("tunnel.example", 7420)


def test_a_new_node_links_to_validators_that_it_knows_only_from_its_address_book(
    members: list[Home], tmp_path: Path
) -> None:
    """It has executed no block yet, and no founder need be left to send it one."""
    later, founding = init_member(tmp_path / "later", "Later", "hospital").card, members[0].founding
    init_member(tmp_path / "new", "New", "hospital")
    install_genesis(tmp_path / "new", founding.signed, joins=True)
    addresses = publication(later.node, "later.example").addresses
    contact = Contact(later.organisation, "Later", later.node, Height(11), addresses, Height(12), later.certificate)
    update_address_book(tmp_path / "new" / "address-book", founding, AddressBook((contact,)))
    peers = seen_by(Home.load(tmp_path / "new", {}), set(), [])
    assert peers[later.node] == Peer(later.certificate, ("later.example", 7420))


def test_only_those_who_vote_are_waited_for(members: list[Home]) -> None:
    """For the first joint key: not for those who have left, nor for those whom the settings leave out."""
    first, second, third, fourth = members
    founded = first_epoch_config(first.founding)
    assert validator_peers(first, founded) == {second.node, third.node, fourth.node}
    newcomer = replace(founded.validators.members[0], node=NodeId(bytes(32)))
    seats = [one for one in founded.validators.members if one.node in (first.node, second.node, third.node)]
    later = dataclasses.replace(founded, validators=ValidatorSet((*seats, newcomer)))
    lines = first.layout.config.read_text().splitlines(keepends=True)
    first.layout.config.write_text("".join(line for line in lines if third.card.name not in line))
    assert validator_peers(Home.load(first.layout.root, {}), later) == {second.node, newcomer.node}
