"""`p2pledger medicine capture`, `validate` and `document`: import and export EPCIS events."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.values import Hex
from p2pledger.client.plurals import counted
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, Refused

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.applications.medicines.epcis.events import Event


@click.command("capture")
@click.argument("file", type=FILE)
@click.option("--pack", metavar="SSCC", help="The case for new packages that no event in the document packs.")
@click.option("--to", type=Hex(32), metavar="ADDRESS", help="The receiver of shipments, from their 'medicine address'.")
@click.option("--partners", type=FILE, help="A CSV file with the columns 'gln' and 'address', to use instead of --to.")
@click.option("--units", type=click.IntRange(min=1), help="The number of packages that you counted in a delivery.")
@click.option("--tell", multiple=True, metavar="ORGANISATION", help="As for 'medicine receive'.")
@click.option("--keep-only", is_flag=True, help="Store the events without changing the ledger, as for a partner's.")
@with_connection
def capture(
    connection: Connection,
    file: Path,
    pack: str | None,
    to: bytes | None,
    units: int | None,
    tell: tuple[str, ...],
    keep_only: bool,
    partners: Path | None = None,
) -> None:
    """Carry out the events of an EPCIS document (JSON-LD or XML) on the ledger, and store them.

    Each event is carried out only once. After a failure, run the command again and it resumes where it stopped.
    """
    from p2pledger.applications.medicines.capture import CaptureOptions, read_partners
    from p2pledger.applications.medicines.capture_setup import capture_job, contacts
    from p2pledger.applications.medicines.trading import pack_name
    from p2pledger.home.files import read_text
    from p2pledger.primitives.ids import AccountKey

    case, receiver = None if pack is None else pack_name(pack), None if to is None else AccountKey(to)
    known = {} if partners is None else read_partners(read_text(partners), partners.name)
    unsaid = None if keep_only else CaptureOptions(case, receiver, units, contacts(connection, tell), known)
    rows: list[dict[str, object]] = []
    for done in capture_job(connection, _read(file), unsaid).run():
        if isinstance(done.result, Refused):
            if rows:
                say(f"{counted(len(rows), 'event was', 'events were')} captured first, and will be skipped next time")
            raise done.result
        event = {"time": done.event.event_time, "place": _place(done.event), "step": done.event.biz_step}
        rows.append({**event, "result": done.result, "note": done.note})
    connection.session.show_all(rows, ["time", "place", "step", "result", "note"])


@click.command("validate")
@click.argument("files", type=FILE, nargs=-1, required=True)
@with_session
def validate(session: CommandContext, files: tuple[Path, ...]) -> None:
    """Check EPCIS documents offline, and show each event's CBV hash ID or why the document is refused."""
    from p2pledger.applications.medicines.epcis.event_hash import event_id

    rows: list[dict[str, object]] = []
    for file in files:
        try:
            rows += [{"file": file, "place": _place(one), "id": event_id(one), "refused": None} for one in _read(file)]
        except InvalidInput as error:
            rows.append({"file": file, "place": None, "id": None, "refused": str(error)})
    session.show_all(rows, ["file", "place", "id", "refused"])
    if refused := sum(row["refused"] is not None for row in rows):
        raise InvalidInput(f"refused {refused} of {counted(len(files), 'document', 'documents')}")


def _read(file: Path) -> "Sequence[Event]":
    """Return the events of a file, and warn of anything else in it."""
    from p2pledger.applications.medicines.epcis.documents import BYTES_MAX
    from p2pledger.applications.medicines.epcis.xml import parse_json_or_xml
    from p2pledger.home.files import read_bounded

    try:
        read = parse_json_or_xml(read_bounded(file, BYTES_MAX))
    except FileNotFoundError as error:
        raise InvalidInput(f"{file} does not exist") from error
    for warning in read.warnings:
        say(f"{file.name}: {warning}")
    return read.events


def _place(event: "Event") -> str | None:
    """Return the GLN or URI of an event's read point. Raises InvalidInput for a wrong check digit."""
    from p2pledger.applications.medicines.epcis.identifiers import place

    return None if event.read_point is None else place(event.read_point.id)


@click.command("document")
@click.argument("code")
@click.option("--xml", is_flag=True, help="Write EPCIS 1.2 in XML, for partners that cannot read JSON-LD.")
@with_connection
def document(connection: Connection, code: str, xml: bool) -> None:
    """Write the captured history of a package or pack to stdout as an EPCIS document."""
    from p2pledger.applications.medicines.capture_setup import captured_events
    from p2pledger.applications.medicines.epcis.documents import write_document
    from p2pledger.applications.medicines.epcis.event_hash import with_ids
    from p2pledger.applications.medicines.epcis.gs1 import read_code
    from p2pledger.applications.medicines.epcis.xml import write_xml
    from p2pledger.applications.medicines.history import known_as, package_history

    name = known_as(read_code(code))
    if name is None:
        raise InvalidInput("the code has no serial number (21): scan the square code on the package itself")
    events = package_history(name, captured_events(connection).about)
    if not events:
        raise InvalidInput(f"no captured event mentions {name}")
    write = write_xml if xml else write_document
    click.echo(write(with_ids(events), now()), nl=False)


def now() -> str:
    """Return the current time in the format of EPCIS documents."""
    from p2pledger.applications.medicines.capture_setup import document_time
    from p2pledger.cli.common.clock import now_ms

    return document_time(now_ms())


__getattr__ = names_of(__name__)
