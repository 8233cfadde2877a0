"""`p2pledger record check`: what two versions of a record say of their custodian."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import ProofError

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.records.lost_labels import Compared


@click.command("check")
@click.argument("files", nargs=-1, required=True, type=FILE)
@with_connection
def check(connection: Connection, files: tuple[Path, ...]) -> None:
    """Compare versions of records, to find labels that a custodian has taken away in silence.

    FILES are proofs that 'record get --proofs' wrote when you read a record, earlier and later, or the proofs.json of
    an export. Patients check their own records, members anybody's.

    Status 5: a sensitive label was lost of which the patient's log says nothing. The files prove it to every member.
    """
    from p2pledger.node.home.home import read_text
    from p2pledger.records import lost_labels

    held = [one for file in files for one in lost_labels.load(read_text(file, lost_labels.CHARACTERS_MAX))]

    async def work(ledger: "LedgerClient") -> "list[Compared]":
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
            f"{counted(len(silent), 'record has', 'records have')} "
            "lost sensitive labels of which the patient's log says nothing; "
            f"the first is {silent[0].earlier}, now {silent[0].later}"
        )
    say(
        f"{counted(len(held), 'record stands', 'records stand')} on the chain; "
        f"{counted(len(compared), 'later version has', 'later versions have')} lost nothing in silence"
    )
