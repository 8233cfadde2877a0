"""Find the validators that a client's settings do not list, so that an admission does not stop readers.

The first choice is the address that the member has published on the chain. Failing that, as on protocol version 2, the
listed nodes pass on the address that the validator reports itself. No address is trusted: a node counts only once it
has proven the key that the epoch configuration gives it.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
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
from p2pledger.network.status_api import GetMember, GetStatus, MemberReply, StatusReply, client_address_key

_ANSWER_S = 3.0
"""How long one address may take to answer before the next is tried."""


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
    """Return the first address at which the validator answers, or else the first that was tried."""
    is_local, tried = any(_is_loopback(node) for node in asker.nodes), list[Node]()
    async with aclosing(_candidates(asker, seat)) as candidates:
        async for endpoint in candidates:
            node = Node(endpoint.host, endpoint.port, seat.node, asker.epochs.names.get(seat.node, ""))
            if node in tried or (endpoint.is_loopback and not is_local):
                continue
            tried.append(node)
            with trio.move_on_after(_ANSWER_S), suppress(*FAULTS):
                await asker.ask_one(node, GetStatus(0), StatusReply)
                return node
    return tried[0] if tried else None


async def _candidates(asker: Asker, seat: Validator) -> AsyncGenerator[Endpoint, None]:
    """Yield the published address, and then those that up to f + 1 listed nodes pass on."""
    if (published := await _published(asker, seat)) is not None:
        yield published
    answers = 0
    for node in asker.nodes:
        if (reported := await _reported(asker, node, seat)) is not None:
            yield reported
            answers += 1
            if answers > asker.epochs.faulty_max:
                return


async def _published(asker: Asker, seat: Validator) -> Endpoint | None:
    key = keys.addresses(seat.organisation)
    if asker.epochs.can(AddressesPublish):
        with suppress(*FAULTS):
            _, data = await asker.ask(GetState(0, key), StateReply, partial(proven_state, asker.epochs.charters, key))
            if (publication := decode_publication(data)) is not None:
                return publication.addresses.client
    return None


async def _reported(asker: Asker, node: Node, seat: Validator) -> Endpoint | None:
    """Return the client address in the status report that `node` fetches from the validator."""
    with trio.move_on_after(_ANSWER_S), suppress(*FAULTS):
        report = (await asker.ask_one(node, GetMember(0, seat.node), MemberReply)).report
        if report is not None and report.condition.machine is not None:
            return Endpoint.parse(dict(report.condition.machine.settings).get(client_address_key(seat.node), ""))
    return None


def _is_loopback(node: Node) -> bool:
    return node.host in ("localhost", "::1") or node.host.startswith("127.")
