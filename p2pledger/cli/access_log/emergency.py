"""`p2pledger access emergency`: read a patient's emergency note while the ledger is down, and log it afterwards."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, tables_of, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.emergency.store import EmergencyStore
    from p2pledger.records.emergency import EmergencyCapsule


@click.group(cls=CommandGroup)
def emergency() -> None:
    """Read emergency notes while the ledger is unreachable.

    A patient encrypts a note for one organisation ('seal'), which keeps it ('store'). In an emergency, staff decrypt
    it without the ledger ('open'). The organisation must then log the opening on the chain within a day ('anchor').
    """


@emergency.command("seal")
@click.argument("summary", type=FILE)
@click.option("--for", "recipient", required=True, metavar="ORGANISATION", help="The member that may open the note.")
@click.option("--to", "target", type=FILE, required=True, help="Write the capsule (the encrypted note) to this file.")
@with_connection
def seal(connection: Connection, summary: Path, recipient: str, target: Path) -> None:
    """As a patient, sign the emergency note in the file SUMMARY, and encrypt it for one organisation.

    Give the encrypted file to that organisation.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.home.files import read_bounded, write_new
    from p2pledger.records.emergency import SUMMARY_BYTES_MAX, read_capsule, seal_summary
    from p2pledger.sdk.lookups import box_of

    patient, member = connection.persona(), connection.member(recipient)
    try:
        content = read_bounded(summary, SUMMARY_BYTES_MAX)
    except FileNotFoundError as error:
        raise InvalidInput(f"{summary} does not exist") from error
    box = box_of(connection, patient, member.organisation)
    data = seal_summary(patient, member.organisation, connection.founding().chain, box, content, now_ms())
    write_new(target, data, 0o600)
    connection.session.show(
        {"capsule": read_capsule(data).hash, "for": member.name, "pid": patient.did, "file": target}
    )


@emergency.command("store")
@click.argument("file", type=FILE)
@with_connection
def store(connection: Connection, file: Path) -> None:
    """Store a patient's encrypted emergency note FILE in the custodian's database.

    The command first checks the patient's key on the chain.
    """
    from p2pledger.home.files import read_bounded
    from p2pledger.records.emergency import SUMMARY_BYTES_MAX

    summaries = _summary_store(connection)
    try:
        data = read_bounded(file, 2 * SUMMARY_BYTES_MAX)
    except FileNotFoundError as error:
        raise InvalidInput(f"{file} does not exist") from error

    async def work(ledger: "LedgerClient") -> "EmergencyCapsule":
        return await summaries.keep(ledger, data)

    kept = connection.ask(connection.organisation().account, work)
    connection.session.show({"pid": kept.pid, "made": moment(kept.made_ms), "capsule": kept.hash})


@emergency.command("open")
@click.argument("pid", type=Hex(16))
@click.option(
    "--reason", required=True, help="Why you are opening the note. The patient and the reviewer will read this."
)
@click.option(
    "--exact", "is_exact", is_flag=True, help="Open the note of this pid, even if a merged identity has a newer one."
)
@with_connection
def open_(connection: Connection, pid: bytes, reason: str, is_exact: bool = False) -> None:
    """Print a patient's emergency note without contacting the ledger.

    The opening is first recorded in the journal. If the ledger is reachable, break the glass instead, with
    'record ask --purpose BTG'. Exits with status 4 if an earlier opening is more than a day old and has not been logged
    on the chain with 'anchor', or if this machine's last copy of the state says that the patient forbids emergency
    access or that you are suspended.
    """
    import sys

    from p2pledger.hospital.emergency_notes import open_note

    shown = open_note(connection, _summary_store_in_outages(connection), pid, reason, is_exact=is_exact)
    sys.stdout.buffer.write(shown.content)
    sys.stdout.flush()
    say(
        f"opening {shown.entry.number} is recorded; the summary was made {moment(shown.made_ms)}. Log the opening on "
        "the chain within a day: p2pledger access emergency anchor"
    )


@emergency.command("anchor")
@with_connection
def anchor(connection: Connection) -> None:
    """Log all new openings of emergency notes on the chain.

    Patients can then see them, and they await review.
    """
    summaries = _summary_store(connection)

    async def work(ledger: "LedgerClient") -> int:
        return await summaries.anchor(ledger)

    connection.session.show({"anchored": connection.ask(connection.organisation().account, work)})


@emergency.command("status")
@with_connection
def status(connection: Connection) -> None:
    """List the emergency notes that this organisation has opened.

    The list shows which openings are not logged on the chain yet. One that was made while the database was down has
    the id of its machine's own sequence.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.access.emergency import ANCHOR_WITHIN_MS

    summaries, now = _summary_store_in_outages(connection), now_ms()
    rows = [
        {
            "opening": one.opening.number,
            "sequence": one.sequence or None,
            "when": moment(one.opening.opened_ms),
            "pid": one.opening.pid,
            "anchored": one.is_anchored,
            "overdue": not one.is_anchored and now - one.opening.opened_ms > ANCHOR_WITHIN_MS,
        }
        for one in summaries.listed()
    ]
    sequence = ["sequence"] * any(row["sequence"] for row in rows)
    connection.session.show_all(rows, ["opening", *sequence, "when", "pid", "anchored", "overdue"])
    waiting = [row for row in rows if not row["anchored"]]
    say(
        f"{counted(summaries.count(), 'patient has', 'patients have')} a summary here; "
        f"{counted(len(waiting), 'opening is', 'openings are')} not on the chain yet"
    )


def _summary_store(connection: Connection) -> "EmergencyStore":
    from p2pledger.custodian.two_machines.upkeep import emergency_store

    return emergency_store(connection.home(), tables_of(connection), connection.epochs().can)


def _summary_store_in_outages(connection: Connection) -> "EmergencyStore":
    """Open the store, and see that this machine's copy of a shared database can stand in, even if no service runs."""
    from p2pledger.custodian.two_machines.upkeep import copy_keeper

    if (tables := tables_of(connection)).is_shared:
        copy_keeper(connection.home(), tables).prepare_for_command()
    return _summary_store(connection)
