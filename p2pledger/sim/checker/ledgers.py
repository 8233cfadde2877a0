"""Check the honest nodes' ledgers: one block per height, hash-linked, certified, and never shrinking."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise

from p2pledger.sim.checker.blocks import Header, read_header
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.reader import COMMIT, VIEW_CHANGE, Certificate
from p2pledger.sim.checker.signed_messages import SignedMessageChecker
from p2pledger.sim.checker.violations import InvariantBroken

_Place = tuple[int, int, int, int]


@dataclass(slots=True)
class CheckedNode:
    """What the checker knows about one honest node, across all its restarts."""

    index: int
    key: bytes
    """The consensus key of the node's validator."""
    node: bytes
    tip: int = 0
    tip_hash: bytes = b""
    time_ms: int = 0
    view: tuple[int, int] = (0, 0)
    """The (epoch, view) in the newest ViewRecord of the node's vote journal."""
    entered_by: bytes = b""
    """The signature of the NEW-VIEW with which the node entered its current view. The node may send this NEW-VIEW
    again, even if the node is its author.
    """
    told: tuple[int, int, int] = (0, 0, 0)
    """The (epoch, view, committed height) in the last Status message that the node sent."""
    executed: int = 0
    evidence: set[bytes] = field(default_factory=set)
    """The validators against which the node holds evidence of equivocation."""
    state: dict[bytes, bytes] = field(default_factory=dict)
    """The node's state store, rebuilt from the writes that the node has flushed to disk."""
    flushed: int = 0
    """The height of that state."""
    lacking: frozenset[bytes] = frozenset()
    """The keys of the log lines that the node has yet to fetch, after state sync or damage to its disk."""
    whole: set[int] = field(default_factory=set)
    """The heights of the blocks that the node has stored with their batches."""
    certified: set[int] = field(default_factory=set)
    """The heights of the blocks that the node has stored with a certificate."""
    was_put_back: bool = False
    """Whether the node's disk has ever been emptied or restored from a backup."""
    forgotten: set[_Place] | None = field(default_factory=set)
    """The consensus steps for which the node had journalled a message that its restored backup lacks. None until the
    checker has seen the backup's vote journal.
    """
    quiet_up_to: tuple[int, int] = (-1, -1)
    """The latest (epoch, view) in which the node signed an undecided step that it then lost in a restore from a backup.
    The node must not vote in that view or an earlier one.
    """

    # Since its last start
    is_up: bool = False
    is_waiting: bool = False
    """Whether the node has just started and is still waiting for q - 1 peers to reply, and so may not sign (P20)."""
    serial: int | None = None
    """The serial number of the Inquiry message that the node sent to its peers on starting."""
    answered: set[bytes] = field(default_factory=set)
    shown: dict[tuple[bytes, _Place], bytes] = field(default_factory=dict)
    """The signed bytes that the node has received from Byzantine validators, by author and consensus step."""
    relays: set[tuple[bytes, int]] = field(default_factory=set)
    """The origin and serial number of each valid relay that the node has received from a validator of its epoch."""
    owes_evidence: dict[bytes, int] = field(default_factory=dict)
    """For each equivocating validator, the deadline by which this node must have journalled the evidence."""

    def copied(self) -> "CheckedNode":
        """Return an independent copy of this node's record, without the fields that a restart resets."""
        kept = replace(self, evidence=set(self.evidence), state=dict(self.state), is_up=False, is_waiting=False)
        kept.whole, kept.certified = set(self.whole), set(self.certified)
        return replace(kept, forgotten=set(), serial=None, answered=set(), shown={}, relays=set(), owes_evidence={})


