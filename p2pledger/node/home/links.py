"""Link to the other validators in a stopped node's place, so that a command can ask them before it changes the home."""

from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, suppress

import trio

from p2pledger.chain.new_member import certificate_of
from p2pledger.chain.validators import Validator
from p2pledger.engine.messages import ConditionAnswer, PeerMessage, parse_message
from p2pledger.execution import validator_set
from p2pledger.home.home import Home
from p2pledger.network.link import Frames
from p2pledger.network.peers import Peer, PeerLinks, whom_to_dial
from p2pledger.network.status_api import Report
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import NodeId
from p2pledger.state.view import StateView

ANSWER_S = 15.0
"""How long a command waits for the other validators."""


def peers_of(home: Home, validators: Iterable[Validator], state: StateView) -> dict[NodeId, Peer]:
    """Return the validators' nodes, at the addresses where the home's node would look for them."""
    cards, listed = home.founding.genesis.cards, home.peers()
    certificates = {card.node: card.certificate for card in cards}
    certificates |= {node: certificate_of(node, one) for node, one in validator_set.passes(state).items()}
    by_member = {card.organisation: listed[card.node] for card in cards if card.node in listed}
    peers = {}
    for seat in validators:
        contact = home.address_book.of(seat.organisation)
        at = None if contact is None else contact.addresses.p2p
        published = None if at is None else (at.host, at.port)
        first = listed.get(seat.node) or by_member.get(seat.organisation) or published
        peers[seat.node] = Peer(certificates[seat.node], first, None if first == published else published)
    return peers


@asynccontextmanager
async def linked(home: Home, peers: dict[NodeId, Peer], rules: int) -> AsyncIterator[PeerLinks]:
    """Keep links to the peers, with the node key of the home and in the protocol version `rules`."""
    dial = whom_to_dial(home.node, peers, is_reachable=False)
    links = PeerLinks(home.keys.node, home.card.certificate, home.founding.chain, peers, dial=dial)
    links.speak(rules)
    async with trio.open_nursery() as nursery:
        await nursery.start(_serve, links, home)
        yield links
        nursery.cancel_scope.cancel()


async def _serve(links: PeerLinks, home: Home, task_status: trio.TaskStatus[int]) -> None:
    """Run the links. They listen on the node's port if it is free, because some peers may have to dial us."""
    try:
        await links.serve(*home.config.p2p_listen, task_status=task_status)
    except OSError:
        await links.serve("127.0.0.1", 0, task_status=task_status)


def messages_in(frames: Frames) -> Iterator[PeerMessage]:
    """Yield the messages that this release can decode."""
    for body in frames.bodies:
        with suppress(InvalidInput):
            yield parse_message(body)


def report_in(frames: Frames) -> Report | None:
    """Return the peer's answer to a `ConditionRequest`, if it is among the frames."""
    for message in messages_in(frames):
        if isinstance(message, ConditionAnswer):
            with suppress(InvalidInput):
                return decode(Report, message.data, limits.CLIENT_FRAME_BYTES_MAX)
    return None
