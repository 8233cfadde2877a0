"""Download the state at a checkpoint from several peers, when the blocks needed to compute it have been pruned (P21).

First the node fetches the committed blocks and their receipts, up to a header that lists the state's root. Then it
fetches the state, asking each peer for different parts. Everything is verified on arrival and written to the staging
store, so the download resumes after a restart. A peer that sends invalid data is logged and not asked again. Block sync
continues meanwhile.

A node that is merely far behind does not use state sync, because its ledger needs every block anyway.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from statistics import median_low

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.events import EngineEffect, Note, Reopen, WriteStagingRows
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import (
    STATE_WANTED,
    GroupsReply,
    GroupsRequest,
    HeaderRequest,
    PairsReply,
    PairsRequest,
    PastBlock,
    PastReply,
    PastRequest,
    RowsReply,
    RowsRequest,
    StateShown,
    Transfer,
    TransferPart,
)
from p2pledger.engine.ports import LedgerStore, StagingStore
from p2pledger.engine.rate_limit import ANSWER_BYTES_PER_MS
from p2pledger.engine.statesync.install import BARE, BLOCK, ROOT, TARGET, add_staged_epochs, at, staging_rows
from p2pledger.engine.statesync.missing import MissingState
from p2pledger.engine.statesync.pruned_blocks import check_past
from p2pledger.engine.statesync.received import ReceivedState
from p2pledger.engine.statesync.serve import IDLE_MS
from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.state.tree import PARTS, part_hashes, root_of_parts

DEADLINE = "transfer"
ASK_MS = 25
"""The pause between two requests to one peer. It is longer after a large reply, to match `engine/rate_limit.py`."""
ANSWER_MS = 3_000
ANSWER_MS_MAX = 24_000
"""The longest wait for a reply, on slow links. It is below `IDLE_MS`, after which a peer closes its snapshot."""
PAUSE_MS = 1_000
PAUSE_MS_MAX = 60_000
"""The longest backoff for a peer that does not answer. The backoff starts at `PAUSE_MS` and doubles."""
FORGET_PAUSE_MS = 8_000
"""A peer's checkpoint is forgotten once its backoff reaches this, which takes four time-outs in a row."""
TELL_MS = 10_000
EMPTY_ANSWERS_MAX = 200
"""After this many consecutive replies without a state row that we lack, other peers are asked for the same parts."""
_SHOW = HeaderRequest(Height(2**63 - 1), STATE_WANTED)
"""The request for a peer's checkpoint. A 0.1.0 node looks for a block at this height and does not reply."""

_Request = HeaderRequest | PastRequest | PairsRequest | GroupsRequest | RowsRequest


