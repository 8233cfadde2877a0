"""`p2pledger record check`: detect sensitivity labels that a custodian has removed without logging it."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import ProofError

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.records.lost_labels import VersionComparison


@click.command("check")
@click.argument("files", nargs=-1, required=True, type=FILE)
@with_connection
def check(connection: Connection, files: tuple[Path, ...]) -> None:
    """Compare versions of records, to find labels that a custodian removed without logging it.

    FILES are the proofs that 'record get --proofs' wrote when you read the earlier and later versions, or the
    proofs.json of an export. Patients can check their own records, and members can check anybody's.

    Exits with status 5 if a sensitivity label was removed and the patient's log does not say so. The files then prove
    this to every member.
    """
    from p2pledger.home.files import read_text
    from p2pledger.records import lost_labels

    held = [one for file in files for one in lost_labels.load(read_text(file, lost_labels.CHARACTERS_MAX))]

    async def work(ledger: "LedgerClient") -> "list[VersionComparison]":
        return await lost_labels.compare(ledger, held)

    compared = connection.ask(connection.signer(), work)
    rows = [
        {
            "earlier": str(one.earlier),
            "later": str(one.later),
            "lost labels": len(one.lost),
            "not in the log": len(one.unsaid),
        }
        for one in compared
    ]
    connection.session.show_all(rows, ["earlier", "later", "lost labels", "not in the log"])
    silent = [one for one in compared if one.unsaid]
    if silent:
        raise ProofError(
            f"{counted(len(silent), 'record has', 'records have')} lost sensitive labels without an entry in the "
            f"patient's log; the first is {silent[0].earlier}, now {silent[0].later}"
        )
    say(
        f"{counted(len(held), 'record is', 'records are')} on the chain; "
        f"compared {counted(len(compared), 'later version')}, and every removed label is in the patient's log"
    )
