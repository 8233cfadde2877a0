"""Nodes find each other when members change, also once no founding machine is left (P18)."""

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import first_epoch_config
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.chain.validators import ValidatorSet
from p2pledger.execution import keys
from p2pledger.network.peers import Peer
from p2pledger.node.genesis.ceremony import create_consortium, default_members, init_machine, init_member
from p2pledger.node.home.home import Home
from p2pledger.node.peer_directory import PeerDirectory, validator_peers
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import NodeId
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING


@dataclass
class Links:
    """Notes whom a node is to know, and whom to dial."""

    peers: Mapping[NodeId, Peer] = field(default_factory=dict)

    def set_peers(self, peers: Mapping[NodeId, Peer], dial: object) -> None:
        self.peers = peers


def seen_by(home: Home, speaking: set[NodeId], later: list[CandidateValidator]) -> Mapping[NodeId, Peer]:
    """The peers that a node takes from a state in which these nodes speak for seats."""
    state, links = Overlay(NOTHING), Links()
    state.apply({keys.speaker(node): bytes(32) for node in speaking})
    state.apply({keys.PASS + one.node: encode(one.pass_) for one in later})
    executor = SimpleNamespace(state=state, last=SimpleNamespace(height=0, time_ms=0))
    engine = SimpleNamespace(executor=executor, charters=SimpleNamespace(names={}))
    PeerDirectory(home, cast(Any, engine), cast(Any, links)).look()
    return links.peers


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
