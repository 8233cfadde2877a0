"""Track which parts of a state are still missing or requested, and verify the replies.

The part hashes have already been checked against a root in a header. A part's (key hash, value hash) pairs are checked
against the part's hash, and each row against its pair. Every reply is therefore verified or rejected at once, and a
peer that omits rows is caught when it claims to be done.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise

from p2pledger.engine.messages import (
    GroupsReply,
    GroupsRequest,
    PairsReply,
    PairsRequest,
    RowsReply,
    RowsRequest,
    StateShown,
)
from p2pledger.engine.statesync.received import ROW, ReceivedState
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.state.buckets import PAIR_BYTES
from p2pledger.state.tree import (
    GROUP,
    PARTS,
    buckets_of,
    group_hashes,
    hash_of_groups,
    key_hash,
    part_hash,
    part_of,
    part_records,
    value_hash,
)

PAIRS_EACH = 16
"""The number of state parts whose (key hash, value hash) pairs one request asks for."""

Question = PairsRequest | GroupsRequest | RowsRequest


@dataclass(slots=True)
class MissingState:
    """The parts of one checkpoint's state that we still have to download."""

    target: StateShown
    held: ReceivedState
    unknown: set[int] = field(default_factory=set)
    """The parts of the state whose (key hash, value hash) pairs we do not have yet."""
    missing: set[int] = field(default_factory=set)
    """The parts of the state for which some keys and values have not arrived yet."""
    _asked: set[int] = field(default_factory=set)
    _began: dict[bytes, bytes] = field(default_factory=dict)
    """The key at which each request's scan began, by its parts. The scan wraps around and ends at that key."""
    _partial: dict[int, dict[int, bytes]] = field(default_factory=dict)
    """The verified buckets of the parts that are arriving in several replies."""

    @classmethod
    def beyond(cls, target: StateShown, own: bytes, held: ReceivedState) -> "MissingState":
        """Work out which parts of the state to download: those that match neither our own state nor the staging store.

        `own` has the part hashes of our own state.
        """
        unlike = [part for part in range(PARTS) if _hash_of(own, part) != _hash_of(target.parts, part)]
        unknown = {part for part in unlike if held.parts.get(part) != _hash_of(target.parts, part)}
        return cls(target, held, unknown, {part for part in unlike if part not in unknown and held.missing[part]})

    @property
    def is_whole(self) -> bool:
        return not self.unknown and not self.missing

    def question(self, peers: int) -> Question | None:
        """Return a request for parts that nobody has been asked for, or None.

        A peer scans its whole state to find rows, so the parts are divided among the `peers`, and each scans once.
        """
        checkpoint = self.target.checkpoint
        free = sorted(self.unknown - self._asked)
        for part in free:
            if part in self._partial:  # Finish these first, because they take memory.
                self._asked.add(part)
                return GroupsRequest(checkpoint, part, len(self._partial[part]) // GROUP)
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
        """Allow other peers to be asked for the parts of the state that this request covered."""
        self._asked.difference_update(_parts(question))

    def take_pairs(self, reply: PairsReply) -> dict[bytes, bytes | None]:
        """Verify a reply's (key hash, value hash) pairs, and return the rows to write to the staging store.

        Raise InvalidInput if the pairs do not match the state root.
        """
        self.release(reply.request)
        rows: dict[bytes, bytes | None] = {}
        for part, data in enumerate(reply.pairs[:PAIRS_EACH], reply.request.part):
            if part not in self.unknown:
                continue
            rows |= self._learn(part, _checked_part(data, part, _hash_of(self.target.parts, part)))
        return rows

    def take_groups(self, reply: GroupsReply) -> dict[bytes, bytes | None]:
        """Verify some of a part's pairs, like `take_pairs`. There are no rows to write until the part is complete."""
        self.release(reply.request)
        part = reply.request.part
        if part not in self.unknown:
            return {}
        records = self._partial.get(part, {}) | _checked_groups(reply, _hash_of(self.target.parts, part))
        self._partial[part] = records
        return self._learn(part, records) if len(records) == len(buckets_of(part)) else {}

    def _learn(self, part: int, records: dict[int, bytes]) -> dict[bytes, bytes | None]:
        rows = self.held.learn(part, records, _hash_of(self.target.parts, part))
        self._partial.pop(part, None)
        self.unknown.discard(part)
        if self.held.missing[part]:
            self.missing.add(part)
        return rows

    def take_rows(self, reply: RowsReply) -> tuple[dict[bytes, bytes | None], RowsRequest | None]:
        """Verify a reply's state keys and values, or raise InvalidInput.

        Return the rows to write to the staging store, and any follow-up request.
        """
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
                raise InvalidInput(f"the value at state key {key.hex()} does not match the state root")
            if was_missing:  # Otherwise we already have the row, so it is harmless.
                fresh[ROW + key] = value
            if not self.held.missing[part]:
                self.missing.discard(part)
        self.held.reached = reply.upto or b""
        left_out = sum(self.held.missing[part] for part in asked)
        if left_out and not self._is_round(reply):
            return fresh, RowsRequest(question.checkpoint, question.parts, reply.upto or b"")
        self.release(question)
        if left_out:
            raise InvalidInput(f"{left_out} rows of the state were left out of the peer's replies")
        return fresh, None

    def _is_round(self, reply: RowsReply) -> bool:
        """Tell whether the peer has scanned every row: from its starting key to the end, and round to that
        key again.
        """
        began = self._began[reply.request.parts]
        if reply.request.after >= began:
            return reply.upto is None and not began
        return reply.upto is None or reply.upto >= began

    def _check_order(self, reply: RowsReply) -> None:
        after = reply.request.after
        order = [after, *(key for key, _ in reply.rows)]
        on_executed = reply.upto is None or (reply.upto > after and reply.upto >= order[-1])
        if not on_executed or any(before >= following for before, following in pairwise(order)):
            self.release(reply.request)
            raise InvalidInput("the state rows are out of order, or do not continue from the requested key")


def _checked_part(data: bytes, part: int, digest: bytes) -> dict[int, bytes]:
    """Verify a part's pairs against its hash, and return its buckets."""
    records = _buckets(data, part)
    if part_hash(records) != digest:
        raise InvalidInput(f"the key and value hashes of part {part} of the state do not match the state root")
    return records


def _checked_groups(reply: GroupsReply, digest: bytes) -> dict[int, bytes]:
    """Verify a reply's groups against their part's hash, and return their buckets.

    The shape need not be trusted, because no shape gives the right hashes for the wrong pairs.
    """
    part = reply.request.part
    first = reply.request.group if isinstance(reply.request, GroupsRequest) else 0
    end = first + len(reply.pairs)
    others = _buckets(b"".join(reply.pairs), part)
    records = {bucket: others.pop(bucket) for bucket in buckets_of(part)[GROUP * first : GROUP * end]}
    if (
        any(others.values())
        or hash_of_groups(reply.hashes) != digest
        or group_hashes(records, reply.shape) != reply.hashes[32 * first : 32 * end]
    ):
        raise InvalidInput(f"the key and value hashes of part {part} of the state do not match the state root")
    return records


def _buckets(data: bytes, part: int) -> dict[int, bytes]:
    try:
        return part_records([data[start : start + PAIR_BYTES] for start in range(0, len(data), PAIR_BYTES)], part)
    except ProofError as error:
        raise InvalidInput(str(error)) from error


def _hash_of(hashes: bytes, part: int) -> bytes:
    return hashes[32 * part : 32 * part + 32]


def _parts(question: Question) -> Iterator[int]:
    if isinstance(question, PairsRequest):
        return iter(range(question.part, question.part + PAIRS_EACH))
    if isinstance(question, GroupsRequest):
        return iter((question.part,))
    bits = int.from_bytes(question.parts, "little")
    return (part for part in range(PARTS) if bits >> part & 1)
