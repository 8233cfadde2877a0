"""`p2pledger patient missing`, `enrol` and `dismiss`: account for the patients whom a restore has lost."""

from contextlib import suppress
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import home_vault
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.desk import DeskOptions, with_desk
from p2pledger.client.plurals import counted
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.custodian.patients.desk import PatientDesk
    from p2pledger.custodian.patients.enrolment_hold import MissingPatient

_CLERK = click.option(
    "--clerk", required=True, metavar="SUBJECT", help="Who has checked this, as the staff list names them."
)
_COLUMNS = ["pid", "origin", "restrictions", "height", "in the vault", "merged with"]


@click.command()
@with_desk
def missing(options: DeskOptions) -> None:
    """List the patients whom the chain has, but the identifier table has lost in a restore.

    New patients are not enrolled while there are any, and the exit status is then 1.

    \b
    Example:
      p2pledger patient missing
    """
    from p2pledger.custodian.backup.restore_losses import tables_of
    from p2pledger.custodian.patients.directory import PatientDirectory
    from p2pledger.custodian.patients.enrolment_hold import merged_among
    from p2pledger.custodian.patients.index import identifiers_in
    from p2pledger.custodian.patients.patient_resource import patient_resource

    patients, vault = _missing(options), home_vault(options.connection, options.connection.home())
    tables = tables_of(options.connection.home())
    merged = merged_among(tables, patients)
    directory = PatientDirectory(tables, options.connection.organisation().custodian)
    rows = [
        {
            "pid": one.pid,
            "origin": "wallet" if one.has_wallet else "enrolled",
            "restrictions": one.has_restrictions,
            "height": one.registered,
            "in the vault": [
                "|".join(name) for name in identifiers_in([patient_resource(vault, vault.chart(one.pid))])
            ],
            "merged with": sorted(directory.references(merged[one.pid]).values()) if one.pid in merged else [],
        }
        for one in patients
    ]
    options.connection.session.show_all(rows, _COLUMNS)
    if not all(one.has_wallet for one in patients):
        say(
            "To find the enrolled patients again, replay the ADT messages, and in overlay mode run 'p2pledger gateway "
            "enrol'."
        )
    if any(one.has_wallet for one in patients):
        say(
            "For patients with wallets, run 'p2pledger identity import-identifiers' again, or 'p2pledger patient enrol "
            "PATIENT --pid PID'. If one has no chart here, run 'p2pledger patient dismiss PID'."
        )
    if patients:
        raise click.exceptions.Exit(1)
    say("no patient is missing")


@click.command()
@click.argument("who", metavar="PATIENT")
@click.option(
    "--pid", type=Hex(16), help="The patient's pid on the chain, as her wallet shows it. [default: a new one]"
)
@_CLERK
@with_desk
def enrol(options: DeskOptions, who: str, pid: bytes | None, clerk: str) -> None:
    """Enrol one patient, even while others are missing after a restore.

    Ask the patient first whether she uses a wallet with this hospital, and if so, give its --pid. A new identity has
    none of her restrictions.

    \b
    Example:
      p2pledger patient enrol Patient/123 --clerk m.rossi --gateway gw
    """
    _require_listed(options, clerk)
    system, bar, value = who.rpartition("|")
    if not bar and not who.startswith("Patient/"):
        raise InvalidInput(f"patient {who!r} must be Patient/ID or SYSTEM|VALUE")
    with suppress(Unavailable):  # A clerk's word must count during an outage too.
        _missing(options)  # The comparison may recognise her.
    source, entry = ((system, value), None) if bar else options.upstream_entry(who.removeprefix("Patient/"))

    async def work(desk: "PatientDesk") -> bytes:
        if pid is not None and await desk.find(pid) is None:
            raise InvalidInput(f"{pid.hex()} is not a patient of this organisation")
        return await desk.registry.enrol_confirmed(source, entry, pid, clerk)

    options.connection.session.show({"pid": options.run(work)})


@click.command()
@click.argument("pids", metavar="[PID]...", nargs=-1, type=Hex(16))
@click.option(
    "--all", "is_all", is_flag=True, help="All missing patients, except those who are merged or have restrictions."
)
@_CLERK
@with_desk
def dismiss(options: DeskOptions, pids: tuple[bytes, ...], is_all: bool, clerk: str) -> None:
    """Stop waiting for missing patients, because they have no chart here or cannot be identified.

    If such a patient does have a chart, it gets a new identity without her restrictions, until you merge the two.

    \b
    Example:
      p2pledger patient dismiss 5f0c9a1e7b3d42c8a6e1f09d3b7c2a54 --clerk m.rossi
    """
    from p2pledger.custodian.backup.restore_losses import tables_of
    from p2pledger.custodian.patients.enrolment_hold import HoldRows, merged_among

    if is_all == bool(pids):
        raise InvalidInput("give either the pids from 'p2pledger patient missing', or --all")
    _require_listed(options, clerk)
    patients, tables = _missing(options), tables_of(options.connection.home())
    merged = merged_among(tables, patients)
    chosen = [*dict.fromkeys(pids)] or [x.pid for x in patients if not x.has_restrictions and x.pid not in merged]
    with tables.transaction() as rows:
        HoldRows(rows).dismiss(chosen, clerk)
    left = len(patients) - len(chosen)
    options.connection.session.show({"dismissed": len(chosen), "still missing": left})
    if not left:
        say("new patients are enrolled again")
    elif is_all:
        have = counted(left, "patient has", "patients have")
        say(f"{have} restrictions or a merged chart; identify each, or dismiss her by pid")
        raise click.exceptions.Exit(1)


def _missing(options: DeskOptions) -> "list[MissingPatient]":
    from p2pledger.custodian.backup.restore_comparison import compare, is_uncompared
    from p2pledger.custodian.backup.restore_losses import tables_of
    from p2pledger.custodian.patients.enrolment_hold import missing_patients

    home = options.connection.home()
    tables = tables_of(home)
    if is_uncompared(tables):
        options.run(lambda desk: compare(desk.ledger, home, tables))
    return missing_patients(tables)


def _require_listed(options: DeskOptions, clerk: str) -> None:
    """Raise InvalidInput unless the clerk is on the staff list. An organisation that has no list can name anybody."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.backup.restore_losses import tables_of
    from p2pledger.custodian.staff.list_file import read_staff_file, staff_files
    from p2pledger.custodian.staff.pushed import PushedStore

    home = options.connection.home()
    file = home.layout.root / home.config.vault.staff
    tables = tables_of(home)
    has_list = exists(file) or staff_files(file, tables).read() or PushedStore().current(tables).entries
    if not clerk.strip() or (has_list and read_staff_file(file, tables).employee(clerk, now_ms()) is None):
        raise InvalidInput(f"--clerk {clerk!r} has no current role in {file}")
