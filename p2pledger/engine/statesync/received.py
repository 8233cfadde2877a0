"""Track the rows that state sync has received. They are in the staging store; memory holds one bit per missing row.

| staging key      | value                                                      |
|------------------|------------------------------------------------------------|
| `s` key          | value of the state                                         |
| `k` bucket (3)   | the bucket's (key hash ‖ value hash) pairs, at any depth   |
| `p` part (2)     | the hash of a part, all of whose buckets are here          |

The target checkpoint can change during a download, so some staged rows may be obsolete. Only rows in a bucket count.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from p2pledger.engine.ports import StagingStore
from p2pledger.state.buckets import PAIR_BYTES, bucket_of
from p2pledger.state.tree import buckets_of, key_hash, part_of, value_hash

ROW, BUCKET, PART = b"s", b"k", b"p"
SLICE = 1_000
"""The number of rows scanned before yielding to other work, which takes about ten milliseconds."""


def bucket_key(bucket: int) -> bytes:
    """Return the staging store key of one of the state tree's buckets."""
    return BUCKET + bucket.to_bytes(3, "big")


def part_key(part: int) -> bytes:
    """Return the staging store key of the hash of one part of the state."""
    return PART + part.to_bytes(2, "big")


def buckets_on(staging: StagingStore, part: int) -> dict[int, bytes]:
    """Read all the state tree buckets of one part of the state from the staging store."""
    buckets = dict.fromkeys(buckets_of(part), b"")
    for key, record in staging.scan(BUCKET, buckets_of(part).start.to_bytes(3, "big")):
        bucket = int.from_bytes(key, "big")
        if bucket not in buckets:
            break
        buckets[bucket] = record
    return buckets


def place_in(record: bytes, hashed: bytes) -> int | None:
    """Return the index of the entry for the key hash `hashed` in a state tree bucket, or None."""
    at = record.find(hashed)
    return None if at % PAIR_BYTES else at // PAIR_BYTES


class ReceivedState:
    """Tracks which rows are in the staging store and which are missing."""

    def __init__(self, staging: StagingStore) -> None:
        self.reached = b""
        """The key that the last scan reached. The next scan starts there, even for a different checkpoint."""
        self.parts: dict[int, bytes] = {}
        """The hashes of the parts whose pairs we have."""
        self.missing: Counter[int] = Counter()
        """The number of rows that each of those parts lacks."""
        self._shelf = staging
        self._lacks: dict[int, int] = {}
        """For each incomplete bucket, a bit mask of the pairs whose rows are missing. Bit 0 is the first pair."""

    def recall(self) -> Iterator[None]:
        """Rebuild this index from the staging store after a restart, yielding regularly so that other work can run."""
        for key, digest in self._shelf.scan(PART):
            self.parts[int.from_bytes(key, "big")] = digest
        for part in self.parts:
            self._lack(part, {bucket: _all_of(record) for bucket, record in buckets_on(self._shelf, part).items()})
            yield
        for number, (key, value) in enumerate(self._shelf.scan(ROW)):
            self.take(key_hash(key), value_hash(value))
            if number % SLICE == SLICE - 1:
                yield

    def _lack(self, part: int, lacks: Mapping[int, int]) -> None:
        for bucket, bits in lacks.items():
            self._set(bucket, bits)
        self.missing[part] = sum(bits.bit_count() for bits in lacks.values())

    def _set(self, bucket: int, bits: int) -> None:
        if bits:
            self._lacks[bucket] = bits
        else:
            self._lacks.pop(bucket, None)

    def learn(self, part: int, records: Mapping[int, bytes], digest: bytes) -> dict[bytes, bytes | None]:
        """Set the expected key and value hashes of one part of the state, and return the changes to the staging store.

        Rows already received are kept if they have not changed.
        """
        lacks, rows = {}, dict[bytes, bytes | None]()
        earlier = buckets_on(self._shelf, part) if part in self.parts else {}
        for bucket, record in records.items():
            before = earlier.get(bucket, b"")
            lacks[bucket] = _all_of(record) if not before else self._unlike(bucket, before, record)
            if before != record:
                rows[bucket_key(bucket)] = record or None
        self._lack(part, lacks)
        self.parts[part] = digest
        return {**rows, part_key(part): digest}

    def _unlike(self, bucket: int, before: bytes, record: bytes) -> int:
        bits = 0
        for place in range(len(record) // PAIR_BYTES):
            known = place_in(before, record[PAIR_BYTES * place : PAIR_BYTES * (place + 1)])
            if known is None or self._lacks.get(bucket, 0) >> known & 1:
                bits |= 1 << place
        return bits

    def take(self, hashed: bytes, digest: bytes) -> bool | None:
        """Mark a state row as received, given its key hash and value hash.

        Return whether the row was missing, or None if it does not match the expected hashes.
        """
        bucket = bucket_of(hashed)
        bits = self._lacks.get(bucket, 0)
        if not bits:
            return False
        record = self._shelf.get(bucket_key(bucket)) or b""
        place = place_in(record, hashed)
        if place is None or not bits >> place & 1:
            return False
        if record[PAIR_BYTES * place + 32 : PAIR_BYTES * (place + 1)] != digest:
            return None
        self._set(bucket, bits ^ 1 << place)
        self.missing[part_of(hashed)] -= 1
        return True


def _all_of(record: bytes) -> int:
    return (1 << len(record) // PAIR_BYTES) - 1
