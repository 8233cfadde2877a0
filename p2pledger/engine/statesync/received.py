"""What has come of a state so far. Keys and values are on the shelf; in memory is a bit for each row that is missing.

| key on the shelf | value                                                      |
|------------------|------------------------------------------------------------|
| `s` key          | value of the state                                         |
| `k` bucket (3)   | the bucket's (key hash ‖ value hash) pairs, as in the tree |
| `p` part (2)     | the hash of a part, all of whose buckets are here          |

Rows may be here that are not wanted any more, since the state goes on: only those count which a bucket names.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from p2pledger.engine.ports import Shelf
from p2pledger.state.tree import PAIR_BYTES, bucket_of, buckets_of, key_hash, part_of, value_hash

ROW, BUCKET, PART = b"s", b"k", b"p"
SLICE = 1_000
"""Rows looked at before others get their turn: some ten milliseconds."""


def bucket_key(bucket: int) -> bytes:
    """Where a bucket is on the shelf."""
    return BUCKET + bucket.to_bytes(3, "big")


def part_key(part: int) -> bytes:
    """Where the hash of a part is."""
    return PART + part.to_bytes(2, "big")


def buckets_on(shelf: Shelf, part: int) -> dict[int, bytes]:
    """All of a part, as they are there."""
    buckets = dict.fromkeys(buckets_of(part), b"")
    for key, record in shelf.scan(BUCKET, buckets_of(part).start.to_bytes(3, "big")):
        bucket = int.from_bytes(key, "big")
        if bucket not in buckets:
            break
        buckets[bucket] = record
    return buckets


def place_in(record: bytes, hashed: bytes) -> int | None:
    """Which pair of a bucket is that of a key."""
    at = record.find(hashed)
    return None if at % PAIR_BYTES else at // PAIR_BYTES


class HeldState:
    """Which rows are on the shelf."""

    def __init__(self, shelf: Shelf) -> None:
        self.reached = b""
        """The key up to which somebody has looked: the next one begins there, whatever checkpoint is shown then."""
        self.parts: dict[int, bytes] = {}
        """The hashes of those parts whose pairs are here."""
        self.missing: Counter[int] = Counter()
        """How many rows each of these parts lacks."""
        self._shelf = shelf
        self._lacks: dict[int, int] = {}
        """By bucket, a bit for each pair whose row is missing, the lowest for the first; none where nothing is."""

    def recall(self) -> Iterator[None]:
        """Find out what an earlier life has taken, slice by slice."""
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
        """These are the buckets of a part now; what changes on the shelf. Rows that are the same stay."""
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
        """A row came, by the hashes of key and value: whether it was missing. None: its value is another one."""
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
