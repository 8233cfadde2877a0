"""Ask a node which validators hold key shares, and put the answer into words for `doctor` and the commands."""

from collections.abc import Iterable, Sequence
from contextlib import suppress

import trio
from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS
from p2pledger.health.key_release.share_census import ShareCount
from p2pledger.health.threshold_key.share_reports import FROM_VERSION
from p2pledger.health.wire.share_api import CountShares, ShareCountsReply
from p2pledger.network.status_api import ConditionReply
from p2pledger.primitives.ids import NodeId

_DIRECT_S = 6.0


def knows_share_requests(condition: ConditionReply | None) -> bool:
    """Return whether a node with this report answers the requests in `share_api`. Others would end the session."""
    return condition is not None and condition.machine is not None and condition.machine.rules >= FROM_VERSION


async def share_counts(ledger: LedgerClient) -> ShareCountsReply | None:
    """Return the count of the first node that can make one, or None if all run an older release. It is not verified.

    Members and validators' nodes may ask. Raises Rejected or Unavailable.
    """
    objections, tried, has_failed = ledger.objections(), set[Node](), False
    nodes: Sequence[Node] = ledger.nodes
    while node := next((one for one in nodes if one not in tried), None):
        tried.add(node)
        condition = await ledger.condition(node)
        if condition is not None and not condition.validators:  # An observer has no links to the validators.
            await ledger.find_validators()
            nodes = ledger.share_nodes
        elif knows_share_requests(condition):
            try:
                reply = await ledger.ask_one(node, CountShares(0), ShareCountsReply)
            except FAULTS as error:
                objections.add(node, error)
                has_failed = True
                continue
            await ledger.update_epochs()
            await ledger.load_member_names()
            return await _ask_presumed(ledger, reply)
    if has_failed:
        raise objections.failure
    return None


async def _ask_presumed(ledger: LedgerClient, reply: ShareCountsReply) -> ShareCountsReply:
    """Ask the validators that the counting node has no link to, such as one that has just been restored."""
    presumed, counts = {node for one in reply.counts for node in one.presumed}, list(reply.counts)

    async def ask(node: Node) -> None:
        with trio.move_on_after(_DIRECT_S), suppress(*FAULTS):
            await ledger.status(node)
            if knows_share_requests(await ledger.condition(node)):
                own = await ledger.ask_one(node, CountShares(0), ShareCountsReply)
                counts[:] = [one.corrected(NodeId(node.key), own.counts) for one in counts]

    if presumed:
        await ledger.find_validators()
        async with trio.open_nursery() as nursery:
            for node in ledger.share_nodes:
                if node.key in presumed:
                    nursery.start_soon(ask, node)
    return replace(reply, counts=tuple(counts))


def secret_name(count: ShareCount) -> str:
    """Name the secret whose shares were counted."""
    return f"deposit table {count.number}" if count.is_table else f"threshold key {count.key_epoch}"


def members_of(nodes: Iterable[bytes], ledger: LedgerClient) -> str:
    """List the members that run these nodes."""
    names = ledger.epochs.names
    return ", ".join(sorted(names.get(node, node.hex()) for node in nodes))


def who_is_missing(count: ShareCount, ledger: LedgerClient) -> str:
    """Say which validators cannot contribute a share, such as "no share at City Hospital"."""
    groups = (("no share at", count.lacking), ("no answer from", count.away))
    return "; ".join(f"{what} {members_of(nodes, ledger)}" for what, nodes in groups if nodes)
