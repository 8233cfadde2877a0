"""Which parts of a state are still missing, whom they were asked of, and whether an answer is true.

The hashes of the parts are known to lead to a root that a header lists. A part's pairs are held to its hash, and each
row to its pair: what comes is proven or refused at once, and who leaves rows out is found when it says it is done.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise

from p2pledger.engine.statesync.received import ROW, HeldState
from p2pledger.messages import PairsReply, PairsRequest, RowsReply, RowsRequest, StateShown
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.state.tree import PAIR_BYTES, PARTS, key_hash, part_hash, part_of, part_records, value_hash

PAIRS_EACH = 16
"""Parts whose pairs one question is about."""

Question = PairsRequest | RowsRequest


@dataclass(slots=True)
class WantedState:
    """The state at one checkpoint, as far as it is not here."""

    target: StateShown
    held: HeldState
    unknown: set[int] = field(default_factory=set)
    """Parts whose pairs are not here."""
    missing: set[int] = field(default_factory=set)
    """Parts that lack rows."""
    _asked: set[int] = field(default_factory=set)
    _began: dict[bytes, bytes] = field(default_factory=dict)
    """By the parts of a question, the key after which its rows began: they go on from the first row, up to there."""

    @classmethod
    def beyond(cls, target: StateShown, own: bytes, held: HeldState) -> "WantedState":
        """What differs from this node's own state, whose parts have the hashes `own`, and from what it has taken."""
        unlike = [part for part in range(PARTS) if _hash_of(own, part) != _hash_of(target.parts, part)]
        unknown = {part for part in unlike if held.parts.get(part) != _hash_of(target.parts, part)}
        return cls(target, held, unknown, {part for part in unlike if part not in unknown and held.missing[part]})

    @property
    def is_whole(self) -> bool:
        return not self.unknown and not self.missing

    def question(self, peers: int) -> Question | None:
        """What nobody is asked for yet. A peer looks at its whole state for rows, so each of `peers` does it once."""
        checkpoint = self.target.checkpoint
        free = sorted(self.unknown - self._asked)
        if free:
            first = free[0]
            self._asked.update(part for part in free if part < first + PAIRS_EACH)
            return PairsRequest(checkpoint, first)
        parts = sorted(self.missing - self._asked)[: -(-len(self.missing) // peers)]
        if not parts:
            return None
        self._asked.update(parts)
        bits = sum(1 << part for part in parts).to_bytes(PARTS // 8, "little")
        self._began[bits] = self.held.reached
        return RowsRequest(checkpoint, bits, self.held.reached)

    def release(self, question: Question) -> None:
        """It will not be answered by whoever was asked."""
        self._asked.difference_update(_parts(question))

    def take_pairs(self, reply: PairsReply) -> dict[bytes, bytes | None]:
        """What changes on the shelf; raises InvalidInput for pairs that are not under the root."""
        self.release(reply.request)
        rows: dict[bytes, bytes | None] = {}
        for part, data in enumerate(reply.pairs[:PAIRS_EACH], reply.request.part):
            if part not in self.unknown:
                continue
            digest = _hash_of(self.target.parts, part)
            rows |= self.held.learn(part, _checked_part(data, part, digest), digest)
            self.unknown.discard(part)
            if self.held.missing[part]:
                self.missing.add(part)
        return rows

    def take_rows(self, reply: RowsReply) -> tuple[dict[bytes, bytes | None], RowsRequest | None]:
        """What comes onto the shelf, and the question for more; raises InvalidInput naming what is false."""
        question = reply.request
        self._check_order(reply)
        fresh: dict[bytes, bytes | None] = {}
        asked = self.missing.intersection(_parts(question))
        for key, value in reply.rows:
            hashed = key_hash(key)
            part = part_of(hashed)
            was_missing = self.held.take(hashed, value_hash(value)) if part in asked else False
            if was_missing is None:
                self.release(question)
                raise InvalidInput(f"the value at state key {key.hex()} is not the one under the root")
            if was_missing:  # else it was here already, and cannot do harm
                fresh[ROW + key] = value
            if not self.held.missing[part]:
                self.missing.discard(part)
        self.held.reached = reply.upto or b""
        left_out = sum(self.held.missing[part] for part in asked)
        if left_out and not self._is_round(reply):
            return fresh, RowsRequest(question.checkpoint, question.parts, reply.upto or b"")
        self.release(question)
        if left_out:
            raise InvalidInput(f"{left_out} rows of the state were left out")
        return fresh, None

    def _is_round(self, reply: RowsReply) -> bool:
        """Whether its sender has seen all rows: from where it began to the last, and from the first up to there."""
        began = self._began[reply.request.parts]
        if reply.request.after >= began:
            return reply.upto is None and not began
        return reply.upto is None or reply.upto >= began

    def _check_order(self, reply: RowsReply) -> None:
        after = reply.request.after
        order = [after, *(key for key, _ in reply.rows)]
        goes_on = reply.upto is None or (reply.upto > after and reply.upto >= order[-1])
        if not goes_on or any(before >= following for before, following in pairwise(order)):
            self.release(reply.request)
            raise InvalidInput("rows of the state that do not go on from where they were asked for")


def _checked_part(data: bytes, part: int, digest: bytes) -> dict[int, bytes]:
    """The buckets of a part."""
    pairs = [data[start : start + PAIR_BYTES] for start in range(0, len(data), PAIR_BYTES)]
    try:
        records = part_records(pairs, part)
    except ProofError as error:
        raise InvalidInput(str(error)) from error
    if part_hash(records) != digest:
        raise InvalidInput(f"the pairs of part {part} of the state are not those under the root")
    return records


def _hash_of(hashes: bytes, part: int) -> bytes:
    return hashes[32 * part : 32 * part + 32]


def _parts(question: Question) -> Iterator[int]:
    if isinstance(question, PairsRequest):
        return iter(range(question.part, question.part + PAIRS_EACH))
    bits = int.from_bytes(question.parts, "little")
    return (part for part in range(PARTS) if bits >> part & 1)
