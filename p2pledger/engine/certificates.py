"""The commit certificates beside the chain: kept as they come, and looked for where the ledger has too few (P21).

A certificate proves its block and all below it. Ranges for who is behind and proofs for clients reach a limited number
of headers up to the next one, so none may be further from the one before than `REACH`.
"""

from collections import deque
from collections.abc import Callable, Iterator

from p2pledger.chain.epoch_config import Charters
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, Note, Write
from p2pledger.engine.ports import KeepCertificate, LedgerStore
from p2pledger.engine.timers import Timers
from p2pledger.engine.uncertified_ranges import BareStretches
from p2pledger.gossip import Router
from p2pledger.messages import RangeReply, RangeRequest
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height, NodeId

DEADLINE = "certificates"
REACH = limits.SYNC_RANGE_BLOCKS_MAX
"""Heights from one certificate to the next: a range of so many blocks, or a proof with so many headers, spans them."""
TO_COME_MAX = 64
"""Certificates of blocks that have not come yet: the lowest are needed first."""
LOOK_MS = 10_000
"""Between two looks at what was committed meanwhile."""
SLICE_MS = 50
SLICE = 32
"""Certificates looked for before others get their turn."""
ASK_MS = 250
"""Between two questions: others answer them beside their work."""
ANSWER_MS = 2_000
AGAIN_MS = 600_000
"""Until peers are asked once more for what nobody had: one that was away may have it."""
_BACK = (0, limits.WINDOW_MAX, REACH - 1)
"""How far below a gap ranges are asked for. The first question brings the highest useful certificate. A node of 0.1.0
proves a full range by its next one: of it the second question brings one as high as is useful, the third the lowest."""


class Certificates:
    """Those of one ledger."""

    def __init__(
        self, charters: Charters, router: Router, ledger: LedgerStore, timers: Timers, is_busy: Callable[[], bool]
    ) -> None:
        """`is_busy`: while this node catches up it asks for nothing else."""
        self._charters = charters
        self._router = router
        self._ledger = ledger
        self.bare = BareStretches(ledger)
        self._timers = timers
        self._is_busy = is_busy
        self._to_come: dict[Height, Certificate] = {}
        """Checked ones of blocks that are not appended yet."""
        self._base = charters.founding.header.height
        self._certified = self._base
        """Up to this height no two certificates are too far apart, but for gaps that nobody could fill."""
        self._is_short = False
        """There are such gaps."""
        self._tried: set[Height] = set()
        """Ends of certified stretches behind which everybody was asked for more."""
        self._missed: set[Height] = set()
        """Places from which a range was wanted, and had no certificate nearby."""
        self._questions: deque[tuple[NodeId, Height]] = deque()
        self._asked: NodeId | None = None

    # As they come

    def expect(self, certificate: Certificate) -> None:
        """Keep a checked certificate until its block is appended."""
        self._to_come[certificate.height] = certificate
        if len(self._to_come) > TO_COME_MAX:
            del self._to_come[max(self._to_come)]

    def beside(self, record: CommittedRecord) -> CommittedRecord:
        """The block that is appended now, with its certificate if one came before it."""
        known = self._to_come.pop(record.header.height, None)
        if record.certificate is None and known is not None and known.block_hash == record.header.hash:
            return CommittedRecord(record.header, known)
        return record

    # What is missing

    def look_later(self) -> None:
        """Begin, once the node has settled."""
        self._timers.after(DEADLINE, LOOK_MS)

    def missed(self, start: Height) -> None:
        """A range from here has no certificate near its end: somebody else may know one."""
        if not self._questions and start not in self._missed:
            self._missed.add(start)
            self._questions.extend((node, start) for node in sorted(self._router.links))

    def due(self) -> Iterator[EngineEffect]:
        """The deadline has passed: ask the next question, or find out what to ask."""
        self._asked = None
        if self._is_busy() or not self._router.links:
            self.look_later()
            return
        if not self._questions:
            self._look()
        if self._questions:
            self._asked, start = self._questions.popleft()
            self._timers.after(DEADLINE, ANSWER_MS)
            yield from transmit(self._router.send(self._asked, RangeRequest(start)))

    def _look(self) -> None:
        """Go up from certificate to certificate, as far apart as they may be, until one is missing."""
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
            self.look_later()
        self._tried.clear()
        self._missed.clear()

    def _highest_within(self, certified: Height) -> Height | None:
        for height in range(certified + REACH, certified, -1):
            record = self._ledger.block(Height(height))
            if record is not None and record.certificate is not None:
                return Height(height)
        return None

    def take(self, node: NodeId, reply: RangeReply) -> Iterator[EngineEffect]:
        """Keep the certificate of an answer if our block has none. Raises InvalidInput for a forged one."""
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
