"""`p2pledger medicine capture`, `validate` and `document`: EPCIS events of a house and its partners, in and out."""

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.applications import medicine as desk
from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import CommandContext, with_session
from p2pledger.cli.common.values import Hex
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, Refused

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from p2pledger.custodian.service.database import Tables
    from p2pledger.medicines.capture import Order, Unsaid
    from p2pledger.medicines.epcis.events import Event
    from p2pledger.medicines.event_store import CapturedEvents


@click.command("capture")
@click.argument("file", type=FILE)
@click.option("--pack", metavar="SSCC", help="The case of new packages, where no event tells it.")
@click.option("--to", type=Hex(32), metavar="ADDRESS", help="Where packs are shipped, from the receiver's 'address'.")
@click.option("--units", type=click.IntRange(min=1), help="How many packages you have counted in a pack that has come.")
@click.option("--tell", multiple=True, metavar="ORGANISATION", help="As in 'receive'.")
@click.option("--keep-only", is_flag=True, help="Tell the chain nothing: the events are a partner's, or it has them.")
@with_connection
def capture(
    connection: Connection,
    file: Path,
    pack: str | None,
    to: bytes | None,
    units: int | None,
    tell: tuple[str, ...],
    keep_only: bool,
) -> None:
    """Take in an EPCIS document, JSON of version 2.0 or XML of 1.2: do on the chain what its events say, and keep them.

    An event counts once. After a failure run it again: it goes on where it was.
    """
    from p2pledger.medicines.capture import Unsaid
    from p2pledger.primitives.ids import AccountKey

    case, receiver = None if pack is None else desk._sscc(pack), None if to is None else AccountKey(to)
    unsaid = None if keep_only else Unsaid(case, receiver, units, contacts(connection, tell))
    rows = []
    for event, result in capturing(connection, _read(file), unsaid):
        if isinstance(result, Refused):
            raise result
        rows.append({"time": event.event_time, "place": _place(event), "step": event.biz_step, "result": result})
    connection.session.show_all(rows, ["time", "place", "step", "result"])


def capturing(
    connection: Connection, events: "Sequence[Event]", unsaid: "Unsaid | None"
) -> "Iterator[tuple[Event, str | Refused]]":
    """Each step captures the next event by time, and says what became of it; without `unsaid` they are only kept.

    Raises InvalidInput at once, before anything is done.
    """
    from msgspec.structs import replace

    from p2pledger.medicines.capture import orders
    from p2pledger.medicines.epcis.documents import read_document, write_document
    from p2pledger.medicines.epcis.events import when

    captured = _captured(connection)
    are_known = captured.known(events)
    nothing: list[tuple[Order, ...]] = [() for _ in events]
    planned = nothing if unsaid is None else orders(events, are_known, desk._names(connection), unsaid)
    for event in events:
        _place(event)
        read_document(write_document([event], event.event_time))  # one that cannot be read back would fail every query

    def step(event: "Event", its: "Sequence[Order]") -> str | Refused:
        if all(captured.known([event])):  # also from this document, or from one that was waiting before it
            return "known before"
        try:
            _carry_out_all(connection, captured, event, its)
        except Refused as refusal:
            return refusal
        captured.keep(replace(event, record_time=now()))
        return "on the chain" if its else "kept"

    ordered = sorted(zip(events, planned, strict=True), key=lambda one: when(one[0]))
    return ((event, step(event, its)) for event, its in ordered)


@click.command("validate")
@click.argument("files", type=FILE, nargs=-1, required=True)
@with_session
def validate(session: CommandContext, files: tuple[Path, ...]) -> None:
    """Check EPCIS documents offline: show each event's id by the CBV hash, or why a document is refused."""
    from p2pledger.medicines.epcis.event_hash import event_id

    rows: list[dict[str, object]] = []
    for file in files:
        try:
            rows += [{"file": file, "place": _place(one), "id": event_id(one), "refused": None} for one in _read(file)]
        except InvalidInput as error:
            rows.append({"file": file, "place": None, "id": None, "refused": str(error)})
    session.show_all(rows, ["file", "place", "id", "refused"])
    if refused := sum(row["refused"] is not None for row in rows):
        raise InvalidInput(f"{refused} of {counted(len(files), 'document is', 'documents are')} refused")


