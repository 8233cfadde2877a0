"""`p2pledger member hand-over` and `take-over`: pass a closing custodian's records to another member."""

import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.own_node import GIVE_UP_LINES, require_other_copies
from p2pledger.cli.common.progress import step_progress_bar
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.identity.directory import Organisation


@click.command("hand-over")
@click.argument("successor")
@click.option("--to", "target", required=True, type=FILE, help="The file to write, which only SUCCESSOR can decrypt.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@GIVE_UP_LINES
@with_connection
def hand_over(connection: Connection, successor: str, target: Path, yes: bool, give_up_lines: bool) -> None:
    """Hand this organisation's records and keys over to the member SUCCESSOR, before closing down.

    Run 'member leave' first, and stop adding records and patients. The successor can then read all of your records and
    act in your name. This needs protocol version 3.

    To give one patient her records, use 'record handover'.

    \b
    Example:
      p2pledger member hand-over "Lakeside Hospital" --to city.handover
    """
    from p2pledger.custodian.backup.handover import write_handover
    from p2pledger.custodian.backup.handover_checks import active_organisation, require_transferable
    from p2pledger.custodian.daemon import require_fresh_state

    home, chosen = connection.home(), connection.organisation_id(successor)
    if chosen == home.card.organisation:
        raise InvalidInput("name another member as the successor; to move to a new machine, see 'member replace'")

    async def work(ledger: "LedgerClient") -> "Organisation":
        await require_transferable(ledger, home)
        await require_fresh_state(ledger, home)
        return await active_organisation(ledger, chosen)

    found = connection.ask(connection.organisation().account, work)
    if not give_up_lines:
        require_other_copies(connection, [home.node])
    if not yes:
        question = f"{found.name} will be able to read all records of {home.card.name} and act in its name. Continue?"
        click.confirm(question, abort=True, err=True)
    with step_progress_bar() as progress:
        records = write_handover(home, found.box, target, progress)
    connection.session.show({"successor": found.name, "records": records, "file": target})
    say(
        f"next: {found.name} runs 'member take-over' with this file. Keep your node and vault service running until it "
        "has finished. Then destroy the file, this home, your bucket and your backups: erasures no longer reach them"
    )


@click.command("take-over")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@click.option("--to", "root", required=True, type=click.Path(path_type=Path), help="The new home for the records.")
@click.option("--listen", required=True, metavar="HOST:PORT", help="Where the new home's vault service will listen.")
@with_connection
def take_over(connection: Connection, file: Path, root: Path, listen: str) -> None:
    """Take over the records in FILE, which a closing member wrote with 'member hand-over'.

    Run this in your own home, whose node must set observers.listen. It creates a second home, and checks every record
    against the chain. Nothing changes for readers until you publish the new home's address.

    \b
    Example:
      p2pledger member take-over city.handover --to /srv/p2pledger/city \\
          --listen 0.0.0.0:7433
    """
    from p2pledger.custodian.backup.handover import open_all, taking_over
    from p2pledger.custodian.backup.handover_checks import require_transferable, successor_settings
    from p2pledger.custodian.daemon import committed_roots, require_fresh_state

    if not exists(file):
        raise InvalidInput(f"{file} does not exist; give the file that 'member hand-over' wrote")
    own = connection.home()
    with (
        step_progress_bar() as progress,
        taking_over(file, own, root, successor_settings(own, listen), progress) as new,
    ):
        connection.ask(connection.organisation().account, lambda ledger: require_transferable(ledger, new))
        connection.ask(connection.organisation().account, lambda ledger: require_fresh_state(ledger, own))
        roots = committed_roots(own, custodian=new.card.organisation)
        if roots is None:
            raise ConfigError("this home has no chain to check the records against; run this beside your node")
        records = open_all(new, roots, progress)
    connection.session.show({"member": new.card.name, "records": records, "home": root, "node": new.node})
    name = json.dumps(new.card.name, ensure_ascii=False)
    say(
        f"Next, add this line under [observers.admitted] in {own.layout.config}, and run 'p2pledger node reload':\n"
        f'  {name} = "{new.node.hex()}"\n'
        f"Then, each with --home {root}:\n"
        "1. Run 'start', and wait until 'status' says that the node is ready.\n"
        "2. Run 'erase recheck', 'vault serve' and 'member publish --host HOST'. Readers now come to you.\n"
        "3. Run 'keys next' and 'keys rotate', so that the former operator can no longer act.\n"
        f"4. Run 'member backup' and 'member drill'. Then delete {file}, and tell {new.card.name} to shut down."
    )