@dataclass(slots=True)
class _Peer:
    """The progress of the download from one peer."""

    shown: StateShown | None = None
    gone: int = 0
    """The height up to which the peer may have only headers."""
    request: _Request | None = None
    more: RowsRequest | None = None
    """The follow-up request that continues the peer's last reply."""
    until_ms: int = 0
    """The deadline for the open request or, if there is none, the earliest time for the next one."""
    asked_ms: int = 0
    answer_ms: int = ANSWER_MS
    """How long this peer seems to need for a reply. A time-out doubles it, and a quick reply halves it."""
    pause_ms: int = PAUSE_MS
    failed_ms: int = 0
    """When we last gave up on a request to this peer. The peer that failed last is asked last."""
    was_silent: bool = False
    """Whether the peer has failed to help, so that a checkpoint is chosen without waiting for it."""
    empty_answers: int = 0
    patience: int = EMPTY_ANSWERS_MAX
    is_faulty: bool = False

    def note_reply(self, part: TransferPart, now_ms: int) -> None:
        """Expect quicker replies after a quick one. An offer is too small to tell how fast the link is."""
        if not isinstance(part, StateShown) and 4 * (now_ms - self.asked_ms) < self.answer_ms:
            self.answer_ms = max(self.answer_ms // 2, ANSWER_MS)


class StateFetcher:
    """Downloads a state that this node cannot compute."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        executor: Executor,
        ledger: LedgerStore,
        router: Router,
        timers: Timers,
        staging: StagingStore,
    ) -> None:
        self._founding = founding
        self._executor = executor
        self._ledger = ledger
        self._router = router
        self._timers = timers
        self._shelf = staging
        self._peers: dict[NodeId, _Peer] = {}
        self._charters: EpochConfigs | None = None
        """The known epochs, including those learned from downloaded blocks. None until state sync starts."""
        self._tip: Header = founding.header
        """The last block in the staging store."""
        self._bare = Height(0)
        """The height up to which the downloaded blocks may be headers only."""
        self._roots: dict[int, bytes] = {}
        self._held = ReceivedState(staging)
        self._recalling: Iterator[None] | None = None
        """The scan of what was downloaded before a restart, while it is in progress."""
        self._wanted: MissingState | None = None
        self._is_done = False
        self._report_at_ms = 0

    # Asking

    def ask(self) -> Iterator[EngineEffect]:
        """Send a request to every peer that can take one now. Call this while no peer has the blocks that we need."""
        if self._is_done:
            return
        if self._charters is None:
            self._charters, self._recalling = self._resume(), self._held.recall()
        now = self._timers.monotonic_ms
        if self._recalling is not None:
            if next(self._recalling, self) is None:
                self._timers.at(DEADLINE, now + 1)
                return
            self._recalling = None
        links = [node for node in sorted(self._router.links) if not self._peer(node).is_faulty]
        for node, peer in self._peers.items():
            if peer.request is not None and (node not in links or now >= peer.until_ms):
                peer.answer_ms = min(2 * peer.answer_ms, ANSWER_MS_MAX) if node in links else peer.answer_ms
                self._give_up(peer, now)
        yield from self._aim(links)
        yield from self._report_progress(now)
        # A wait can outlast a backoff, so in a fixed order two silent peers would pass a request back and forth.
        for node in sorted(links, key=lambda one: self._peer(one).failed_ms):
            peer = self._peer(node)
            if peer.request is not None or now < peer.until_ms:
                continue
            peer.request = self._next_request(peer)
            if peer.request is not None:
                peer.asked_ms, peer.until_ms = now, now + self._answer_ms(links)
                message = peer.request if isinstance(peer.request, HeaderRequest) else Transfer(peer.request)
                yield from transmit(self._router.send(node, message))
        wakes = [peer.until_ms for peer in map(self._peer, links) if peer.until_ms > now]
        self._timers.at(DEADLINE, min(wakes, default=now + PAUSE_MS))

    def _answer_ms(self, links: list[NodeId]) -> int:
        """Return how long to wait for a reply: the peers' median, so that f slow or faulty ones cannot lengthen it."""
        return median_low(self._peer(node).answer_ms for node in links)

    def _report_progress(self, now: int) -> Iterator[EngineEffect]:
        """Log the progress periodically, so that an operator can follow a large download."""
        if now >= self._report_at_ms:
            self._report_at_ms = now + TELL_MS
            parts = PARTS if self._wanted is None else len(self._wanted.unknown) + len(self._wanted.missing)
            yield Note("state_awaited", (("height", self._tip.height), ("parts_missing", parts)))

    def _peer(self, node: NodeId) -> _Peer:
        return self._peers.setdefault(node, _Peer())

    def _resume(self) -> EpochConfigs:
        """Resume from the staging store, unless this node has got further by itself."""
        charters = load_epoch_configs(self._founding, self._ledger)
        add_staged_epochs(self._shelf, charters)
        done = self._executor.durable
        if done > self._founding.header.height:
            record = self._ledger.block(done)
            assert record is not None, f"the state is that of block {done}"
            self._tip = record.header
        self._tip = self._last_shelved() or self._tip
        self._bare = Height(int.from_bytes(self._shelf.get(BARE) or b"", "big"))
        self._roots = {int.from_bytes(key, "big"): root for key, root in self._shelf.scan(ROOT)}
        return charters

    def _last_shelved(self) -> Header | None:
        """Find the last staged block above our tip. Staged blocks are consecutive, so this can search by doubling."""
        last, step = int(self._tip.height), 1
        while self._shelf.get(at(BLOCK, last + step)) is not None:
            last, step = last + step, 2 * step
        while step:
            last += step if self._shelf.get(at(BLOCK, last + step)) is not None else 0
            step //= 2
        data = self._shelf.get(at(BLOCK, last))
        return None if data is None else decode(PastBlock, data, limits.FRAME_BYTES_MAX).header

    def _give_up(self, peer: _Peer, now: int) -> None:
        """Back off from a peer, and forget its checkpoint if it keeps failing.

        Otherwise it could hold us to a checkpoint that nobody else serves. One time-out is not enough: a slow reply is
        still accepted if we repeat the request, and changing the checkpoint repeats part of the download.
        """
        if peer.shown is None or peer.pause_ms >= FORGET_PAUSE_MS or peer.empty_answers > peer.patience:
            peer.shown, peer.was_silent = None, True
        self._release(peer)
        peer.failed_ms = now
        peer.until_ms, peer.pause_ms = now + peer.pause_ms, min(2 * peer.pause_ms, PAUSE_MS_MAX)

    def _release(self, peer: _Peer) -> None:
        asked = peer.more or peer.request
        if self._wanted is not None and isinstance(asked, PairsRequest | GroupsRequest | RowsRequest):
            self._wanted.release(asked)
        peer.request = peer.more = None

    def _next_request(self, peer: _Peer) -> _Request | None:
        if peer.shown is None:
            return _SHOW
        if peer.more is not None:
            more, peer.more = peer.more, None
            return more
        if self._wanted is None:
            is_asked = any(isinstance(other.request, PastRequest) for other in self._peers.values())
            return None if is_asked or not self._has_most(peer) else PastRequest(Height(self._tip.height + 1))
        if peer.shown != self._wanted.target:
            peer.shown = None  # Ask again later, when it may serve a different checkpoint.
            peer.until_ms = self._timers.monotonic_ms + PAUSE_MS
            return None
        return self._wanted.question(sum(other.shown == peer.shown for other in self._peers.values()))

    def _has_most(self, peer: _Peer) -> bool:
        """Tell whether a peer has the next block in full, or no reachable peer does."""
        start = self._tip.height + 1
        others = [one for node, one in self._peers.items() if node in self._router.links and one.shown is not None]
        return peer.gone < start or all(one.gone >= start for one in others)

    # Choosing the checkpoint

    def _aim(self, links: list[NodeId]) -> Iterator[EngineEffect]:
        """Choose the checkpoint to download, and keep it for as long as some peer serves it."""
        peers = [self._peer(node) for node in links]
        if self._wanted is not None and any(peer.shown == self._wanted.target for peer in peers):
            return
        if self._wanted is not None:
            for peer in self._peers.values():  # including peers whose link is down
                self._release(peer)
            self._wanted = None
        self._forget_useless(peers)
        if any(peer.shown is None and not peer.was_silent for peer in peers):
            return
        goal = self._goal(peers)
        root = self._roots.get(goal)
        if self._tip.height < goal or (root is None and self._tip.height <= goal + 2 * limits.WINDOW_MAX):
            return
        for node, peer in zip(links, peers, strict=True):
            if peer.shown is None or peer.shown.checkpoint != goal:
                continue
            if root is None or root_of_parts(peer.shown.parts) != root:
                yield from self._refuse(node, f"it offers a state at height {goal} that no header lists")
            elif self._wanted is None:
                own = part_hashes(next(self._executor.checkpoints()).tree)
                self._wanted = MissingState.beyond(peer.shown, own, self._held)

    def _forget_useless(self, peers: list[_Peer]) -> None:
        """Ignore checkpoints that we have passed, or that are too close to header-only blocks.

        The executor needs the last blocks' results. A peer moves to a newer checkpoint only after it has been left
        alone for a while.
        """
        useless = max(self._executor.executed, self._bare + 2 * limits.WINDOW_MAX if self._bare else 0)
        for peer in peers:
            if peer.shown is not None and peer.shown.checkpoint <= useless:
                self._release(peer)
                peer.shown, peer.was_silent = None, True
                peer.until_ms = self._timers.monotonic_ms + IDLE_MS + PAUSE_MS

    def _goal(self, peers: list[_Peer]) -> Height:
        """Return the median of the offered checkpoints, which f Byzantine peers cannot push past the honest ones."""
        heights = sorted(peer.shown.checkpoint for peer in peers if peer.shown is not None)
        return heights[(len(heights) - 1) // 2] if heights else Height(0)

    def _refuse(self, node: NodeId, reason: str) -> Iterator[EngineEffect]:
        peer = self._peer(node)
        self._release(peer)
        peer.is_faulty, peer.shown = True, None
        yield Note("state_refused", (("node", node.hex()), ("reason", reason)))

    # Answers

    def hear(
        self, node: NodeId, part: StateShown | PastReply | PairsReply | GroupsReply | RowsReply
    ) -> Iterator[EngineEffect]:
        """Verify and stage a peer's reply. Ignore a reply that we did not ask for."""
        peer = self._peers.get(node)
        if peer is None or peer.request is None or peer.is_faulty:
            return
        if not isinstance(part, StateShown) and part.request != peer.request:
            return  # A late reply to an earlier request.
        if isinstance(part, StateShown) and peer.shown is not None and part.checkpoint == peer.shown.checkpoint:
            return  # It is late too, or the peer repeats its offer instead of serving it.
        peer.note_reply(part, self._timers.monotonic_ms)
        waits_ms = ASK_MS + len(encode(part)) // ANSWER_BYTES_PER_MS
        peer.until_ms, peer.pause_ms = self._timers.monotonic_ms + waits_ms, PAUSE_MS
        try:
            match part:
                case StateShown():
                    self._release(peer)
                    peer.shown, peer.gone = replace(part, gone=Height(0)), part.gone
                case PastReply():
                    peer.request = None
                    yield from self._take_past(peer, part)
                case PairsReply() | GroupsReply() if self._wanted is not None:
                    peer.request = None
                    yield from self._take_pairs(self._wanted, part)
                case RowsReply() if self._wanted is not None:
                    peer.request = None
                    yield from self._take_rows(self._wanted, peer, part)
        except (InvalidInput, ProofError) as error:
            yield from self._refuse(node, str(error))
        if self._wanted is not None and self._wanted.is_whole and self._tip.height >= self._wanted.target.checkpoint:
            self._is_done = True
            yield WriteStagingRows({TARGET: encode(self._wanted.target)})
            yield Note("state_taken", (("height", self._wanted.target.checkpoint),))
            yield Reopen()

    def _take_past(self, peer: _Peer, reply: PastReply) -> Iterator[EngineEffect]:
        assert self._charters is not None, "somebody was asked"
        is_whole, last = reply.blocks[0].is_whole, reply.blocks[-1].header.height
        if not is_whole and peer.gone < last:
            peer.gone = last  # It has dropped more blocks since we asked; other peers may have them.
            return
        headers = check_past(reply, self._tip, self._charters)
        self._tip = reply.blocks[-1].header
        self._roots |= {listed.height: listed.root for header in headers for listed in header.state_roots}
        self._bare = self._bare if is_whole else last
        yield WriteStagingRows(staging_rows(reply))

    def _take_pairs(self, wanted: MissingState, reply: PairsReply | GroupsReply) -> Iterator[EngineEffect]:
        rows = wanted.take_pairs(reply) if isinstance(reply, PairsReply) else wanted.take_groups(reply)
        if rows:
            yield WriteStagingRows(rows)

    def _take_rows(self, wanted: MissingState, peer: _Peer, reply: RowsReply) -> Iterator[EngineEffect]:
        rows, peer.more = wanted.take_rows(reply)
        if rows:
            yield WriteStagingRows(rows)
        peer.empty_answers = 0 if rows else peer.empty_answers + 1
        if peer.empty_answers > peer.patience:
            self._give_up(peer, self._timers.monotonic_ms)
            peer.patience *= 2  # An honest peer may need this long to find a few rows among millions.
