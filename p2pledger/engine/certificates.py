"""Store commit certificates with their blocks, and fetch more from peers where the ledger has too few (P21).

A certificate proves its block and all blocks below it. Sync ranges and clients' proofs can include only a limited
number of headers to reach the next certificate, so certificates must be at most `REACH` heights apart.
"""

from collections import deque
from collections.abc import Callable, Iterator

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, Note, Write
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import RangeReply, RangeRequest
from p2pledger.engine.ports import KeepCertificate, LedgerStore
from p2pledger.engine.timers import Timers
from p2pledger.engine.uncertified_ranges import UncertifiedRanges
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height, NodeId

DEADLINE = "certificates"
REACH = limits.SYNC_RANGE_BLOCKS_MAX
"""The largest gap between commit certificates, in heights, that a block sync reply or a client's proof can span."""
TO_COME_MAX = 64
"""The number of certificates kept for blocks that have not arrived yet. The lowest are kept, as they are
needed first.
"""
LOOK_MS = 10_000
"""The interval at which newly committed blocks are checked for long runs without a commit certificate."""
SLICE_MS = 50
SLICE = 32
"""The number of certificates looked up before yielding to other work."""
ASK_MS = 250
"""The pause between two requests, because peers answer them on top of their normal work."""
ANSWER_MS = 2_000
AGAIN_MS = 600_000
"""The delay before asking again for a certificate that nobody had. A peer that was offline may have it."""
_BACK = (0, limits.WINDOW_MAX, REACH - 1)
"""How far below a gap each request starts. The first request returns the highest useful certificate. A 0.1.0 node
proves a full range with its next certificate, so from such a node the second request returns the highest useful one,
and the third the lowest.
"""


class CertificateBackfill:
    """Fetches missing commit certificates from peers, so that those in the ledger are at most `REACH` heights apart."""

    def __init__(
        self, charters: EpochConfigs, router: Router, ledger: LedgerStore, timers: Timers, is_busy: Callable[[], bool]
    ) -> None:
        """`is_busy` tells whether block sync is running. No certificates are requested while it is."""
        self._charters = charters
        self._router = router
        self._ledger = ledger
        self.bare = UncertifiedRanges(ledger)
        self._timers = timers
        self._is_busy = is_busy
        self._to_come: dict[Height, Certificate] = {}
        """Verified certificates of blocks that have not been appended yet."""
        self._base = charters.founding.header.height
        self._certified = self._base
        """The height up to which all gaps are short enough, except those that no peer could fill."""
        self._is_short = False
        """Whether there are gaps that no peer could fill."""
        self._tried: set[Height] = set()
        """The heights at which a gap starts that all peers have been asked to fill."""
        self._missed: set[Height] = set()
        """The heights from which a peer requested a range for which we had no nearby certificate."""
        self._questions: deque[tuple[NodeId, Height]] = deque()
        self._asked: NodeId | None = None

    # Certificates that arrive before their blocks

    def expect(self, certificate: Certificate) -> None:
        """Keep a verified certificate until its block is appended."""
        self._to_come[certificate.height] = certificate
        if len(self._to_come) > TO_COME_MAX:
            del self._to_come[max(self._to_come)]

    def beside(self, record: CommittedRecord) -> CommittedRecord:
        """Return the block that is about to be appended, with its certificate attached if that arrived earlier."""
        known = self._to_come.pop(record.header.height, None)
        if record.certificate is None and known is not None and known.block_hash == record.header.hash:
            return CommittedRecord(record.header, known)
        return record

    # Filling gaps

    def schedule_check(self) -> None:
        """Schedule the next check for long runs of blocks without a commit certificate."""
        self._timers.after(DEADLINE, LOOK_MS)

    def missed(self, start: Height) -> None:
        """Ask peers for a commit certificate, because we lacked one near the end of a block sync range from `start`."""
        if not self._questions and start not in self._missed:
            self._missed.add(start)
            self._questions.extend((node, start) for node in sorted(self._router.links))

    def due(self) -> Iterator[EngineEffect]:
        """Request the next missing certificate, or look for the next gap between certificates.

        Call this when the timer expires.
        """
        self._asked = None
        if self._is_busy() or not self._router.links:
            self.schedule_check()
            return
        if not self._questions:
            self._look()
        if self._questions:
            self._asked, start = self._questions.popleft()
            self._timers.after(DEADLINE, ANSWER_MS)
            yield from transmit(self._router.send(self._asked, RangeRequest(start)))

    def _look(self) -> None:
        """Walk up the ledger in the longest allowed steps from certificate to certificate, until there is a gap."""
        for _ in range(SLICE):
            if self._certified + REACH > self._ledger.tip():
                self._rest()
                return
            found = self._highest_within(self._certified)
            if found is None and self._certified not in self._tried:
                self._tried.add(self._certified)
                starts = [Height(max(self._base + 1, self._certified + 1 - back)) for back in _BACK]
                self._questions.extend((node, start) for start in starts for node in sorted(self._router.links))
                return
            if found is None:
                self._is_short = True
                beyond = self.bare.certified_from(Height(self._certified + 1))
                found = self._ledger.tip() if beyond is None else beyond.header.height
            self._certified = found
        self._timers.after(DEADLINE, SLICE_MS)

    def _rest(self) -> None:
        if self._is_short:
            self._certified, self._is_short = self._base, False
            self._timers.after(DEADLINE, AGAIN_MS)
        else:
            self.schedule_check()
        self._tried.clear()
        self._missed.clear()

    def _highest_within(self, certified: Height) -> Height | None:
        if certified + REACH <= self._ledger.thinned():  # Few are left there, and reading other blocks unpacks them.
            kept = self._ledger.certified_from(Height(certified + 1))
            return kept.header.height if kept is not None and kept.header.height <= certified + REACH else None
        for height in range(certified + REACH, certified, -1):
            record = self._ledger.block(Height(height))
            if record is not None and record.certificate is not None:
                return Height(height)
        return None

    def take(self, node: NodeId, reply: RangeReply) -> Iterator[EngineEffect]:
        """Store the commit certificate from a peer's reply if our block has none.

        Raise InvalidInput if it is forged.
        """
        if node != self._asked:
            return
        self._asked = None
        self._timers.after(DEADLINE, ASK_MS)
        certificate = reply.certificate
        record = self._ledger.block(certificate.height) if certificate.height <= self._ledger.tip() else None
        if record is None or record.certificate is not None or certificate.kind != "commit":
            return
        if (certificate.epoch, certificate.block_hash) != (record.header.epoch, record.header.hash):
            return
        check_certificate(certificate, self._charters.chain, self._charters.of(certificate.epoch).validators)
        self._questions.clear()
        self._tried.discard(self._certified)
        self.bare.fill(certificate.height)
        yield Write(KeepCertificate(certificate))
        yield Note("certificate_found", (("height", certificate.height),))


__getattr__ = names_of(__name__)
