"""`p2pledger identity import-identifiers`: map a hospital's patient identifiers to ids on the ledger."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError

if TYPE_CHECKING:
    from p2pledger.custodian.patients.index import Identifier, Person

_SHOWN_MAX = 5


@click.command("import-identifiers")
@click.argument("table", type=FILE)
@with_connection
def import_identifiers(connection: Connection, table: Path) -> None:
    """Import patient identifiers, so that this organisation's gateways can look patients up.

    TABLE is a CSV file with the columns 'system', 'value' and 'pid', followed by the custodian's name if that is
    another organisation. They are stored encrypted in the home.

    An identifier that was imported before gets the new pid. A row is left out if it would give two records one
    identity, or a second identity to a patient whom the organisation has enrolled; the exit status is then 2.
    """
    from p2pledger.custodian.backup.restore_losses import note_import
    from p2pledger.custodian.patients import identifier_import
    from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
    from p2pledger.custodian.patients.index import read_people
    from p2pledger.custodian.service.database import open_tables
    from p2pledger.home.files import read_text
    from p2pledger.primitives.text import OR_WINDOWS_1252

    home, wallet = connection.home(), connection.organisation()
    members = {member.name: member.organisation for member in connection.members()}
    people = read_people(read_text(table, 256 * 1024 * 1024, OR_WINDOWS_1252), home.card.organisation, members)
    with (tables := open_tables(home, wallet.custodian)).transaction() as rows:
        result = identifier_import.import_identifiers(EnrolmentRows(rows, wallet.custodian), people)
    note_import(tables, (person.pid for name, person in people.items() if name not in result.refused))
    say(f"{counted(result.imported, 'identifier was', 'identifiers were')} imported")
    if result.moved:
        say(f"{result.moved} of them had another pid before; see 'p2pledger patient review'")
    if bare := sum(not system for system, _ in people):
        say(f"warning: {counted(bare, 'row has', 'rows have')} no system, so no FHIR identifier matches there")
    _warn_about_unknown(connection, people)
    for (system, value), reason in result.refused.items():
        say(f"{system}|{value}: {reason}")
    if result.refused:
        raise InvalidInput(f"{counted(len(result.refused), 'row was', 'rows were')} left out, for the reasons above")


def _warn_about_unknown(connection: Connection, people: "Mapping[Identifier, Person]") -> None:
    """Name the pids that the chain does not have as patients of their custodians. They may be registered later."""
    from p2pledger.custodian.patients.identifier_import import unregistered

    try:
        account = connection.organisation().account
        unknown = connection.ask(account, lambda ledger: unregistered(ledger, {*people.values()}))
    except P2PLedgerError as error:
        say(f"warning: the pids were not compared with the chain: {error}")
        return
    if unknown:
        some = ", ".join(one.pid.hex() for one in unknown[:_SHOWN_MAX])
        say(f"warning: the chain has no such patient for {counted(len(unknown), 'pid', 'pids')}, such as {some}")
