"""Find the validators that a client's settings do not list, so that an admission does not stop readers.

The addresses are those that the members have published on the chain, which needs protocol version 3. No address is
trusted: on connecting, a node must prove the key that the epoch configuration gives it.
"""

from contextlib import suppress
from functools import partial

import trio

from p2pledger.chain.addresses import Endpoint
from p2pledger.chain.validators import Validator
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.client.verify import proven_state
from p2pledger.execution import keys
from p2pledger.execution.addresses import AddressesPublish, decode_publication
from p2pledger.network.api import GetState, StateReply


async def unlisted_validators(asker: Asker) -> list[Node]:
    """Return the current validators' nodes that are not in `asker.nodes`, as far as an address is known."""
    listed, found = {node.key for node in asker.nodes}, list[Node]()

    async def find(seat: Validator) -> None:
        if (node := await _locate(asker, seat)) is not None:
            found.append(node)

    async with trio.open_nursery() as nursery:
        for seat in asker.epochs.charters.newest.validators.members:
            if seat.node not in listed:
                nursery.start_soon(find, seat)
    return sorted(found, key=lambda node: node.key)


async def _locate(asker: Asker, seat: Validator) -> Node | None:
    """Return the validator's node at its member's published address. A loopback address counts only on that machine."""
    endpoint = await _published(asker, seat)
    if endpoint is None or (endpoint.is_loopback and not any(_is_loopback(node) for node in asker.nodes)):
        return None
    return Node(endpoint.host, endpoint.port, seat.node, asker.epochs.names.get(seat.node, ""))


async def _published(asker: Asker, seat: Validator) -> Endpoint | None:
    key = keys.addresses(seat.organisation)
    if asker.epochs.can(AddressesPublish):
        with suppress(*FAULTS):
            _, data = await asker.ask(GetState(0, key), StateReply, partial(proven_state, asker.epochs.charters, key))
            if (publication := decode_publication(data)) is not None:
                return publication.addresses.client
    return None


def _is_loopback(node: Node) -> bool:
    return node.host in ("localhost", "::1") or node.host.startswith("127.")