def _read(file: Path) -> "Sequence[Event]":
    from p2pledger.medicines.epcis.documents import BYTES_MAX
    from p2pledger.medicines.epcis.xml import read_json_or_xml
    from p2pledger.node.home.home import read_bounded

    try:
        return read_json_or_xml(read_bounded(file, BYTES_MAX))
    except FileNotFoundError as error:
        raise InvalidInput(f"{file} does not exist") from error


def _place(event: "Event") -> str | None:
    """Where it was read; raises InvalidInput for a wrong check digit."""
    from p2pledger.medicines.epcis.identifiers import place

    return None if event.read_point is None else place(event.read_point.id)


@click.command("document")
@click.argument("code")
@click.option("--xml", is_flag=True, help="As EPCIS 1.2, for partners that read no JSON.")
@with_connection
def document(connection: Connection, code: str, xml: bool) -> None:
    """Write what you have captured of a package or pack as an EPCIS document, to stdout."""
    from p2pledger.medicines.capture import known_as, way_of
    from p2pledger.medicines.epcis.documents import write_document
    from p2pledger.medicines.epcis.event_hash import with_ids
    from p2pledger.medicines.epcis.xml import write_xml

    name = known_as(desk._printed(code))
    if name is None:
        raise InvalidInput("the code has no serial number (21): scan the square code on the package itself")
    events = way_of(name, _captured(connection).about)
    if not events:
        raise InvalidInput(f"nothing was captured of {name}")
    write = write_xml if xml else write_document
    click.echo(write(with_ids(events), now()), nl=False)


def now() -> str:
    """As documents write a time."""
    from datetime import UTC, datetime

    from p2pledger.cli.common.clock import now_ms

    return datetime.fromtimestamp(now_ms() / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def contacts(connection: Connection, tell: "Sequence[str]") -> tuple[bytes, ...]:
    """Who we are, sealed to each of these members."""
    from p2pledger.medicines.client import contact

    return tuple(contact(connection.organisation().organisation, connection.card(name).box) for name in tell)


def tables(connection: Connection) -> "Tables":
    from p2pledger.custodian.service.database import Tables

    return Tables(connection.home().layout.office_tables, connection.organisation().custodian)


def _captured(connection: Connection) -> "CapturedEvents":
    from p2pledger.medicines.event_store import CapturedEvents

    return CapturedEvents(tables(connection))


def _carry_out_all(
    connection: Connection, captured: "CapturedEvents", event: "Event", orders: "Sequence[Order]"
) -> None:
    """From where an earlier try has ended; what that had sent may be on the chain."""
    from p2pledger.medicines.capture import is_carried_out

    begun = captured.begun(event)
    for number, order in enumerate(orders[begun.orders :], start=begun.orders):
        captured.note(event, number, is_sent=True)
        try:
            _carry_out(connection, order)
        except Refused:
            trader, own = desk._trader(connection), desk._own_node(connection)
            house, was_sent = trader.wallet.account, begun.is_sent and number == begun.orders
            now_ms = own.time_ms(house)
            if not was_sent or not own.ask(house, partial(is_carried_out, order=order, trader=trader, time_ms=now_ms)):
                captured.note(event, number)
                raise
        captured.note(event, number + 1)


def _carry_out(connection: Connection, order: "Order") -> None:
    """By the house's own key for what it makes, else by the one that holds the things or is to receive them."""
    from p2pledger.health.medicines.contracts import PackReceive, UnitsCommission
    from p2pledger.medicines.capture import PackOrder, Repacking, moves
    from p2pledger.medicines.client import commission

    house = connection.organisation().account
    match order:
        case UnitsCommission():
            connection.ask(house, lambda ledger: commission(ledger, [order]))
        case Repacking():
            for move in desk._own_node(connection).ask(house, lambda ledger: moves(ledger, order)):
                desk._as_holder_of_units(connection, move.units, move)
        case PackOrder():
            is_receiver = isinstance(order.operation, PackReceive)
            desk._as_holder(connection, order.pack, lambda _: order.operation, is_receiver)
        case _:
            desk._as_holder_of_units(connection, order.units, order)


def _join() -> None:
    """`cli.medicine` imports this module at its end, for these commands."""
    desk.medicine.add_command(capture)
    desk.medicine.add_command(document)
    desk.medicine.add_command(validate)


_join()
