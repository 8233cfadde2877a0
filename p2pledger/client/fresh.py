"""Get proofs that are as new as the chain's tip, for whoever acts on the absence of something.

A proof shows the state at a checkpoint, and a node that was restored, cut off or is catching up proves an old one. That
is enough to show that something happened. It does not show that nothing has happened since: no erasure, no revocation,
no new key. So these functions compare the proof with what nodes at the tip say, wait a little for the next checkpoint
if they differ, and otherwise raise `Stale`.

The tip itself cannot be proven. It is taken from f + 1 nodes, or from as many as the client has and can reach.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, reason
from p2pledger.engine.diagnosis import Check, ProblemKind
from p2pledger.health import state_keys
from p2pledger.health.wire.api import BlockReply, CurrentReply, GetBlock, GetCurrent, StateReply
from p2pledger.network.status_api import StatusReply
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Height

WAIT_S = 10.0
"""How long to wait for a checkpoint. An idle chain makes one on request, and a busy one every few seconds."""
_POLL_S = 0.1
_FURTHER_NODE_S = 1.5
"""How long to wait for another node once one has confirmed that it is at the tip."""


class Stale(Unavailable):
    """No node proves a state that is known to be the newest."""


@dataclass(frozen=True, slots=True)
class _Witness:
    """A node that follows the tip, and what it reported."""

    node: Node
    status: StatusReply

    @property
    def tip(self) -> Height:
        """The height that this node or, going by more than f of its peers, the chain has reached."""
        peers = sorted((peer.committed for peer in self.status.peers), reverse=True)
        return max([self.status.executed, *peers[self.status.f : self.status.f + 1]])


async def fresh_state(ledger: LedgerClient, key: bytes) -> tuple[Height, bytes | None]:
    """Return (checkpoint height, value) like `LedgerClient.state`, but only if the value is still the newest.

    Raises Stale, and the errors of `LedgerClient.state`.
    """
    reply = await fresh_proof(ledger, key)
    return reply.height, reply.value


async def fresh_proof(ledger: LedgerClient, key: bytes) -> StateReply:
    """Return the reply that `fresh_state` rests on, for callers that pass the proof on."""
    return await _confirmed(ledger, key, partial(_has_same_value, ledger, key))


async def lasting_state(ledger: LedgerClient, key: bytes) -> tuple[Height, bytes | None]:
    """Return a value that never changes once it is written. Any proof of it will do, but its absence must be fresh."""
    found = await ledger.state(key)
    return found if found[1] is not None else await fresh_state(ledger, key)


async def fresh_checkpoint(ledger: LedgerClient) -> Height:
    """Wait until a checkpoint covers every transaction so far, and return its height. Anybody may ask.

    Call this once before reading many keys: this client's later proofs come from the same node, as long as it answers.
    Raises like `fresh_state`.
    """
    return (await _confirmed(ledger, _public_key(ledger), partial(_has_no_later_transaction, ledger))).height


async def require_tip(ledger: LedgerClient) -> StatusReply:
    """Make the client prefer a node that follows the tip, for requests that have no proof. Raises Stale."""
    witness = (await _witnesses(ledger, 1))[0]
    ledger.reorder(sorted(ledger.nodes, key=lambda node: node != witness.node))
    return witness.status


async def has_operation(ledger: LedgerClient, operation: type[Record]) -> bool:
    """Return whether the chain's protocol version has an operation. Anybody may ask. Raises like `fresh_state`."""
    if await ledger.can(operation):
        return True
    await require_tip(ledger)
    return await ledger.can(operation)


def _public_key(ledger: LedgerClient) -> bytes:
    return state_keys.organisation(ledger.founding.genesis.cards[0].organisation)


async def _confirmed(
    ledger: LedgerClient, key: bytes, still_holds: Callable[[_Witness, StateReply], Awaitable[bool]]
) -> StateReply:
    """Fetch a proof until the nodes at the tip confirm it. One that dissents is outweighed by f + 1 that do."""
    deadline, enough = trio.current_time() + WAIT_S, ledger.epochs.faulty_max + 1
    reply = await ledger.proven(key)
    witnesses = await _witnesses(ledger, enough)
    while True:
        agreeing = 0
        for witness in witnesses:
            with suppress(*FAULTS):
                agreeing += reply.height >= witness.tip or await still_holds(witness, reply)
        if agreeing >= min(enough, len(witnesses)):
            return reply
        if trio.current_time() >= deadline:
            raise Stale(
                f"the newest proof is of height {reply.height}, but the chain has changed since and is at height "
                f"{max(one.tip for one in witnesses)}; try again, or ask another member's node with --node"
            )
        if agreeing and len(witnesses) == enough:
            witnesses = await _witnesses(ledger, 2 * enough - 1)
        await trio.sleep(_POLL_S)
        reply = await _newer_proof(ledger, key, reply, witnesses)


async def _newer_proof(ledger: LedgerClient, key: bytes, known: StateReply, witnesses: list[_Witness]) -> StateReply:
    """Ask the nodes at the tip in turn until one proves a later checkpoint, and make the client prefer that node."""
    order = ledger.nodes
    for witness in witnesses:
        ledger.reorder([witness.node, *(node for node in order if node != witness.node)])
        if (reply := await ledger.proven(key)).height > known.height:
            return reply
    ledger.reorder(order)
    return known


async def _has_same_value(ledger: LedgerClient, key: bytes, witness: _Witness, reply: StateReply) -> bool:
    if witness.status.version.startswith("0.1."):  # That release would end the session on `GetCurrent`.
        return await _has_no_later_transaction(ledger, witness, reply)
    if witness.status.executed < witness.tip and (await ledger.status(witness.node)).executed < witness.tip:
        return False
    return (await ledger.ask_one(witness.node, GetCurrent(0, key), CurrentReply)).value == reply.value


async def _has_no_later_transaction(ledger: LedgerClient, witness: _Witness, reply: StateReply) -> bool:
    for height in range(witness.tip, reply.height, -1):
        if (await ledger.ask_one(witness.node, GetBlock(0, Height(height)), BlockReply)).transactions:
            return False
    return True


async def _witnesses(ledger: LedgerClient, most: int) -> list[_Witness]:
    """Return up to `most` nodes that follow the tip, waiting for one that is catching up. Raises Stale if none does."""
    deadline = trio.current_time() + WAIT_S
    while True:
        found, reasons, is_hopeful = list[_Witness](), list[str](), False
        async for node in ledger.in_turn():
            with trio.move_on_after(_FURTHER_NODE_S if found else math.inf):
                try:
                    status = await ledger.status(node)
                    obstacle = await _obstacle(ledger, node, status)
                except FAULTS as error:
                    reasons.append(reason(node, error))
                    continue
                if obstacle:
                    reasons.append(f"{node}: {obstacle}")
                    is_hopeful = True
                else:
                    found.append(_Witness(node, status))
            if len(found) == most:
                break
        if found:
            return found
        if not is_hopeful or trio.current_time() >= deadline:
            raise Stale(f"no node can confirm that it has the newest block; try again. {'; '.join(reasons)}")
        await trio.sleep(5 * _POLL_S)


async def _obstacle(ledger: LedgerClient, node: Node, status: StatusReply) -> str:
    """Return why a node may not know the tip, or "" if it does. A node can know the tip without voting."""
    if status.is_ready:
        return ""
    condition = await ledger.condition(node)
    if condition is None:
        return "it is not ready"
    unsure = (
        one for one in condition.troubles if one.breaks not in (None, Check.VOTING) or one.kind == ProblemKind.ASKING
    )
    return next((one.reason for one in unsure), "")
