"""`p2pledger naming`: show and change what names an organisation's patients and staff."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.custodian.service.database import Tables
    from p2pledger.custodian.staff.accounts import StaffAccounts

_NOBODY = "-"
_REPORT_EVERY = 50_000


@click.group(cls=CommandGroup)
def naming() -> None:
    """Add a FHIR server, change the identity provider or rename an account, so that everybody keeps their identity.

    Run these commands with the organisation's home. The services may be running.
    """


@naming.command()
@with_connection
def show(connection: Connection) -> None:
    """Show the recorded identity providers, FHIR servers and identifier systems."""
    from p2pledger.custodian.naming.record import Naming
    from p2pledger.custodian.patients.index import IndexRows
    from p2pledger.custodian.patients.survey import list_systems_once

    list_systems_once(tables := _tables(connection))
    with tables.reading() as rows:
        record, systems = Naming.load(rows), IndexRows(rows).systems()
    shown = [
        ("staff", str(sign_in), [one.name for one in record.services if one.sign_in == sign_in])
        for sign_in in dict.fromkeys((*record.sign_ins, *(one.sign_in for one in record.services)))
    ]
    for system in sorted({*systems, *record.server_systems, *dict(record.adt_systems).values()}):
        users = [one.name for one in record.services if system in (one.overlay_system, one.vault_system)]
        users += [f"ADT {authority}" for authority, one in record.adt_systems if one == system]
        shown.append(("patient ids" if system in record.server_systems else "patient numbers", system, users))
    columns = ["what", "named by", "used by"]
    connection.session.show_all([dict(zip(columns, one, strict=True)) for one in shown], columns)


@naming.command("add-server")
@click.argument("system")
@click.option(
    "--record-numbers",
    metavar="SYSTEM",
    help="Known patients keep their identity if the server has their number in this system. "
    "Without it, those who look alike go to the review list.",
)
@click.option(
    "--same-record-ids",
    is_flag=True,
    help="The server has no hidden record, visit or author under a new id. Needed if any patient has hidden one.",
)
@with_connection
def add_server(connection: Connection, system: str, record_numbers: str | None, same_record_ids: bool) -> None:
    """Declare a further FHIR server, or one that has given its patients new ids.

    SYSTEM is its gateway's overlay.people, or else the server's base URL.

    \b
    Example:
      p2pledger naming add-server http://lab.internal/fhir \\
          --record-numbers https://city.example/mrn
    """
    from p2pledger.custodian.naming import changes as naming_changes

    if not same_record_ids:
        _require_no_restrictions_by_id(connection)
    naming_changes.add_server(_tables(connection), system, record_numbers)
    say("the server is declared; start its gateway, and run 'p2pledger gateway enrol'")


def _require_no_restrictions_by_id(connection: Connection) -> None:
    """List the patients whose restrictions depend on FHIR ids, and raise InvalidInput if there are any."""
    from p2pledger.custodian.patients.directory import PatientDirectory
    from p2pledger.custodian.patients.record_ids import fetch_restricting_by_id

    if pids := fetch_restricting_by_id(connection):
        numbers = PatientDirectory(_tables(connection), connection.organisation().custodian).references(pids)
        connection.session.show_all([{"patient": numbers[one], "pid": one.hex()} for one in pids], ["patient", "pid"])
        raise InvalidInput(
            f"{counted(len(pids), 'patient has', 'patients have')} hidden a record, a visit or an author, which a new "
            "id would show again. Keep those ids when you copy the listed charts, and then add --same-record-ids"
        )


@naming.command("rename-system")
@click.argument("old")
@click.argument("new")
@with_connection
def rename_system(connection: Connection, old: str, new: str) -> None:
    """Give a system of patient numbers a new name. Each number then finds its patient under both names.

    Stop the ADT receiver first. If the command is interrupted, run it again.
    """
    from p2pledger.custodian.naming import changes as naming_changes

    reported = 0

    def progress(count: int) -> None:
        nonlocal reported
        if count - reported >= _REPORT_EVERY:
            reported = count
            say(f"{count:,} numbers so far")

    count = naming_changes.rename_system(_tables(connection), connection.organisation().custodian, (old, new), progress)
    say(f"{counted(count, 'number has', 'numbers have')} the new system too; now change your settings")


@naming.command("sign-in")
@click.option("--issuer", required=True, metavar="URL", help="The new issuer, exactly as it appears in tokens.")
@click.option("--subject-claim", required=True, metavar="CLAIM", help="The claim that will name people, such as sub.")
@click.option("--same-accounts", is_flag=True, help="Everybody has the same account name as now.")
@click.option(
    "--accounts",
    "table",
    type=FILE,
    help=f"A CSV table with the columns old and new, for every account. Write {_NOBODY} for somebody who has left.",
)
@with_connection
def sign_in(connection: Connection, issuer: str, subject_claim: str, same_accounts: bool, table: Path | None) -> None:
    """Change the identity provider or the subject claim.

    \b
    Example:
      p2pledger naming sign-in --issuer https://login.example.org \\
          --subject-claim oid --accounts accounts.csv
    """
    from p2pledger.custodian.naming.changes import add_sign_in, replace_sign_in
    from p2pledger.records.wire.naming_wire import SignIn

    if same_accounts == (table is not None):
        raise click.UsageError("give either --same-accounts or --accounts FILE")
    new, names = SignIn(issuer, subject_claim), None if table is None else _read_names(table)
    with _tables(connection).transaction() as rows:
        if names is None:
            add_sign_in(rows, new)
            done = f"services may now use {new}"
        else:
            moved = counted(replace_sign_in(rows, new, names), "account has", "accounts have")
            done = f"{moved} moved; now put the new staff list in place, change the settings, and restart the services"
    say(done)


def _read_names(table: Path) -> dict[str, str | None]:
    from p2pledger.custodian.staff.list_file import LIST_BYTES_MAX
    from p2pledger.custodian.staff.list_rows import folded_subject, is_no_id
    from p2pledger.home.files import read_text
    from p2pledger.primitives.table import SURPLUS, read_headed
    from p2pledger.primitives.text import OR_WINDOWS_1252

    names: dict[str, str | None] = {}
    for line, row in read_headed(read_text(table, LIST_BYTES_MAX, OR_WINDOWS_1252), str(table), ("old", "new"), "note"):
        new = None if row["new"] == _NOBODY else row["new"]
        if SURPLUS in row or not row["old"] or (new is not None and is_no_id(new)):
            raise InvalidInput(f"{table}, line {line}: give one old name and one new one, or {_NOBODY} for no new one")
        if names.setdefault(folded_subject(row["old"]), new) != new:
            raise InvalidInput(f"{table}, line {line}: an earlier line gives this account another name")
    return names


@naming.command()
@with_connection
def accounts(connection: Connection) -> None:
    """List the staff accounts that have signed in, and those whose holder is in doubt."""
    from p2pledger.custodian.staff.account_rows import AccountRows

    known, columns = _accounts(connection), ["account", "holder", "listed as", "state"]
    holders = known.holders()
    with known.tables.reading() as rows:
        shown = [
            (subject, AccountRows(rows).get(subject).ids.name, known.staff.ids_of(subject).name, holder.value)
            for subject, holder in holders.items()
        ]
    connection.session.show_all([dict(zip(columns, one, strict=True)) for one in shown], columns)


@naming.command()
@click.argument("old")
@click.argument("new")
@click.option("--same-person", is_flag=True, help="The person has already signed in under the new name too.")
@with_connection
def rename(connection: Connection, old: str, new: str, same_person: bool) -> None:
    """Give a member of staff another account name. Change the staff list right afterwards.

    \b
    Example:
      p2pledger naming rename a.weber@city.example a.rossi@city.example
    """
    from p2pledger.custodian.naming.changes import rename_account

    with _tables(connection).transaction() as rows:
        rename_account(rows, old, new, may_join=same_person)
    say("the account is renamed; consents, blocks and logs stay with the person")


@naming.command()
@click.argument("subject", metavar="ACCOUNT")
@with_connection
def retire(connection: Connection, subject: str) -> None:
    """Free an account name for another person, who inherits no consent, block, device or log."""
    from p2pledger.custodian.naming.changes import retire_account

    if subject.casefold() in map(str.casefold, connection.home().config.staff.operators):
        raise InvalidInput(
            "this name's next holder would be an operator; remove it from staff.operators, and restart the services"
        )
    with _tables(connection).transaction() as rows:
        retire_account(rows, subject)
    say("whoever signs in under this name next is a new person")


@naming.command()
@click.argument("subjects", metavar="[ACCOUNT]...", nargs=-1)
@click.option("--all", "is_all", is_flag=True, help="All such accounts, as after everybody got a new permanent id.")
@with_connection
def confirm(connection: Connection, subjects: tuple[str, ...], is_all: bool) -> None:
    """Confirm that accounts whose id or display name has changed still belong to the same people."""
    if is_all == bool(subjects):
        raise click.UsageError("give either accounts or --all")
    say(f"{counted(_accounts(connection).confirm(subjects or None), 'account is', 'accounts are')} confirmed")


def _tables(connection: Connection) -> "Tables":
    from p2pledger.custodian.service.database import open_tables

    return open_tables(connection.home(), connection.organisation().custodian)


def _accounts(connection: Connection) -> "StaffAccounts":
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.staff.list_file import accounts_of

    return accounts_of(connection.home(), _tables(connection), now_ms())
