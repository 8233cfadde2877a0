"""`p2pledger vault add-machine`, `files` and `machines`: run an organisation's services on several machines."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.values import Hex
from p2pledger.client.time_display import moment

if TYPE_CHECKING:
    from p2pledger.custodian.service.database import Tables
    from p2pledger.custodian.two_machines.operator_files import OperatorFiles
    from p2pledger.home.home import Home


@click.command("add-machine")
@click.option("--to", "target", required=True, type=click.Path(path_type=Path), help="The new folder.")
@click.option(
    "--node",
    "nodes",
    required=True,
    multiple=True,
    metavar="HOST:PORT",
    help="Where the other machine reaches the client port of this member's node. Repeat it for a standby node.",
)
@with_session
def add_machine(session: CommandContext, target: Path, nodes: tuple[str, ...]) -> None:
    """Write a folder from which another machine runs the vault service, the staff server and the ADT receiver.

    It has the node, account and box keys and the services' settings, but neither the consensus key nor key shares.
    The home needs store.url and vault.store, because the machines share the database and the bucket.

    \b
    Example:
      p2pledger vault add-machine --to second --node node.city.example:7421
    """
    from p2pledger.client.epochs import Epochs
    from p2pledger.custodian.service.database import custodian_of, open_tables
    from p2pledger.custodian.two_machines.service_folder import make_service_folder
    from p2pledger.home.config import Address
    from p2pledger.service.database.errors import StoreUnavailable

    home = session.load_home()
    made = make_service_folder(home, target, [Address.parse(one) for one in nodes])
    session.show({"folder": target, "member": made.card.name, "node": made.config.vault.own_node})
    try:
        _prepare_database(home, open_tables(home, custodian_of(home)))
    except StoreUnavailable as error:
        say(f"warning: this home's staff list and label tables may not be in the database yet: {error}")
    if home.config.client_listen.is_loopback and not home.config.vault.own_node:
        say(f"warning: the node listens on {home.config.client.listen}; open client.listen to the other machine")
    if len(made.vault_nodes()) <= Epochs(made.founding, made.layout.passages).faulty_max:
        say("warning: list other members' nodes in vault.nodes there, or the services will stop when your node does")
    say("Move the folder to the other machine as carefully as a key, and run there: p2pledger vault serve --home DIR")


def _prepare_database(home: "Home", tables: "Tables") -> None:
    """Store what the new machine must find, in case no service has run in this home."""
    from p2pledger.custodian.old_files import import_old_files
    from p2pledger.custodian.two_machines.machines import require_same_records
    from p2pledger.custodian.two_machines.upkeep import file_groups

    require_same_records(home, tables)
    import_old_files(home, tables)
    for group in file_groups(home, tables):
        group.in_force()


@click.command("files")
@click.option("--update", is_flag=True, help="Replace this folder's missing and outdated files with the stored copies.")
@with_session
def edited_files(session: CommandContext, update: bool) -> None:
    """Store this folder's edits of the staff list and the label tables, and list the copies that all machines use.

    The newest edit of each file counts. A running vault service stores its folder's edits by itself. Use --update
    before you edit a file that was last edited on another machine.

    \b
    Example:
      p2pledger vault files --update
    """
    from p2pledger.custodian.service.database import custodian_of, open_tables
    from p2pledger.custodian.two_machines.upkeep import file_groups

    home = session.load_home()
    groups = file_groups(home, open_tables(home, custodian_of(home)))
    if update:
        for group in groups:
            group.write_back()
    session.show_all([row for group in groups for row in _rows(group)], ["file", "edited", "on", "here"])


def _rows(group: "OperatorFiles") -> list[dict[str, str]]:
    stored, own, rows = group.in_force(), group.own(), []
    for name, one in sorted((own if stored is None else stored).items()):
        if name in own or one.digest:
            here = "missing" if name not in own else "current" if own[name].digest == one.digest else "outdated"
            rows.append({"file": name, "edited": moment(one.edited_ms), "on": one.origin, "here": here})
    return rows


@click.command("machines")
@click.option("--forget", "gone", type=Hex(8), metavar="ID", help="Declare that this machine is gone for good.")
@with_session
def machines(session: CommandContext, gone: bytes | None) -> None:
    """List the machines that keep something for all that share the database.

    That is the records, unless they are in a bucket, and the keys of the vault backups that a machine has made.
    Erasures no longer reach the backups of a machine that you forget, so destroy its keys and their copies first.

    \b
    Example:
      p2pledger vault machines
    """
    from p2pledger.custodian.service.database import custodian_of, open_tables
    from p2pledger.custodian.two_machines.machines import forget, machine_id, machines_of

    home = session.load_home()
    tables = open_tables(home, custodian_of(home))
    if gone is not None:
        forget(tables, gone)
    rows = [
        {"id": one.id, "machine": one.name, "keeps": one.keeps, "is this one": one.id == machine_id(tables)}
        for one in machines_of(tables)
    ]
    session.show_all(rows, ["id", "machine", "keeps", "is this one"])
