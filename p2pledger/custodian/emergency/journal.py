"""The journal of emergency summaries that were opened without the chain, as rows of a store.

It consists of sequences, each numbered and hash-linked. The organisation's own is in its database. A machine's is in
its spool, and is copied to the database afterwards, so that any machine can list and anchor it.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health.access.emergency import EmergencyAnchor, OfflineHead, OfflineOpening
from p2pledger.health.access.emergency_sequences import EmergencySequenceAnchor, sequence_start
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, Bytes32, Signature
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

ENTRIES, SEQUENCES = "emergency openings", "emergency sequences"
_LOST = "lost emergency openings"
"""The entries that only the chain has, since a restore. The last of a run has its hash, and the others are empty."""
ORGANISATION = b""
"""The id of the organisation's own sequence."""


class Entry(Record, frozen=True):
    """A journal entry as the organisation stores it."""

    opening: OfflineOpening
    signature: Signature
    salt: Bytes32
    """The salt of the commitment to the reason."""
    reason: Annotated[str, Meta(max_length=4096)]

    def operation(self, sequence: bytes) -> EmergencyAnchor | EmergencySequenceAnchor:
        """Build the operation that logs this entry of a sequence on the chain."""
        if sequence == ORGANISATION:
            return EmergencyAnchor(self.opening, self.signature)
        return EmergencySequenceAnchor(Bytes16(sequence), self.opening, self.signature)


class Progress(Record, frozen=True):
    """How many entries a sequence has, and how many of them have been passed on."""

    count: int = 0
    anchored: int = 0
    shared: int = 0
    """In a spool: how many of them the database has."""


@dataclass(frozen=True, slots=True)
class Journal:
    """The sequences in one store. All calls block, and raise StoreError."""

    store: Store

    def sequences(self) -> dict[bytes, Progress]:
        """Return the progress of each sequence, the organisation's first."""
        found = sorted(self.store.all(SEQUENCES)) if self.store.location.exists() else []
        return {sequence: decode(Progress, data, ROW_BYTES_MAX) for sequence, data in found}

    def next_place(self, sequence: bytes) -> tuple[int, Bytes32]:
        """Return the `number` and the `previous` of a sequence's next entry. Raises InvalidInput if it is broken."""
        with self.store.reading() as rows:
            return _next_place(rows, sequence)

    def append(self, sequence: bytes, entry: Entry) -> None:
        """Durably add an entry. Raises InvalidInput unless it follows the last one."""
        opening = entry.opening
        with self.store.transaction() as rows:
            if (opening.number, opening.previous) != _next_place(rows, sequence):
                raise InvalidInput(f"opening {opening.number} does not follow the last one; prepare it again")
            rows.put(ENTRIES, {_name(sequence, opening.number): encode(entry)})
            _advance(rows, sequence, Progress(count=opening.number))

    def entries(self, sequence: bytes, after: int = 0) -> list[Entry]:
        """Return a sequence's entries with numbers above `after`. Raises InvalidInput if one is missing or altered."""
        with self.store.reading() as rows:
            numbers = range(after + 1, _progress(rows, sequence).count + 1)
            found = rows.get_many(ENTRIES, (_name(sequence, number) for number in numbers))
            lost = rows.get_many(_LOST, (_name(sequence, number) for number in numbers))
            previous, entries = _hash_of(rows, sequence, after) if numbers else b"", list[Entry]()
        for number in numbers:
            if _name(sequence, number) in lost:
                previous = lost[_name(sequence, number)]
                continue
            entry = _decoded(found.get(_name(sequence, number)), number)
            if (entry.opening.number, entry.opening.previous) != (number, previous):
                raise _broken(number)
            previous = entry.opening.hash
            entries.append(entry)
        return entries

    def advance(self, sequence: bytes, reached: Progress) -> None:
        """Note how far a sequence has been passed on. No number ever goes down."""
        with self.store.transaction() as rows:
            _advance(rows, sequence, reached)

    def continue_from(self, head: OfflineHead, set_aside: Callable[[Mapping[int, bytes]], None]) -> bool:
        """Make the organisation's sequence continue from the chain's, and return whether a restore had left it behind.

        Call this after submitting all entries. Those that the chain has refused have numbers that it has given to other
        openings. They are passed to `set_aside`, and then removed.
        """
        with self.store.transaction() as rows:
            ours = _progress(rows, ORGANISATION)
            if head.count <= ours.anchored:
                return False
            if head.count <= ours.count and _hash_of(rows, ORGANISATION, head.count) == head.hash:
                return False
            names = {one: _name(ORGANISATION, one) for one in range(ours.anchored + 1, max(ours.count, head.count) + 1)}
            set_aside({one: data for one, name in names.items() if (data := rows.get(ENTRIES, name)) is not None})
            rows.delete(ENTRIES, names.values())
            rows.put(_LOST, {name: b"" for one, name in names.items() if one < head.count})
            rows.put(_LOST, {names[head.count]: head.hash})
            rows.put(SEQUENCES, {ORGANISATION: encode(Progress(head.count, head.count))})
        return True

    def adopt(self, sequence: bytes, entries: Mapping[int, bytes], anchored: int) -> set[int]:
        """Add encoded entries from another copy of a sequence, and return the numbers of those that contradict ours.

        The two copies have parted at the first entry that differs, so no later one is added either.
        """
        with self.store.transaction() as rows:
            ours = rows.get_many(ENTRIES, (_name(sequence, number) for number in entries))
            differing = (one for one, data in entries.items() if ours.get(_name(sequence, one), data) != data)
            parted = min(differing, default=None)
            agreed = {number: data for number, data in entries.items() if parted is None or number < parted}
            rows.put(ENTRIES, {_name(sequence, number): data for number, data in agreed.items()})
            last = max(agreed, default=0)
            _advance(rows, sequence, Progress(last, min(anchored, last)))
        return entries.keys() - agreed.keys()


def _name(sequence: bytes, number: int) -> bytes:
    return encode((sequence, number))


def _progress(rows: Rows, sequence: bytes) -> Progress:
    data = rows.get(SEQUENCES, sequence)
    return Progress() if data is None else decode(Progress, data, ROW_BYTES_MAX)


def _advance(rows: Rows, sequence: bytes, reached: Progress) -> None:
    before = _progress(rows, sequence)
    after = replace(
        before,
        count=max(before.count, reached.count),
        anchored=max(before.anchored, reached.anchored),
        shared=max(before.shared, reached.shared),
    )
    if after != before:
        rows.put(SEQUENCES, {sequence: encode(after)})


def _next_place(rows: Rows, sequence: bytes) -> tuple[int, Bytes32]:
    count = _progress(rows, sequence).count
    return count + 1, _hash_of(rows, sequence, count)


def _hash_of(rows: Rows, sequence: bytes, number: int) -> Bytes32:
    """Return the `previous` of the entry after this one."""
    if known := rows.get(_LOST, _name(sequence, number)):
        return Bytes32(known)
    if number:
        return _decoded(rows.get(ENTRIES, _name(sequence, number)), number).opening.hash
    return Bytes32(bytes(32)) if sequence == ORGANISATION else sequence_start(sequence)


def _decoded(data: bytes | None, number: int) -> Entry:
    try:
        return decode(Entry, data or b"", ROW_BYTES_MAX)
    except InvalidInput as error:
        raise _broken(number) from error


def _broken(number: int) -> InvalidInput:
    return InvalidInput(f"the journal of openings is broken at number {number}: an entry is lost or altered")
