"""Let a node with an empty disk catch up from a liar alone, again and again.

A node stops asking a peer after its first lie, so an ordinary run has few lies about block sync and none about state
sync. Here the victim restarts after each lie that it refuses. After any other it finishes catching up, and its stores
must then match those of an honest validator. The victim is a candidate, so that losing its disk is not a further fault.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Literal

from p2pledger.chain.batch import is_by_origin
from p2pledger.chain.pruned import PrunedBatch, prunable
from p2pledger.engine import messages as wire
from p2pledger.engine.events import LinkDown
from p2pledger.engine.ports import PutPruned
from p2pledger.engine.statesync.pruned_blocks import bodies_of
from p2pledger.engine.sync import RETRY_MS
from p2pledger.execution.keys import account_number
from p2pledger.primitives.ids import BatchId, ChainId, Height
from p2pledger.sim.adversaries import Fabricator
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.node import ACCUSATIONS
from p2pledger.sim.script import Reconnect, Split

if TYPE_CHECKING:
    from p2pledger.sim.world import World

Sync = Literal["", "blocks", "certificates", "state", "lines"]
_REPLIES: dict[Sync, list[tuple[type, ...]]] = {
    "blocks": [(wire.RangeReply,)] * 16,
    "certificates": [(wire.RangeReply,)] * 16,
    "state": [
        *[(wire.PastReply,)] * 6,
        *[(wire.StateShown,)] * 2,
        *[(wire.PairsReply, wire.GroupsReply)] * 3,
        *[(wire.RowsReply,)] * 4,
    ],
    "lines": [(wire.ChunksReply, wire.LinesReply)] * 12,
}
"""The replies to lie in, in the order in which a node needs them, because a download resumes after a restart."""
_LIE_MS, _VERDICT_MS, _CATCH_UP_MS = 12_000, 200, 120_000


class Eclipse:
    """The last phase of a plan with `eclipse`, in the healed world."""

    def __init__(self, world: "World", sync: Sync) -> None:
        self._world, self._sync, self._victim = world, sync, world.nodes[-1]
        self._liars = [one for one in world.adversaries.values() if isinstance(one, Fabricator)]
        self._witness = next(node for node in world.nodes if node.is_honest)
        self._whole: dict[BatchId, PrunedBatch] = {}

    def run(self) -> None:
        """Tell the lies. Raises InvariantBroken if the victim keeps wrong data, or cannot catch up afterwards."""
        for liar in self._liars:
            liar.awaited = ()
        if self._sync in ("state", "lines"):
            self._prune()
        is_whole = True
        for replies in _REPLIES[self._sync]:
            self._restart(is_wiped=is_whole)
            is_whole = not self._refuses_a_lie_in(replies)
            if self._sync == "lines":  # The checker reads each line as it is stored.
                is_whole = not self._is_ready()
            if is_whole:
                self._catch_up()
        self._catch_up()

    def _prune(self) -> None:
        """Remove the operations from some old batches, as the members may agree to, so that none can execute them."""
        nodes = self._world.nodes[:-1]
        headers = [self._witness.ledger.block(Height(at)) for at in range(1, min(one.state.height() for one in nodes))]
        for key in [key for record in headers if record is not None for key in record.header.batches][::2]:
            whole = self._whole[key] = prunable(self._witness.ledger.body(key) or b"")
            for node in nodes:
                node.ledger.apply([PutPruned(key, whole.without({0}))])

    def _restart(self, *, is_wiped: bool) -> None:
        world, victim = self._world, self._victim
        world.runner.extend([Reconnect()])
        if victim.engine is not None:
            victim.crash()
        if self._sync == "certificates":
            victim.lose_certificates([*map(Height, range(1, victim.ledger.tip()))])
        elif is_wiped:
            victim.renew_disk()
        world.restart(victim.index)

    def _refuses_a_lie_in(self, replies: tuple[type, ...]) -> bool:
        liar, before = self._liars[0], self._refusals()
        liar.awaited = replies
        self._wait(lambda: self._is_ready() or not liar.awaited, _LIE_MS)
        others = [node for node in self._world.nodes[:-1] if node is not liar.node]
        self._world.runner.extend([Split([self._victim.index], [node.index for node in others])])
        for node in others:
            self._world.deliver(1, self._victim, LinkDown(node.id))
        self._wait(lambda: not liar.awaited, _LIE_MS)
        self._world.observer.reached["lie of an eclipsing peer"] += not liar.awaited
        liar.awaited = ()
        is_refused = self._wait(lambda: self._refusals() > before, _VERDICT_MS + RETRY_MS * bool(liar.insists_on))
        liar.insists_on = None
        return is_refused

    def _is_ready(self) -> bool:
        """Tell whether the victim can do without honest peers. State sync begins once more than f lack the blocks."""
        engine = self._victim.engine
        if engine is None or self._sync in ("blocks", "certificates"):
            return engine is not None
        if self._sync == "lines":
            return engine.executor.executed > 0 and engine.lines.is_incomplete
        return len(engine.syncer.pruned_by) > engine.replica.validators.f

    def _refusals(self) -> int:
        return sum(self._world.observer.reached[name] for name in (*ACCUSATIONS, "disconnect"))

    def _wait(self, condition: Callable[[], bool], most_ms: int) -> bool:
        world, deadline = self._world, self._world.now + most_ms
        while not condition():
            if world.now > deadline or not world.step():
                return False
        return True

    def _catch_up(self) -> None:
        victim, goal = self._victim, self._witness.ledger.tip()
        self._world.runner.extend([Reconnect()])
        self._world.link_up(victim)

        def is_done() -> bool:
            engine = victim.engine
            return engine is not None and engine.executor.executed >= goal and not engine.lines.is_incomplete

        if not self._wait(is_done, _CATCH_UP_MS):
            raise InvariantBroken(f"P21: node {victim.index} has not caught up from honest peers after a lie")
        for height in range(max(victim.ledger.gone(), self._witness.ledger.gone()) + 1, goal + 1):
            if flaw := self._difference(Height(height)):
                raise InvariantBroken(f"I23: node {victim.index} accepted wrong {flaw} for block {height}")

    def _difference(self, height: Height) -> str:
        """Compare what the checker does not see of a synced block."""
        victim, witness = self._victim, self._witness
        record = witness.ledger.block(height)
        assert record is not None and victim.engine is not None and witness.engine is not None
        for key in record.header.batches:
            body, left = victim.ledger.body(key), victim.ledger.pruned(key)
            if body is None or body != witness.ledger.body(key):
                whole = self._whole.get(key) or prunable(witness.ledger.body(key) or b"")
                if left is None or not _is_pruned_from(whole, left, witness.engine.charters.chain):
                    return "batches"
        held, true = (engine.executor.receipts_at(height) for engine in (victim.engine, witness.engine))
        if len(held) != len(true) or any(one not in (it, it.pruned()) for one, it in zip(held, true, strict=True)):
            return "receipts"
        kept = [
            batch for key in record.header.batches if (batch := victim.ledger.body(key) or victim.ledger.pruned(key))
        ]
        succeeded, executor = {one.receipt.transaction for one in true if not one.receipt.code}, victim.engine.executor
        for signed in (one for transaction, one in bodies_of(kept) if transaction in succeeded):
            number = account_number(signed.sender, executor.state)
            if number is not None and executor.receipt(number, signed.nonce) is None:
                return "keys of receipts"
        return ""


def _is_pruned_from(whole: PrunedBatch, left: PrunedBatch, chain: ChainId) -> bool:
    """Tell whether a pruned batch has the true transactions and a valid seal. No header proves whose seal (P21)."""
    gone = {at for at, one in enumerate(left.transactions) if one.operations is None}
    is_sealed = is_by_origin(chain, left.origin, left.sequence, left.transactions_hash, left.signature)
    return is_sealed and left.transactions == whole.without(gone).transactions
