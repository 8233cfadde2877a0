"""The events that a house has captured from documents, encrypted among its tables."""

from collections.abc import Iterator, Sequence
from typing import Annotated

from msgspec import Meta

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.medicines.capture import named_as
from p2pledger.medicines.epcis.documents import read_document, write_document
from p2pledger.medicines.epcis.event_hash import event_id
from p2pledger.medicines.epcis.events import Event, named_in
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import U64

TABLE = "medicine events"
BEGUN = "medicine events begun"
"""How much of an event the chain has."""


class CapturedEvent(Record, frozen=True):
    """One event as a document of its own."""

    names: tuple[Annotated[str, Meta(max_length=64)], ...]
    """Of the packages and packs in it."""
    document: bytes


class Begun(Record, frozen=True):
    """An event that is being carried out."""

    orders: U64
    """So many are done."""
    is_sent: bool
    """Nobody knows yet what became of the next one."""


class CapturedEvents:
    """By their ids. Its calls block, and raise StoreError."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def known(self, events: Sequence[Event]) -> list[bool]:
        """Which of them were captured before, in whatever document and spelling."""
        ids = [_name(event) for event in events]
        there = self._tables.several(TABLE, ids)
        return [one in there for one in ids]

    def keep(self, event: Event) -> None:
        """Durable when this returns."""
        names = {name for uri in named_in(event) if (name := named_as(uri)) is not None}
        captured = CapturedEvent(tuple(sorted(names)), write_document([event], event.event_time))
        self._tables.put(TABLE, {_name(event): encode(captured)})

    def begun(self, event: Event) -> Begun:
        """How far it was carried out."""
        data = self._tables.get(BEGUN, _name(event))
        return Begun(U64(0), False) if data is None else decode(Begun, data, 16)

    def note(self, event: Event, orders: int, is_sent: bool = False) -> None:
        """So many orders were carried out, and whether the next one is under way: the next try goes on there."""
        self._tables.put(BEGUN, {_name(event): encode(Begun(U64(orders), is_sent))})

    def all(self) -> Iterator[tuple[bytes, str, Event]]:
        """Each with the name of its row, and the id that follows from it."""
        for name, data in self._tables.all(TABLE):
            (event,) = read_document(decode(CapturedEvent, data, ROW_BYTES_MAX).document)
            yield name, name.decode().partition(" ")[0], event

    def about(self, name: str) -> Iterator[Event]:
        """Those that name a package or pack. It goes through all: a second for some twenty thousand."""
        for _, data in self._tables.all(TABLE):
            captured = decode(CapturedEvent, data, ROW_BYTES_MAX)
            if name in captured.names:
                yield from read_document(captured.document)


def _name(event: Event) -> bytes:
    """An event that is declared an error later is another one for us: both are kept."""
    declared = "" if event.error_declaration is None else event.error_declaration.declaration_time
    return f"{event_id(event)} {declared}".encode()
