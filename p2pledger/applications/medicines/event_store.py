"""The EPCIS events that an organisation has captured, stored encrypted in the tables of `office.db`."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from p2pledger.applications.medicines.capture import identifiers_of
from p2pledger.applications.medicines.epcis.context import expanded, prefixes_of
from p2pledger.applications.medicines.epcis.documents import read_stored, write_stored
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.events import Event, named_in
from p2pledger.applications.medicines.history import named_as
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import U64

TABLE = "medicine events"
BEGUN = "medicine events begun"
"""The name of the database table that records whether each EPCIS event has reached the ledger."""
DECLARED = "medicine events declared errors"
"""The name of the database table that indexes the event IDs which stored error declarations refer to."""
_IS_COMPLETE = b""
"""The row of DECLARED that says that the events stored by release 0.2.0, which had no such index, were added."""


class CapturedEvent(Record, frozen=True):
    """A stored EPCIS event, serialised as a document of its own."""

    names: tuple[Annotated[str, Meta(max_length=64)], ...]
    """The SSCCs, or GTINs with serial numbers, of the packs and packages that the event mentions."""
    document: bytes


class EventProgress(Record, frozen=True):
    """How much of an EPCIS event has been recorded on the ledger."""

    orders: U64
    """Above zero if the ledger has some or all of the event."""
    is_sent: bool
    """Whether a transaction was sent whose outcome we do not know."""

    @property
    def may_be_on_ledger(self) -> bool:
        """Whether the ledger may have any part of the event."""
        return self.orders > 0 or self.is_sent


@dataclass(frozen=True, slots=True)
class HashedEvent:
    """An event with its hash ID, which is slow to compute for a large event."""

    event: Event
    id: str

    @classmethod
    def of(cls, event: Event) -> "HashedEvent":
        """Compute an event's hash ID."""
        return cls(event, event_id(event))

    @property
    def row(self) -> bytes:
        """The key under which this EPCIS event is stored in the database.

        An error declaration (a copy of an earlier event that marks it as wrong) has the same hash ID as that event. Its
        key therefore also covers the time of the declaration, so that both can be stored.
        """
        declaration = self.event.error_declaration
        return _row(self.id, "" if declaration is None else declaration.declaration_time)


class CapturedEvents:
    """The store of captured events. Its methods block, and raise StoreError."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def known(self, events: Sequence[HashedEvent]) -> list[bool]:
        """Return for each event whether it was captured before, in whatever document and spelling."""
        there = self._tables.get_many(TABLE, [one.row for one in events])
        return [one.row in there for one in events]

    def stored(self, hashed: HashedEvent) -> Event | None:
        """Return the event that was stored with the same ID, if any."""
        data = self._tables.get(TABLE, hashed.row)
        return None if data is None else _event(data)

    def keep(self, hashed: HashedEvent) -> None:
        """Store an event durably."""
        event, prefixes = hashed.event, prefixes_of(hashed.event.context)
        if event.error_declaration is not None:
            self._index_declaration(event)
        names = {name for uri in named_in(event) if (name := named_as(expanded(uri, prefixes))) is not None}
        self._tables.put(TABLE, {hashed.row: encode(CapturedEvent(tuple(sorted(names)), write_stored(event)))})

    # Progress

    def begun(self, row: bytes) -> EventProgress:
        """Return how much of the EPCIS event in this database row has been recorded on the ledger."""
        data = self._tables.get(BEGUN, row)
        return EventProgress(U64(0), False) if data is None else decode(EventProgress, data, 16)

    def note(self, row: bytes, progress: EventProgress) -> None:
        """Store how much of an EPCIS event has been recorded on the ledger, so that the next attempt can resume."""
        self._tables.put(BEGUN, {row: encode(progress)})

    def note_undone(self, hash_id: str) -> None:
        """Record that the ledger no longer has an event that was declared an error."""
        self.note(_row(hash_id), EventProgress(U64(0), False))

    # Error declarations

    def declared_errors(self, events: Sequence[HashedEvent]) -> set[str]:
        """Return the hash IDs and eventIDs of these events for which an error declaration is already stored."""
        if self._tables.get(DECLARED, _IS_COMPLETE) is None:
            for name, data in self._tables.all(TABLE):
                if not name.endswith(b" "):
                    self._index_declaration(_event(data))
            self._tables.put(DECLARED, {_IS_COMPLETE: b""})
        wanted = {name.encode() for one in events for name in (one.id, one.event.event_id) if name}
        return {name.decode() for name in self._tables.get_many(DECLARED, wanted)}

    def _index_declaration(self, declaration: Event) -> None:
        self._tables.put(DECLARED, {name.encode(): b"" for name in identifiers_of(declaration)})

    def carried_out(self, declarations: Iterable[HashedEvent]) -> list[Event]:
        """Return the events that these error declarations refer to, and that the ledger may have."""
        found, event_ids = {}, set[str]()
        for one in declarations:
            if self.begun(_row(one.id)).may_be_on_ledger:
                found[one.id] = one.event  # It is a copy of the original.
            elif self._tables.get(TABLE, _row(one.id)) is None:  # It may be an inexact copy with the same eventID.
                event_ids |= identifiers_of(one.event) - {one.id}
        for name, hash_id, event in self.all() if event_ids else ():
            is_meant = event.error_declaration is None and not event_ids.isdisjoint((event.event_id, hash_id))
            if is_meant and self.begun(name).may_be_on_ledger:
                found[hash_id] = event
        return list(found.values())

    # Reading

    def all(self, mentioning: Collection[str] | None = None) -> Iterator[tuple[bytes, str, Event]]:
        """Yield (row key, hash ID, event) for all stored events, or for those that mention given packages or packs."""
        for name, data in self._tables.all(TABLE):
            captured = decode(CapturedEvent, data, ROW_BYTES_MAX)
            if mentioning is None or any(one in captured.names for one in mentioning):
                yield name, name.decode().partition(" ")[0], read_stored(captured.document)

    def about(self, name: str) -> Iterator[Event]:
        """Yield the events that mention a package or pack. There is no index, so this decrypts every event."""
        return (event for _, _, event in self.all([name]))


def _row(hash_id: str, declared: str = "") -> bytes:
    return f"{hash_id} {declared}".encode()


def _event(data: bytes) -> Event:
    return read_stored(decode(CapturedEvent, data, ROW_BYTES_MAX).document)