class Chain:
    """The blocks that honest nodes committed, by height."""

    def __init__(self, terms: KnownEpochs, speech: SignedMessageChecker) -> None:
        self._founding = terms.newest
        self._terms = terms
        self._statements = speech
        self.headers: list[Header | None] = [None]
        """The headers by height. Block 0 is None, because it is never executed."""
        self.hashes = [self._founding.block]
        self._read: dict[bytes, Header] = {}

    def read(self, data: bytes) -> Header:
        """Parse a header, with a cache because every node reports the same bytes."""
        header = self._read.get(data)
        if header is None:
            if len(self._read) > 1_000:
                self._read.clear()
            header = self._read[data] = read_header(data)
        return header

    def header(self, height: int) -> Header:
        """Return the committed header at a height above 0."""
        header = self.headers[height]
        assert header is not None
        return header

    def append(self, life: CheckedNode, header: Header) -> bool:
        """Check a block that a node appended, and return whether it is new. Raises InvariantBroken (1, 2, I6)."""
        if header.height != life.tip + 1:
            raise InvariantBroken(
                f"2, I6: node {life.index} appended block {header.height} directly after block {life.tip}"
            )
        parent = life.tip_hash or self._founding.block
        if header.parent != parent:
            raise InvariantBroken(
                f"2: block {header.height} of node {life.index} has parent {header.parent.hex()[:8]}, but the "
                f"previous block is {parent.hex()[:8]}"
            )
        if header.time_ms <= max(life.time_ms, self._founding.time_ms if life.tip == 0 else 0):
            raise InvariantBroken(
                f"I6: the time of block {header.height} of node {life.index}, {header.time_ms}, is not later than "
                "its parent's"
            )
        is_first = header.height == len(self.hashes)
        if is_first:
            self._check_header(header)
            self.hashes.append(header.hash)
            self.headers.append(header)
        elif self.hashes[header.height] != header.hash:
            raise InvariantBroken(
                f"1, I1: two blocks at height {header.height}: {self.hashes[header.height].hex()[:8]} and, at node "
                f"{life.index}, {header.hash.hex()[:8]}; {self._blame()}"
            )
        life.tip, life.tip_hash, life.time_ms = header.height, header.hash, header.time_ms
        return is_first

    def _blame(self) -> str:
        culprits = self._statements.culprits()
        return f"{len(culprits)} convicted by their signatures: " + "; ".join(sorted(culprits.values()))

    def _check_header(self, header: Header) -> None:
        epoch = self._terms.epoch_at(header.height)
        founding = self._terms.known(epoch)
        if (header.chain, header.epoch, header.rules) != (founding.chain, epoch, founding.rules):
            raise InvariantBroken(
                f"2: block {header.height} has the wrong chain id, epoch or protocol version: it has epoch "
                f"{header.epoch} and version {header.rules}, expected {epoch} and {founding.rules}"
            )
        if (header.validators_hash, header.parameters_hash) != (founding.validators_hash, founding.parameters_hash):
            raise InvariantBroken(
                f"2: block {header.height} names other validators or parameters than epoch {epoch} has"
            )
        before = self.headers[-1]
        executed = 0 if before is None else before.executed_height
        if not executed <= header.executed_height < header.height:
            raise InvariantBroken(
                f"I6: block {header.height} has executed height {header.executed_height}; expected {executed} to "
                f"{header.height - 1}"
            )
        if len(header.effects_roots) != header.executed_height - executed:
            raise InvariantBroken(
                f"6, I8: block {header.height} lists {len(header.effects_roots)} effects roots for "
                f"{header.executed_height - executed} newly executed heights"
            )

    def check_certificate(self, certificate: Certificate, header: Header) -> None:
        """Check that the certificate stored with a block proves it. Raises InvariantBroken (I3)."""
        seats = certificate.seats
        if (certificate.kind, certificate.height, certificate.block) != (COMMIT, header.height, header.hash):
            raise InvariantBroken(f"I3: the certificate of block {header.height} is not a COMMIT certificate for it")
        if len(seats) != self._terms.known(header.epoch).q or any(a >= b for a, b in pairwise(seats)):
            raise InvariantBroken(
                f"I3: the certificate of block {header.height} has signers {seats}, not exactly a quorum in "
                "ascending order"
            )
        if not all(self._statements.is_signed(vote) for vote in certificate.votes):
            raise InvariantBroken(f"I3: a signature in the certificate of block {header.height} is invalid")

    def check_proven(self, life: CheckedNode) -> None:
        """Check that a quorum sent COMMITs for the node's latest block. Raises InvariantBroken (I3)."""
        if not self._statements.is_proven(life.tip_hash, life.key):
            raise InvariantBroken(f"I3: node {life.index} committed block {life.tip} before a quorum had sent COMMITs")

    def check_kept(self, life: CheckedNode, held: Sequence[bytes]) -> list[Header]:
        """Check that a restarted node still has all its blocks (9, I5), and return any additional headers."""
        if len(held) < life.tip:
            raise InvariantBroken(
                f"9, I5: the ledger of node {life.index} ends at block {len(held)} after a restart, but had "
                f"block {life.tip} before"
            )
        headers = [self.read(each) for each in held]
        for height, header in enumerate(headers[: life.tip], 1):
            if header.hash != self.hashes[height]:
                raise InvariantBroken(
                    f"9: the ledger of restarted node {life.index} has a different block at height {height}"
                )
        return headers[life.tip :]


def lost_votes(life: CheckedNode, before: Mapping[_Place, bytes], now: Mapping[_Place, bytes]) -> list[_Place]:
    """Return the consensus steps whose messages a node has lost from its vote journal but still needs (P19).

    A message is no longer needed once the node's tip or a later view has made it obsolete. Messages that were lost by
    restoring a backup are excused, but later losses are not.
    """
    lost = [
        place
        for place in before
        if place not in now and (place[1:3] >= life.view if place[0] >= VIEW_CHANGE else place[3] > life.tip)
    ]
    if life.forgotten is None:
        life.forgotten = {place for place in before if place not in now}
        life.quiet_up_to = max((place[1:3] for place in lost), default=(-1, -1))
    return [place for place in lost if place not in life.forgotten]
