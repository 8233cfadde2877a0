"""Find the validators that a client's settings do not list, so that an admission does not stop readers.

An address that a member has published on the chain comes first. Without one, the listed nodes say which address that
validator has announced to them. No address is trusted: on connecting, a node must prove the key that the epoch
configuration gives it.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial

import trio

from p2pledger.chain.address_book import AddressBook
from p2pledger.chain.addresses import Endpoint
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.validators import Validator
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.client.verify import proven_state
from p2pledger.execution import keys
from p2pledger.execution.addresses import AddressesPublish, decode_publication
from p2pledger.health.wire.api import GetState, StateReply
from p2pledger.network.status_api import AddressesReply, GetAddresses, GetStatus, StatusReply
from p2pledger.primitives.ids import NodeId

_WITHOUT_ADDRESSES = ("0.1.", "0.2.")
"""The releases that would end the session on `GetAddresses`, and with it the client's other requests."""
_STRAGGLERS_S = 0.5


async def unlisted_validators(asker: Asker, unreachable: Collection[Node] = ()) -> list[Node]:
    """Return the current validators' nodes that are not in `asker.nodes`, as far as an address is known.

    The listed nodes in `unreachable` are looked up too, because they may have moved.
    """
    listed = {node.key for node in asker.nodes if node not in unreachable}
    wanted = [seat for seat in asker.epochs.charters.newest.validators.members if seat.node not in listed]
    found: dict[NodeId, Endpoint] = {}

    async def find(seat: Validator) -> None:
        if (endpoint := await _published(asker, seat)) is not None:
            found[seat.node] = endpoint

    async with trio.open_nursery() as nursery:
        for seat in wanted:
            nursery.start_soon(find, seat)
    if len(found) < len(wanted):
        found = await _announced(asker) | found
    return [
        Node(endpoint.host, endpoint.port, key, asker.epochs.names.get(key, ""))
        for key in sorted(seat.node for seat in wanted)
        if (endpoint := found.get(key)) is not None and may_dial(endpoint, (node.host for node in asker.nodes))
    ]


def with_published_validators(nodes: Sequence[Node], book: AddressBook, charters: EpochConfigs) -> list[Node]:
    """Return `nodes`, followed by the other validators that have a client address in an address book."""
    known, validators = {node.key for node in nodes}, charters.newest.validators
    others = (one for one in book.contacts if one.node not in known and validators.of_node(one.node))
    return [
        *nodes,
        *(
            Node(at.host, at.port, one.node, one.name)
            for one in others
            if (at := one.addresses.client) and may_dial(at, (node.host for node in nodes))
        ),
    ]


def may_dial(endpoint: Endpoint, given_hosts: Iterable[str]) -> bool:
    """Tell whether to use an address that came from others. A loopback address counts only if the user gave one too."""
    is_local = any(host in ("localhost", "::1") or host.startswith("127.") for host in given_hosts)
    return endpoint.is_valid and (is_local or not endpoint.is_loopback)


async def _published(asker: Asker, seat: Validator) -> Endpoint | None:
    """Return the address that was published for this very node, rather than for a machine that it has replaced."""
    key = keys.addresses(seat.organisation)
    if asker.epochs.can(AddressesPublish):
        with suppress(*FAULTS):
            _, data = await asker.ask(GetState(0, key), StateReply, partial(proven_state, asker.epochs.charters, key))
            if (publication := decode_publication(data)) is not None and publication.node == seat.node:
                return publication.addresses.client
    return None


async def _announced(asker: Asker) -> dict[NodeId, Endpoint]:
    """Return for each validator the address that most of the listed nodes give."""
    votes = Counter[tuple[NodeId, Endpoint]]()

    async def ask(node: Node) -> None:
        with suppress(*FAULTS):
            if not (await asker.ask_one(node, GetStatus(0), StatusReply)).version.startswith(_WITHOUT_ADDRESSES):
                votes.update(dict((await asker.ask_one(node, GetAddresses(0), AddressesReply)).addresses).items())
            answered.append(node)
            if len(answered) > asker.epochs.faulty_max:  # An honest node has answered, so do not wait for a frozen one.
                nursery.cancel_scope.deadline = trio.current_time() + _STRAGGLERS_S

    answered: list[Node] = []
    async with trio.open_nursery() as nursery:
        for node in asker.nodes:
            nursery.start_soon(ask, node)
    return dict(pair for pair, _ in reversed(votes.most_common()))
